"""A client sends only requests while nodes say that they are busy, and avoids a degraded node."""

import pytest

from cluster.client.machine.health import CLOSE_AFTER_S, SILENT_AFTER_S, STALLED_AFTER_S
from cluster.client.machine.heartbeat import HEARTBEAT_S
from cluster.client.machine.links import BUSY_S, EXPECTED_S
from cluster.client.machine.probing import BUSY_CLOSE_AFTER_S
from cluster.core.messages.operations import AtomicKind, FailureCode, Refused
from cluster.errors import Overloaded
from cluster.wire.client_messages import BUSY, DEGRADED
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster, key_of

N1, N2, N3 = map(address_of, ("n1", "n2", "n3"))


def start(*flags_of_nodes, **options):
    """Return the world of three nodes with these flags, and a key whose first owner is n1."""
    nodes = cluster("n1", "n2", "n3")
    for node, health_flags in zip(nodes, flags_of_nodes, strict=True):
        node.health_flags = health_flags
    world = World(nodes, [N1], **options)
    return world, key_of(world.core.view, "n1")


def add(world, key):
    return world.decide(AtomicKind.ADD, key, body=b"\x01v")


def frames(world):
    return sum(len(node.headers) for node in world.nodes.values())


def write_slowly(world, key, took_s):
    """Write a key, and deliver the answers of nodes only after this time."""
    world.hold_replies = set(world.nodes)
    write = world.set(key)
    world.advance(took_s)
    world.release()
    return write


@pytest.mark.parametrize("took_s", [0.1, 0.5, 1.5])
def test_slow_answers_of_busy_nodes_cause_neither_probes_nor_inquiries(took_s):
    world, key = start(BUSY, BUSY, BUSY)
    for _ in range(8):
        assert write_slowly(world, key, took_s).done
    assert frames(world) == 8


def test_nodes_are_probed_again_once_none_has_been_busy_for_a_while():
    world, key = start(BUSY, 0, 0)
    world.advance(BUSY_S)
    write_slowly(world, key, 0.5)
    assert frames(world) > 1


def test_a_silent_node_is_given_up_later_while_others_are_busy():
    world, key = start(BUSY, BUSY, BUSY)
    world.hold_replies = {N1}
    for _ in range(int(BUSY_CLOSE_AFTER_S)):
        assert not world.closed
        world.get(key)
        world.advance(1.01)
    assert [address for address, _ in world.closed] == [N1]


def test_connections_are_replaced_within_7_s_if_all_busy_nodes_fall_silent():
    world, key = start(BUSY, BUSY, BUSY)
    world.hold_replies = set(world.nodes)
    for step in range(14):
        assert not world.closed or step > 12
        world.get(key)
        world.advance(0.5)
    assert world.closed


def test_nodes_that_were_busy_are_asked_for_a_sign_of_life_before_a_call_fails():
    world, key = start(BUSY, BUSY, BUSY)
    world.hold_replies = set(world.nodes)
    world.get(key)
    world.advance(CLOSE_AFTER_S + 1)
    world.hold_replies = set()  # the held answers are lost
    read = world.get(key)
    world.advance(0.1)
    assert read.done
    assert read.error is None


def refuse_a_write(world, key, took_s=1.1):
    """Let a write be refused after this time. Later requests are served at once."""
    for node in world.nodes.values():
        node.script = lambda asked: Refused(asked.request_id, FailureCode.OVERLOADED, "busy", 1000)
    assert write_slowly(world, key, took_s).error
    world.hold_replies = set()
    for node in world.nodes.values():
        node.script = None


@pytest.mark.parametrize("took_s", [1.1, 2.1], ids=["in time", "too late"])
def test_after_a_refusal_a_lone_call_without_time_for_the_pause_is_not_sent(took_s):
    world, key = start(BUSY, BUSY, BUSY)
    refuse_a_write(world, key, took_s)
    write = world.set(key, timeout=1)
    world.advance(0.99)
    assert not write.done
    world.advance(0.02)
    assert type(write.error) is Overloaded
    assert frames(world) == 1
    world.advance(write.error.retry_after_s + 0.01)
    write = world.set(key, timeout=1)
    world.advance(0.01)
    assert type(write.outcomes[0]) is bytes


def test_after_a_refusal_a_lone_call_with_enough_time_is_sent_after_the_pause():
    world, key = start(BUSY, BUSY, BUSY)
    refuse_a_write(world, key)
    write = world.set(key, timeout=10)
    world.advance(1.99)
    assert not write.done
    world.advance(2.02)
    assert type(write.outcomes[0]) is bytes
    assert world.core.statistics().overload_pauses == 1


def test_a_refusal_holds_up_no_callers_that_share_a_client():
    world, key = start(BUSY, BUSY, BUSY)
    refuse_a_write(world, key)
    writes = [world.set(key), world.set(b"other")]
    world.advance(0.01)
    assert [type(write.outcomes[0]) for write in writes] == [bytes, bytes]


def test_a_refusal_of_the_only_busy_node_holds_up_no_call():
    world, key = start(BUSY, 0, 0)
    refuse_a_write(world, key)
    assert type(world.set(key).outcomes[0]) is bytes


