"""Requests while the ring changes: none fails because of it, and quorums keep their guarantees."""

import pytest

from cluster.core.messages.operations import FailureCode, Refused, ReplicaReadReply
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.replication import rounds
from cluster.core.replication.rounds import Rounds
from cluster.core.ring import decisions
from cluster.core.storage.record import value_of
from cluster.core.values import Level
from tests.core.replication.changing_ring import ChangingCluster, change_a_little
from tests.core.replication.recovering import RecoveringOwner
from tests.core.requests.kit.checked_requests import Checker, step, trouble

STEPS = 200
LEVELS = (Level.ONE, Level.QUORUM, Level.ALL)


def run(seed):
    cluster = ChangingCluster(5, seed)
    checker = Checker(cluster)
    for number in range(STEPS):
        trouble(cluster)
        change_a_little(cluster)
        step(cluster, checker, number)
    cluster.drop, cluster.duplicate, cluster.cut = 0.0, 0.0, set()
    cluster.catch_up()
    for node in cluster.nodes.values():
        cluster.meet(node)
        cluster.pump(node)
    cluster.run(5.0)
    assert not checker.open, "every request is answered"
    for node in cluster.nodes.values():
        gauges = node.coordinator.gauges()
        assert (gauges["requests_pending"], gauges["rounds_read"]) == (0, 0)
    return checker.counts | {"epochs": cluster.view.epoch}


@pytest.mark.swarm
@pytest.mark.parametrize(("block", "slice_"), [(0, rounds.RESTART_SLICE), (1, 1)])
def test_quorums_hold_while_the_ring_changes(monkeypatch, block, slice_):
    monkeypatch.setattr(rounds, "RESTART_SLICE", slice_)
    totals = dict.fromkeys(("write", "read", "failed", "epochs"), 0)
    for seed in range(block * 15, block * 15 + 15):
        try:
            counts = run(seed)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
        totals = {kind: totals[kind] + counts[kind] for kind in totals}
    assert min(totals["write"], totals["read"]) > 300, f"too little succeeded: {totals}"
    assert totals["epochs"] > 60, f"too little changed: {totals}"


def ask_at_every_level(cluster, number):
    """Write and read a few keys through a random node at a random level; return the request ids."""
    node, level = cluster.rng.choice(list(cluster.nodes)), cluster.rng.choice(LEVELS)
    keys = [b"%d" % cluster.rng.randrange(50) for _ in range(3)]
    write = cluster.write(node, dict.fromkeys(keys, b"%d" % number), level)
    cluster.run(0.0005)
    return write, cluster.read(node, keys, level)


def play(cluster):
    """Let nodes adopt the newest ring one after the other, and pull copies at the end."""
    nodes, requests = list(cluster.nodes.values()), []
    for number in range(60):
        requests += ask_at_every_level(cluster, number)
        if number % 8 == 4:
            cluster.adopt(cluster.rng.choice(nodes), cluster.view)
    cluster.catch_up()
    return requests


@pytest.mark.parametrize("rings", ["123 1234 12345 1234 123", "123 12 1 12 123", "123 45"])
def test_no_request_fails_because_of_a_change(rings):
    cluster, requests = ChangingCluster(5, seed=1), []
    for members in rings.split()[1:]:
        cluster.begin(*map(int, members))
        requests += play(cluster)
        cluster.end(decisions.finish)
        requests += play(cluster)
    cluster.run(2.0)
    for each in requests:
        reply = cluster.reply(each)
        assert not isinstance(reply, Refused), reply
        assert not reply.failures
    held = {node.id for node in cluster.nodes.values() if len(node.table)}
    assert held == {f"n{number}" for number in members}, "nobody else has a copy"


