"""Late nodes: another node gets the read, and the late one is the last choice for a while."""

from math import inf

import pytest

from cluster.client.machine.in_flight.slow_nodes import (
    AVOID,
    CLOSE_AFTER_S,
    LATE_MAX_S,
    LATE_MIN_S,
    LATE_RATIO,
    SLOWDOWN_WITHIN_S,
    SlowNodes,
)
from cluster.client.machine.links import ClientLink
from cluster.core.backoff import RetryDelays
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster, key_of

LATE = address_of("n1")


def late_world():
    """Return three nodes, of which the primary owner of the key no longer answers, and the key."""
    world = World(cluster("n1", "n2", "n3"), [LATE])
    key = key_of(world.core.view, "n1")
    world.set(key)
    world.hold_replies = {LATE}
    return world, key


def requests_at_late_node(world):
    return len(world.nodes[LATE].requests)


def test_a_read_that_a_node_is_late_with_is_asked_of_another():
    world, key = late_world()
    read = world.get(key)
    world.advance(LATE_MIN_S - 0.001)
    assert not read.done
    world.advance(0.002)
    assert read.done
    assert read.outcomes[0][-len(key) :] == key


def test_a_write_is_never_asked_of_another():
    world, key = late_world()
    write = world.set(key)
    world.advance(0.9)
    assert not write.done
    world.release()
    assert write.done


def test_a_late_node_is_asked_last_for_a_while_and_twice_as_long_if_it_is_late_again():
    world, key = late_world()
    for avoided_s in (1.0, 2.0, 4.0, 8.0, 8.0):
        began_at = world.now
        assert not world.get(key).done
        before = requests_at_late_node(world)
        world.advance(0.1)
        world.release()
        world.advance(began_at + avoided_s - world.now)
        assert world.get(key).done
        assert requests_at_late_node(world) == before, f"avoided for {avoided_s} s"
        world.advance(0.1)
    world.hold_replies = set()
    before = requests_at_late_node(world)
    assert world.get(key).done
    assert requests_at_late_node(world) == before + 1
    assert world.core._links.up["n1"].times_late == 0, "it has answered in time"


def test_where_all_are_late_they_are_asked_all_the_same():
    world, key = late_world()
    world.hold_replies = set(world.nodes)
    reads = [world.get(key)]
    world.advance(0.5)
    world.hold_replies = set()
    reads.append(world.get(key))
    world.release()
    assert all(read.done for read in reads)


def test_where_all_were_late_those_are_asked_that_answer_again():
    world, key = late_world()
    world.hold_replies = set(world.nodes)
    world.get(key)
    world.advance(0.5)  # by now all have been asked for it
    world.held.clear()
    last = world.get(key)
    [(silent, _, _)] = world.held
    world.held.clear()
    world.hold_replies = {silent}
    other = next(address for address in world.nodes if address != silent)
    world.core.received(other, world.nodes[other].header(), [], world.now)
    world.settle()
    assert last.done
    before = len(world.nodes[silent].requests)
    assert all(world.get(b"key%d" % number).done for number in range(10))
    assert len(world.nodes[silent].requests) == before, "the others are merely avoided"


def test_a_client_that_was_busy_itself_takes_nobody_for_late():
    world, key = late_world()
    read = world.get(key)
    world.now += 0.5  # its loop stalled: the answer waits to be read
    world.core.tick(world.now)
    assert not world.core._links.up["n1"].is_late
    world.release()
    assert read.done
    assert world.core.statistics().moved_keys == 0


def stand_still(world, seconds):
    world.now += seconds
    world.core.tick(world.now)
    world.settle()


def test_a_client_that_stood_still_reads_its_answers_before_it_gives_up_a_connection():
    world, key = late_world()
    link = world.core._links.up["n1"]
    for _ in range(2):
        world.hold_replies = {LATE}
        write = world.set(key, timeout=60.0)
        stand_still(world, CLOSE_AFTER_S + 1.0)
        assert link.is_up
        world.release()
        assert write.done
    assert world.core.statistics().resent_writes == 0


def test_a_client_that_is_always_busy_still_gives_up_a_silent_connection():
    world, key = late_world()
    link = world.core._links.up["n1"]
    world.set(key, timeout=60.0)
    for _ in range(2):
        stand_still(world, CLOSE_AFTER_S + 1.0)
    assert not link.is_up


def link_since(since):
    """Return a link whose node has owed an answer since this time."""
    link = ClientLink("a:1", RetryDelays(0.1, 1.0, None))
    link.unanswered_since = since
    return link


