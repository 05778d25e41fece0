"""READONLY clients read the replica of their node, and still see their own writes."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.storage.clock import is_ballot
from cluster.core.storage.table import RecordTable
from cluster.core.types import Level
from cluster.redis.port.records import own_replica
from cluster.redis.port.records.own_replica import OWN_READS_TOTAL
from tests.redis.port.ports import key_with, ports, requests_at, say


def own_reads(cluster, outcome="answered", name="n1"):
    return cluster[name].counter(OWN_READS_TOTAL, outcome=outcome)


async def is_own(cluster, link, line="GET k"):
    """Whether the own replica of n1 answers a command."""
    before = own_reads(cluster)
    await say(link, line)
    return own_reads(cluster) > before


def miss_writes(cluster, monkeypatch):
    """Let the replica of n1 keep its records, whatever it acknowledges to others."""
    own, merge = (
        cluster["n1"].node._replicator.replica_reader._coordinator.replicas.table,
        RecordTable._merge_many,
    )
    monkeypatch.setattr(
        RecordTable, "_merge_many", lambda table, *rest: [] if table is own else merge(table, *rest)
    )


@pytest.mark.slow
@pytest.mark.parametrize("level", [Level.QUORUM, Level.ONE])
@virtual()
async def test_the_connection_or_the_option_chooses(level):
    async with ports(read_consistency=level) as (cluster, connect):
        link, by_default = await connect("n1"), level is Level.ONE
        assert await is_own(cluster, link) == by_default
        for command, wanted in (
            ("READONLY", True),
            ("RESET", by_default),
            ("READWRITE", False),
            ("RESET", by_default),
            ("READONLY", True),
            ("WATCH k", False),
            ("UNWATCH", True),
        ):
            await say(link, command)
            assert await is_own(cluster, link) == wanted, command
        assert " flags=r " in await say(link, "CLIENT INFO")


@pytest.mark.slow
@virtual()
async def test_own_reads_need_no_request_and_no_other_node():
    async with ports() as (cluster, connect):
        link = await connect("n1")
        await say(link, "READONLY", "SET k v", "SET brief w PX 5000", "HSET h a 1")
        await trio.sleep(1)
        before = await requests_at(cluster)
        cluster.network.faults.partition("n1", ["n2", "n3"])
        lines = [["GET", "k"], ["MGET", "k", "brief", "absent"], ["HGET", "h", "a"]]
        assert await link.ask(lines, 9) == ["v", ["v", "w", None], "1"]
        await trio.sleep(10)
        assert [await say(link, "GET k"), await say(link, "GET brief")] == ["v", None]
        assert await requests_at(cluster) == before
        assert cluster["n1"].counter("hypercache_dist_keys_read_total", outcome="miss") == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "write", "after"),
    [
        ("PING", "SET k 2", "2"),
        ("PING", "INCR k", "2"),
        ("PING", "DEL k", None),
        ("PING", "FLUSHDB", None),
        ("DEL k", "DEL k", None),
        ("SET k 5", "SET k 6 NX", "5"),
    ],
)
@virtual()
async def test_a_write_that_the_own_replica_has_missed_is_seen(monkeypatch, before, write, after):
    """Another client sends `before`. In the last two cases, that leaves `write` nothing to do."""
    async with ports() as (cluster, connect):
        link, other = await connect("n1"), await connect("n2")
        await say(link, "SET k 1")
        with monkeypatch.context() as patch:
            miss_writes(cluster, patch)
            await say(other, before)
            await say(link, write)
            await say(link, "READONLY")
            for _ in range(3):
                assert await say(link, "GET k") == after
                await trio.sleep(1)
            assert not own_reads(cluster)
        await trio.sleep(40)
        assert await is_own(cluster, link), "the replica was repaired"
        assert await say(link, "GET k") == after


@pytest.mark.slow
@virtual()
async def test_a_node_without_a_replica_that_votes_asks_a_quorum():
    async with ports(5) as (cluster, connect):
        far = await key_with(cluster, lambda owners: "n1" not in owners)
        near = await key_with(cluster, lambda owners: "n1" in owners)
        link = await connect("n1")
        await say(link, f"MSET {far} 1 {near} 2", "READONLY")
        assert [await say(link, f"GET {far}"), await say(link, f"GET {near}")] == ["1", "2"]
        assert (own_reads(cluster, "no_copy"), own_reads(cluster)) == (1, 1)
        routes = cluster["n1"].node._replicator.replica_reader._coordinator.routes
        all_partition_bits = (1 << len(routes.view.table.rows)) - 1
        routes.set_recovering("n1", all_partition_bits)
        assert await say(link, f"GET {near}") == "2"
        assert own_reads(cluster, "no_copy") == 2


@pytest.mark.slow
@virtual()
async def test_reads_at_level_one_see_what_the_first_owner_has_executed():
    """The own replica lacks one of the keys, so other owners may be asked for both."""
    options = {"read_consistency": Level.ONE, "write_consistency": Level.ONE}
    async with ports(5, **options) as (cluster, connect):
        far = await key_with(cluster, lambda owners: "n1" not in owners)
        near = await key_with(cluster, lambda owners: owners[0] == "n1")
        link = await connect("n1")
        for count in range(1, 6):
            assert await say(link, f"INCR {near}") == count
            assert await say(link, f"MGET {near} {far}") == [str(count), None]


@pytest.mark.slow
@virtual()
async def test_a_proposal_that_only_this_node_has_accepted_is_not_shown():
    async with ports() as (cluster, connect):
        key = await key_with(cluster, lambda owners: owners[0] == "n1")
        link, other = await connect("n1"), await connect("n1")
        await say(link, "READONLY", f"INCR {key}")
        assert await is_own(cluster, link, f"GET {key}")
        cluster.network.faults.partition("n1", ["n2", "n3"])
        await other.send(["INCR", key])
        await trio.sleep(0.1)
        record = cluster["n1"].node._replicator.replica_reader.peek(key.encode())
        assert (is_ballot(record), record[-1]) == (True, 2), "n1 holds the proposed count"
        assert not await is_own(cluster, link, f"GET {key}")


@pytest.mark.slow
@virtual()
async def test_connections_from_before_too_many_missed_writes_wait_for_a_check(monkeypatch):
    monkeypatch.setattr(own_replica, "UNSURE_MAX", 5)
    async with ports() as (cluster, connect):
        link = await connect("n1")
        await say(link, "SET k old", "READONLY")
        with monkeypatch.context() as patch:
            miss_writes(cluster, patch)
            await say(link, "MSET k new " + " ".join(f"{number} v" for number in range(5)))
            assert await say(link, "GET k") == "new"
        assert own_reads(cluster, "forgotten") == 1
        await trio.sleep(30)
        assert await is_own(cluster, link)
        with monkeypatch.context() as patch:
            miss_writes(cluster, patch)
            await say(link, "MSET k last " + " ".join(f"{number} v" for number in range(5)))
            assert await say(link, "GET k") == "last"
        await trio.sleep(30)
        newcomer = await connect("n1")
        await say(newcomer, "READONLY")
        assert await is_own(cluster, newcomer)