def test_a_recovering_owner_gets_no_vote_by_the_last_part_of_a_long_answer():
    cluster = ChangingCluster(4)
    large = [b"large-%d" % number for number in range(15)]
    cluster.write("n1", {b"key": b"old"} | dict.fromkeys(large, b"x" * 900))
    cluster.run(1)
    cluster.cut = {("n3", "n1")}
    cluster.write("n3", {b"key": b"new"})
    cluster.run(3)
    cluster.cut = set()
    cluster.begin(1, 2, 4)
    for node in cluster.nodes.values():
        cluster.adopt(node, cluster.view)

    RecoveringOwner(cluster, "n2").recover(*large)
    cluster.nodes["n4"].coordinator.set_warming("n4", 0)
    cluster.lag_s["n3"] = 0.2
    read = cluster.read("n4", [b"key", *large])
    cluster.run(1)

    sent = [message for sender, _, (_, message) in cluster.sent if sender == "n2"]
    parts = [bool(each.warming) for each in sent if isinstance(each, ReplicaReadReply)]
    assert parts == [True, False]
    assert value_of(cluster.reply(read).records[0]) == b"new"


def test_requests_without_number_go_on_in_slices_when_the_ring_changes():
    cluster = ChangingCluster(4)
    node = cluster.nodes["n1"]
    cluster.cut = {("n1", other) for other in cluster.nodes}
    requests = []
    for number in range(500):  # each in a round of its own, as it comes by itself
        requests.append(cluster.write("n1", {b"w%d" % number: b"1"}))
        requests.append(cluster.read("n1", [b"r%d" % number]))
    cluster.begin(1, 2, 3, 4)
    cluster.catch_up()
    began = node.coordinator.counters.rounds
    cluster.cut = set()
    steps = 0
    while node.coordinator.wake_at == cluster.now:
        before = node.coordinator.counters.rounds
        cluster.tick(node)
        steps += 1
        assert node.coordinator.counters.rounds - before <= rounds.RESTART_SLICE
    assert steps >= len(requests) // rounds.RESTART_SLICE - 1
    assert node.coordinator.counters.rounds > began
    cluster.run(0.1)
    assert not any(isinstance(cluster.reply(each), Refused) for each in requests)


def test_a_delivery_to_one_node_ends_with_the_ring_that_it_was_begun_by():
    cluster = ChangingCluster(4)
    node = cluster.nodes["n1"]
    cluster.cut = {("n1", "n2")}
    record = b"\0" * 8 + b"\0" * 7 + b"\1" + b"\1v"
    deadline = cluster.now + 9.0
    node.coordinator.pusher.deliver(7, "n2", [b"k"], [record], 2, deadline)
    cluster.pump(node)
    cluster.begin(1, 3, 4)
    cluster.adopt(node, cluster.view)
    (failure,) = cluster.delivered[0].failures.values()
    assert failure.code == FailureCode.UNAVAILABLE
    assert "the ring has changed" in failure.message


def test_removing_a_node_advances_whole_since_to_the_time_of_removal():
    """`whole_since_ms` is the time from which on a missing key proves that it was not written."""
    cluster = ChangingCluster(4)
    read = cluster.read("n1", [b"k"], Level.ALL)
    cluster.run(1.0)
    assert cluster.reply(read).whole_since_ms < cluster.wall_ms(cluster.nodes["n1"]) - 1_000
    cluster.begin(1, 2, 4, removed=["n3"])
    cluster.catch_up()
    cluster.end(decisions.finish)
    cluster.catch_up()
    removed_ms = cluster.wall_ms(cluster.nodes["n1"])
    cluster.run(60.0)
    read = cluster.read("n1", [b"k"], Level.ALL)
    cluster.run(1.0)
    assert cluster.reply(read).whole_since_ms >= removed_ms


def in_force_only(joint, nodes, late=()):
    return sum(node in nodes and node not in late for node in joint.current) >= joint.need


def in_target_only(joint, nodes, late=()):
    return sum(node in nodes for node in joint.target) >= joint.need_target


@pytest.mark.parametrize(
    ("owner", "name", "instead", "seed"),
    [
        (JointQuorum, "is_met", in_force_only, 39),
        (JointQuorum, "is_met", in_target_only, 9),
        (Rounds, "restart", lambda _: None, 38),
    ],
    ids=["in_force_only", "in_target_only", "no_restart"],
)
def test_without_a_rule_some_read_goes_back(monkeypatch, owner, name, instead, seed):
    monkeypatch.setattr(owner, name, instead)
    with pytest.raises(AssertionError, match="went backwards"):
        run(seed)
