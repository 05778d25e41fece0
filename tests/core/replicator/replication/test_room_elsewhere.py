"""A full coordinator that may not evict writes to the other owners if enough of them have room."""

import pytest

from cluster.core.messages.operations import Atomic, AtomicKind, FailureCode
from cluster.core.storage.memory.limit import make_memory_limit
from cluster.core.storage.record import value_of
from cluster.core.types import Level
from tests.core.replicator.paxos.world import RegisterCluster

KEY = b"key"
VALUE = b"v" * 900


def fill(cluster, *names, room_bytes=500):
    for name in names:
        node = cluster.nodes[name]
        limit = make_memory_limit(node.table, node.table.held_bytes + room_bytes, evicts=False)
        node.coordinator.replicas.memory_limit = limit


@pytest.mark.slow
@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.LINEARIZABLE])
@pytest.mark.parametrize("coordinator", ["n1", "n2"])
def test_a_majority_with_room_is_enough(level, coordinator):
    cluster = RegisterCluster()
    fill(cluster, "n1")
    write = cluster.write(coordinator, {KEY: VALUE, b"small": b"1"}, level)
    cluster.run(0.01)
    assert cluster.reply(write).failures == []
    for name in cluster.nodes:
        read = cluster.read(name, [KEY, b"small"])
        cluster.run(0.02)
        assert list(map(value_of, cluster.reply(read).records)) == [VALUE, b"1"]


def test_the_write_is_stamped_above_one_that_the_full_node_has_missed():
    cluster = RegisterCluster()
    fill(cluster, "n1")
    cluster.nodes["n2"].skew_ms = 200
    cluster.cut = {("n2", "n1")}
    cluster.write("n2", {KEY: b"earlier"})
    cluster.run(0.01)
    cluster.cut = set()
    cluster.write("n1", {KEY: VALUE})
    cluster.run(0.01)
    assert value_of(cluster.held(KEY)["n3"]) == VALUE


@pytest.mark.parametrize(
    ("level", "full"),
    [(Level.QUORUM, ("n1", "n2")), (Level.LINEARIZABLE, ("n1", "n3")), (Level.ALL, ("n1",))],
)
def test_nothing_is_written_if_too_few_owners_have_room(level, full):
    cluster = RegisterCluster()
    fill(cluster, *full)
    write = cluster.write("n1", {KEY: VALUE}, level)
    cluster.run(0.01)
    assert cluster.reply(write).code == FailureCode.FULL
    assert not any(cluster.held(KEY).values())


def test_the_write_does_not_wait_for_an_owner_that_has_died():
    cluster = RegisterCluster()
    fill(cluster, "n1")
    cluster.cut = {("n1", "n2")}
    write = cluster.write("n1", {KEY: VALUE})
    cluster.nodes["n1"].coordinator.peer_down("n2")
    cluster.run(0.3)
    assert cluster.reply(write).code == FailureCode.FULL


def test_a_claim_without_room_is_refused_at_once():
    cluster = RegisterCluster()
    fill(cluster, *cluster.nodes, room_bytes=100)
    claim = Atomic(100, Level.LINEARIZABLE, cluster.now + 2, [KEY], AtomicKind.CLAIM, [], [])
    cluster.submit("n1", claim)
    cluster.run(0.01)
    assert cluster.reply(100).code == FailureCode.FULL
    assert not any(node.coordinator.acceptor.promises for node in cluster.nodes.values())


def test_full_owners_seal_a_register_that_they_have_retired():
    cluster = RegisterCluster()
    cluster.write("n1", dict.fromkeys((b"a", b"b", b"c"), VALUE))
    cluster.write("n1", {KEY: b"1"}, Level.LINEARIZABLE, ttl_ms=100)
    cluster.run(1.0)
    for name in ("n2", "n3"):
        cluster.nodes[name].table.retire_record(KEY)
    fill(cluster, *cluster.nodes, room_bytes=0)
    read = cluster.read("n1", [KEY], Level.LINEARIZABLE)
    cluster.run(0.5)
    assert cluster.reply(read).failures == []
