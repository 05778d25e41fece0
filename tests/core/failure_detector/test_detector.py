"""Failure detectors that probe each other in a simulated network."""

import random
from collections import Counter

import pytest

from cluster.core.failure_detector.detector import Swim
from cluster.core.failure_detector.lifeguard import SCORE_MAX
from cluster.core.failure_detector.members import ObservedState, SwimSettings
from cluster.core.messages.swim import Gossip, MemberState, Ping, SwimUpdate
from cluster.core.types import COUNTER_BITS
from tests.core.failure_detector.world import World

ALIVE, UNREACHABLE, SUSPECT = ObservedState.ALIVE, ObservedState.UNREACHABLE, ObservedState.SUSPECT
DEAD, LEFT = ObservedState.DEAD, ObservedState.LEFT
A, B, C = "n0001", "n0002", "n0003"


def traffic(count, seconds=60):
    """Return the messages and bytes that a node sends per second, among `count` idle nodes."""
    world = World(count, measure=True)
    world.run(35)
    for node in world.nodes.values():
        node.sent.clear()
    world.run(seconds)
    total = Counter()
    for node in world.nodes.values():
        total.update(node.sent)
    assert world.all_alive()
    return total["messages"] / count / seconds, total["bytes"] / count / seconds


@pytest.mark.slow
def test_probe_traffic_of_a_node_is_the_same_in_clusters_of_any_size():
    small, large = traffic(10), traffic(150, 20)
    for few, many in zip(small, large, strict=True):
        assert few / 1.3 < many < few * 1.3
    messages, size = small
    assert messages < 2.2
    assert size < 20


@pytest.mark.soak
def test_probe_traffic_of_a_node_is_the_same_with_a_thousand_members():
    for few, many in zip(traffic(10), traffic(1000, 10), strict=True):
        assert few / 1.3 < many < few * 1.3


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("count", [3, 10])
def test_idle_nodes_come_to_probe_at_the_same_moment(count, seed):
    """Then each process wakes up once in an interval, not for each message."""
    world = World(count, seed)
    world.run(60)
    busy_moments, hear = set(), world.hear

    def note(node, *message):
        busy_moments.add(round(world.now, 1))
        hear(node, *message)

    world.hear = note
    world.run(10)
    assert len(busy_moments) <= 11, "one for each second"


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("count", [3, 5])
def test_a_killed_node_is_dead_for_all_within_seven_seconds(count, seed):
    world = World(count, seed)
    world.run(10 + seed / 3)
    killed_at = world.now
    world.kill(B)
    world.run(7)
    for node in world.nodes.values():
        assert node.seen(SUSPECT, B) - killed_at <= 1.5
        assert node.state(B) is DEAD
    assert world.all_see(A, ALIVE), "nobody else suffers"


@pytest.mark.parametrize("seed", range(3))
def test_a_machine_that_vanishes_silently_is_found_by_turns(seed):
    world = World(3, seed)
    world.run(10 + seed / 3)
    world.kill(B, silently=True)
    world.run(8)
    assert world.all_see(B, DEAD)


@pytest.mark.parametrize("seed", range(3))
def test_one_that_is_asked_and_does_not_answer_is_probed_at_once(seed):
    world = World(3, seed)
    world.run(10 + seed / 3)
    world.kill(B, silently=True)
    world.run(0.2)
    node = world.nodes[A]
    world.do(node, node.swim.probe_now(B, world.now))
    world.run(1.1)
    assert node.state(B) is SUSPECT
    world.run(world.settings.probe_timeout_s)
    assert world.all_see(B, SUSPECT)


def accuse(world, state):
    """Make A tell C that B is in this state."""
    news = [SwimUpdate(B, world.nodes[A].swim.members.known[B].boot, 0, state)]
    world.hear(world.nodes[C], A, world.nodes[A].boot, Gossip(0, news))


