"""Late nodes: another node gets the read, and the late one is the last choice for a while."""

import random
from math import inf

import pytest

from cluster.client.machine.health import (
    CLOSE_AFTER_S,
    LATE_MAX_S,
    LATE_MIN_S,
    MEMORY_MAX_S,
    OVERLOAD_MEMORY_S,
    HealthState,
    NodeHealth,
    Rank,
    ResponseTimes,
    rank_nodes,
)
from cluster.client.machine.links import ClientLink
from cluster.core.backoff import RetryDelays
from cluster.core.messages.operations import FailureCode, Refused
from cluster.errors import Overloaded
from cluster.wire.client_messages import BUSY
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


@pytest.mark.parametrize(("took_s", "avoided_s"), [(0.06, 1.2), (0.2, 4.0), (3.0, 10.0)])
def test_a_late_node_is_avoided_in_proportion_to_its_delay(took_s, avoided_s):
    world, key = late_world()
    assert not world.get(key).done
    world.advance(took_s)
    world.hold_replies = set()
    world.release()
    before = requests_at_late_node(world)
    world.advance(avoided_s - 0.01)
    assert world.get(key).done
    assert requests_at_late_node(world) == before
    world.advance(0.02)
    assert world.get(key).done
    assert requests_at_late_node(world) == before + 1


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
    times = ResponseTimes()
    for _ in range(500):
        times.answered(link_since(0.0), took_s)
    assert times.late_after_s == pytest.approx(late_s, rel=0.1)
    assert LATE_MIN_S <= times.late_after_s <= LATE_MAX_S


def test_one_slow_node_does_not_make_its_delay_the_usual_time():
    times, slow, quick = ResponseTimes(), link_since(0.0), link_since(0.0)
    for _ in range(500):
        times.answered(slow, 0.2)
        times.answered(quick, 0.001)
    assert times.late_after_s == LATE_MIN_S


@pytest.mark.parametrize("seed", range(20))
def test_past_delays_demote_fewer_than_half_of_the_nodes_and_expire(seed):
    rng = random.Random(seed)
    links = [link_since(0.0) for _ in range(rng.randint(1, 9))]
    times = ResponseTimes()
    for link in links:
        link.unanswered_since = -(10 ** rng.uniform(-2, 1))
        times.advance(link, 0.0)
        times.answered(link, 0.0)
    now = 0.0
    while now < inf:
        assert now <= MEMORY_MAX_S
        now = rank_nodes(links, len(links), -inf, now)
        assert 2 * sum(link.rank is not Rank.FIRST for link in links) < len(links)
    assert {link.rank for link in links} == {Rank.FIRST}


def test_silence_leads_through_each_state_and_a_frame_ends_it():
    times, link = ResponseTimes(), link_since(0.0)
    entered, now = {}, 0.0
    while now < inf:
        next_at = times.advance(link, now)
        entered[link.health.name], now = now, next_at
    assert entered == {"RESPONSIVE": 0.0, "LATE": 0.05, "STALLED": 0.3, "SILENT": 1.0}
    times.answered(link, 2.0)
    assert (link.health, link.delay_at(2.0)) == (HealthState.RESPONSIVE, 2.0)


def ranks_at(links, now):
    rank_nodes(links, len(links), -inf, now)
    return [link.rank for link in links]


@pytest.mark.parametrize(
    ("code", "rank"), [(FailureCode.OVERLOADED, Rank.UNFIT), (FailureCode.DRAINING, Rank.DRAINING)]
)
def test_a_slowdown_does_not_excuse_a_node_that_refuses(code, rank):
    links = [NodeHealth(delay_s=1.0, delay_until=20.0) for _ in range(3)]
    links[0].note_refusal(code, 0.5, 10.0)
    assert ranks_at(links, 10.2) == [rank, Rank.FIRST, Rank.FIRST]


def busy_nodes(count):
    return [NodeHealth(busy_until=inf) for _ in range(count)]


