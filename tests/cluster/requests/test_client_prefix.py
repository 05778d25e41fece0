"""A client with a key prefix, `exists` and `ttl`, and times as `timedelta`."""

import json
from datetime import timedelta
from math import inf

import pytest
import trio

from actors.testing import virtual
from cluster.client import Cache, Near
from cluster.client.caching import cached
from cluster.client.limiting import RateLimit
from cluster.core.types import KEY_BYTES_MAX
from cluster.errors import BatchError, ConfigError, Contended, InvalidKey
from tests.cluster.kit.memory_cluster import memory_cluster

PREFIX = "s[*]?:"
"""It would be a pattern if it were not quoted."""
MINUTE = timedelta(minutes=1)


async def one():
    return 1


async def listed(cache, **options):
    return sorted([key async for key in cache.keys(**options)])


@pytest.mark.slow
@pytest.mark.parametrize("near", [None, 60])
@virtual()
async def test_every_method_stays_behind_the_prefix(near):
    calls = {
        "set": ("k", 1), "get": ("k",), "get_entry": ("k",), "exists": ("k",), "ttl": ("k",),
        "touch": ("k", 99), "expire": ("k", 99), "replace": ("k", 2), "incr": ("k",),
        "update": ("k", lambda held: held + 1), "get_many": (["k", b"k", "x"],), "delete": ("k",),
        "add": ("k", 5), "delete_many": (["k"],), "get_or_load": ("k", one), "clear": ("",),
        "add_many": ({"k": 7},), "incr_many": ({"k": 1},), "set_many": ({b"x": 9},),
        "decr": ("k",), "pop": ("y",),
    }  # fmt: skip
    public = {name for name in dir(Cache) if not name.startswith("_")}
    assert public - calls.keys() == {"keys", "lock", "control", "last_chain", "statistics", "watch"}

    async def results(cache):
        """Call every method; return the results without their stamps, and two listings."""
        got = {name: await getattr(cache, name)(*given) for name, given in calls.items()}
        got["watch"] = (await anext(cache.watch("k"))).value
        got["get_entry"] = got["get_entry"].value
        for name in ("set", "replace", "delete", "add"):
            got[name] = got[name] is not None
        for name in ("delete_many", "add_many", "set_many"):
            got[name] = list(got[name])
        return got, await listed(cache), await listed(cache, match="[k]")

    async with (
        memory_cluster(3) as cluster,
        cluster.client(near=near) as plain,
        cluster.client(near=near, prefix=PREFIX) as shop,
    ):
        expected = await results(plain)
        await plain.set("y", "not the shop's")
        before = [(await plain.get_entry(key)).stamp for key in "kx"]
        assert await results(shop) == expected
        assert [(await plain.get_entry(key)).stamp for key in "kx"] == before
        assert await plain.pop("y") == "not the shop's"
        assert await listed(plain) == ["k", f"{PREFIX}k", f"{PREFIX}x", "x"]
        await plain.set(PREFIX, "no key of the shop")
        await shop.clear("")
        assert (await listed(shop), await shop.get("k")) == ([], None)
        assert await listed(plain) == ["k", PREFIX, "x"]


@pytest.mark.slow
@virtual()
async def test_locks_loads_limits_and_the_near_cache_are_behind_the_prefix():
    async with (
        memory_cluster(3) as cluster,
        cluster.client() as plain,
        cluster.client(prefix=b"p:", near=60) as shop,
    ):

        @cached(shop, 60, name="f")
        async def function():
            return await listed(plain)

        async with shop.lock("l") as lock, plain.lock("l"):
            assert lock.name == "l"
            with pytest.raises(Contended):
                await plain.lock("p:l", timeout=0.1).__aenter__()
        assert await function() == await function() == ["p:f():load"]
        assert shop.statistics().near.hits == 1
        assert (await RateLimit(shop, "r", 1, 60).hit("me")).is_allowed
        assert await listed(plain) == ["p:f()", "p:r:me:rate:1:60000"]
        await plain.set("p:f()", "new")
        await trio.sleep(1)
        assert await shop.get("f()") == "new", "the invalidation has found the entry"


