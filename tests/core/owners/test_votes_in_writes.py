"""A write takes effect once, and is not lost, beside an owner that recovers or refuses."""

import pytest

from cluster.core.messages.operations import FailureCode, ReplicaWrite, ReplicaWriteReply
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.record import value_of
from tests.core.replication.changing_ring import ChangingCluster
from tests.core.replication.coordination import Cluster
from tests.core.replication.recovering import RecoveringOwner

KEY = b"a"


def value_at(cluster, name, within_s):
    read = cluster.read(name, [KEY])
    cluster.run(within_s)
    reply = cluster.reply(read)
    return reply and reply.records[0] and value_of(reply.records[0])


@pytest.mark.parametrize("how", ["steady", "changing", "changing and unannounced"])
def test_a_write_is_not_acknowledged_below_a_record_that_an_owner_has_pulled_since(how):
    cluster = Cluster(3) if how == "steady" else ChangingCluster(4)
    cluster.nodes["n2"].skew_ms = 200
    cluster.cut = {("n1", "n2"), ("n2", "n1")}
    cluster.write("n2", {KEY: b"first"})
    cluster.run(0.01)
    if how != "steady":
        cluster.begin(1, 3, 4)
        for node in cluster.nodes.values():
            cluster.adopt(node, cluster.view)
            node.coordinator.routes.closed = 0
    owner = RecoveringOwner(cluster, "n3")
    if "unannounced" in how:
        cluster.lag_s["n3"] = 0.25
    second = cluster.write("n1", {KEY: b"second"})
    cluster.run(0.02)
    owner.recover()
    if "unannounced" not in how:
        owner.announce()
    cluster.run(0.6)
    cluster.cut, cluster.lag_s = set(), {}
    cluster.run(3)
    assert not cluster.reply(second).failures
    assert value_at(cluster, "n2", 0.5) == b"second"


class Troubled(Cluster):
    """n3 may refuse the next write of n1 as busy, or miss its writes."""

    is_busy = is_deaf = False

    def deliver(self, source, target, message):
        is_write = (source.id, target, type(message)) == ("n1", "n3", ReplicaWrite)
        if is_write and self.is_busy:
            self.is_busy = False
            n3 = self.nodes[target]
            refusal = ReplicaWriteReply(message.round_id, n3.boot, [], FailureCode.OVERLOADED)
            self.send(n3, "n1", refusal)
        elif not (is_write and self.is_deaf):
            super().deliver(source, target, message)


@pytest.mark.parametrize(
    ("trouble", "lag_s"),
    [
        ("votes for one key", 0.1),
        ("votes later", 0.1),
        ("votes later", 0.6),
        ("full", 0.1),
        ("overloaded", 0.1),
        ("skew", 0.1),
    ],
)
def test_a_value_that_was_read_and_deleted_is_not_written_again(trouble, lag_s):
    """n1 writes, n2 has a rival and says so late, and n3 does not seem to count."""
    cluster = Troubled(3)
    n1, n2, n3 = cluster.nodes.values()
    items, n2.skew_ms = {KEY: b"mine"}, 2
    if trouble.startswith("votes"):
        owner = RecoveringOwner(cluster, "n3")
    if trouble == "votes for one key":
        owner.recover(KEY)
        items[b"b"] = b"other"
    elif trouble == "full":
        n3.table.apply(b"ballast", bytes(16) + b"\x01" + b"x" * 9000)
        n3.coordinator.context.memory_limit = MemoryLimit(
            n3.table, n3.table.held_bytes, evicts=False
        )
    elif trouble == "skew":
        n1.skew_ms, n2.skew_ms, n3.skew_ms = 300, 302, 295 - n3.clock.offset_max_ms
    cluster.is_busy = trouble == "overloaded"
    cluster.lag_s["n2"] = lag_s
    cluster.cut = {("n2", "n3")} if trouble == "votes later" else set()
    cluster.write("n2", {KEY: b"rival"}, timeout_s=0.05)
    write = cluster.write("n1", items)
    cluster.run(0.01)
    if trouble == "votes later":
        owner.recover(KEY, sources=["n1"])
        cluster.is_deaf = True
        cluster.run(lag_s - 0.1)
    was_read = value_at(cluster, "n3", 0.065) == b"mine"
    delete = cluster.delete("n3", [KEY])
    cluster.run(0.005)
    assert not cluster.reply(delete).failures
    cluster.run(0.05)
    cluster.cut, cluster.lag_s, cluster.is_deaf = set(), {}, False
    cluster.run(3)
    assert not cluster.reply(write).failures
    assert not (was_read and value_at(cluster, "n3", 0.5))
