"""Whether a node may stop: its partitions keep a majority of owners, and it holds no hints."""

from functools import lru_cache

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.log.owners import owners_in
from cluster.core.membership import restart
from cluster.core.membership.restart import LASTING, OwnerFitness, known_fitness
from cluster.core.ring.decisions import begin, finish
from cluster.core.ring.ring import RingView
from cluster.core.ring_automation.absence import change_without
from cluster.core.values import quorum
from tests.core.replicator.replication.coordination import view_of

ring = lru_cache(view_of)


def obstacles(node, view, reachable, recovering, hints, wall_ms=0, **disk):
    fitness = known_fitness(view, reachable, recovering, wall_ms=wall_ms) if view else {}
    return restart.obstacles(node, view, fitness, hints, **disk)


def obstacles_among(node, view, **fitness):
    return restart.obstacles(node, view, {x.id: OwnerFitness() for x in view.members} | fitness, {})


@st.composite
def worlds(draw):
    """Draw a ring, the reachable nodes, and the recovering ones."""
    nodes, replicas = draw(st.integers(1, 7)), draw(st.integers(1, 5))
    ids = st.sets(st.sampled_from([f"n{each}" for each in range(1, nodes + 1)]))
    return ring(nodes, replicas), draw(ids) | {"n1"}, draw(ids)


def left_of(row, reachable, recovering):
    """Return the owners that can serve a partition without n1."""
    return [each for each in row if each != "n1" and each in reachable and each not in recovering]


@pytest.mark.slow
@given(worlds())
def test_it_may_end_if_and_only_if_a_majority_of_the_owners_is_left_everywhere(world):
    view, reachable, recovering = world
    own = [row for row in view.table.rows if "n1" in row]
    safe = all(len(left_of(row, reachable, recovering)) >= quorum(len(row)) for row in own)
    assert (not obstacles("n1", view, reachable, recovering, {})) == safe


@pytest.mark.slow
@given(worlds(), st.data())
def test_one_more_that_is_fit_never_stands_in_the_way(world, data):
    view, reachable, recovering = world
    one = data.draw(st.sampled_from([each.id for each in view.members]))
    if not obstacles("n1", view, reachable, recovering, {}):
        assert not obstacles("n1", view, reachable | {one}, recovering - {one}, {})


@pytest.mark.slow
@given(worlds())
def test_obstacles_name_only_nodes_that_a_quorum_needs(world):
    view, reachable, recovering = world
    text = "; ".join(obstacles("n1", view, reachable, recovering, {}))
    for other in [each.id for each in view.members if each.id in text]:
        own = [row for row in view.table.rows if "n1" in row and other in row]
        assert any(len(left_of(row, reachable, recovering)) < quorum(len(row)) for row in own)
        assert other not in reachable or other in recovering


@pytest.mark.parametrize(
    ("nodes", "replicas", "away", "recovering", "told"),
    [
        (3, 3, "", "", ""),
        (3, 3, "n2", "", "n2 cannot be reached"),
        (3, 3, "", "n2", "replicas are being recovered at n2"),
        (3, 3, "n2", "n2 n3", "n2 cannot be reached; replicas are being recovered at n3"),
        (3, 3, "", "n1", ""),
        (4, 4, "", "", ""),
        (5, 5, "n2", "", ""),
        (5, 5, "n2", "n3", "n2 cannot be reached; replicas are being recovered at n3"),
        (2, 3, "", "", "keys have two copies, and are unavailable at QUORUM until it is back"),
        (3, 2, "", "", "keys have two copies, and are unavailable at QUORUM until it is back"),
        (1, 3, "", "", "it holds the only copy of keys, which would be lost"),
        (3, 1, "", "", "it holds the only copy of keys, which would be lost"),
    ],
)
def test_obstacles_describe_why_a_node_may_not_stop(nodes, replicas, away, recovering, told):
    view = ring(nodes, replicas)
    reachable = {each.id for each in view.members} - {*away.split()}
    assert "; ".join(obstacles("n1", view, reachable, {*recovering.split()}, {})) == told