@pytest.mark.parametrize(("busy_until", "rank"), [(10.0, Rank.FIRST), (-inf, Rank.UNFIT)])
def test_only_a_busy_node_keeps_its_share_if_it_refuses_and_another_is_slow(busy_until, rank):
    slow = NodeHealth(delay_s=0.8, delay_until=10.0)
    links = [NodeHealth(busy_until=busy_until), *busy_nodes(1), slow]
    links[0].note_refusal(FailureCode.OVERLOADED, 1.0, 0.0)
    assert ranks_at(links, 0.5) == [rank, Rank.FIRST, Rank.UNFIT]


@pytest.mark.parametrize(
    ("count", "shedding", "avoided"), [(1, 1, 0), (2, 1, 1), (3, 2, 0), (4, 2, 2), (4, 3, 0)]
)
def test_at_most_half_of_the_nodes_are_avoided_while_they_shed_load(count, shedding, avoided):
    links = busy_nodes(count)
    for link in links[:shedding]:
        link.note_refusal(FailureCode.OVERLOADED, 1.0, 0.0)
    assert ranks_at(links, 0.5).count(Rank.UNFIT) == avoided
    assert rank_nodes(links, count, -inf, 0.5) == 1.0
    assert ranks_at(links, 1.0) == [Rank.FIRST] * count


def test_a_shedding_node_is_avoided_once_the_refusal_of_another_is_forgotten():
    links = busy_nodes(3)
    links[0].note_refusal(FailureCode.OVERLOADED, 1.0, 0.0)
    forgotten_at = 1.0 + OVERLOAD_MEMORY_S
    links[1].note_refusal(FailureCode.OVERLOADED, 1.0, forgotten_at - 0.5)
    assert ranks_at(links, forgotten_at - 0.5) == [Rank.FIRST] * 3
    assert rank_nodes(links, 3, -inf, forgotten_at - 0.5) == forgotten_at
    assert ranks_at(links, forgotten_at) == [Rank.FIRST, Rank.UNFIT, Rank.FIRST]


@pytest.mark.parametrize(
    ("code", "rank"), [(FailureCode.UNAVAILABLE, Rank.UNFIT), (FailureCode.DRAINING, Rank.DRAINING)]
)
def test_an_overloaded_cluster_does_not_excuse_other_refusals(code, rank):
    links = busy_nodes(3)
    for link in links:
        link.note_refusal(FailureCode.OVERLOADED, 1.0, 0.0)
    links[0].note_refusal(code, 0.0, 0.0)
    assert ranks_at(links, 0.5) == [rank, Rank.FIRST, Rank.FIRST]


@pytest.mark.parametrize(
    ("refusing", "flags", "expected"),
    [
        (["n1"], BUSY, {"n2", "n3"}),
        (["n1", "n2"], BUSY, {"n1", "n2", "n3"}),
        (["n1", "n2"], 0, {"n3"}),
    ],
)
def test_refusals_move_requests_unless_most_nodes_shed_load(refusing, flags, expected):
    world = World(cluster("n1", "n2", "n3"), [LATE])
    keys = {name: key_of(world.core.view, name) for name in ("n1", "n2", "n3")}
    for name in refusing:
        node = world.nodes[address_of(name)]
        node.health_flags = flags
        node.script = lambda asked: Refused(asked.request_id, FailureCode.OVERLOADED, "busy", 1000)
        assert type(world.set(keys[name], timeout=0.5).error) is Overloaded
    assert {world.core._router.one(key).node_id for key in keys.values()} == expected


def test_after_a_slowdown_of_all_nodes_reads_go_to_their_first_owner_again():
    world, key = late_world()
    world.hold_replies = set(world.nodes)
    world.get(key)
    world.advance(0.2)  # by now all have been asked for it
    world.hold_replies = set()
    world.release()
    assert all(link.rank is Rank.FIRST for link in world.core._links.up.values())
    before = requests_at_late_node(world)
    assert world.get(key).done
    assert requests_at_late_node(world) == before + 1


@pytest.mark.parametrize(("slow_count", "late_s"), [(1, LATE_MIN_S), (2, 0.4)])
def test_late_answers_of_most_nodes_raise_the_limit(slow_count, late_s):
    nodes = [NodeHealth(delay_s=0.2 * (at < slow_count), delay_until=4.0) for at in range(3)]
    times = ResponseTimes()
    times.follow_majority(nodes, 0.0)
    assert times.late_after_s == late_s
