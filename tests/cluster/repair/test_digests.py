"""Digests of real nodes: equal if the replicas are, queried over links, and the purge that
follows.
"""

import pytest
import trio

from actors import AskFailed, introspection
from actors.testing import virtual
from cluster.core.messages.digests import DigestRequest, RecordsRequest
from cluster.core.messages.operations import FailureCode
from cluster.core.replicator.digest_responder import QUESTION_WORK
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of
from cluster.services.messages.link import Outgoing
from cluster.services.messages.replicator import (
    ComparedEqual,
    DigestQuestion,
    GetRecord,
    MergeRecords,
    PeerBatch,
)
from cluster.services.replicator.digest_answers import WAITING_MAX
from cluster.wire.client_messages import FrameHeader
from tests.cluster.kit.memory_cluster import ALL, memory_cluster

TTL = {"tombstone_ttl_ms": 11 * 60_000, "hint_ttl_s": 1.0}


async def roots(cluster):
    return [(await cluster.ask(name, "merkle"))["roots"] for name in cluster.names]


async def counters(cluster, name):
    return (await cluster.ask(name, "stats"))["replicator"]


def partitions(cluster):
    return cluster["n1"].node.config.virtual_nodes


def replicator(cluster, name):
    return cluster[name].node.system.ref("replicator")


async def report_equal_replicas(cluster):
    """Report to each node, twice, that its replicas equal those of all others, and then wait."""
    for wait_s in (70, 50):
        for name in cluster.names:
            wall_ms = cluster[name].node.environment.wall_ms()
            for other in cluster.names:
                if other != name:
                    compared = list(range(partitions(cluster)))
                    told = ComparedEqual(other, wall_ms, compared, [], cluster[other].node.boot)
                    replicator(cluster, name).tell(told)
        await trio.sleep(wait_s)


@pytest.mark.slow
@virtual()
async def test_equal_replicas_have_equal_digests_and_others_do_not():
    async with memory_cluster(3, no_anti_entropy=True) as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{n}": n for n in range(200)}, consistency=ALL, ttl=3600)
        await cache.delete_many([f"key-{n}" for n in range(50)], consistency=ALL)
        first, *others = await roots(cluster)
        assert others == [first, first]
        assert len(set(first)) > 100
        cluster.network.faults.partition("n3", ["n1", "n2"])
        async with cluster.only("n1") as one:
            await one.set("another", 1)
        one, two, three = await roots(cluster)
        assert one == two
        assert sum(a != b for a, b in zip(one, three, strict=True)) == 1


@pytest.mark.slow
@virtual()
async def test_an_idle_node_has_nothing_to_fold_and_sets_no_timer():
    async with memory_cluster(3, no_anti_entropy=True) as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{n}": n for n in range(200)}, consistency=ALL)
        await trio.sleep(70)
        for name in cluster.names:
            held = await counters(cluster, name)
            assert held["digest_partitions_stale"] == 0
            assert held["digest_keys_folded"] == 200
            tree = introspection.actors(cluster[name].node.system.introspect())
            assert [each.timers for each in tree if each.path.endswith("/replicator")] == [0]


@pytest.mark.slow
@virtual()
async def test_peers_are_answered_and_own_questions_too():
    async with memory_cluster(3, no_anti_entropy=True) as cluster, cluster.client() as cache:
        await cache.set("key", 1, consistency=ALL)
        asker = cluster["n1"].node.system.cell("hint_queue").current._behaviour
        hashed = hash_of(b"key")
        shift = 64 - partitions(cluster).bit_length() + 1
        leaf = hashed >> (shift - 8)  # a partition has 2**8 leaves
        for question in (
            DigestRequest(1, level=0, items=[]),
            DigestRequest(2, level=3, items=[leaf]),
            RecordsRequest(3, [leaf], [hashed]),
            DigestRequest(4, level=9, items=[1]),  # refused: the levels are 0 to 3
        ):
            asker._peers.send("n2", Outgoing(asker._ring.header, [question]))
        await trio.sleep(1)
        held = await counters(cluster, "n2")
        assert (held["digests_answered"], held["digests_refused"]) == (2, 1)
        assert held["digest_records_answered"] == 1
        own = replicator(cluster, "n2")
        answer = await own.ask(
            DigestQuestion("n1", DigestRequest(1, level=3, items=[leaf])), timeout_s=1
        )
        assert [each for each, _ in answer.pairs] == [hashed]
        found = await own.ask(
            DigestQuestion("n1", RecordsRequest(1, [leaf], [hashed])), timeout_s=1
        )
        assert found.keys == [b"key"]
        other = DigestQuestion("n1", DigestRequest(1, level=3, items=[leaf]), ring=7)
        assert (await own.ask(other, timeout_s=1)).refused == FailureCode.NOT_OWNER
        with pytest.raises(AskFailed, match="the ring has changed"):
            await own.ask(MergeRecords([], [], ring=7), timeout_s=1)
        assert (await cluster.ask("n2", "members"))["members"], "it goes on"