@pytest.mark.parametrize(("nodes", "replicas"), [(1, 3), (3, 1)])
def test_the_only_replica_is_not_lost_with_a_disk(nodes, replicas):
    [reason] = obstacles("n1", ring(nodes, replicas), {"n1"}, set(), {}, has_disk=True)
    assert reason == "it holds the only copy of keys, which are unavailable until it is back"


def test_reasons_that_do_not_pass_come_first():
    found = obstacles("n1", ring(2), {"n1"}, set(), {"n2": 1})
    assert found[0] in LASTING
    assert found[1:] == ["n2 cannot be reached", "it keeps hints for n2"]


def test_undelivered_hints_are_an_obstacle_to_stopping():
    everybody = {"n1", "n2", "n3"}
    kept = {"n2": 0, "n3": 2}
    assert obstacles("n1", ring(3), everybody, set(), kept) == ["it keeps hints for n3"]
    assert obstacles("n9", ring(3), everybody, set(), kept) == ["it keeps hints for n3"]


def test_a_change_of_the_ring_would_wait_for_it():
    stable = ring(4)
    target = [each for each in stable.members if each.id != "n4"]
    told = "the ring is changing (n4 leaves), which would wait for it"
    leaving = RingView.of(begin(stable.spec, target))
    everybody = {"n1", "n2", "n3", "n4"}
    for node in everybody:
        assert obstacles(node, leaving, everybody, set(), {}) == [told]
    assert obstacles("n9", leaving, everybody, set(), {}) == []
    removing = RingView.of(begin(stable.spec, target, removed=["n4"]))
    assert obstacles("n4", removing, everybody, set(), {}) == []


def test_a_void_member_is_no_replica_even_if_it_is_reachable():
    change = change_without(ring(3), {"n3"})
    view = RingView.of(finish(begin(ring(3).spec, change.target, removed=change.removed)))
    [reason] = obstacles("n1", view, {"n1", "n2", "n3"}, set(), {}, wall_ms=64_000)
    assert "n3 is void" in reason
    assert "536 s" in reason


def test_a_node_that_owns_nothing_may_stop():
    assert obstacles("n9", ring(3), {"n9"}, set(), {}) == []
    assert obstacles("n1", None, {"n1"}, set(), {}) == []


def test_the_remaining_majority_has_to_be_connected():
    cut = OwnerFitness(unreached=frozenset({"n3"}))
    assert obstacles_among("n1", ring(3), n2=cut) == ["n2 cannot reach n3"]
    assert obstacles_among("n3", ring(3), n2=cut) == []
    assert obstacles_among("n1", ring(5, 5), n2=cut) == []
    found = obstacles_among("n1", ring(5, 5), n2=cut, n5=OwnerFitness("n5 fails"))
    assert found == ["n2 cannot reach n3", "n5 fails"]


def test_trouble_with_a_database_concerns_only_its_other_owners():
    view = ring(5)
    sick, *others = owners_in(view, 16).current
    fitness = {sick: OwnerFitness(logs={16: "it is behind"})}
    needed = {each.id for each in view.members if obstacles_among(each.id, view, **fitness)}
    assert needed == {*others}


@pytest.mark.parametrize(
    ("full", "is_safe"), [("n1", True), ("n2", False), ("n1 n2", True), ("n2 n3", True)]
)
def test_a_disk_without_room_matters_if_the_restart_would_stop_writes(full, is_safe):
    fitness = dict.fromkeys(full.split(), OwnerFitness(is_full=True))
    assert (not obstacles_among("n1", ring(3), **fitness)) == is_safe


def test_unsaved_changes_matter_only_if_the_others_do_not_suffice():
    failing = {"has_disk": True, "disk_failure": "No space left"}
    assert obstacles("n1", ring(3), {"n1", "n2", "n3"}, set(), {}, **failing) == []
    assert "not saved" in obstacles("n1", ring(1), {"n1"}, set(), {}, **failing)[-1]