@virtual()
async def test_errors_have_the_keys_of_the_caller_and_the_prefix_counts_as_length():
    async with memory_cluster(1) as cluster, cluster.client(prefix="p:") as shop:
        await shop.set("text", "a")
        with pytest.raises(BatchError) as caught:
            await shop.incr_many({"text": 1, "n": 1})
        assert (list(caught.value.errors), caught.value.results) == (["text"], {"n": 1})
        longest = "k" * (KEY_BYTES_MAX - 2)
        assert await shop.get_or_load(longest, one, strict=True) == await shop.get(longest) == 1
        for refused in (
            shop.get(""),
            shop.get(longest + "k"),
            shop.get_many([longest + "k"]),
            shop.get_or_load(longest + "k", one),
        ):
            with pytest.raises(InvalidKey):
                await refused
        with pytest.raises(InvalidKey, match="with the client's prefix"):
            shop.lock(longest[: -len(":lock") + 1])  # one byte too long with its suffix
        for prefix in (None, 5, "p" * 513):
            with pytest.raises(ConfigError, match="a prefix"):
                await cluster.client(prefix=prefix).__aenter__()


@pytest.mark.slow
@pytest.mark.parametrize("direct", [False, True])
@virtual()
async def test_exists_and_ttl_need_no_serializer_and_go_by_the_clock_of_the_nodes(direct):
    async with (
        memory_cluster(3) as cluster,
        cluster.client(serializer=json) as writer,
        cluster.client(direct=direct) as cache,
    ):
        await writer.set("ever", None)
        await writer.set("k", {"a": 1}, ttl=60)
        assert await writer.get("k") == {"a": 1}
        for number in range(40):
            assert not await cache.exists(f"absent{number}")
        await trio.sleep(10)
        assert await cache.ttl("k") == pytest.approx(50, abs=0.5)
        assert bool(cache.statistics().direct) == direct
        assert (await cache.exists("ever"), await cache.ttl("ever")) == (True, inf)
        await trio.sleep(51)
        assert (await cache.exists("k"), await cache.ttl("k")) == (False, None)


@pytest.mark.slow
@virtual()
async def test_every_time_may_be_a_timedelta():
    assert Near(MINUTE, absent=MINUTE) == Near(60, absent=60)
    async with memory_cluster(1) as cluster, cluster.client(timeout=MINUTE, near=MINUTE) as cache:
        await cache.set_many(dict.fromkeys(["touch", "expire", "replace"], 1), ttl=1)
        for name, given in {
            "set": ("set", 1), "touch": ("touch",), "expire": ("expire",), "add": ("add", 1),
            "replace": ("replace", 1), "incr": ("incr", 1), "update": ("update", bool),
            "set_many": ({"set_many": 1},), "add_many": ({"add_many": 1},),
            "incr_many": ({"incr_many": 1},), "get_or_load": ("get_or_load", one),
        }.items():  # fmt: skip
            await getattr(cache, name)(*given, ttl=MINUTE, timeout=MINUTE)
        await cache.get_or_load("stale", one, MINUTE / 2, MINUTE / 2)
        await cached(cache, MINUTE, refresh=MINUTE / 2, timeout=MINUTE)(one)()
        hit = await RateLimit(cache, "r", 0, MINUTE, timeout=MINUTE).hit()
        assert hit.retry_after_s == pytest.approx(60, abs=1)
        async with cache.lock("l", MINUTE, timeout=MINUTE):
            left = [await cache.ttl(key) async for key in cache.keys(timeout=MINUTE)]
        assert left == [pytest.approx(60, abs=1)] * 15, "12 values, a result, a limit, a lock"
