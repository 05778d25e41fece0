"""Reads from the near cache, in every kind of client."""

import asyncio
import os
import subprocess
import sys
import threading
import time

import pytest
import trio

from cluster.client import Consistency, Near
from cluster.client import connect as connect_trio
from cluster.client.asyncio import connect as connect_asyncio
from cluster.client.blocking import connect
from cluster.client.drivers import host
from cluster.client.machine.near_feed import Feed
from cluster.client.near import near_cache
from cluster.core.messages.operations import Atomic, AtomicKind, Read, Write
from cluster.core.ring.ring import RingView
from cluster.errors import ConfigError, InvalidValue, Timeout, Unavailable
from tests.client.kit.fake_cluster import PATIENCE_S, in_both, in_time, mute
from tests.client.kit.remote import WORLDS
from tests.client.kit.threaded_nodes import nodes_beside

LONG_LEASE_S = 3600


def misses(cache):
    """Return how many keys were not in the near cache. On a busy machine, nodes may be asked
    twice.
    """
    return cache.statistics().near.misses


def reads(town):
    """Return how many keys were read from the nodes."""
    return sum(len(message.keys) for message in town.requests(Read))


@in_both(worlds=WORLDS)
async def test_repeated_reads_are_served_from_the_near_cache(town):
    async with town.connect() as other:
        await other.set("user:1", {"name": "Ada"})
        await other.set_many({"text": "t", "number": 7})
    async with town.connect(near=LONG_LEASE_S) as cache:
        user = await cache.get("user:1")
        user["name"] = "changed by its caller"
        assert await cache.get(b"user:1") == {"name": "Ada"}
        (await cache.get("user:1")).clear()
        assert await cache.get("user:1") == {"name": "Ada"}
        assert await cache.get("nobody", 5) == 5
        assert await cache.get("nobody") is None
        assert misses(cache) == 2
        wanted = ["text", "user:1", "nobody", "number"]
        found = {"text": "t", "user:1": {"name": "Ada"}, "number": 7}
        for _ in range(3):
            assert list((await cache.get_many(wanted)).items()) == list(found.items())
        assert misses(cache) == 4
        near = cache.statistics().near
        single_hits, batch_hits = 4, 2 + 4 + 4
        assert (near.hits, near.misses, near.entries) == (single_hits + batch_hits, 4, 4)
        assert 0 <= near.age_mean_s <= near.age_max_s < LONG_LEASE_S
        assert near.bytes > 4 * 100


@in_both()
async def test_one_key_named_twice_has_one_answer(town):
    """Its lease may end between the two look-ups."""
    async with town.connect(near=LONG_LEASE_S) as cache, town.connect() as other:
        await cache.set("k", 1)
        await other.delete("k")
        entry = cache._near._store.entries[b"k"]
        entry.renew_at = 0.0
        assert await cache.get_many(["k", b"k"]) == {}


@pytest.mark.slow
@in_time
async def test_another_ring_ends_what_nobody_tells_of_any_more(town):
    """A ring change drops entries whose node sends no more invalidations, even without requests."""
    async with town.connect(near=LONG_LEASE_S) as cache:
        await cache.set("k", 1)
        ring = town.nodes[0].ring
        for node in town.nodes:
            node.ring = RingView(2, ring.members[:2], 256, 3, founded=ring.digest)
        for _ in range(100):
            await cache.get("k")
            await trio.sleep(1)
        assert cache.statistics().ring_epoch == 2
        assert (cache.statistics().near.ended_by_push, cache.statistics().near.misses) == (1, 1)


@pytest.mark.slow
@in_both(worlds=WORLDS)
async def test_own_writes_are_there_at_once(town):
    async with town.connect(near=LONG_LEASE_S) as cache:
        await cache.set("k", [1], ttl=60)
        assert await cache.get("k") == [1]
        await cache.set_many({"k": [2], "l": "2"})
        assert await cache.get_many(["k", "l"]) == {"k": [2], "l": "2"}
        assert await cache.touch("k", 60)
        assert await cache.get("k") == [2]
        await cache.delete("k")
        assert await cache.get("k") is None
        assert reads(town) == 0
        assert await cache.add("k", "first")
        assert await cache.get("k") == "first"
        assert await cache.add("k", "second") is None
        assert await cache.get("k") == "first"
        assert await cache.replace("k", "third", expected_value="first")
        assert await cache.get("k") == "third"
        assert await cache.incr("n", 5) == 5
        assert await cache.incr("n") == 6
        assert await cache.get("n") == 6
        assert await cache.update("n", lambda n: n * 2) == 12
        assert await cache.get("n") == 12
        assert await cache.delete("k", expected=(await cache.get_entry("k")).stamp)
        assert await cache.get("k") is None
        assert misses(cache) == 0
        assert await cache.expire("n", 60)
        assert await cache.get("n") == 12
        assert misses(cache) == 1
        await cache.delete_many(["n", "l"])
        assert await cache.get_many(["n", "l"]) == {}
        assert misses(cache) == 1