def test_a_refusal_holds_up_no_call_of_the_own_client_of_a_node():
    world, key = start(BUSY, BUSY, BUSY)
    world.core.follow(frozenset(), {}, world.now)
    refuse_a_write(world, key)
    assert type(world.set(key).outcomes[0]) is bytes


@pytest.mark.parametrize("call", [World.set, World.get, add])
@pytest.mark.parametrize(
    ("flags_of_nodes", "is_asked"),
    [((DEGRADED, 0, 0), False), ((DEGRADED, DEGRADED, 0), True), ((DEGRADED, BUSY, 0), True)],
)
def test_a_degraded_node_is_avoided_unless_most_are_degraded_or_one_is_busy(
    call, flags_of_nodes, is_asked
):
    world, key = start(*flags_of_nodes)
    assert call(world, key).done
    assert bool(world.asked()["n1"]) == is_asked


def leave_unanswered(world, *names):
    """Send each of these nodes one write that it never answers."""
    for name in names:
        slow = key_of(world.core.view, name)
        node = world.nodes[address_of(name)]
        node.script = lambda request, slow=slow: None if slow in request.keys else NotImplemented
        world.set(slow, timeout=10.0)


@pytest.mark.parametrize("call", [World.set, World.get, add])
@pytest.mark.parametrize("waited_s", [0.4, 1.3, 4.0])
@pytest.mark.parametrize("are_frozen", [False, True])
def test_a_degraded_node_replaces_frozen_nodes_but_not_those_with_a_slow_request(
    call, waited_s, are_frozen
):
    world, key = start(DEGRADED, 0, 0)
    leave_unanswered(world, "n2", "n3")
    world.hold_replies = {N2, N3} if are_frozen else set()
    world.advance(waited_s)
    call(world, key)
    assert bool(world.asked()["n1"]) == (are_frozen and waited_s > SILENT_AFTER_S)


@pytest.mark.parametrize(
    ("flags", "is_frozen", "expected"), [(DEGRADED, False, 5), (DEGRADED, True, 1), (0, False, 0)]
)
def test_a_stalled_node_is_probed_once_per_silence_beside_a_degraded_one(
    flags, is_frozen, expected
):
    world, _ = start(flags, 0, 0)
    leave_unanswered(world, "n1", "n2", "n3")
    world.hold_replies = {N1, N2, N3} if is_frozen else set()
    headers = world.nodes[N2].headers
    headers.clear()
    world.advance(10 * STALLED_AFTER_S)  # later stalls take twice as long, since all were slow
    assert sum(header.digest == 0 for header in headers) == expected


def test_probes_of_stalled_nodes_do_not_raise_the_time_after_which_nodes_are_late():
    world, _ = start(DEGRADED, 0, 0)
    leave_unanswered(world, "n2", "n3")
    world.advance(9.0)
    assert world.core._times.late_after_s <= 2 * STALLED_AFTER_S


@pytest.mark.parametrize("is_third_dead", [False, True])
def test_a_held_write_stays_with_a_late_node_if_only_a_degraded_one_is_left(is_third_dead):
    world, key = start(DEGRADED, 0, 0)
    if is_third_dead:
        world.cut(N3)
    world.advance(1.0)
    world.hold_replies = {N2, N3}
    write = world.set(key)
    world.advance(0.12)
    world.hold_replies = set()
    world.release()
    assert type(write.outcomes[0]) is bytes
    assert not world.asked()["n1"]


def test_a_held_write_moves_to_a_degraded_node_once_the_last_other_one_is_silent():
    world, key = start(DEGRADED, 0, 0)
    world.cut(N3)
    world.advance(1.0)
    world.hold_replies = {N2}
    write = world.set(key)
    world.advance(1.5 * SILENT_AFTER_S)
    assert type(write.outcomes[0]) is bytes
    assert [name for name, requests in world.asked().items() if requests] == ["n1"]


def test_a_degraded_owner_does_not_coordinate_while_the_others_have_only_refused():
    world, key = start(DEGRADED, 0, 0)
    for link in world.core._links.up.values():
        link.note_refusal(FailureCode.UNAVAILABLE, 0.0, world.now)
    world.core._reroute(world.now)
    assert add(world, key).done
    assert not world.asked()["n1"]


def test_a_held_write_leaves_a_node_that_has_become_degraded_and_later_ones_return():
    world, key = start(0, 0, 0)
    world.nodes[N1].health_flags = DEGRADED
    world.advance(1.0)
    assert add(world, key).done
    assert not world.asked()["n1"]
    world.nodes[N1].health_flags = 0
    world.advance(HEARTBEAT_S + 1)
    assert add(world, key).done
    assert world.asked()["n1"]


@pytest.mark.parametrize("has_other", [True, False])
def test_a_new_client_waits_a_moment_for_a_node_that_is_not_degraded(has_other):
    world, key = start(DEGRADED, 0, 0, unanswered=[N2, N3])
    write = world.set(key)
    if has_other:
        world.unanswered.remove(N2)
        world.dial(N2)
    world.advance(EXPECTED_S)
    assert type(write.outcomes[0]) is bytes
    assert bool(world.asked()["n1"]) != has_other