@pytest.mark.parametrize(("took_s", "late_s"), [(0.001, 0.05), (0.1, 0.4), (3.0, 1.0)])
def test_late_is_who_takes_several_times_as_long_as_is_usual(took_s, late_s):
    slow_nodes = SlowNodes()
    for _ in range(500):
        slow_nodes.answered(link_since(0.0), took_s)
    assert slow_nodes.late_after_s == pytest.approx(late_s, rel=0.1)
    assert LATE_MIN_S <= slow_nodes.late_after_s <= LATE_MAX_S


def test_one_slow_node_does_not_make_its_delay_the_usual_time():
    slow_nodes, slow, quick = SlowNodes(), link_since(0.0), link_since(0.0)
    for _ in range(500):
        slow_nodes.answered(slow, 0.2)
        slow_nodes.answered(quick, 0.001)
    assert slow_nodes.late_after_s == LATE_MIN_S


def test_how_long_a_node_is_avoided_is_bounded():
    slow_nodes, link = SlowNodes(), link_since(0.0)
    for _ in range(20):
        slow_nodes.mark_late(link, 100.0)
    assert link.avoided_until == 100.0 + AVOID.max_s
    slow_nodes.answered(link, 0.01)
    slow_nodes.mark_late(link, 200.0)
    assert link.avoided_until == 200.0 + AVOID.first_s


def late_links(slow_nodes, *late_at):
    """Return a link for each time at which its node became late; None: it never did."""
    links = [link_since(0.0) for _ in late_at]
    for link, at in zip(links, late_at, strict=True):
        if at is not None:
            slow_nodes.mark_late(link, at)
    return links


def answer_late(slow_nodes, link, links, now):
    link.unanswered_since = now - LATE_MAX_S
    slow_nodes.answered(link, now)
    slow_nodes.notice_slowdown(links, now)


def test_nodes_that_became_late_together_are_asked_again_once_most_have_answered():
    slow_nodes = SlowNodes()
    links = late_links(slow_nodes, 10.0, 10.0, 10.1)
    for link, healthy in zip(links, (0, 2, 3), strict=True):
        answer_late(slow_nodes, link, links, 10.2)
        assert [each for each in links if each.is_healthy(10.2)] == links[:healthy]
    assert [link.times_late for link in links] == [0, 0, 0]


@pytest.mark.parametrize("nodes", [3, 24])
def test_a_slowdown_raises_the_usual_time_once_however_many_nodes_answer(nodes):
    slow_nodes = SlowNodes()
    links = late_links(slow_nodes, *[10.0] * nodes)
    for link in links:
        link.is_late = False
        slow_nodes.notice_slowdown(links, 10.2)
    assert slow_nodes.late_after_s == pytest.approx(LATE_RATIO * LATE_MIN_S)


@pytest.mark.parametrize(
    "late_at",
    [(10.0, None, None), (10.0, 10.0, None, None), (10.0, 10.0 - SLOWDOWN_WITHIN_S, None)],
    ids=["one of three", "half", "not together"],
)
def test_late_nodes_stay_avoided_unless_most_became_late_together(late_at):
    slow_nodes = SlowNodes()
    links = late_links(slow_nodes, *late_at)
    for link in [each for each in links if each.is_late]:
        answer_late(slow_nodes, link, links, 10.2)
    assert not links[0].is_healthy(10.2)
    assert slow_nodes.late_after_s < 2 * LATE_MIN_S


@pytest.mark.parametrize("until", [10.5, inf], ids=["overloaded", "draining"])
def test_a_slowdown_does_not_excuse_a_node_that_refuses(until):
    slow_nodes = SlowNodes()
    links = late_links(slow_nodes, 10.0, 10.0, 10.0)
    links[0].refusing_until = until
    for link in links:
        answer_late(slow_nodes, link, links, 10.2)
    assert [link.is_healthy(10.2) for link in links] == [False, True, True]


def test_after_a_slowdown_of_all_nodes_reads_go_to_their_first_owner_again():
    world, key = late_world()
    world.hold_replies = set(world.nodes)
    world.get(key)
    world.advance(0.2)  # by now all have been asked for it
    world.hold_replies = set()
    world.release()
    assert all(link.is_healthy(world.now) for link in world.core._links.up.values())
    before = requests_at_late_node(world)
    assert world.get(key).done
    assert requests_at_late_node(world) == before + 1
