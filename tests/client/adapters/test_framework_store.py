"""The caches of Django and Flask when nodes fail, and when values cannot be read."""

import enum
import itertools
import logging
import pickle
import signal
import sys
import time
import types

import pytest

pytest.importorskip("cachelib")
pytest.importorskip("django")

from cluster.client import django, flask
from cluster.client.adapters import framework_store
from cluster.client.adapters.framework_store import FrameworkStore
from cluster.client.adapters.objects import Objects
from cluster.client.blocking import Near, connect
from cluster.client.methods import error_log
from cluster.core.messages.operations import FailureCode, Read, Refused
from cluster.core.storage import record as rec
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.core.types import COUNTER_BITS, Level
from cluster.errors import BatchError, Effect, Unavailable, ValueTooLarge
from tests.client.kit.fake_cluster import PATIENCE_S
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.waiting import block_until

KEY = "session:0123456789abcdef"


@pytest.fixture
def town(monkeypatch):
    monkeypatch.setattr(framework_store, "PAUSE_S", 0.02)
    with nodes_beside(value_max=1000, wall_ms=lambda: time.time_ns() // 1_000_000) as town:
        yield town


@pytest.fixture
def store(town):
    with connect(*town.addresses, timeout=PATIENCE_S) as client:
        yield FrameworkStore(client, PATIENCE_S)


@pytest.mark.parametrize(("stored", "value"), [(b"17", 17), (b"-3", -3), (b"-", None)])
def test_integers_imported_from_redis_can_be_read(stored, value):
    assert framework_store.loaded(Objects(), stored, None) == value


def refuse(town, *kinds):
    """Let all nodes refuse requests of these types, or all, until `serve` is called."""

    def script(message):
        if kinds and not isinstance(message, kinds):
            return NotImplemented
        return Refused(message.request_id, FailureCode.UNAVAILABLE, "too few owners")

    for node in town.nodes:
        node.script = script


def serve(town):
    for node in town.nodes:
        node.script = None


@pytest.mark.parametrize("framework", ["django", "flask"])
def test_read_consistency_weakens_no_write_and_no_read_that_decides_one(town, framework):
    levels = []

    def script(message):
        levels.append((type(message).__name__, getattr(message, "level", None)))
        return NotImplemented

    for node in town.nodes:
        node.script = script
    options = {"read_consistency": "ONE", "timeout": PATIENCE_S}
    if framework == "django":
        cache = django.Cache(town.addresses, {"OPTIONS": options})
    else:
        cache = flask.Cache(*town.addresses, **options)
    with cache._client:
        cache.get(KEY)
        assert {level for name, level in levels if name == "Read"} == {Level.ONE}
        cache.set(KEY, "ada")
        assert cache.delete(KEY)
        assert not cache.delete(KEY)
    assert {(name, Level.QUORUM) for name in ("Write", "Read", "Delete")} <= set(levels)


@pytest.mark.parametrize("levels", [("QUORUM", "ONE"), ("ONE", "QUORUM")])
def test_an_owner_that_lags_decides_no_write_of_django(town, levels):
    def lagging(message):
        if isinstance(message, Read) and message.level == Level.ONE:
            return Refused(message.request_id, FailureCode.INVALID, "this answer might be old")
        return NotImplemented

    options = {"consistency": levels[0], "read_consistency": levels[1], "timeout": PATIENCE_S}
    cache = django.Cache(town.addresses, {"OPTIONS": options})
    with cache._client:
        cache.set(KEY, "ada")
        for node in town.nodes:
            node.script = lagging
        assert cache.incr_version(KEY) == 2
        with pytest.raises(ValueError, match="not there"):
            cache.incr(KEY)
        serve(town)
        assert cache.get(KEY, version=2) == "ada"


def test_incr_version_does_not_move_a_stale_value_from_the_near_cache(town, store):
    options = {"near": Near(3600, follow=False), "timeout": PATIENCE_S}
    cache = django.Cache(town.addresses, {"OPTIONS": options})
    with cache._client:
        cache.set(KEY, "old", None)
        store.set(cache.make_key(KEY), "new", None)
        assert (cache.get(KEY), cache.statistics().near.hits) == ("old", 1)
        assert cache.get(KEY, version=cache.incr_version(KEY)) == "new"


def test_delete_removes_the_key_even_when_reads_are_refused(town, store):
    store.set(KEY, "ada", 60)
    refuse(town, Read)
    for key in (KEY, "invented"):
        with pytest.raises(Unavailable):
            store.delete(key)
    serve(town)
    assert store.get(KEY, None) is None
    assert not store.delete(KEY)


@pytest.mark.parametrize(
    "change",
    [
        lambda store: store.delete(KEY),
        lambda store: store.delete_many([KEY]),
        lambda store: store.set(KEY, "newer", 60),
        lambda store: store.set_many({KEY: "newer"}, 60),
    ],
    ids=["delete", "delete_many", "set", "set_many"],
)
def test_after_a_change_that_failed_the_old_value_goes_as_soon_as_nodes_answer(town, store, change):
    store.set(KEY, "ada", 60)
    refuse(town)
    with pytest.raises((Unavailable, BatchError)):
        change(store)
    serve(town)
    block_until(lambda: town.nodes[0].table[KEY.encode()][rec.FLAGS_AT] & rec.ENCODING_MASK == 0)
    assert store.get(KEY, None) is None


def test_a_retried_delete_cancels_a_running_load(town, store):
    miss = store.begin_miss(KEY)
    refuse(town)
    with pytest.raises(Unavailable):
        store.delete(KEY)
    serve(town)
    block_until(lambda: KEY not in store._old)
    assert not store.fill(miss, "outdated", 60)


def test_an_old_value_goes_although_its_stamp_is_ahead_of_the_time(town, store):
    node = town.nodes[0]
    in_an_hour_ms = time.time_ns() // 1_000_000 + 3_600_000
    stamp = (in_an_hour_ms << COUNTER_BITS).to_bytes(8, "big") + node._stamp()[8:]
    node.table[KEY.encode()] = rec.make(stamp, b"\x02ada", 0)
    refuse(town)
    with pytest.raises(Unavailable):
        store.delete(KEY)
    serve(town)
    block_until(lambda: KEY not in store._old)
    assert store.get(KEY, None) is None


def test_a_value_that_is_too_large_leaves_none(store):
    store.set(KEY, "small", 60)
    with pytest.raises(ValueTooLarge, match=r"1,001 bytes.* 1,000") as large:
        store.set(KEY, "n" * 1001, 60)
    assert large.value.effect is Effect.UNKNOWN, "it does not claim that the key is unchanged"
    assert store.get(KEY, None) is None
    store.set_many({KEY: "small", "other": "small"}, 60)
    with pytest.raises(BatchError) as caught:
        store.set_many({KEY: "n" * 1001, "other": "new"}, 60)
    assert list(caught.value.errors) == [KEY]
    assert store.get_many([KEY, "other"]) == {"other": "new"}


def flask_cache(town, **options):
    return flask.Cache(*town.addresses, timeout=PATIENCE_S, **options)


def django_cache(town, **options):
    return django.Cache(list(town.addresses), {"OPTIONS": {"timeout": PATIENCE_S, **options}})


@pytest.fixture(params=[flask_cache, django_cache], ids=["flask", "django"])
def cache(request, town):
    cache = request.param(town)
    yield cache
    cache._client.close()


def test_an_object_whose_class_is_gone_counts_as_missing(cache, monkeypatch, caplog):
    shop = types.ModuleType("shop")
    monkeypatch.setitem(sys.modules, "shop", shop)
    shop.Cart = type("Cart", (), {"__module__": "shop"})
    cache.set(KEY, {"cart": shop.Cart()})
    cache.set("other", [1])
    assert cache.get(KEY)["cart"]
    del shop.Cart
    assert cache.get(KEY) is None
    found = cache.get_many([KEY, "other"]) if hasattr(cache, "key_prefix") else None
    assert found in (None, {"other": [1]})
    assert KEY not in caplog.text


class TimeIsUpError(Exception):
    """The exception that a framework's signal handler raises."""


class Interrupted:
    """A serializer that is interrupted by a signal."""

    dumps = staticmethod(pickle.dumps)

    def loads(self, _data):
        signal.raise_signal(signal.SIGUSR1)


def test_a_signal_handlers_exception_during_decoding_reaches_the_caller():
    def stop(*_):
        raise TimeIsUpError

    before = signal.signal(signal.SIGUSR1, stop)
    try:
        with pytest.raises(TimeIsUpError):
            framework_store.loaded(Objects(Interrupted()), b"stored", None)
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_a_value_stored_with_another_serializer_is_a_miss(town, cache):
    with connect(*town.addresses, serializer=pickle, timeout=PATIENCE_S) as other:
        made = cache.make_key(KEY) if hasattr(cache, "make_key") else cache._front + KEY
        other.set(made, {"visits": 1})
    assert cache.get(KEY) is None


class Sealed:
    """A serializer that never returns the same bytes twice, like one that encrypts."""

    nonces = itertools.count()

    def dumps(self, value):
        return b"sealed %d %s" % (next(self.nonces), pickle.dumps(value).hex().encode())

    def loads(self, data):
        _, _, digits = data.split()
        return pickle.loads(bytes.fromhex(digits.decode()))


class Role(enum.IntEnum):
    ADMIN = 1


@pytest.fixture(params=[flask_cache, django_cache], ids=["flask", "django"])
def sealed(request, town):
    """A cache with a serializer, and the full name of its `KEY`."""
    cache = request.param(town, serializer=Sealed())
    with cache._client:
        yield cache, cache.make_key(KEY) if hasattr(cache, "make_key") else cache._front + KEY


def test_only_integers_bypass_a_serializer(sealed):
    cache, made = sealed
    for value in ("<p>page</p>", "", "7", b"raw", True, Role.ADMIN, 2**63, None, 1.5):
        cache.set(KEY, value)
        assert cache._client.get(made).startswith(b"sealed ")
        assert (cache.get(KEY), type(cache.get(KEY))) == (value, type(value))
    cache.set(KEY, 7)
    assert cache._client.incr(made) == cache.get(KEY) == 8


def test_a_value_that_has_bypassed_the_serializer_is_a_miss(sealed):
    cache, made = sealed
    for forged in ("<script>", b"<script>", {"is_admin": True}, True, 1.5):
        cache._client.set(made, forged)
        assert cache.get(KEY) is None
        assert not (getattr(cache, "has_key", None) or cache.has)(KEY)


def test_renewing_a_memoized_version_does_not_undo_its_replacement(town):
    cache = flask_cache(town, serializer=Sealed())
    with cache._client:
        cache.set("price_memver", "old")
        assert cache.get_many("price_memver") == ["old"]
        cache.set("price_memver", "new")
        cache.set_many({"price_memver": "old"})
        assert cache.get("price_memver") == "new"


@pytest.mark.slow
def test_while_the_cache_is_away_the_log_shows_no_key_and_counts_what_is_repeated(
    town, caplog, monkeypatch
):
    monkeypatch.setattr(error_log, "_lines", LogThrottle())  # forget earlier log lines
    cache = django_cache(town, ignore_errors=True)
    cache.set(KEY, {"user": "ada"})
    refuse(town)
    with caplog.at_level(logging.DEBUG, "cluster"):
        for _ in range(20):
            assert cache.get(KEY) is None
            cache.set(KEY, {"user": "grace"})
            assert cache.delete(KEY) is False
    assert 0 < len(caplog.records) <= 3
    assert not any(secret in caplog.text for secret in (KEY, "ada", "grace"))
    cache._client.close()


@pytest.mark.slow
def test_a_write_that_began_before_a_failed_delete_brings_nothing_back(town, store, monkeypatch):
    store.set(KEY, "ada", 60)

    def logged_out_meanwhile(*_, **_options):
        refuse(town)
        with pytest.raises(Unavailable):
            store.delete(KEY)
        serve(town)

    monkeypatch.setattr(store.client, "set", logged_out_meanwhile)  # which was done before that
    store.set(KEY, "ada", 60)
    block_until(lambda: not store._old)
    assert store.get(KEY, None) is None


@pytest.mark.slow
def test_an_old_value_goes_though_the_owners_of_another_key_are_down(town, store):
    down = {b"other", KEY.encode()}

    def script(message):
        if down.isdisjoint(getattr(message, "keys", ())):
            return NotImplemented
        return Refused(message.request_id, FailureCode.UNAVAILABLE, "too few owners")

    store.set(KEY, "ada", 60)
    for node in town.nodes:
        node.script = script
    for key in ("other", KEY):
        with pytest.raises(Unavailable):
            store.delete(key)
    down.remove(KEY.encode())
    # The store's client may bundle this read with one of "other", which the script refuses whole.
    with connect(*town.addresses, timeout=PATIENCE_S) as reader:
        block_until(lambda: reader.get(KEY) is None)
