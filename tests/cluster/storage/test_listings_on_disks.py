"""Listings and clears reveal no change that a power cut could undo, and outlive one bad disk."""

from collections import Counter
from itertools import count

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.link import ErrorReply
from cluster.client.control.key_listing import KeyListing
from cluster.client.methods.fixed_lease import FixedLease
from cluster.core.storage import scanning
from cluster.core.storage.record import has_value
from cluster.errors import ClusterError, Unavailable
from cluster.services.replicator import record_queries
from cluster.services.saved_listings import partitions_between
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.cluster.storage.test_durable_default import FAULTS, cut_power

pytestmark = pytest.mark.slow

OPTIONS = {"data_dir": "disk", "resp": "0.0.0.0:6379", "virtual_nodes": 256}
SESSIONS = dict.fromkeys((f"session:{number}" for number in range(20)), "logged in")
REDIS_LISTINGS = [["FLUSHDB"], ["FLUSHALL"], ["KEYS", "*"], ["SCAN", 0], ["DBSIZE"], ["RANDOMKEY"]]


async def listed(cache, prefix="session:"):
    return {key async for key in cache.keys(prefix)}


async def redis(cluster, *command, database=0):
    async with cluster.redis_link(f"redis at {trio.current_time()}", lambda: ["n1"]) as link:
        await link.open("n1")
        _, answer = await link.ask([("SELECT", database), command], 30)
    return answer


@pytest.mark.parametrize(
    ("nodes", "broken", "fault"),
    [(1, "n1", "full"), (1, "n1", "hung"), (3, "n1 n2 n3", "full"), (3, "n2 n3", "hung")],
)
@virtual(horizon_s=200)
async def test_deletes_on_too_few_disks_hide_no_key(nodes, broken, fault):
    async with memory_cluster(nodes, **OPTIONS) as cluster, cluster.client() as cache:
        await cache.set_many(SESSIONS | {"other:1": 1}, consistency="ALL")
        mends = [cluster.break_disk(name, *FAULTS[fault]) for name in broken.split()]
        with pytest.raises(ClusterError):
            await cache.delete_many(SESSIONS)
        with pytest.raises(Unavailable, match="its disk"):
            await cache.clear("session:")
        with pytest.raises(Unavailable, match="its disk"):
            await listed(cache)
        for command in REDIS_LISTINGS:
            answer = await redis(cluster, *command)
            assert isinstance(answer, ErrorReply), command
            assert "its disk" in answer.text
        for mend in mends:
            mend()
        await trio.sleep(3)
        await cache.clear("session:")
        assert await listed(cache) == set()


@virtual(horizon_s=100)
async def test_a_listing_needs_no_disk_for_other_prefixes():
    async with memory_cluster(1, **OPTIONS) as cluster, cluster.client() as cache:
        await cache.set_many(SESSIONS)
        cluster.break_disk("n1", *FAULTS["hung"])
        with pytest.raises(ClusterError):
            await cache.set("other:1", 1)
        with trio.fail_after(0.1):
            assert await listed(cache) == {*SESSIONS}


@virtual(horizon_s=100)
async def test_a_clear_waits_for_the_sync_of_another_client_s_deletes():
    async with memory_cluster(boots_max=2, data_dir="disk") as cluster:
        async with cluster.client() as cache, trio.open_nursery() as nursery:
            await cache.set_many(SESSIONS, consistency="ALL")
            for name in cluster.names:
                cluster.break_disk(name, 0.2, 0)
            nursery.start_soon(cluster.note, "rival", cache, "delete_many", SESSIONS)
            await trio.sleep(0.02)
            await cache.clear("session:")
            await cut_power(cluster, *cluster.names)
        async with cluster.client() as cache:
            assert await cache.get_many(SESSIONS) == {}


@pytest.mark.parametrize(("broken", "fault"), [("n1", "full"), ("n1", "hung"), ("n2", "slow")])
@virtual(horizon_s=100)
async def test_one_bad_disk_of_three_stops_no_listing(broken, fault):
    async with memory_cluster(**OPTIONS) as cluster, cluster.client() as cache:
        cluster.break_disk(broken, *FAULTS[fault])
        for _ in range(2):  # before and after the node knows that its disk hangs
            await cache.set_many(SESSIONS)
            assert await listed(cache) == {*SESSIONS}
            assert await redis(cluster, "DBSIZE") == len(SESSIONS)
            await cache.clear("session:")
            assert await listed(cache) == set()
            await cache.set_many(SESSIONS)
            assert await redis(cluster, "FLUSHDB") == "OK"
            assert await redis(cluster, "KEYS", "*") == []