@pytest.mark.parametrize("is_probing", [False, True])
@pytest.mark.parametrize("state", [MemberState.SUSPECT, MemberState.DEAD])
def test_a_false_accusation_is_refuted_without_changing_a_verdict(state, is_probing):
    world = World(3)
    world.run(10)
    world.split({A}, {B})
    node = world.nodes[C]
    node.verdicts.clear()
    if is_probing:  # the answer to this ping comes first, and refutes nothing
        world.do(node, node.swim.linked(B, world.nodes[B].boot, world.now))
    accuse(world, state)
    world.run(0.01)
    assert node.swim.members.known[B].counter == 1
    world.run(5)
    assert node.verdicts == []
    assert world.nodes[A].swim.members.known[B].counter == 1


@pytest.mark.parametrize("health_score", [0, SCORE_MAX])
@pytest.mark.parametrize("state", [MemberState.SUSPECT, MemberState.DEAD])
def test_a_true_accusation_is_believed_after_one_probe_timeout(state, health_score):
    world = World(3)
    world.run(10)
    world.kill(B, silently=True)
    world.nodes[C].swim.members.health.score = health_score
    accuse(world, state)
    assert world.nodes[C].state(B) is ALIVE
    world.run(world.settings.probe_timeout_s + 0.001)
    assert world.nodes[C].state(B) is SUSPECT
    world.run(4)
    assert world.nodes[C].state(B) is DEAD


@pytest.mark.slow
@pytest.mark.parametrize(("count", "seed"), [(3, 1), (3, 2), (5, 3)])
def test_a_node_that_keeps_losing_its_network_does_not_separate_the_others(count, seed):
    world = World(count, seed)
    world.run(10)
    others = [name for name in world.nodes if name != A]
    for _ in range(20):
        world.split({A}, others)
        world.run(world.rng.uniform(0, 60))
        world.cuts.clear()
        world.run(world.rng.uniform(0, 10))
    assert world.nodes[A].seen(DEAD)
    verdicts = [v for name in others for _, v in world.nodes[name].verdicts if v.node_id != A]
    assert {each.observed_state for each in verdicts} == {ALIVE}


def test_a_member_that_refuted_during_a_probe_is_not_suspected_by_it():
    """Seed 107 of the swarm: a member that had been back for half a second was suspected again."""
    wall_ms = 1_700_000_000_000
    boot = wall_ms << COUNTER_BITS
    swim = Swim("a", boot, SwimSettings(), random.Random(1), now=0.0)
    swim.introduce("b", boot, 0.0)
    swim.on_message("b", boot, Ping(1, 0, []), 0.0, wall_ms)  # it takes part
    output = swim.linked("b", boot, 0.0)
    while output.wake_at < 0.9:
        output = swim.wake(output.wake_at)
    output = swim.on_message("b", boot, Ping(2, 1, []), 0.9, wall_ms)  # refutation count 1
    while not (swim.counters.probes_void or swim.counters.probes_failed):
        output = swim.wake(output.wake_at)
    assert swim.members.known["b"].observed_state is ALIVE
    assert [type(message) for _, message in output.sends] == [Ping], "it is asked anew"
    while not swim.counters.probes_failed:
        output = swim.wake(output.wake_at)
    assert swim.members.known["b"].observed_state is SUSPECT, "now it has had its time"


@pytest.mark.swarm
@pytest.mark.parametrize(("count", "seed"), [(3, 1), (3, 2), (5, 3)])
def test_with_a_fifth_of_all_messages_lost_and_a_node_that_lags_nobody_dies(count, seed):
    world = World(count, seed)
    world.loss = 0.2
    world.nodes[A].lag_s = 1.0
    world.run(600)
    assert world.deaths() == []
    assert world.nodes[A].swim.counters.refutations > 0, "it was accused, and refuted"


@pytest.mark.swarm
@pytest.mark.parametrize("length_s", [3, 30, 300, 3000])
def test_a_split_of_any_length_heals(length_s):
    world = World(5, measure=False)
    world.run(10)
    world.split({A, B}, {C, "n0004", "n0005"})
    world.run(length_s)
    if length_s > 20:
        assert world.nodes[A].state(C) is DEAD
    world.cuts.clear()
    world.run(5)
    assert world.all_alive()