@pytest.mark.slow
@in_both(worlds=WORLDS)
async def test_some_reads_always_ask(town):
    async with town.connect(near=LONG_LEASE_S) as cache, town.connect() as other:
        await cache.set("k", 1)
        await other.set("k", 2)
        assert await cache.get("k") == 1, "the near cache still has the old value"
        assert await cache.get("k", consistency=Consistency.ALL) == 1
        assert await cache.get("k", consistency=Consistency.LINEARIZABLE) == 2
        assert await cache.get("k") == 2, "this session has seen it"
        await other.set("k", 3)
        assert (await cache.get_entry("k")).value == 3
        assert await cache.get("k") == 3
        await other.set("one", 1)
        before = misses(cache)
        for _ in range(3):
            assert await cache.get("one", consistency=Consistency.ONE) == 1
        assert misses(cache) == before + 3, "what one owner says is not kept"
        with pytest.raises(InvalidValue, match="consistency"):
            await cache.get("k", consistency="MOST")
        with pytest.raises(InvalidValue, match="timeout"):
            await cache.get("k", timeout=0)


@pytest.mark.slow
@in_both(worlds=WORLDS)
async def test_after_a_write_that_failed_the_nodes_are_asked(town):
    async with town.connect(near=LONG_LEASE_S) as cache:
        await cache.set("k", 1)
        for node in town.nodes:
            node.script = lambda message: None if isinstance(message, Write) else NotImplemented
        with pytest.raises(Timeout):
            await cache.set("k", 2, ttl=None, timeout=0.5)
        assert await cache.get("k") == 1
        assert misses(cache) == 1
        assert cache.statistics().near.ended_by_write == 1


@in_both(worlds=WORLDS)
async def test_a_loaded_value_is_served_and_a_lock_is_not(town):
    loads = []

    async def load():
        loads.append(1)
        return {"made": len(loads)}

    async with town.connect(near=LONG_LEASE_S) as cache:
        for _ in range(3):
            assert await cache.get_or_load("report", load, ttl=60, stale=10) == {"made": 1}
        kinds = [message.kind for message in town.requests(Atomic)]
        assert (len(loads), kinds.count(AtomicKind.ADD)) == (1, 1), "one lease"
        assert AtomicKind.DELETE in kinds, "and its end, repeated if a node was late"
        before = misses(cache)
        assert await cache.get_or_load("report", load, ttl=60, stale=10) == {"made": 1}
        assert misses(cache) == before
        async with cache.lock("job"):
            assert await cache.get("job:lock")
            assert await cache.get("job:lock")
            assert misses(cache) == before + 2


@in_time
async def test_a_lease_ends_and_absent_keys_have_a_shorter_one(town):
    async with town.connect(near=Near(lease=10, absent=2)) as cache, town.connect() as other:
        await other.set("k", 1)
        assert (await cache.get("k"), await cache.get("new")) == (1, None)
        await other.set_many({"k": 2, "new": 1})
        await trio.sleep(1.5)
        assert (await cache.get("k"), await cache.get("new")) == (1, None)
        await trio.sleep(0.6)
        assert (await cache.get("k"), await cache.get("new")) == (1, 1)
        await trio.sleep(8)
        assert await cache.get("k") == 2
        assert cache.statistics().near.ended_by_lease >= 1
        assert cache.statistics().near.age_max_s < 10


@in_time
async def test_nothing_is_served_for_longer_than_the_key_lives(town):
    async with town.connect(near=100) as cache, town.connect() as other:
        await other.set("theirs", 1, ttl=5)
        await cache.set("mine", 1, ttl=5)
        assert await cache.get("theirs") == 1
        await trio.sleep(4.9)
        asked = reads(town)
        assert await cache.get_many(["mine", "theirs"]) == {"mine": 1, "theirs": 1}
        assert reads(town) == asked
        await trio.sleep(0.2)
        assert await cache.get_many(["mine", "theirs"]) == {}


