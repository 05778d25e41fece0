"""The keys of ordered databases are closed, hidden, never evicted, and saved before any answer."""

import errno
import itertools
from contextlib import nullcontext
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.operations import FailureCode, Read
from cluster.core.replicator.eviction.evictor import Evictor
from cluster.core.reserved_keys import PREFIX
from cluster.core.types import Level
from cluster.errors import InvalidValue, StoreFull
from cluster.services.messages.replicator import FindLargeKeys, ScanKeys
from tests.chaos.planted import disk_bugs
from tests.cluster.kit.memory_cluster import ALL, empty_cluster, generator, memory_cluster
from tests.cluster.kit.reserved_session import COUNTER, ReservedSession, failure_of, page

NAMES = ("n1", "n2", "n3")
LIMIT = 200_000
SMALL = {"value_max_bytes": 10_000, "virtual_nodes": 256}
PAGE = b"." * 2000
PAGES = [page(number) for number in range(20)]
DISKS = {"data_dir": "disk", "fsync_interval_s": 3600.0, "virtual_nodes": 256}

# ---------------------------------------------------------------------- closed and hidden


@pytest.mark.slow
@virtual(horizon_s=100)
async def test_no_client_uses_them_and_others_of_the_same_moment_are_served():
    async with memory_cluster(resp="0.0.0.0:6379") as cluster, cluster.client() as cache:
        session, key = ReservedSession(cluster, "n1"), PAGES[0]
        assert is_written(await session.write([key]))
        for number in range(100):
            await cache.set(f"key-{number}", 1)
        assert cluster["n1"].counter("hypercache_dist_direct_requests_total", access="write")

        async def refused(call, *arguments):
            with pytest.raises(InvalidValue, match="storage of the ordered databases"):
                await call(key, *arguments)

        calls = [(cache.set, 1), (cache.delete,), (cache.touch, 5), (cache.incr,), (cache.get,)]
        for call in calls:
            await refused(*call)
        async with trio.open_nursery() as nursery:
            for call in calls:
                nursery.start_soon(refused, *call)
            nursery.start_soon(cache.set, b"\xffother", 1)

        async with cluster.redis_link("redis", lambda: NAMES) as link:
            await link.open()
            name = key.decode(errors="surrogateescape")
            commands = [["SET", name, 1], ["DEL", name], ["APPEND", name, 1], ["GET", name]]
            commands += [["MSET", name, 1], ["EXPIRE", name, 1], ["SET", "a", 1]]
            *problems, other = await link.ask(commands, 5)
            for each in problems:
                assert "storage of the ordered databases" in each.text
            assert "OK" in str(other)
        assert await session.read([key]) == [b"page"]


@pytest.mark.slow
@virtual(horizon_s=100)
async def test_listings_show_them_only_by_their_own_prefix():
    async with memory_cluster(resp="0.0.0.0:6379") as cluster, cluster.client() as cache:
        session = ReservedSession(cluster, "n1")
        assert is_written(await session.write(PAGES, PAGE))
        await cache.set_many({b"a": 1, b"\xff\xff": 1}, consistency=ALL)
        replicator = cluster["n1"].node.system.ref("replicator")
        for prefix, keys in {
            b"": [b"a", b"\xff\xff"],
            b"\xff": [b"\xff\xff"],
            PREFIX: PAGES,
        }.items():
            found = await replicator.ask(ScanKeys(prefix=prefix), timeout_s=1)
            assert sorted(found.keys) == sorted(keys)
        assert len((await replicator.ask(FindLargeKeys(), timeout_s=1)).keys) == 2
        async with cluster.redis_link("redis", lambda: NAMES) as link:
            await link.open()
            assert await link.ask([["DBSIZE"]], 5) == [2]
            assert "OK" in str(await link.ask([["FLUSHDB"]], 5))
            assert await link.ask([["DBSIZE"]], 5) == [0]
        assert await session.read(PAGES) == [PAGE] * len(PAGES)


@virtual(horizon_s=100)
async def test_they_share_no_request_with_other_keys():
    async with memory_cluster(1) as cluster:
        session = ReservedSession(cluster, "n1")
        assert await session.write([b"a", PAGES[0]]) is FailureCode.INVALID


# ---------------------------------------------------------------------- memory


def is_written(failure):
    """Whether a write of a `ReservedSession` has succeeded: it returns its failure code, if any."""
    return failure is None


def held_bytes(cluster, name):
    return cluster[name].total("hypercache_dist_memory_bytes")