@pytest.mark.slow
@virtual()
async def test_after_a_burst_digests_are_as_if_there_had_been_none():
    async with memory_cluster(3, no_anti_entropy=True) as cluster, cluster.client() as cache:
        names = cluster.names
        for turn in range(24):
            await cache.set_many({f"key-{n}": turn for n in range(1000)}, consistency=ALL)
        await trio.sleep(0.3)
        folded = {name: (await counters(cluster, name))["digest_keys_folded"] for name in names}
        assert min(folded.values()) >= 24_000, "those of repetitions are counted again"
        for turn in range(4):
            await cache.set_many({f"key-{n}": -turn for n in range(1000)}, consistency=ALL)
        for name in cluster.names:
            held = await counters(cluster, name)
            assert held["digest_keys_folded"] == folded[name]
            assert held["digest_partitions_stale"] > 100
        boot, peer = cluster["n1"].node.boot, replicator(cluster, "n2")
        ring = (await cluster.ask("n2", "status"))["ring"]
        header = FrameHeader(0, ring["epoch"], int(ring["digest"], 16))
        for _ in range(3):
            peer.tell(PeerBatch("n1", boot, header, [DigestRequest(1, level=0, items=[])], 1000))
        first, *others = await roots(cluster)
        assert others == [first, first]
        held = await counters(cluster, "n2")
        assert held["digest_partitions_stale"] == 0
        assert held["digest_records_rebuilt"] == 1000
        assert held["digests_answered"] == 1, "repeated before its turn came"
        await trio.sleep(70)
        for name in cluster.names:
            tree = introspection.actors(cluster[name].node.system.introspect())
            assert [each.timers for each in tree if each.path.endswith("/replicator")] == [0]
        assert (await roots(cluster))[0] == first
        table = RecordTable(partitions(cluster))
        for number in range(1000):
            key = f"key-{number}".encode()
            table.apply(key, await replicator(cluster, "n3").ask(GetRecord(key), timeout_s=1))
        assert [int(each, 16) for each in first] == [
            table.digests.root(each) for each in range(table.partitions)
        ]


@pytest.mark.slow
@virtual()
async def test_more_questions_than_may_wait_are_refused():
    async with memory_cluster(3, no_anti_entropy=True) as cluster:
        ring = (await cluster.ask("n2", "status"))["ring"]
        header = FrameHeader(0, ring["epoch"], int(ring["digest"], 16))
        questions = [DigestRequest(number, level=0, items=[]) for number in range(WAITING_MAX + 50)]
        boot = cluster["n1"].node.boot
        replicator(cluster, "n2").tell(PeerBatch("n1", boot, header, questions, 1000))
        await trio.sleep(1)
        held = await counters(cluster, "n2")
        assert (held["digests_answered"], held["digests_refused"]) == (WAITING_MAX, 50)


@pytest.mark.slow
@virtual()
async def test_deletes_and_expired_records_end_once_all_are_known_to_have_them():
    async with memory_cluster(3, no_anti_entropy=True, **TTL) as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{n}": n for n in range(60)}, consistency=ALL)
        await cache.set_many({f"gone-{n}": n for n in range(30)}, consistency=ALL, ttl=5)
        await cache.delete_many([f"key-{n}" for n in range(50)], consistency=ALL)
        await trio.sleep(60)
        await report_equal_replicas(cluster)
        for name in cluster.names:
            held = await counters(cluster, name)
            assert (held["gone_purged"], held["tombstones_purged"]) == (30, 0)
            assert cluster[name].counter("hypercache_dist_expired_purged_total") == 30
        await trio.sleep(11 * 60)
        for name in cluster.names:
            assert (await counters(cluster, name))["records_tombstones"] == 50, "age is no proof"
        await report_equal_replicas(cluster)
        for name in cluster.names:
            held = await counters(cluster, name)
            assert (held["tombstones_purged"], held["records"]) == (50, 10)
            assert cluster[name].counter("hypercache_dist_tombstones_purged_total") == 50
        first, *others = await roots(cluster)
        assert others == [first, first]
        assert await cache.get_many([f"key-{n}" for n in range(60)]) == {
            f"key-{n}": n for n in range(50, 60)
        }


@pytest.mark.slow
@virtual()
async def test_a_question_is_judged_and_charged_once():
    async with memory_cluster(3, no_anti_entropy=True) as cluster:
        parts = cluster["n1"].node.system.cell("replicator").current._behaviour._parts
        responder = parts.digests._responder
        before = responder.work
        question = DigestQuestion("n2", DigestRequest(1, level=1, items=[3, 4, 5]))
        answer = await replicator(cluster, "n1").ask(question, timeout_s=1)
        assert answer.items == [3, 4, 5]
        # The question itself, a check of each of the 3 items, and 16 for the answer to each.
        assert responder.work - before == QUESTION_WORK + 3 + 3 * 16