@pytest.mark.slow
@in_time
async def test_one_caller_renews_what_is_in_use_before_its_lease_ends(town):
    async with town.connect(near=10) as cache:
        cache._driver.rng.random = lambda: 0.5  # near 0, no call would come in time to renew
        await cache.set("k", 1)
        for _ in range(1000):
            await trio.sleep(0.1)
            async with trio.open_nursery() as nursery:
                for _ in range(5):
                    nursery.start_soon(cache.get, "k")
        near = cache.statistics().near
        assert near.misses == near.renewed == reads(town)
        assert 10 <= reads(town) <= 13, "100 seconds, of which each lease is used for 8 to 10"


@pytest.mark.slow
@in_both(worlds=WORLDS)
async def test_it_is_bounded_in_entries_and_in_bytes(town):
    async with town.connect(near=Near(lease=LONG_LEASE_S, entries=10)) as cache:
        for number in range(30):
            await cache.set(f"k{number}", number)
            await cache.get("k0")
        near = cache.statistics().near
        assert (near.entries, near.ended_for_room) == (10, 20)
        assert reads(town) == 0, "what is used stays"
    async with town.connect(near=Near(lease=LONG_LEASE_S, bytes=100_000)) as cache:
        await cache.set("large", b"v" * 100_000)
        for number in range(30):
            await cache.set(f"k{number}", b"v" * 9_000)
        near = cache.statistics().near
        assert near.entries == 10
        assert 90_000 < near.bytes <= 100_000


@in_both(worlds=WORLDS)
async def test_a_closed_client_serves_nothing(town):
    async with town.connect(near=LONG_LEASE_S) as cache:
        await cache.set("k", 1)
    with pytest.raises(Unavailable, match="closed"):
        await cache.get("k")


@in_both(worlds=WORLDS, count=1)
async def test_invalid_near_cache_options_are_refused(town):
    for near in (0, -1, True, "1", float("nan"), 1e9):
        with pytest.raises(InvalidValue, match="near"):
            async with town.connect(near=near):
                pytest.fail("connected")
    for level in (Consistency.ONE, Consistency.LINEARIZABLE):
        with pytest.raises(ConfigError, match=f"near .*{level.name}"):
            async with town.connect(near=1, consistency=level):
                pytest.fail("connected")
    for options in ({"entries": 0}, {"bytes": 1.5}, {"absent": 2}, {"absent": -1}, {"lease": "1"}):
        with pytest.raises(InvalidValue, match=f"near: .*{next(iter(options))}"):
            Near(**options)
    assert Near(lease=5).absent_s == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run", "connect", "sleep", "turns"),
    [
        (trio.run, connect_trio, trio.sleep, 640),
        (asyncio.run, connect_asyncio, asyncio.sleep, 10),
    ],
    ids=["trio", "asyncio"],
)
def test_hits_let_other_tasks_have_their_turn(run, connect, sleep, turns):
    """In 640 hits the client yields `turns` times: at each on trio, at every 64th on asyncio."""

    async def main():
        async with connect(*town.addresses, near=LONG_LEASE_S, timeout=PATIENCE_S) as cache:
            await cache.set("k", 1)
            await sleep(0.1)
            waits = [0]
            driver_sleep = cache._driver.sleep

            def counted(seconds):
                waits[0] += 1
                return driver_sleep(seconds)

            cache._driver.sleep = counted
            for _ in range(640):
                await cache.get("k")
            assert waits == [turns]
            await cache.set("l", 1)
            await cache.get("l")
            waits[0] = 0
            for _ in range(320):  # two hits per step, after an odd number of them
                await cache.get_many(["k", "l"])
            assert waits[0] >= min(320, turns - 1)

    with nodes_beside() as town:
        run(main) if run is trio.run else run(main())


@pytest.mark.slow
@pytest.mark.parametrize("world", ["trio", "asyncio", "threads"])
def test_a_lease_ends_while_the_machine_sleeps(world, monkeypatch):
    slept_s = 0.0
    monkeypatch.setattr(host, "now", lambda: time.monotonic() + slept_s)

    async def main(connect):
        nonlocal slept_s
        async with connect(*town.addresses, near=LONG_LEASE_S, timeout=PATIENCE_S) as cache:
            await cache.set("k", 1)
            await cache.get("k")
            other.set("k", 2)
            assert await cache.get("k") == 1
            slept_s += LONG_LEASE_S
            assert await cache.get("k") == 2

    with nodes_beside() as town, connect(*town.addresses, timeout=PATIENCE_S) as other:
        if world == "trio":
            trio.run(main, connect_trio)
        elif world == "asyncio":
            asyncio.run(main(connect_asyncio))
        else:
            with connect(*town.addresses, near=LONG_LEASE_S, timeout=PATIENCE_S) as cache:
                cache.set("k", 1)
                other.set("k", 2)
                assert cache.get("k") == 1
                slept_s += LONG_LEASE_S
                assert cache.get("k") == 2


