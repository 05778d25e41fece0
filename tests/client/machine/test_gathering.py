"""Requests at level LINEARIZABLE wait for the next answer if the node already works on several."""

from cluster.client.machine.in_flight.requests import GATHERED_FROM, TOGETHER_MAX, WAITING_MAX
from cluster.core.messages.operations import Write
from cluster.core.types import Level
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster

HOME = address_of("n1")
STRICT = Level.LINEARIZABLE


def busy():
    """Return a client and a node that has so many of its requests that the next ones wait."""
    world = World(cluster("n1"), [HOME])
    world.hold_replies = {HOME}
    first = [world.set(b"first %d" % number, level=STRICT) for number in range(GATHERED_FROM)]
    assert len(world.asked(Write)["n1"]) == GATHERED_FROM, "each has left at once"
    return world, first


def waiting(world):
    """Start requests that the client holds back."""
    some = [world.set(b"%d" % number, level=STRICT) for number in range(5)]
    assert len(world.asked(Write)["n1"]) == GATHERED_FROM
    return some


def test_waiting_requests_leave_together_once_the_node_answers():
    world, first = busy()
    some = waiting(world)
    address, header, replies = world.held.pop(0)
    world.hold_replies = set()
    assert world.core.received(address, header, replies, world.now)
    assert first[0] in world.core.actions.completed
    some.append(world.set(b"its caller asks for more", level=STRICT))
    world.core.send_now(address)
    world.settle()
    (request,) = world.asked(Write)["n1"][GATHERED_FROM:]
    assert len(request.keys) == 6
    assert all(each.done for each in some)


def test_waiting_requests_leave_with_whatever_does_not_wait():
    world, _ = busy()
    waiting(world)
    world.set(b"ordinary")
    assert len(world.asked(Write)["n1"]) == GATHERED_FROM + 2


def test_waiting_requests_leave_when_the_node_is_late_and_the_next_ones_at_once():
    world, first = busy()
    for operation in first:  # their callers have left
        world.core.forget(operation)
    waiting_now = [world.set(b"again %d" % number, level=STRICT) for number in range(GATHERED_FROM)]
    some = [world.set(b"%d" % number, level=STRICT) for number in range(5)]
    before = len(world.asked(Write)["n1"])
    world.advance(0.06)
    assert len(world.asked(Write)["n1"]) == before + 1
    world.set(b"next", level=STRICT)
    assert len(world.asked(Write)["n1"]) == before + 2
    world.release()
    assert all(each.done for each in waiting_now + some)


def test_waiting_requests_leave_when_nobody_waits_for_the_others_any_more():
    world, first = busy()
    some = waiting(world)
    for operation in first:
        world.core.forget(operation)
    world.hold_replies = set()
    world.advance(0.06)
    assert all(each.done for each in some)


def test_waiting_requests_leave_when_their_number_reaches_the_limit():
    world, _ = busy()
    some = [world.set(b"%d" % number, level=STRICT) for number in range(WAITING_MAX - 1)]
    assert len(world.asked(Write)["n1"]) == GATHERED_FROM
    some.append(world.set(b"one more", level=STRICT))
    (request,) = world.asked(Write)["n1"][GATHERED_FROM:]
    assert len(request.keys) == len(some)


def test_the_node_begins_with_some_while_the_others_leave():
    for level, sizes in ((STRICT, [TOGETHER_MAX, 20]), (Level.QUORUM, [TOGETHER_MAX + 20])):
        world = World(cluster("n1"), [HOME])
        world.hold_writes = {HOME}
        some = [world.set(b"%d" % number, level=level) for number in range(TOGETHER_MAX + 20)]
        world.hold_writes = set()
        world.settle()
        assert [len(request.keys) for request in world.asked(Write)["n1"]] == sizes
        assert all(each.done for each in some)
