"""Clients measure distances, read from the nearest owners, and agree on coordinators."""

import random

import pytest

from cluster.client.machine.health import MEMORY_MAX_S, NodeHealth
from cluster.client.machine.heartbeat import HEARTBEAT_S
from cluster.client.machine.probing import CONFIRM_AFTER_S
from cluster.core.distance import SAMPLES, SIMILAR_RATIO, nearest
from cluster.core.types import Level
from cluster.wire.client_messages import BUSY, DISTANT
from tests.client.kit.world import World, cluster, key_of
from tests.client.machine.test_health import N1, add, start


@pytest.mark.parametrize("seed", range(20))
def test_nearest_returns_enough_nodes_and_skips_only_farther_ones(seed):
    rng = random.Random(seed)
    nodes = [NodeHealth(distance_s=rng.choice([0, 0.08, 0.085, 0.15])) for _ in range(5)]
    count = rng.randint(1, 5)
    distances = sorted(node.distance_s for node in nodes)
    chosen = sorted(node.distance_s for node in nearest(nodes, count))
    assert chosen == distances[: len(chosen)]
    assert chosen[-1] <= SIMILAR_RATIO * chosen[count - 1]
    assert chosen[-1] not in distances[len(chosen) :]


def answer_slowly(world, times):
    """Let n1 take 30 ms for some reads and their probes; returns a key that it owns first."""
    key = key_of(world.core.view, "n1")
    world.hold_replies = {N1}
    for _ in range(times):
        world.advance(CONFIRM_AFTER_S)
        world.get(key)
        for _ in "read", "probe":
            world.advance(0.03)
            world.release()
    world.nodes[N1].requests.clear()
    world.hold_replies = set()
    world.release()
    return key


@pytest.mark.parametrize(("slow_probes", "is_asked"), [(SAMPLES - 1, True), (SAMPLES, False)])
def test_a_node_is_far_only_while_all_recent_probes_agree(slow_probes, is_asked):
    world, _ = start(0, 0, 0)
    key = answer_slowly(world, slow_probes)
    world.advance(MEMORY_MAX_S)
    world.get(key)
    assert len(world.asked()["n1"]) == is_asked
    world.advance(HEARTBEAT_S)
    world.get(key)
    assert len(world.asked()["n1"]) == 1 + is_asked


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.LINEARIZABLE])
def test_a_batch_in_a_larger_ring_avoids_a_far_node(level):
    world = World(cluster("n1", "n2", "n3", "n4", "n5"), [N1])
    answer_slowly(world, SAMPLES)
    for batch in range(10):
        assert world.get(*(b"%d/%d" % (batch, x) for x in range(5)), level=level).done
    assert not world.asked()["n1"]


def test_the_distances_of_a_client_do_not_move_a_shared_key():
    world, _ = start(0, 0, 0)
    add(world, answer_slowly(world, SAMPLES))
    assert len(world.asked()["n1"]) == 1


@pytest.mark.parametrize(
    ("flags_of_nodes", "is_asked"),
    [((DISTANT, 0, 0), False), ((DISTANT,) * 3, True), ((DISTANT, BUSY, 0), True)],
)
def test_a_distant_node_coordinates_only_if_most_are_distant_or_one_is_busy(
    flags_of_nodes, is_asked
):
    world, key = start(*flags_of_nodes)
    assert add(world, key).done
    assert bool(world.asked()["n1"]) == is_asked


@pytest.mark.parametrize(("slow_probes", "distance_s"), [(0, 0.0), (1, 0.0), (2, 0.03)])
def test_a_slow_handshake_is_checked_by_two_probes(slow_probes, distance_s):
    world = World(cluster("n1", "n2", "n3"), [N1], unanswered=[N1])
    world.advance(0.1)
    world.hold_replies = {N1}
    world.unanswered.clear()
    world.dial(N1)
    for number in range(2):
        world.advance(0.03 * (number < slow_probes))
        world.release()
    assert world.core.statistics().links[0].distance_s == pytest.approx(distance_s)
    assert not world.held
