"""`keys` and `clear` of the client, on a simulated cluster."""

from contextlib import suppress

import pytest
import trio

from actors.testing import run_virtual, virtual
from cluster.client.control.key_listing import KeyListing
from cluster.errors import Forbidden, InvalidKey, InvalidValue, Unavailable
from tests.cluster.faults.test_identities import identities, scopes  # noqa: F401 - a fixture
from tests.cluster.kit.memory_cluster import ALL, generator, memory_cluster
from tests.cluster.kit.ring_changes import add_guest

NO_REPAIR = {"no_hints": True, "no_anti_entropy": True}
"""So that replicas that have missed a write stay as they are."""


@pytest.fixture
def short_pages(monkeypatch):
    """Let every page of a listing have at most 7 keys."""
    page = KeyListing.page
    monkeypatch.setattr(KeyListing, "page", lambda *given, **more: page(*given[:2], 7, **more))


async def listed(cache, *arguments, **options):
    return sorted([key async for key in cache.keys(*arguments, **options)])


def names(prefix, count):
    return sorted(f"{prefix}{number}" for number in range(count))


async def without(cluster, node, method, *arguments):
    """Call a method of a client while a node is cut off."""
    others = [name for name in cluster.names if name != node]
    # The client's host is named after the method.
    faults = cluster.network.faults.partition(node, [*others, method])
    async with cluster.client(*others, host=method, timeout=10) as cache:
        await getattr(cache, method)(*arguments)
    await trio.sleep(30)  # until the connections have ended, with all that waited in them
    for fault in faults:
        fault.stop()
    for name in cluster.names:
        await cluster.wait_reachable(name, *cluster.names)


@pytest.mark.slow
@virtual()
async def test_keys_are_chosen_by_prefix_and_pattern():
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(["a:1", "a:2", "a:10", "a*", "ä", "b:1"], 1))
        await cache.set("a:gone", 1, ttl=1)
        await trio.sleep(2)
        assert len(await listed(cache)) == 6
        assert await listed(cache, "a:") == ["a:1", "a:10", "a:2"]
        assert await listed(cache, match="?:1") == ["a:1", "b:1"]
        assert await listed(cache, "a", match="*1") == ["a:1"]
        assert await listed(cache, b"a*") == [b"a*"]
        await cache.set(b"b\xff", 1)
        assert await listed(cache, b"b") == [b"b:1", b"b\xff"]
        with pytest.raises(InvalidKey, match="ask for bytes"):
            await listed(cache, "b")
        for bad in ("a:*", "a*:", None, 0, "x" * 1025):
            with pytest.raises(InvalidKey, match="a prefix"):
                cache.keys(bad)
            with pytest.raises(InvalidKey, match="a prefix"):
                await cache.clear(bad)
        with pytest.raises(InvalidValue):
            await cache.clear("a:", consistency="MOST")
        await cache.clear("a:")
        assert await listed(cache, b"") == [b"a*", b"b:1", b"b\xff", "ä".encode()]
        await cache.clear("")
        assert await listed(cache) == []


@pytest.mark.slow
@pytest.mark.usefixtures("short_pages")
@pytest.mark.parametrize("seed", range(3))
@virtual()
async def test_keys_and_clear_are_right_with_old_replicas_a_ring_change_and_a_crash(seed):
    rng = generator(seed)
    kept, late, gone, others = names("a:", 60), names("a:l", 30), names("a:g", 30), names("b", 9)
    async with memory_cluster(4, seed=seed, **NO_REPAIR) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(kept + gone + others, 1), consistency=ALL)
        await without(cluster, "n2", "delete_many", gone)
        await without(cluster, "n3", "set_many", dict.fromkeys(late, 1))
        await add_guest(cluster, "n5", **NO_REPAIR)
        found, change_at, crash_at = [], rng.randrange(30), rng.randrange(30, 80)
        async for key in cache.keys("a:", timeout=10):
            found.append(key)
            await trio.sleep(rng.random() * 0.05)
            if len(found) == 1 + change_at:
                await cluster.ask("n1", "change", join="n5", leave="n4")
            if len(found) == crash_at:
                cluster.kill(rng.choice(["n1", "n2", "n3"]))
        assert sorted(found) == sorted(kept + late)
        await cache.clear("a:", timeout=10)
        assert await cache.get_many(kept + late + gone) == {}
        assert await listed(cache) == others


@pytest.mark.slow
@pytest.mark.usefixtures("short_pages")
@virtual()
async def test_a_listing_goes_on_after_it_was_cancelled_or_has_failed():
    async with memory_cluster(3, **NO_REPAIR) as cluster, cluster.client(host="me") as cache:
        await cache.set_many(dict.fromkeys(names("k", 40), 1), consistency=ALL)
        keys, found = cache.keys(), []
        faults = cluster.network.faults.partition("me", ["n1", "n2"])
        with pytest.raises(Unavailable, match="too few nodes list their keys"):
            await anext(keys)
        for fault in faults:
            fault.stop()
        await trio.sleep(10)
        cluster.network.faults.delay(["me"], cluster.names, 0.005, 0.01)
        rng, cancelled = generator(1), 0
        with suppress(StopAsyncIteration):
            while True:
                with trio.move_on_after(rng.random() * 0.05) as scope:
                    found.append(await anext(keys))
                cancelled += scope.cancelled_caught
        assert cancelled
        assert sorted(found) == names("k", 40)


@pytest.mark.slow
@virtual()
async def test_a_dead_node_delays_nothing_and_two_are_an_error():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(names("k:", 9), 1))
        cluster.kill("n1")
        await trio.sleep(5)
        with trio.fail_after(0.5):
            assert await listed(cache) == names("k:", 9)
        cluster.kill("n2")
        with pytest.raises(Unavailable, match="may be left"):
            await cache.clear("k:")
        with pytest.raises(Unavailable, match="may be left"):
            await cache.clear("k:", consistency="ONE")
        assert (await cluster.ask("n3", "keys"))["keys"] == [], "the keys that were found are gone"


@pytest.mark.slow
@pytest.mark.parametrize("node", ["n1", "n2", "n3"])
@virtual()
async def test_a_node_that_dies_just_before_a_listing_delays_nothing(node):
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(names("k", 9), 1))
        cluster.kill(node)
        with trio.fail_after(0.5):
            assert await listed(cache) == names("k", 9)


@pytest.mark.slow
@virtual()
async def test_a_failed_delete_is_reported_as_keys_that_may_be_left():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("k:1", 1)
        cluster.kill("n3")
        with pytest.raises(Unavailable, match=r"may be left.*1 of 1 keys failed"):
            await cache.clear("k:", consistency=ALL)


@pytest.mark.slow
@pytest.mark.usefixtures("short_pages")
def test_an_identity_lists_and_clears_its_own_keys(identities):  # noqa: F811 - the fixture
    path = identities(
        web=scopes("read", "write"),
        job=scopes("read", "write") + '\nkey_prefixes = ["a*", "c*"]',
        reader=scopes("read"),
        writer=scopes("write"),
    )
    own, others = names("a", 30) + names("c", 30), names("b", 5)

    async def check():
        async with memory_cluster(4, auth_file=path) as cluster, cluster.client(token="web") as web:
            await web.set_many(dict.fromkeys(own + others, 1))
            for token in ("reader", "writer"):
                async with cluster.client(token=token) as cache:
                    with pytest.raises(Forbidden):
                        await cache.clear("")
            async with cluster.client(token="job") as cache:
                assert await listed(cache) == own
                await cache.clear("")
            assert await listed(web) == others

    run_virtual(check)
