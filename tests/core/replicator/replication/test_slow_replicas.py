"""Reads beside a replica that is slow or hangs: which owners are asked, and the cost of a hedge."""

from types import MappingProxyType

import pytest

from cluster.core.messages.operations import FailureCode, ReadReply, ReplicaRead, ReplicaReadReply
from cluster.core.replicator.replication.hedging import TOKENS_MAX
from cluster.core.types import Level
from tests.core.replicator.replication.coordination import Cluster

KEY = b"k"


class Unhedged(Cluster):
    settings = MappingProxyType({"hedging": False})


def prepared(kind=Cluster, nodes=3):
    """Return a cluster that holds one key, and whose first node has measured how quick the
    others are.
    """
    cluster = kind(nodes)
    cluster.write("n1", {KEY: b"v"})
    cluster.run(1.0)
    for _ in range(1_000):
        read(cluster, wait_s=0.01)
    cluster.sent.clear()
    return cluster


def read(cluster, *, level=Level.QUORUM, wait_s=3.0):
    """Read through n1 and return the seconds that it took; None: it was not answered in time."""
    began_at = cluster.now
    request_id = cluster.read("n1", [KEY], level)
    cluster.run(wait_s)
    for at, reply in reversed(cluster.replies):
        if reply.request_id == request_id:
            assert isinstance(reply, ReadReply), reply
            return at - began_at
    return None


def counters(cluster):
    return cluster.nodes["n1"].coordinator.counters


def asked(cluster):
    """Return how many reads n1 has sent to each other node since the last call."""
    found = [target for _, target, message in cluster.sent if isinstance(message, ReplicaRead)]
    cluster.sent.clear()
    return {node: found.count(node) for node in cluster.nodes if node in found}


@pytest.mark.slow
def test_a_thousand_reads_of_agreeing_replicas_write_nothing_and_hedge_nothing():
    cluster = prepared()
    found = counters(cluster)
    assert (found.write_backs, found.read_repairs, found.read_repairs_dropped) == (0, 0, 0)
    assert (found.read_hedges, found.reads_timing, found.resends) == (0, 0, 0)
    assert all(node.replica.counters.replica_writes <= 1 for node in cluster.nodes.values())


@pytest.mark.slow
def test_quick_owners_are_asked_in_turn():
    cluster = prepared()
    for _ in range(100):
        read(cluster, wait_s=0.01)
    assert asked(cluster) == {"n2": 50, "n3": 50}


@pytest.mark.slow
@pytest.mark.parametrize("how", ["slow", "hangs"])
def test_a_replica_that_is_slow_or_hangs_costs_a_few_hedges_and_no_stall(how):
    cluster = prepared()
    if how == "slow":
        cluster.lag_s["n3"] = 0.2
    else:
        cluster.cut.add(("n1", "n3"))
    took_s = sorted(read(cluster, wait_s=0.05) for _ in range(200))
    assert max(took_s) < 0.03
    found = counters(cluster)
    assert 1 <= found.read_hedges_won <= found.read_hedges <= 5
    assert found.read_hedges_refused == 0
    assert asked(cluster)["n3"] <= 60, "it is tried, now and then"
    assert cluster.nodes["n1"].coordinator.gauges()["peers_slow"] == 1


@pytest.mark.slow
def test_a_replica_that_is_quick_again_takes_its_turn():
    cluster = prepared()
    cluster.lag_s["n3"] = 0.2
    for _ in range(100):
        read(cluster, wait_s=0.05)
    cluster.lag_s.clear()
    for _ in range(100):
        read(cluster, wait_s=0.05)
    cluster.sent.clear()
    for _ in range(100):
        read(cluster, wait_s=0.05)
    assert asked(cluster) == {"n2": 50, "n3": 50}
    assert cluster.nodes["n1"].coordinator.gauges()["peers_slow"] == 0


