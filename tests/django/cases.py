"""Django's tests for every cache backend, set up as Django does it for its Redis backend.

After them come tests of the additional features of this backend.
"""

import asyncio
import enum
import pickle
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest import mock

import pytest
from asgiref.sync import async_to_sync
from cache.tests import BaseCacheTests, caches_setting_for_tests, redis_excluded_caches
from django.conf import settings
from django.contrib.sessions.backends import cached_db
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache, caches
from django.core.exceptions import ImproperlyConfigured
from django.test import SimpleTestCase, TestCase, override_settings

from cluster.client.django import Cache
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.errors import Unavailable, WrongValue
from cluster.local import node

SHARED = settings.CACHES["default"]


@override_settings(CACHES=caches_setting_for_tests(SHARED, redis_excluded_caches))
class HyperCacheTests(BaseCacheTests, TestCase):
    incr_decr_type_error = WrongValue

    def tearDown(self):
        # Django's settings for these tests have several caches with one prefix, so `clear` refuses.
        cache._client.clear(cache._front)

    def test_clear(self):
        with override_settings(CACHES={"default": SHARED}):
            super().test_clear()


def two_projects():
    """Return the settings of two caches on the same nodes; one of them builds its keys
    differently.
    """
    own = {"KEY_PREFIX": "own", "KEY_FUNCTION": lambda *made_of: "/".join(map(str, made_of))}
    return {"default": SHARED | {"KEY_PREFIX": "shop"}, "own": SHARED | own}


