"""Background deliveries, and the reports of writes that an owner missed."""

from cluster.core.messages.operations import FailureCode, Origin, ReplicaWrite, WriteReply
from cluster.core.storage.clock import stamp
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.record import make, stamp_of
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.replication.coordination import START_MS, Cluster, change_settings

DELIVERY_ID = 77
KEYS = [b"a", b"b"]


def record(number, value=b"v"):
    return make(stamp((START_MS << COUNTER_BITS) + number, 1), b"\x01" + value)


def deliver(
    cluster, node, to, keys, records=None, *, timeout_s=2.0, delivery_id=DELIVERY_ID, ring=None
):
    sender = cluster.nodes[node]
    deadline = cluster.now + timeout_s
    sender.coordinator.pusher.deliver(delivery_id, to, keys, records, Origin.HINT, deadline, ring)
    cluster.pump(sender)


def down(cluster, node, other):
    sender = cluster.nodes[node]
    sender.coordinator.peer_down(other)
    cluster.pump(sender)


def only_delivery(cluster):
    (done,) = cluster.delivered
    assert done.request_id == DELIVERY_ID
    return done


def test_records_come_to_one_peer_as_they_are():
    cluster = Cluster(3)
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)])
    cluster.run(0.1)
    done = only_delivery(cluster)
    assert not done.failures
    assert done.took_s > 0
    assert done.size_bytes > len(record(1)) + len(record(2))
    assert cluster.held(b"a") == {"n1": None, "n2": record(1), "n3": None}
    assert {m.origin for _, _, m in cluster.sent if isinstance(m, ReplicaWrite)} == {Origin.HINT}
    assert cluster.nodes["n1"].coordinator.gauges()["rounds_write"] == 0


def test_without_records_the_own_replicas_are_sent_as_far_as_there_are_any():
    cluster = Cluster(3)
    cluster.nodes["n1"].table.apply(b"a", record(5))
    deliver(cluster, "n1", "n2", KEYS)
    cluster.run(0.1)
    assert only_delivery(cluster).keys == [b"a"]
    assert cluster.held(b"a")["n2"] == record(5)


def test_a_delivery_to_a_full_peer_fails_before_the_deadline():
    cluster = Cluster(3)
    node = cluster.nodes["n2"]
    node.coordinator.replicas.memory_limit = MemoryLimit(node.table, 1, evicts=False)
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)], timeout_s=60.0)
    cluster.run(1.0)
    failures = only_delivery(cluster).failures
    assert {each.code for each in failures.values()} == {FailureCode.FULL}
    assert "n2" in failures[0].message


def test_a_delivery_meant_for_another_ring_is_not_sent():
    cluster = Cluster(3)
    ring = cluster.nodes["n1"].coordinator.view.digest
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)], ring=ring + 1)
    failures = only_delivery(cluster).failures
    assert [each.code for each in failures.values()] == [FailureCode.UNAVAILABLE] * 2
    assert cluster.sent == []
    cluster.delivered.clear()
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)], ring=ring)
    cluster.run(0.1)
    assert not only_delivery(cluster).failures


def test_nothing_to_send_is_delivered_at_once():
    cluster = Cluster(3)
    deliver(cluster, "n1", "n2", KEYS)
    assert not only_delivery(cluster).failures
    assert cluster.sent == []


def test_a_newer_record_at_the_peer_stays_and_counts_as_acked():
    cluster = Cluster(3)
    cluster.nodes["n2"].table.apply(b"a", record(9, b"newer"))
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)])
    cluster.run(0.1)
    assert not only_delivery(cluster).failures
    assert cluster.held(b"a")["n2"] == record(9, b"newer")
    assert cluster.nodes["n1"].coordinator.counters.restamps == 0


def test_it_is_repeated_until_the_deadline():
    cluster = Cluster(3)
    cluster.drop = 1.0
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)], timeout_s=1.0)
    cluster.run(0.9)
    assert cluster.delivered == []
    cluster.run(0.2)
    assert {each.code for each in only_delivery(cluster).failures.values()} == {FailureCode.TIMEOUT}
    assert len(cluster.sent) > 2
    assert cluster.nodes["n1"].coordinator.gauges()["rounds_write"] == 0


