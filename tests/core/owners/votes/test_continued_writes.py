"""A write that goes on in another round keeps what is known about it."""

from cluster.core.messages.operations import AtomicKind, Origin, ReplicaRead, ReplicaWrite, Write
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.storage.record import body_of, value_of
from cluster.core.values import Level
from tests.core.replication.changing_ring import ChangingCluster
from tests.core.replication.coordination import Cluster


def final_record(cluster):
    cluster.run(3)
    read = cluster.read("n3", [b"a"])
    cluster.run(1)
    return cluster.reply(read).records[0]


def test_a_set_that_an_increment_has_built_on_is_not_done_again():
    def set_numbers(name, request_id, items, timeout_s):
        bodies, deadline = list(map(body_of_integer, items.values())), cluster.now + timeout_s
        cluster.submit(name, Write(request_id, Level.QUORUM, deadline, list(items), bodies, 0))

    cluster = Cluster(3)
    cluster.nodes["n2"].skew_ms, cluster.lag_s["n2"] = 2, 0.03
    set_numbers("n2", 100, {b"a": 100}, 0.02)
    cluster.cut = {("n1", "n3")}
    set_numbers("n1", 101, {b"a": 5, b"b": 1}, 2)
    cluster.run(0.002)
    cluster.cut = set()
    increment = cluster.atomic("n3", AtomicKind.INCREMENT, [b"a"], [body_of_integer(1)])
    cluster.run(0.015)
    assert integer_of_body(body_of(cluster.reply(increment).records[0])) == 6
    assert integer_of_body(body_of(final_record(cluster))) == 6


def test_a_touch_does_not_get_a_write_acknowledged_below_an_earlier_one():
    cluster = Cluster(3)
    cluster.nodes["n2"].skew_ms, cluster.cut = 200, {("n2", "n1")}
    cluster.write("n2", {b"a": b"first"})
    cluster.run(0.01)
    cluster.cut |= {("n1", "n2"), ("n1", "n3")}
    cluster.write("n1", {b"a": b"second"}, ttl_ms=60_000)
    cluster.run(0.005)
    cluster.cut = set()
    cluster.touch("n1", [b"a"], 90_000, Level.ONE)
    assert value_of(final_record(cluster)) == b"second"


def test_a_ring_change_does_not_let_a_slow_read_do_that_either():
    class Losing(ChangingCluster):
        def deliver(self, source, target, frame):
            message = frame[1]
            kind = message.origin if isinstance(message, ReplicaWrite) else type(message)
            if (source.id, target, kind) not in lost:
                super().deliver(source, target, frame)

    lost = {("n3", "n1", ReplicaRead), ("n3", "n2", ReplicaRead)}
    cluster = Losing(4)
    cluster.nodes["n2"].skew_ms = 400
    cluster.read("n3", [b"a"])
    cluster.run(0.01)
    second = {("n1", name, Origin.CLIENT) for name in cluster.nodes}
    back = {("n3", name, Origin.WRITE_BACK) for name in cluster.nodes}
    lost = {("n3", "n2", ReplicaRead), ("n2", "n1", Origin.CLIENT), *second, *back}
    cluster.write("n2", {b"a": b"first"}, timeout_s=0.05)
    cluster.run(0.01)
    cluster.write("n1", {b"a": b"second"})
    cluster.run(0.19)
    lost = second
    cluster.begin(1, 2, 3, 4)
    cluster.catch_up()
    cluster.run(0.3)
    lost = set()
    assert value_of(final_record(cluster)) == b"second"
