"""`Cache.watch` and `hypercache watch`."""

import asyncio
import io
import json
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
import trio

from actors.testing import virtual
from cluster import local
from cluster.cli.main import parse_line, run_command
from cluster.client import Near, blocking
from cluster.client import asyncio as on_asyncio
from cluster.core.storage import record as rec
from cluster.errors import InvalidValue, Timeout
from tests.chaos.planted.near_bugs import nodes_that_tell_nothing
from tests.cli.backups.test_backup import SimulatedShell
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.cluster.requests.test_near_feed import KEYS, LONG, figure


async def shown(states, within_s=0.1):
    """Return the next value of a watch, None if the key is absent; or raise `trio.TooSlowError`."""
    with trio.fail_after(within_s):
        entry = await anext(states)
    return entry and entry.value


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"near": LONG}, {"near": Near(follow=False)}])
@virtual()
async def test_changes_show_at_once_and_silence_costs_nothing(options):
    async with (
        memory_cluster(4, **QUIET) as cluster,
        cluster.client(prefix="p:") as writer,
        cluster.client("n1", prefix="p:", **options) as cache,
    ):
        states, other = cache.watch("k", every=LONG), cache.watch("k", every=LONG)
        assert await shown(states) is await shown(other) is None
        for value in range(40):  # on to the direct path
            await writer.set("k", value)
            assert await shown(states) == value
        assert await shown(other) == 39
        await writer.incr("k")
        assert await shown(states) == 40
        await writer.delete("k")
        assert await shown(states) is None
        await writer.set("k", "brief", ttl=1)
        assert await shown(states) == "brief"
        assert await shown(states, 1.1) is None
        before = cache.statistics().completed
        with pytest.raises(trio.TooSlowError):
            await shown(states, 3)
        assert cache.statistics().completed <= before + 1
        await cache.set("k", "own")
        assert await shown(states) == "own"
        del other
        assert len(cache._driver.core.feed.watches()) == 1


@pytest.mark.slow
@virtual()
async def test_it_follows_only_its_key_and_outlives_the_node_that_tells():
    async with memory_cluster(3, **QUIET) as cluster, cluster.client() as cache:
        states = cache.watch("k", every=LONG)
        await shown(states)
        await cache.get_many(KEYS)
        assert len(cache._driver.core.feed._followed) == 1
        cluster.kill(next(name for name in cluster.names if figure(cluster, "followers", name)))
        await trio.sleep(1)
        for value in (1, 2):
            await cache.set("k", value)
            assert await shown(states) == value


@virtual()
async def test_without_invalidations_it_reads_again_and_waits_through_an_outage():
    async with memory_cluster(1, **QUIET) as cluster, cluster.client(host="c") as cache:
        with nodes_that_tell_nothing():
            states = cache.watch("k", every=2, timeout=5)
            await shown(states)
            await cache.set("k", 1)
            assert await shown(states, 2.1) == 1
            await cache.set("k", 2)
            assert cache.statistics().failed_watch_reads == 0
            faults = cluster.network.faults.partition("c", [cluster["n1"].host])
            with pytest.raises(Timeout, match="no new state"):
                await shown(states, 5.01)
            assert cache.statistics().failed_watch_reads > 0
            for fault in faults:
                fault.stop()
            assert await shown(states, 5) == 2
        with pytest.raises(InvalidValue, match="every must be a positive number of seconds"):
            cache.watch("k", every=0)


@pytest.mark.slow
@pytest.mark.parametrize("direct", [True, False])
@virtual()
async def test_an_unchanged_value_is_not_sent_again(direct):
    values = {key: key * 50_000 for key in "ab"}

    async def assert_no_new_state(states):
        with pytest.raises(trio.TooSlowError):
            await shown(states, 0.55)

    async with (
        memory_cluster(3, **QUIET) as cluster,
        cluster.client(direct=direct, near=LONG) as cache,
    ):
        await cache.set("a", values["a"], ttl=100)
        await cache.add("b", values["b"], ttl=100)  # a register
        await trio.sleep(1)
        watches = {key: cache.watch(key, every=0.1) for key in values}
        assert {key: await shown(watches[key]) for key in values} == values
        await trio.sleep(0.2)  # so that both are due, and share their requests
        before = figure(cluster, "frame_bytes_total")
        async with trio.open_nursery() as nursery:
            for states in watches.values():
                nursery.start_soon(assert_no_new_state, states)
        assert 500 < figure(cluster, "frame_bytes_total") - before < 50_000
        assert await cache.get_many(values) == values, "the near cache has whole values"
        for key, states in watches.items():
            await cache.touch(key, 1000)
            assert await shown(states, 0.3) == values[key], "with a new expiry"
            await cache.set(key, "")
            assert await shown(states, 0.3) == ""


def answer_once(states, record):
    """Let the next read of a watch return this record."""
    read = states._read

    async def other(*arguments):
        operation = await read(*arguments)
        states._read = read
        operation.outcomes = [record]
        return operation

    states._read = other


@pytest.mark.slow
@virtual()
async def test_an_early_invalidation_is_followed_up_and_an_expired_value_stays_away():
    async with memory_cluster(1, **QUIET) as cluster, cluster.client() as cache:
        states = cache.watch("k", every=10)
        await shown(states)
        answer_once(states, None)  # a majority does not have the write yet
        await cache.set("k", 1, ttl=25)
        assert await shown(states, 0.2) == 1
        entry = await cache.get_entry("k")
        answer_once(states, rec.absent(entry.stamp, round(entry.expires_at * 1000)))
        assert await shown(states, 11) is None
        with pytest.raises(trio.TooSlowError):
            await shown(states, 11)


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--json"]])
@virtual()
async def test_the_command_prints_a_line_for_each_state(flags):
    async with memory_cluster(1, **QUIET) as cluster, cluster.client() as cache:
        parsed, out, err = parse_line(["watch", "k", *flags]), io.BytesIO(), io.StringIO()
        shell = SimulatedShell(cluster).surroundings(parsed, out, err)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_command, shell, parsed)
            for value in ("a\n", [Decimal(1)]):
                await trio.sleep(0.2)
                await cache.set("k", value)
            await trio.sleep(0.2)
            nursery.cancel_scope.cancel()
    lines = out.getvalue().decode().splitlines()
    if flags:
        assert [json.loads(each).get("value") for each in lines] == [None, "a\n", ["1"]]
    else:
        assert (lines, err.getvalue()) == (["$'a\\n'", '["1"]'], "hypercache: no such key: k\n")


@pytest.mark.slow
def test_threads_and_asyncio_are_woken_by_a_change_and_by_the_end_of_their_client():
    async def on_loop(address):
        async with on_asyncio.connect(address, timeout=60) as cache:
            states = cache.watch("k", every=LONG)
            assert (await anext(states)).value == 1
            entry, _ = await asyncio.gather(anext(states), cache.set("k", 2))
            assert entry.value == 2
            last = asyncio.ensure_future(anext(states, "ended"))
            await asyncio.sleep(0.1)
        assert await last == "ended"

    with local.node() as node, ThreadPoolExecutor() as pool:
        with blocking.connect(node.address, timeout=60) as cache:
            states = cache.watch("k", every=LONG)
            assert next(states) is None
            waiting = pool.submit(next, states)
            cache.set("k", 1)
            assert waiting.result(60).value == 1
            waiting = pool.submit(list, states)
        assert waiting.result(60) == []
        asyncio.run(asyncio.wait_for(on_loop(node.address), 60))