def test_it_ends_at_once_for_a_peer_that_cannot_be_reached():
    cluster = Cluster(3)
    cluster.drop = 1.0
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)])
    down(cluster, "n1", "n2")
    assert only_delivery(cluster).failures[0].code is FailureCode.UNAVAILABLE
    deliver(cluster, "n1", "n2", KEYS, [record(1), record(2)], delivery_id=78)
    assert cluster.delivered[-1].failures[1].code is FailureCode.UNAVAILABLE


def test_a_large_delivery_travels_in_pieces_and_ends_once():
    cluster = Cluster(3)
    change_settings(cluster.nodes["n1"].coordinator, round_bytes_max=500)
    keys = [b"key-%d" % n for n in range(20)]
    deliver(cluster, "n1", "n2", keys, [record(n, b"x" * 100) for n in range(20)])
    cluster.run(0.1)
    assert not only_delivery(cluster).failures
    assert len([m for _, _, m in cluster.sent if isinstance(m, ReplicaWrite)]) > 3
    assert all(cluster.held(key)["n2"] for key in keys)


def test_an_owner_that_missed_a_completed_write_is_reported():
    cluster = Cluster(3)
    down(cluster, "n1", "n3")
    written = cluster.write("n1", {b"k": b"v", b"l": b"w"})
    cluster.run(0.1)
    stamp_written = cluster.reply(written).stamp
    ((node, keys, records),) = cluster.missed
    assert (node, keys) == ("n3", [b"k", b"l"])
    assert {stamp_of(each) for each in records} == {stamp_written}
    assert cluster.doubtful == []


def test_an_owner_that_does_not_answer_has_missed_it_at_the_deadline():
    cluster = Cluster(3)
    cluster.cut = {("n1", "n3")}
    cluster.delete("n1", [b"k"], timeout_s=1.0)
    cluster.run(0.9)
    assert cluster.missed == []
    cluster.run(0.2)
    assert [(node, keys) for node, keys, _ in cluster.missed] == [("n3", [b"k"])]


def test_a_write_that_asked_first_is_missed_with_its_final_stamp():
    cluster = Cluster(3)
    newer = make(stamp((START_MS + 100_100 << COUNTER_BITS) + 1, 9), b"\x01old")
    cluster.nodes["n2"].table.apply(b"k", newer)
    down(cluster, "n1", "n3")
    written = cluster.write("n1", {b"k": b"v", b"l": b"w"})
    cluster.run(0.1)
    reply = cluster.reply(written)
    assert isinstance(reply, WriteReply)
    told = {
        key: stamp_of(each)
        for _, keys, found in cluster.missed
        for key, each in zip(keys, found, strict=True)
    }
    assert told == {b"k": reply.stamp, b"l": reply.stamp}
    assert reply.stamp > newer


def test_a_touch_is_missed_like_a_write_and_a_repair_is_not():
    cluster = Cluster(3)
    cluster.write("n1", {b"k": b"v"}, ttl_ms=1_000)
    cluster.run(0.1)
    down(cluster, "n1", "n3")
    cluster.touch("n1", [b"k"], 60_000)
    cluster.run(0.1)
    assert [(node, keys) for node, keys, _ in cluster.missed] == [("n3", [b"k"])]
    cluster.missed.clear()
    cluster.nodes["n1"].table.apply(b"q", record(3))
    cluster.read("n1", [b"q"])
    cluster.run(5)
    assert cluster.missed == []


def test_writes_that_end_in_doubt_are_told():
    cluster = Cluster(3)
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    cluster.write("n1", {b"k": b"v"}, Level.QUORUM, timeout_s=0.5)
    cluster.run(1.0)
    assert cluster.doubtful == [b"k"]
    assert cluster.missed == []
