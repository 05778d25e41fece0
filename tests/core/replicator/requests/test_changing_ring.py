"""Requests while the ring changes: none fails because of it."""

import random

import pytest

from chaos._selftest.explore.replay import make_world
from cluster.core.messages.operations import FailureCode, Origin, Refused
from cluster.core.replicator.replication import rounds
from cluster.core.ring import decisions
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import stamp
from tests.core.replicator.replication.coordination import Cluster, view_of

PULL = "; ".join(f"pull n{digit}" for digit in "12345")


@pytest.mark.slow
@pytest.mark.parametrize("slice_", [rounds.RESTART_SLICE, 1])
@pytest.mark.parametrize("rings", ["1234 12345 1234 123", "12 1 12 123", "45"])
def test_no_request_fails_because_of_a_change(rings, slice_, monkeypatch):
    """Nodes hear of each decision one by one, with requests in between; only members keep keys.

    Each word of `rings` has the next members: "45" is n4 and n5. O, Q and A are the levels ONE,
    QUORUM and ALL. The steps are those of docs/internals/explorer.md.
    """
    monkeypatch.setattr(rounds, "RESTART_SLICE", slice_)
    world, rng = make_world("nodes=5"), random.Random(1)
    for members in rings.split():
        for decision in (members, "finish"):
            driver, *late = rng.sample(world.names, 5)
            world.play("; ".join(f"hold {driver} {name}" for name in late))
            world.play(f"set {driver} x; get {driver} y; ring {driver} {decision}")
            for name in late:
                caller, level = rng.choice(world.names), rng.choice("OQA")
                keys = "z" if level == "O" else "xy"
                world.play(f"set {caller} {keys} {level}; get {caller} {keys} {level}")
                world.play(f"free {driver} {name}")
            world.play(f"{PULL}; wait 700")
        assert [each.id[1] for each in world.view.members] == list(members)
    assert {each.outcome for each in world.history} == {"ok"}
    assert {name[1] for name, node in world.nodes.items() if len(node.table)} == set(members)
    world.finish()


def begin_to_shrink(cluster):
    view = RingView.of(decisions.begin(cluster.view, view_of(3).members))
    for node in cluster.nodes.values():
        node.coordinator.set_view(view)
        cluster.pump(node)


@pytest.mark.slow
def test_requests_without_number_go_on_in_slices_when_the_ring_changes():
    cluster = Cluster(4)
    node = cluster.nodes["n1"]
    cluster.cut = {("n1", other) for other in cluster.nodes}
    requests = []
    for number in range(500):  # each in a round of its own, as it comes by itself
        requests.append(cluster.write("n1", {b"w%d" % number: b"1"}))
        requests.append(cluster.read("n1", [b"r%d" % number]))
    begin_to_shrink(cluster)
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
    cluster = Cluster(4)
    node = cluster.nodes["n1"]
    cluster.cut = {("n1", "n2")}
    record = stamp(0, 1) + b"\1v"
    deadline = cluster.now + 9.0
    node.coordinator.pusher.deliver(7, "n2", [b"k"], [record], Origin.REPAIR, deadline)
    cluster.pump(node)
    begin_to_shrink(cluster)
    (failure,) = cluster.delivered[0].failures.values()
    assert failure.code == FailureCode.UNAVAILABLE
    assert "the ring has changed" in failure.message