@virtual(horizon_s=100)
async def test_constant_writes_do_not_starve_a_listing():
    async def write(cache, first):
        for number in count(first):
            await cache.set(f"session:{number % len(SESSIONS)}", number)

    async with memory_cluster(**OPTIONS) as cluster, cluster.client() as cache:
        await cache.set_many(SESSIONS)
        for name in cluster.names:
            cluster.break_disk(name, 0.02, 0)
        async with trio.open_nursery() as nursery:
            for first in range(0, 20, 5):
                nursery.start_soon(write, cache, first)
                await trio.sleep(0.007)
            with trio.fail_after(0.5):
                assert await listed(cache) == {*SESSIONS}
                assert await redis(cluster, "DBSIZE") == len(SESSIONS)
            nursery.cancel_scope.cancel()


@virtual(horizon_s=100)
async def test_listings_do_not_wait_with_an_fsync_interval():
    options = OPTIONS | {"fsync_interval_s": 1.0}
    async with memory_cluster(1, **options) as cluster, cluster.client() as cache:
        cluster.break_disk("n1", *FAULTS["full"])
        await cache.set_many(SESSIONS)
        await trio.sleep(10)
        assert await listed(cache) == {*SESSIONS}
        await cache.clear("session:")
        assert await listed(cache) == set()


@pytest.mark.parametrize("by_redis", [False, True])
@virtual(horizon_s=100)
async def test_a_clear_completes_a_delete_that_has_reached_only_one_owner(by_redis):
    options = OPTIONS | QUIET | {"no_hints": True}
    async with memory_cluster(3, **options) as cluster:
        partition = cluster.network.faults.partition
        for away, call in (
            (["n2"], lambda cache: cache.set_many(SESSIONS)),
            (["n2", "n3"], lambda cache: cache.delete_many(SESSIONS, consistency="ONE")),
            (["n3"], lambda cache: redis(cluster, "FLUSHDB") if by_redis else cache.clear("")),
        ):
            cuts = partition(away, sorted({*cluster.names} - {*away}))
            await trio.sleep(10)
            async with cluster.only("n1") as cache:
                await call(cache)
            await trio.sleep(5)
            for cut in cuts:
                cut.stop()
        partition("n1", ["n2", "n3"])
        await trio.sleep(10)
        async with cluster.only("n2") as cache:
            assert await cache.get_many(SESSIONS) == {}


@pytest.mark.parametrize("by_redis", [False, True])
@pytest.mark.parametrize("end", ["released", "expired"])
@virtual(horizon_s=100)
async def test_a_clear_leaves_a_lock_that_is_taken_again_meanwhile(by_redis, end, monkeypatch):
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.client("n1", "n2") as cache:
        cluster.kill("n3")
        first, second = (FixedLease.new(cache, b"job", b"token", ttl_s) for ttl_s in (2, 60))
        assert await first.acquire(0, 1)
        if end == "released":
            await first.release()
        while has_value(cluster["n1"].node.ledger.table.get(b"job")):  # noqa: ASYNC110 - no event
            await trio.sleep(0.05)
        deleted, taken = KeyListing._deleted, []

        async def take_between_owners(*given):
            keys = await deleted(*given)
            if not taken:
                taken.append(await second.acquire(0, 1))
            return keys

        monkeypatch.setattr(KeyListing, "_deleted", take_between_owners)
        await (redis(cluster, "FLUSHDB") if by_redis else cache.clear(""))
        assert taken == [True]
        assert await listed(cache, "") == {"job"}


@pytest.mark.parametrize("down", [[], ["n3"]])
@virtual(horizon_s=100)
async def test_a_flush_searches_for_tombstones_only_within_its_pages(down, monkeypatch):
    searched = Counter()

    def scan(table, cursor, *arguments, only_deleted=False, **options):
        page = scanning.scan(table, cursor, *arguments, only_deleted=only_deleted, **options)
        if only_deleted:
            searched.update(partitions_between(cursor, page.cursor, table.partitions))
        return page

    monkeypatch.setattr(record_queries, "scan", scan)
    monkeypatch.setattr(scanning, "SCAN_LOOKED_MAX", 400)
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.only("n1") as cache:
        await cache.set_many(dict.fromkeys(map(str, range(8000)), 1))
        for node in down:
            cluster.kill(node)
        await trio.sleep(10)
        await redis(cluster, "FLUSHDB")
        assert await listed(cache, "") == set()
    if down:  # each of two owners searches a partition about once
        assert 2 <= searched.total() / len(searched) < 2.5
    else:
        assert not searched


@pytest.mark.parametrize("silent", ["n2", "n3"])
@virtual(horizon_s=100)
async def test_a_flush_waits_only_briefly_for_a_silent_owner(silent):
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.only("n1") as cache:
        await cache.set_many(SESSIONS)
        cluster.network.faults.partition(silent, "n1")
        began = trio.current_time()
        assert not isinstance(await redis(cluster, "FLUSHDB"), ErrorReply)
        assert trio.current_time() - began < 0.5
        assert await listed(cache) == set()