@override_settings(CACHES=two_projects())
class SharedNodesTests(SimpleTestCase):
    def test_clear_deletes_what_the_project_has_stored_and_nothing_else(self):
        others = caches["own"]
        others.set("n", "stays")
        cache.set("old", 1, version=7)
        keys = [f"k{number}" for number in range(LISTED_KEYS_MAX + 1)]
        assert cache.set_many(dict.fromkeys(keys, 1)) == []
        cache.clear()
        assert cache.get_many(keys) == {}
        assert cache.get("old", version=7) is None
        assert cache.add("k1", 5)
        assert cache.incr("k1") == 6
        assert others.get("n") == "stays"
        others.clear()
        assert others.get("n") is None
        assert cache.get("k1") == 6

    def test_clear_is_refused_if_it_would_clear_another_cache(self):
        shop = SHARED | {"KEY_PREFIX": "shop"}
        one_seed = {"LOCATION": SHARED["LOCATION"][-1].replace("127.0.0.1", "localhost")}
        prefixed = {"KEY_PREFIX": "op", "OPTIONS": SHARED["OPTIONS"] | {"prefix": "sh"}}
        for other in ({}, {"VERSION": 2}, {"KEY_PREFIX": "shop:carts"}, one_seed, prefixed):
            with override_settings(CACHES={"default": shop, "sessions": shop | other}):
                caches["sessions"].set("ada", "logged in")
                with pytest.raises(ImproperlyConfigured, match=r"CACHES\['sessions'\].*KEY_PREFIX"):
                    cache.clear()
                assert caches["sessions"].get("ada") == "logged in"

    def test_clear_is_not_hindered_by_unrelated_caches(self):
        shop = SHARED | {"KEY_PREFIX": "shop"}
        with node() as elsewhere:
            unrelated = {
                "longer": shop | {"KEY_PREFIX": "shop2", "LOCATION": "127.0.0.1:1"},
                "elsewhere": shop | {"LOCATION": elsewhere.address},
                "unset": shop | {"LOCATION": None},
                "missing": {"BACKEND": "no.such.Backend"},
            }
            with override_settings(CACHES={"default": shop} | unrelated):
                for alias in ("default", "elsewhere"):
                    caches[alias].set("k", 1)
                cache.clear()
                assert (cache.get("k"), caches["elsewhere"].get("k")) == (None, 1)
                caches["elsewhere"]._client.close()

    def test_clear_and_delete_pattern_leave_locks_to_their_holders(self):
        with cache.lock("import", timeout=600) as lock:
            cache.clear()
            assert cache.delete_pattern("imp*") == 0
            assert lock.owned()

    def test_of_many_who_delete_a_key_one_gets_true(self):
        with ThreadPoolExecutor(6) as threads:
            for number in range(20):
                cache.set(code := f"code{number}", "valid")
                assert sum(threads.map(cache.delete, [code] * 6)) == 1

    def test_equal_strings_name_one_key_and_any_string_is_a_value(self):
        job = enum.Enum("Job", {"BILLING": "billing"}, type=str).BILLING
        cache.set(job, "half an emoji: \ud83d")
        assert cache.get("billing") == "half an emoji: \ud83d"

    def test_an_async_call_without_await_has_no_truth_value(self):
        for call in (cache.aadd("k", 1), cache.adelete("k"), cache.ahas_key("k"), cache.aget("k")):
            with pytest.raises(TypeError, match="await"):
                bool(call)

    def test_other_clients_read_texts_and_counters(self):
        cache.set_many({"text": "Ada", "count": 7, "both": ("Ada", 7)})
        stored = cache._client.get_many(["shop:1:text", "shop:1:count", "shop:1:both"])
        both = pickle.loads(stored.pop("shop:1:both"))
        assert stored == {"shop:1:text": "Ada", "shop:1:count": 7}
        assert both == ("Ada", 7)

    def test_of_many_who_add_a_key_one_has_it_and_none_is_lost_in_counting(self):
        cache.delete("once")
        with ThreadPoolExecutor(8) as threads:
            added = list(threads.map(lambda number: cache.add("once", number), range(8)))
            assert added.count(True) == 1
            cache.set("total", 0)
            list(threads.map(lambda _: cache.incr("total"), range(80)))
        assert cache.get("total") == 80

    def test_delete_pattern_counts_each_key_once_across_pages_and_replicas(self):
        keys = [f"row{number}:x" for number in range(LISTED_KEYS_MAX + 1)]
        cache.set_many(dict.fromkeys([*keys, "row:y"], 1))
        with cache.lock("rows", timeout=600):
            assert sorted(cache.keys("row*:[^y]")) == sorted(keys)
            assert cache.delete_pattern("row*:x") == len(keys)
        assert cache.keys("row*") == ["row:y"]

    def test_get_or_set_replaces_what_it_cannot_read(self):
        cache._client.set(cache._made_key("old", None), b"no pickle")
        with self.assertLogs("cluster.client", "WARNING"):
            assert cache.get_or_set("old", lambda: [1]) == [1]
        assert cache.get("old") == [1]

    def test_get_or_set_does_not_undo_an_invalidation(self):
        for invalidate in (lambda: cache.delete("price"), cache.clear):

            def price(invalidate=invalidate):
                invalidate()
                return "outdated"

            assert cache.get_or_set("price", price) == "outdated"
            assert cache.get("price") is None

    async def test_async_methods_promise_the_same(self):
        await cache.aset("total", 0)
        await asyncio.gather(*(cache.aincr("total") for _ in range(40)))
        assert await cache.adecr("total", 10) == 30
        assert await cache.aset_many({"a": 1, "b": (2,)}) == []
        assert await cache.aget_many(["a", "b", "c"]) == {"a": 1, "b": (2,)}
        assert await cache.aget_or_set("a", 5) == 1
        await cache.adelete_many(["a", "b"])
        assert await cache.aget_or_set("a", lambda: 5) == await cache.aget("a") == 5


class ShopSessionStore(SessionStore):
    cache_key_prefix = "shop:"


class TenantSessionStore(SessionStore):
    cache_key_prefix = "tenant/7/"


DECLARED = {"KEY_PREFIX": "purposes", "OPTIONS": SHARED["OPTIONS"] | {"session_prefix": "tenant/"}}


