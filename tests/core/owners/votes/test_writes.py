"""A write takes effect once, and is not lost, beside an owner that recovers or refuses."""

import pytest

from cluster.core.messages.operations import FailureCode, Origin, ReplicaWrite, ReplicaWriteReply
from cluster.core.owners.skipped_owners import LEFT_OUT_MS
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.record import value_of
from cluster.core.values import COUNTER_BITS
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


def fill(node):
    node.table.apply(b"ballast", bytes(16) + b"\x01" + b"x" * 9000)
    limit = MemoryLimit(node.table, node.table.held_bytes, evicts=False)
    node.coordinator.context.memory_limit = limit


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
        fill(n3)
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


@pytest.mark.parametrize("slow", ["n2", "n3"])
def test_writes_that_race_beside_a_recovering_owner_succeed_though_answers_are_slow(slow):
    cluster = Cluster(3, 1)
    RecoveringOwner(cluster, "n3").announce()
    cluster.nodes["n2"].skew_ms, cluster.lag_s[slow] = 2, 0.25
    writes = [cluster.write(name, {KEY: b"v"}) for name in ("n2", "n1")]
    cluster.run(1)
    assert [cluster.reply(each).failures for each in writes] == [[], []]


def test_a_recovering_owner_counts_for_readers_of_its_other_partitions():
    cluster = Cluster(3, 1)
    owner = RecoveringOwner(cluster, "n3")
    owner.recover(KEY)
    owner.announce()
    cluster.write("n1", {KEY: b"v"})
    cluster.run(0.02)
    cluster.write("n1", {b"b": b"v"})
    cluster.run(0.02)
    cluster.lag_s["n2"] = 1.0
    assert value_at(cluster, "n3", 0.1) == b"v"


def test_an_owner_that_has_just_got_its_vote_completes_no_majority_of_a_write_back():
    cluster = Cluster(3)
    owner = RecoveringOwner(cluster, "n3")
    cluster.write("n1", {KEY: b"v"})
    cluster.run(0.01)
    owner.recover()
    records = [owner.node.table.get(KEY)]
    back = ReplicaWrite(10**6, cluster.now + 2, [KEY], records, [], Origin.WRITE_BACK)
    assert owner.node.replica.write(back, same_ring=True).warming
    cluster.run(LEFT_OUT_MS / 1000)
    cluster.tell_time(owner.node)
    assert not owner.node.replica.write(back, same_ring=True).warming


def test_a_write_that_stays_undecided_beside_a_full_owner_names_it():
    cluster = Cluster(3, 1)
    fill(cluster.nodes["n3"])
    cluster.nodes["n2"].skew_ms, cluster.lag_s["n2"] = 2, 0.001
    _, write = (cluster.write(name, {KEY: b"v"}) for name in ("n2", "n1"))
    cluster.run(3)
    failure = cluster.reply(write)
    assert failure.code == FailureCode.TIMEOUT
    assert "was first (n3 refused: FULL)" in failure.message


def write_read_and_delete(cluster):
    """n1 writes; n3 stores it, but n1 does not hear that; n2 has a rival and hears nothing yet."""
    cluster.nodes["n2"].skew_ms = cluster.nodes["n1"].skew_ms + 2
    cluster.cut = {(a, b) for a in cluster.nodes for b in cluster.nodes if "n2" in (a, b)}
    cluster.write("n2", {KEY: b"rival"}, timeout_s=0.01)
    cluster.cut.add(("n3", "n1"))
    cluster.write("n1", {KEY: b"mine"})
    cluster.run(0.02)
    cluster.cut.discard(("n3", "n1"))
    assert value_at(cluster, "n3", 0.07) == b"mine"
    delete = cluster.delete("n3", [KEY])
    cluster.run(0.005)
    assert not cluster.reply(delete).failures


@pytest.mark.parametrize(("votes", "ahead_ms"), [(False, 0), (True, 300)])
def test_a_value_that_an_earlier_boot_may_have_held_is_not_written_again(votes, ahead_ms):
    cluster = Cluster(3)
    n1, n2, n3 = cluster.nodes.values()
    n1.skew_ms = ahead_ms
    write_read_and_delete(cluster)
    owner = RecoveringOwner(cluster, "n3", boot=cluster.wall_ms(n3) << COUNTER_BITS)
    if votes:
        owner.recover()
    cluster.run(0.01)
    cluster.cut = set()
    n1.coordinator.peer_up("n2", n2.boot)
    cluster.pump(n1)
    cluster.run(0.5)
    owner.recover()
    owner.announce()
    cluster.run(3)
    assert value_at(cluster, "n3", 0.5) in (b"", b"rival")


def test_a_silent_owner_is_waited_for_though_it_was_last_known_to_recover():
    cluster = ChangingCluster(4)
    cluster.begin(1, 3, 4)
    cluster.catch_up()
    RecoveringOwner(cluster, "n3").recover()
    write_read_and_delete(cluster)
    cluster.cut = {("n3", "n1")}
    cluster.run(0.5)
    cluster.cut = set()
    cluster.run(3)
    assert value_at(cluster, "n3", 0.5) in (b"", b"rival")


def test_writes_that_race_succeed_beside_a_recovering_owner_whose_boot_is_ahead():
    cluster = Cluster(3, 1)
    ahead_ms = cluster.wall_ms(cluster.nodes["n3"]) + 30_000
    RecoveringOwner(cluster, "n3", boot=ahead_ms << COUNTER_BITS).announce()
    cluster.run(0.01)
    cluster.nodes["n2"].skew_ms = 2
    writes = [cluster.write(name, {KEY: b"v"}) for name in ("n2", "n1")]
    cluster.run(0.1)
    assert [cluster.reply(each).failures for each in writes] == [[], []]