@pytest.mark.slow
def test_many_threads_share_it():
    """Each thread writes its own keys, and all read all: no key ever goes back."""
    failures = []

    def work(me):
        seen = {}
        try:
            for turn in range(200):
                cache.set(f"k{me}", turn)
                assert cache.get(f"k{me}") == turn, "own writes"
                for key in keys:
                    value = cache.get(key)
                    assert value is None or value >= seen.get(key, 0)
                    seen[key] = value or 0
        except BaseException as error:
            failures.append(error)
            raise

    keys = [f"k{me}" for me in range(6)]
    near = Near(lease=0.05, entries=5)
    with nodes_beside() as town, connect(*town.addresses, near=near, timeout=PATIENCE_S) as cache:
        threads = [threading.Thread(target=work, args=(me,)) for me in range(6)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        statistics = cache.statistics().near
    assert not failures
    assert statistics.hits > 0, "few on a busy machine, where leases end before the next read"
    assert statistics.entries <= 5


FORK = """
import os, sys, threading
from cluster.client.blocking import connect

cache = connect(*sys.argv[1:], near=3600, timeout=60)
cache.set("k", "old")
cache.get("k")
held = threading.Event()


def hold():  # the child must not wait for this thread, which it does not have
    with cache._session._near._lock:
        held.set()
        threading.Event().wait(3)


threading.Thread(target=hold, daemon=True).start()
held.wait()
child = os.fork()
if not child:
    try:
        assert cache.statistics().near.entries == 0
        assert cache.get("k") == "old"
        cache.set("k", "new")
        assert cache.get("k") == "new"
        os._exit(0)
    except BaseException as error:
        print(repr(error), flush=True)
        os._exit(1)
assert os.waitpid(child, 0)[1] == 0
assert cache.get("k") == "old", "it has a session of its own"
print("fine")
"""


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_a_forked_process_has_one_of_its_own():
    with nodes_beside() as town:
        command = [sys.executable, "-c", FORK, *town.addresses]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=100)
    assert done.stdout.strip() == "fine", done.stdout + done.stderr


@pytest.mark.slow
def test_threads_that_begin_together_all_follow_what_they_ask_for(monkeypatch):
    class SlowFeed(Feed):
        def __init__(self, *told):
            time.sleep(0.05)
            super().__init__(*told)

    monkeypatch.setattr(near_cache, "Feed", SlowFeed)
    with (
        nodes_beside() as town,
        connect(*town.addresses, near=LONG_LEASE_S, timeout=PATIENCE_S) as cache,
    ):
        threads = [threading.Thread(target=cache.get, args=(f"k{me}",)) for me in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert len(cache._driver.core.feed._followed) == 4


def test_nothing_is_served_that_was_read_in_a_session_that_was_interrupted():
    """Its connections are closed, and with them the source of invalidations."""
    with (
        nodes_beside() as town,
        connect(*town.addresses, near=LONG_LEASE_S, timeout=PATIENCE_S) as cache,
    ):
        cache.set("k", 1)
        assert cache.get("k") == 1
        with connect(*town.addresses, timeout=PATIENCE_S) as other:
            other.set("k", 2)
        cache._driver._is_changing = True  # as a thread leaves it that is interrupted in a change
        time.sleep(2 * near_cache.CATCH_UP_S)
        assert cache.get("k") == 2


def test_a_signal_handler_in_the_middle_of_a_change_spoils_nothing():
    with (
        nodes_beside() as town,
        connect(*town.addresses, near=LONG_LEASE_S, timeout=PATIENCE_S) as cache,
    ):
        near = cache._session._near

        def interrupted(_store):
            cache.set("inner", 1)
            raise KeyboardInterrupt

        cache.set("k", 1)
        with pytest.raises(KeyboardInterrupt):
            near._change(interrupted)
        assert cache.get("k") == cache.get("inner") == 1
        assert near.statistics().entries == 2
        assert near.statistics().bytes == sum(each.size for each in near._store.entries.values())


@in_both()
async def test_a_silent_cluster_is_bridged_for_a_lease(town):
    async with town.connect(near=LONG_LEASE_S) as cache:
        await cache.set("k", 1)
        for node in town.nodes:
            node.script = mute
        assert await cache.get("k") == 1
        with pytest.raises(Timeout):
            await cache.get("other", timeout=0.1)