@pytest.mark.slow
def test_where_all_are_slow_the_budget_ends_the_hedges():
    cluster = prepared()
    cluster.lag_s |= {"n2": 0.5, "n3": 0.5}
    rounds = 200
    for _ in range(rounds):
        assert read(cluster, wait_s=2.0) < 0.6
    found = counters(cluster)
    assert found.read_hedges <= TOKENS_MAX + 0.05 * rounds
    assert found.read_hedges_refused > 100


@pytest.mark.slow
def test_without_hedges_a_slow_replica_stalls_a_read_until_the_repetition():
    cluster = prepared(Unhedged)
    cluster.cut.add(("n1", "n3"))
    took_s = sorted(read(cluster, wait_s=0.5) for _ in range(20))
    assert 0.19 < max(took_s) < 0.22
    found = counters(cluster)
    assert (found.read_hedges, found.read_hedges_refused) == (0, 0)


@pytest.mark.slow
def test_a_node_that_was_busy_itself_accuses_nobody():
    cluster = prepared()
    node = cluster.nodes["n1"]
    request_id = cluster.read("n1", [KEY])
    cluster.now += 0.1  # its loop stalled: the answers wait in its mailbox
    cluster.tick(node)
    assert counters(cluster).read_hedges == 0
    cluster.run(0.1)
    assert isinstance(cluster.reply(request_id), ReadReply)
    assert counters(cluster).read_hedges == 0
    assert node.coordinator.gauges()["peers_slow"] == 0


@pytest.mark.slow
def test_a_read_at_all_waits_for_the_slow_one():
    cluster = prepared()
    cluster.lag_s["n3"] = 0.15
    assert read(cluster, level=Level.ALL) > 0.15
    assert counters(cluster).read_hedges == 0


@pytest.mark.slow
def test_a_wider_quorum_hedges_one_by_one():
    cluster = Cluster(5, replication_factor=5)
    cluster.write("n1", {KEY: b"v"})
    cluster.run(1.0)
    for _ in range(1_000):
        read(cluster, wait_s=0.01)
    cluster.cut |= {("n1", "n4"), ("n1", "n5")}
    assert all(read(cluster, wait_s=0.1) < 0.05 for _ in range(100))
    assert counters(cluster).read_hedges >= 2


def test_a_replica_that_was_slow_gets_a_refused_message_again_without_its_long_wait():
    """Found by seed 1710099 of the ordered databases: that wait was longer than the timeout."""
    cluster = Cluster(2, replication_factor=2)
    cluster.lag_s["n2"] = 1.0
    for _ in range(4):
        read(cluster)
    cluster.lag_s.clear()
    cluster.cut.add(("n1", "n2"))
    request_id, node = cluster.read("n1", [KEY]), cluster.nodes["n1"]
    *_, asked_for = cluster.sent[-1]
    refusal = ReplicaReadReply(asked_for.round_id, 0, 0, [], [], FailureCode.OVERLOADED)
    node.coordinator.on_reply("n2", refusal)
    cluster.run(0.01)
    cluster.cut.clear()
    cluster.run(0.3)
    assert isinstance(cluster.reply(request_id), ReadReply)


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "key_count"), [(3, 1), (5, 40)])
def test_a_long_resend_timeout_of_one_owner_does_not_delay_asking_another(nodes, key_count):
    cluster = prepared(Unhedged, nodes)
    timeouts = cluster.nodes["n1"].coordinator._rounds._resend_timeouts
    usual_s = timeouts.wait_s("n2")
    cluster.cut.add(("n1", "n3"))
    keys = [b"k%d" % number for number in range(key_count)]
    for _ in range(30):  # unanswered resends raise the timeout for n3 to its limit
        cluster.write("n1", dict.fromkeys(keys, b"v"))
        cluster.run(1.0)
    for _ in range(20):
        request_id = cluster.read("n1", keys)
        cluster.run(0.5)
        assert isinstance(cluster.reply(request_id), ReadReply)
        # The time spent waiting for n3 is not counted against the owners that were asked later.
        assert {timeouts.wait_s(node) for node in cluster.nodes if node != "n3"} == {usual_s}