@pytest.mark.slow
def test_a_node_cut_off_from_all_accuses_and_is_accused_and_all_is_well_after():
    world = World(3)
    world.run(10)
    world.split({A}, {B, C})
    world.run(120)
    assert world.nodes[A].state(B) is world.nodes[A].state(C) is DEAD
    assert world.nodes[B].state(A) is DEAD
    assert world.nodes[B].state(C) is ALIVE
    assert world.nodes[A].swim.members.health.score > 0, "it doubts itself more and more"
    world.cuts.clear()
    world.run(5)
    assert world.all_alive()


@pytest.mark.slow
@pytest.mark.parametrize("pause_s", [1, 10, 1000])
def test_a_paused_node_suspects_no_peer_and_is_taken_back(pause_s):
    world = World(5)
    world.run(10)
    world.pause(A)
    world.run(pause_s)
    world.resume(A)
    world.run(6)
    verdicts = world.nodes[A].verdicts
    assert [v for _, v in verdicts if v.observed_state in (SUSPECT, DEAD)] == []
    assert world.all_alive()


def test_a_way_cut_in_one_direction_concerns_only_those_who_use_it():
    world = World(3)
    world.run(10)
    world.cuts = {(A, B)}
    world.run(30)
    assert world.nodes[A].state(B) is UNREACHABLE
    assert world.nodes[B].state(A) is UNREACHABLE, "its pings arrive, the answers do not"
    assert world.all_see(C, ALIVE)
    assert world.nodes[C].state(A) is world.nodes[C].state(B) is ALIVE
    assert world.deaths() == []
    world.cuts.clear()
    world.run(2.5)
    assert world.all_alive()


def test_a_node_that_begins_anew_is_alive_at_once_in_its_new_boot():
    world = World(3)
    world.run(10)
    world.kill(B)
    world.run(20)
    assert world.all_see(B, DEAD)
    old = world.nodes[A].swim.members.known[B].boot
    again = world.restart(B)
    world.run(1)
    assert world.all_alive()
    assert world.nodes[A].swim.members.known[B].boot == again.boot > old


def test_old_gossip_never_revives_the_dead():
    world = World(3)
    world.run(10)
    boot = world.nodes[B].boot
    world.kill(B)
    world.run(20)
    for state in (MemberState.ALIVE, MemberState.SUSPECT, MemberState.DEAD):
        news = [
            SwimUpdate(B, boot, 0, state),
            SwimUpdate(B, boot - (5 << COUNTER_BITS), 900, state),
        ]
        world.hear(world.nodes[A], C, world.nodes[C].boot, Ping(1, 0, news))
    world.run(60)
    assert world.all_see(B, DEAD)


def test_goodbye_is_heard_by_all_before_the_node_is_gone_and_nobody_asks_after_it():
    world = World(5)
    world.run(10)
    node = world.nodes[B]
    world.do(node, node.swim.leave(world.now))
    world.run(0.1)
    assert node.left
    assert world.all_see(B, LEFT)
    world.kill(B)
    before = {each.name: each.swim.counters.probes_failed for each in world.nodes.values()}
    world.run(60)
    assert world.all_see(B, LEFT)
    assert all(n.swim.counters.probes_failed == before[n.name] for n in world.nodes.values())
    world.restart(B)
    world.run(1)
    assert world.all_alive()


def test_goodbye_does_not_wait_for_those_who_do_not_answer():
    world = World(3)
    world.run(10)
    world.split({A}, {B, C})
    node = world.nodes[A]
    world.do(node, node.swim.leave(world.now))
    world.run(0.6)
    assert node.left


@pytest.mark.slow
def test_sampling_declares_no_live_member_dead_and_detects_a_dead_one():
    world = World(10, probe_interval_s=1.0, sample=1)
    world.run(300)
    assert world.deaths() == []
    assert world.all_alive()
    world.kill(B)
    world.run(10)
    assert world.all_see(B, DEAD)


@pytest.mark.slow
def test_everything_is_the_same_again_with_the_same_seed():
    def run():
        world = World(5, seed=7)
        world.loss = 0.2
        world.run(50)
        world.kill(B)
        world.run(50)
        return [node.verdicts for node in world.nodes.values()]

    assert run() == run()
