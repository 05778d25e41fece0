"""Beside nodes of 0.2.0: the owners that their writes leave out, and their unsure refusals."""

import pytest

from cluster.core.messages.operations import (
    NonVoting,
    Origin,
    ReplicaReadReply,
    ReplicaWrite,
    ReplicaWriteReply,
)
from cluster.core.owners.release_0_2 import LEFT_OUT_MS, REMEMBERED_MS, YOUNG_MS, OldPeers
from cluster.core.replicator.replication.quorum import ReadRound
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS
from tests.core.replicator.replication.coordination import Cluster

NOW_MS = 1_700_000_000_000


def write_of(keys, wall_ms=NOW_MS, **fields):
    record = rec.make(stamp(wall_ms << COUNTER_BITS, 1), b"\x01v")
    return ReplicaWrite(1, 1e9, keys, [record] * len(keys), [], **fields)


def write_without_n3(cluster, keys):
    for node in (cluster.nodes["n1"], cluster.nodes["n2"]):
        message = write_of(keys, cluster.wall_ms(node), left_out=[("n3", LEFT_OUT_MS)])
        node.replica.write(message, same_ring=True)


def test_an_owner_is_reported_for_a_while_and_never_for_longer():
    """`left_out` lists owners with the ms that remain. A shorter report does not shorten them."""
    peers = OldPeers("n1", RecordTable())
    assert peers.left_out([b"k"], 1.0) == []
    peers.note_write(write_of([b"k"], left_out=[("n3", 10 * LEFT_OUT_MS)]), 1.0)
    peers.note_write(write_of([b"k"], left_out=[("n3", 5)]), 1.1)
    assert peers.left_out([b"k"], 1.2) == [("n3", pytest.approx(LEFT_OUT_MS - 200, abs=2))]
    assert peers.left_out([b"k"], 1.0 + LEFT_OUT_MS / 1000) == []


@pytest.mark.parametrize("is_old", [True, False])
def test_a_recovering_owner_leaves_itself_out_only_for_the_keys_of_an_old_coordinator(is_old):
    peers, ack = OldPeers("n1", RecordTable()), ReplicaWriteReply(1, 1, [], 0, NonVoting.CURRENT)
    peers.note_ack(write_of([b"k"], is_strict=not is_old), ack, 1.0)
    assert [node for node, _ in peers.left_out([b"k"], 1.1)] == (["n1"] if is_old else [])
    assert peers.left_out([b"other"], 1.1) == []
    later = ReplicaWriteReply(2, 1, [])
    peers.note_ack(write_of([b"k"], origin=Origin.WRITE_BACK), later, 1.1)
    assert bool(later.warming) == is_old


@pytest.mark.parametrize(("late_ms", "restamps"), [(10, 1), (REMEMBERED_MS + 10, 0)])
def test_the_refusals_of_old_owners_are_sure_only_while_they_remember(late_ms, restamps):
    cluster = Cluster(3)
    cluster.drop, coordinator = 1.0, cluster.nodes["n1"].coordinator
    cluster.write("n1", {b"k": b"v"}, timeout_s=20)
    cluster.run(late_ms / 1000)
    for node in (cluster.nodes["n2"], cluster.nodes["n3"]):
        higher = [(0, stamp(cluster.wall_ms(node) << COUNTER_BITS, 1))]
        _, _, write = cluster.sent[0]
        reply = ReplicaWriteReply(write.round_id, node.boot, higher)
        coordinator.on_reply(node.id, reply)
    assert coordinator.counters.restamps == restamps


@pytest.mark.parametrize(("age_ms", "is_written_back"), [(10, True), (YOUNG_MS + 10, False)])
def test_the_replica_of_such_an_owner_does_not_count_for_young_records(age_ms, is_written_back):
    record = rec.make(stamp((NOW_MS - age_ms) << COUNTER_BITS, 1), b"\x01v")
    round_ = ReadRound(1, ("n1", "n2", "n3"), 2, 2, keys=[b"k"], replicas=[record])
    round_.answer_own("n1", 1, 0, ())
    round_.left_out.note([("n3", 390)], NOW_MS)
    round_.answer("n3", ReplicaReadReply(1, 1, 1, [], [], left_out=[("n3", 10)]), NOW_MS)
    assert round_.left_out == {"n3": 390}
    outcome = round_.resolve()
    assert outcome.records == [record]
    assert outcome.write_back == ({("n1",): [0]} if is_written_back else {})


@pytest.mark.slow
def test_steady_reads_do_not_keep_an_owner_left_out():
    """Each write-back passed the report on, and renewed it by its own time under way."""
    cluster = Cluster(3, 1)
    cluster.delay_s = (0.002, 0.005)
    nodes, keys = cluster.nodes, [b"k%d" % number for number in range(20)]
    write_without_n3(cluster, keys)
    until = cluster.now + 2 * LEFT_OUT_MS / 1000
    while cluster.now < until:
        cluster.read(cluster.rng.choice(list(nodes)), [cluster.rng.choice(keys)])
        cluster.run(0.001)
    assert any(node.coordinator.counters.write_backs for node in nodes.values())
    assert not any(
        node.coordinator.old_peers.left_out(keys, cluster.now) for node in nodes.values()
    )


def test_a_write_back_asks_an_owner_again_as_soon_as_it_is_no_longer_left_out():
    cluster = Cluster(3, 1)
    write_without_n3(cluster, [b"k"])
    cluster.run(LEFT_OUT_MS / 1000 - 0.01)
    cluster.nodes["n1"].coordinator.peer_down("n2")
    cluster.cut = {("n1", "n2"), ("n2", "n1")}
    read = cluster.read("n1", [b"k"])
    cluster.run(0.008)
    assert cluster.reply(read) is None
    cluster.run(0.02)
    assert rec.value_of(cluster.reply(read).records[0]) == b"v"