@override_settings(CACHES={"default": SHARED | DECLARED}, SESSION_ENGINE="shop_engine")
@mock.patch.dict(sys.modules, shop_engine=SimpleNamespace(SessionStore=ShopSessionStore))
class EvictionTests(TestCase):
    def tearDown(self):
        cache.clear()

    def is_state(self, key, version=None):
        assert cache.has_key(key, version)
        return cache._store.holds_state(cache._made_key(key, version))

    def test_sessions_are_cache(self):
        for engine in (SessionStore, cached_db.SessionStore, ShopSessionStore, TenantSessionStore):
            session = engine()
            awaited = map(async_to_sync, (session.acreate, session.asave, session.acycle_key))
            for write in (session.create, session.save, session.cycle_key, *awaited):
                write()
                assert not self.is_state(session.cache_key)

    def test_add_is_state_whatever_its_value_and_even_under_the_prefix_of_sessions(self):
        for number, value in enumerate((1, "worker", {"worker": 7}, "long" * 1000)):
            assert cache.add(key := f"shop:webhook:{number:032}", value, 86_400)
            assert self.is_state(key)

    def test_results_are_cache_and_counters_are_state_through_later_calls(self):
        cache.set("page", 1)
        cache.set_many({"row": 1, "counter": 1})
        cache.get_or_set("title", 1)
        async_to_sync(cache.aget_or_set)("text", 1)
        cache.incr("counter")
        for key in ("page", "row", "title", "text", "counter"):
            cache.touch(key, None)
            cache.set(key, 5)
            assert self.is_state(key) == (key == "counter")
            assert self.is_state(key, cache.incr_version(key)) == (key == "counter")
            cache.get_or_set(key, 1)
            assert not self.is_state(key), "the old version was deleted"


class AwayTests(SimpleTestCase):
    def test_an_error_is_raised_unless_it_is_to_be_ignored(self):
        strict = Cache("127.0.0.1:1", {})
        with pytest.raises(Unavailable):
            strict.get("k")
        bears = Cache("127.0.0.1:1", {"OPTIONS": {"ignore_errors": True}})
        with self.assertLogs("cluster.client", "WARNING") as logs:
            assert bears.get("k", "instead") == "instead"
            assert bears.get_many(["k"]) == {}
            assert bears.set_many({"k": 1}) == ["k"]
            bears.set("k", 1)
            assert not bears.delete("k")
            assert bears.get_or_set("k", lambda: "made") == "made"
            assert asyncio.run(bears.aget_or_set("k", "made")) == "made"
        assert 0 < len(logs.output) < 9, "repeats are counted"
        assert [bears.add("k", 1), bears.incr("k"), bears.decr("k")] == [None] * 3
        assert asyncio.run(bears.aadd("k", 1)) is asyncio.run(bears.aincr("k")) is None
        session = SessionStore()
        session._cache = bears
        for promise in (
            lambda: strict.add("k", 1),
            lambda: strict.incr("k"),
            bears.clear,
            session.create,
            lambda: bears.add(session.cache_key_prefix + "a longer session id" * 3, {}),
        ):
            with pytest.raises(Unavailable):
                promise()

    def test_settings_that_cannot_work_are_named(self):
        for location, options, named in (
            ("", {}, "LOCATION ''"),
            (None, {}, "LOCATION ''"),
            (7946, {}, "LOCATION '7946'"),
            ("hypercache://secret@127.0.0.1:1/path", {}, "LOCATION: (?!.*secret)"),
            ("nowhere", {}, "LOCATION 'nowhere'"),
            ("127.0.0.1:1", {"session_prefix": ["s:"]}, "'session_prefix' must be a string"),
            ("127.0.0.1:1", {"timout": 1}, "'timout'"),
            ("127.0.0.1:1", {"serializer": "json"}, "OPTIONS, serializer: json"),
        ):
            with pytest.raises(ImproperlyConfigured, match=f"CACHES.*{named}"):
                Cache(location, {"OPTIONS": options}).get("k")