async def fill(session):
    """Write more pages than fit; returns their keys."""
    written = [page(number) for number in range(LIMIT // len(PAGE) + 10)]
    for key in written:
        assert is_written(await session.write([key], PAGE))
        await trio.sleep(0.1)
    return written


@pytest.mark.slow
@pytest.mark.parametrize("eviction", ["lfu", "none"])
@virtual(horizon_s=300)
async def test_a_full_owner_takes_pages_and_registers(eviction):
    async with memory_cluster(memory_max_bytes=LIMIT, eviction=eviction, **SMALL) as cluster:
        values = {f"key-{number}": "." * 1000 for number in range(100)}
        session = ReservedSession(cluster, "n1")
        async with cluster.client() as cache:
            await cache.set_many(values)
            written = await fill(session)
            assert held_bytes(cluster, "n3") > 1.1 * LIMIT
            left = len(await cache.get_many(values))
            assert left == 100 if eviction == "none" else left < 15
            assert await session.count() == 1
            with pytest.raises(StoreFull):
                await cache.set("more", "." * 1000)
        for name in NAMES:
            own = ReservedSession(cluster, name).own
            assert all([await own(key) for key in (COUNTER, *written)])


@pytest.mark.slow
@virtual(horizon_s=300)
async def test_an_owner_that_missed_a_page_gets_it_although_later_records_were_evicted():
    options = {"memory_max_bytes": LIMIT, "no_hints": True, "no_anti_entropy": True, **SMALL}
    options["tombstone_max_bytes"] = 0
    async with memory_cluster(**options) as cluster, cluster.client("n1", "n2") as cache:
        lossy = cluster.network.faults.partition("n3", ["n1", "n2"])
        await cluster.wait_reachable("n1", "n2")
        assert is_written(await ReservedSession(cluster, "n1").write(PAGES))
        for fault in lossy:
            fault.stop()
        await cluster.wait_reachable("n1", *NAMES)
        session = ReservedSession(cluster, "n3")
        for turn in range(40):
            await cache.set_many({f"{turn}-{number}": "." * 500 for number in range(100)})
        await trio.sleep(6)
        assert cluster["n3"].total("hypercache_dist_markers_dropped_total") > 2000
        assert not await session.own(PAGES[0])
        assert await session.read(PAGES) == [b"page"] * len(PAGES)
        assert await session.own(PAGES[0])


@pytest.mark.slow
@virtual(horizon_s=100)
async def test_an_evictor_that_finds_nothing_rests():
    steps = patch.object(Evictor, "step", autospec=True, side_effect=Evictor.step)
    async with memory_cluster(1, memory_max_bytes=LIMIT, **SMALL) as cluster:
        session = ReservedSession(cluster, "n1")
        await fill(session)
        with steps as step:
            for _ in range(500):
                await session.count()
                await trio.sleep(0.01)
        assert 0 < step.call_count <= 11


# ---------------------------------------------------------------------- disks


async def start(cluster, *names):
    for name in names:
        await cluster.start(name, seeds=NAMES, **DISKS)
    await cluster.serving(*names)


@pytest.mark.slow
@virtual(horizon_s=100)
async def test_they_wait_for_the_disks_and_other_keys_of_the_same_moment_do_not():
    async with memory_cluster(**DISKS) as cluster, cluster.only("n1") as cache:
        session, took_s = ReservedSession(cluster, "n1"), {}
        await trio.sleep(1)
        for name in NAMES:
            cluster.break_disk(name, delay_s=0.04, failure=0)

        async def timed(call, *arguments):
            began = trio.current_time()
            await call(*arguments)
            took_s[call.__name__] = trio.current_time() - began

        async with trio.open_nursery() as nursery:
            nursery.start_soon(timed, session.write, PAGES)
            nursery.start_soon(timed, session.count)
            nursery.start_soon(timed, cache.set, "a", 1)
            nursery.start_soon(timed, cache.incr, "b")
        await trio.sleep(0.5)
        await cache.set("a", 2)
        await timed(session.read, PAGES)
        assert max(took_s["set"], took_s["incr"], took_s["read"]) < 0.04
        assert 0.08 <= took_s["write"] < 0.16, "one append and one sync, at all owners at once"
        assert 0.08 <= took_s["count"] < 0.3


@pytest.mark.slow
@virtual(horizon_s=100)
async def test_a_failing_disk_acknowledges_nothing_until_it_works_again():
    async with memory_cluster(**DISKS) as cluster:
        session = ReservedSession(cluster, "n1")
        mend = cluster.break_disk("n2", delay_s=0, failure=errno.ENOSPC)
        assert is_written(await session.write(PAGES[:1]))
        cluster.break_disk("n3", delay_s=0, failure=errno.ENOSPC)
        assert await session.write(PAGES[1:2]) is FailureCode.TIMEOUT
        mend()
        assert is_written(await session.write(PAGES[2:]))


@pytest.mark.slow
@pytest.mark.parametrize("fault", [(0, errno.ENOSPC), (1000, 0)], ids=["fails", "hangs"])
@virtual(horizon_s=100)
async def test_a_node_whose_disk_is_stuck_coordinates_without_its_own_vote(fault):
    async with memory_cluster(**DISKS) as cluster:
        session = ReservedSession(cluster, "n1")
        assert await session.count() == 1
        mend = cluster.break_disk("n1", *fault)
        assert is_written(await session.write(PAGES))
        assert await session.read(PAGES) == [b"page"] * len(PAGES)
        assert [await session.count() for _ in range(2)] == [2, 3]
        cluster.network.faults.delay("n3", "n1", 20, 20)
        assert not is_written(await session.write([page(-1)]))
        assert await session.count() is None, "the increment fails"
        assert failure_of(await session.ask(Read, Level.QUORUM, PAGES))
        mend()
        await trio.sleep(3)
        assert is_written(await session.write([page(-2)]))


async def lost_in_power_cuts(seed):
    """Write without a pause, cut the power, and start any majority.

    Returns the number of lost pages, plus one if the counter has gone back.
    """
    rng, numbers, acknowledged, sums = generator(seed), itertools.count(), [], [0]

    async def write(session):
        while True:
            key = page(next(numbers))
            if is_written(await session.write([key])):
                acknowledged.append(key)
            sums.append(await session.count() or 0)

    async with empty_cluster(seed, boots_max=3) as cluster:
        cluster.disk_latency_s = 0.02
        await cluster.found(3, **DISKS)
        await trio.sleep(1)
        for _ in range(2):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(write, ReservedSession(cluster, rng.choice(NAMES)))
                await trio.sleep(rng.uniform(0.3, 0.6))
                nursery.cancel_scope.cancel()
            for name in NAMES:
                cluster.kill(name)
            *majority, late = rng.sample(NAMES, 3)
            await start(cluster, *majority)
            session = ReservedSession(cluster, majority[0])
            lost = (await session.read(acknowledged)).count(b"")
            has_counter_gone_back = await session.count() <= max(sums)
            lost += has_counter_gone_back
            if lost:
                return lost
            if rng.getrandbits(1):
                cluster.set_disk(late)
            await start(cluster, late)
        assert len(acknowledged) > 3
        return 0


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@virtual(horizon_s=300)
async def test_what_was_acknowledged_outlasts_power_cuts(seed):
    assert not await lost_in_power_cuts(seed)


@pytest.mark.slow
@pytest.mark.parametrize("holds", [True, False], ids=["rule", "planted bug"])
@pytest.mark.parametrize(
    ("slow", "bug"),
    [("n1", disk_bugs.own_replicas_count_unsaved), ("n2", disk_bugs.owners_answer_unsaved)],
)
@virtual(horizon_s=100)
async def test_each_of_the_two_owners_that_acknowledge_has_it_on_its_disk(slow, bug, holds):
    with nullcontext() if holds else bug():
        async with memory_cluster(boots_max=3, **DISKS) as cluster:
            await trio.sleep(1)
            cluster.kill("n3")
            mend = cluster.break_disk(slow, delay_s=0.5, failure=0)
            assert is_written(await ReservedSession(cluster, "n1").write(PAGES))
            cluster.kill("n1")
            cluster.kill("n2")
            mend()
            await start(cluster, slow, "n3")
            found = await ReservedSession(cluster, "n3").read(PAGES)
            assert found == [b"page" if holds else b""] * len(PAGES)


@pytest.mark.slow
@virtual(horizon_s=100)
async def test_a_superseded_replica_keeps_them():
    """Else a page would be on fewer disks than have acknowledged it, until it is pulled again."""
    async with memory_cluster(boots_max=3, **DISKS) as cluster:
        assert is_written(await ReservedSession(cluster, "n3").write(PAGES))
        for name in NAMES:
            cluster.kill(name)
        await start(cluster, "n1", "n2")
        await cluster.start("n3", seeds=NAMES, **DISKS)
        table = cluster["n3"].node.ledger.table
        while not cluster["n3"].node.serving.is_set():
            assert all(table.get_many(PAGES))
            await trio.sleep(0.001)
        assert (await cluster.ask("n3", "stats"))["replicator"]["copies_superseded"]
