"""A request is sent again on an open connection only if its node says that it does not have it."""

import attrs
import pytest

from cluster.client.machine.health import SILENT_AFTER_S
from cluster.client.machine.in_flight.inquiries import (
    INQUIRIES_PER_S,
    INQUIRIES_SAVED_MAX,
)
from cluster.core.messages.operations import AtomicKind, FailureCode, InquiryReply, Refused
from cluster.errors import Timeout
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster, key_of

NODE = address_of("n2")


def in_turn(*answers):
    """Return a script that gives these answers first; None stands for one that is lost."""
    left = list(answers)

    def script(message):
        if not left:
            return NotImplemented
        code = left.pop(0)
        return code and Refused(message.request_id, code, "no")

    return script


def start(script, *, has_lost, names=("n1", "n2", "n3"), **fields):
    """Return a world, its node n2, and a key that n2 coordinates.

    With `has_lost`, n2 answers inquiries by saying that it lacks the requests. Otherwise it seems
    to work on them.
    """
    nodes = cluster(*names)
    node = nodes[names.index("n2")]
    node.script, node.has_lost = script, has_lost
    for name, value in fields.items():
        setattr(node, name, value)
    world = World(nodes, [NODE])
    return world, node, key_of(world.core.view, "n2")


def ids(world):
    """Return the request ids that each node has got, in order."""
    return {name: [each.request_id for each in got] for name, got in world.asked().items() if got}


CALLS = {
    "set": lambda world, key: world.set(key),
    "delete": lambda world, key: world.delete(key),
    "add": lambda world, key: world.decide(AtomicKind.ADD, key, body=b"\x01v"),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_lost_write_goes_to_the_same_node_under_the_same_id_until_it_is_answered(call):
    world, _, key = start(in_turn(None, None, None), has_lost=True)
    write = call(world, key)
    world.advance(SILENT_AFTER_S + 0.5)
    assert write.done
    assert write.error is None
    assert ids(world) == {"n2": [1, 1, 1, 1]}
    found = world.core.statistics()
    assert (found.inquiries, found.lost_requests, found.resent_writes) == (3, 3, 3)
    assert [link.outstanding for link in found.links] == [0, 0, 0]


def test_a_lost_read_is_sent_again_if_no_other_node_can_be_asked():
    world, _, key = start(in_turn(None), has_lost=True, names=("n2",))
    read = world.get(key)
    world.advance(SILENT_AFTER_S + 0.2)
    assert read.outcomes == [None]
    assert world.core.statistics().resent_writes == 0


def test_a_lost_bundle_is_sent_again_as_a_whole():
    world, node, key = start(in_turn(None), has_lost=True)
    world.hold_writes = {NODE}
    writes = [world.set(name) for name in (key, key + b"-1")]
    world.hold_writes = set()
    world.settle()
    world.advance(SILENT_AFTER_S + 0.2)
    assert [type(write.outcomes[0]) for write in writes] == [bytes, bytes]
    first, second = node.requests
    assert first == attrs.evolve(second, wall_deadline_ms=first.wall_deadline_ms)


def test_a_refused_resend_goes_to_no_other_node():
    """The first copy may have been executed, and only its answer lost."""
    world, _, key = start(in_turn(None, FailureCode.DRAINING), has_lost=True)
    write = world.set(key)
    world.advance(SILENT_AFTER_S + 0.5)
    assert isinstance(write.error, Timeout)
    assert ids(world) == {"n2": [1, 1]}


def test_a_write_that_the_node_works_on_is_sent_once():
    world, node, key = start(in_turn(None), has_lost=False)
    world.set(key)
    world.advance(SILENT_AFTER_S)
    assert node.inquiries == [], "before any loss, the node is more likely to be busy"
    world.advance(1.0)
    assert ids(world) == {"n2": [1]}
    assert [each.asked for each in node.inquiries] == [[1]] * 5, "the pauses double"


def test_a_new_client_inquires_although_all_nodes_seem_late():
    """Their answers to its probes may be lost, too."""
    world, node, key = start(None, has_lost=True)
    world.hold_replies = set(world.nodes)
    world.set(key)
    world.advance(2.0)
    assert node.inquiries[0].asked == [1]


def test_an_answer_that_crosses_the_inquiry_is_no_loss():
    world, node, key = start(None, has_lost=True)
    world.hold_replies = {NODE}
    write = world.set(key)
    world.advance(SILENT_AFTER_S + 0.2)
    _address, _header, last_replies = world.held[-1]
    assert last_replies == [InquiryReply(node.inquiries[-1].request_id, [1])]
    world.release()
    assert write.done
    assert ids(world) == {"n2": [1]}
    assert world.core.statistics().lost_requests == 0


@pytest.mark.slow
def test_inquiries_that_find_nothing_become_rare():
    world, node, key = start(lambda _: None, has_lost=False, names=("n2",))
    for _ in range(100):
        world.set(key, timeout=1.0)
        world.advance(1.0)
    assert len(node.requests) == 100
    assert len(node.inquiries) <= INQUIRIES_SAVED_MAX + 100 * INQUIRIES_PER_S


@pytest.mark.slow
def test_losses_beyond_any_budget_are_made_up_for():
    world, node, key = start(None, has_lost=True, names=("n2",))
    for losses in range(200):
        node.script = in_turn(None)
        write = world.set(key)
        world.advance(0.2 if losses else SILENT_AFTER_S + 0.2)
        assert type(write.outcomes[0]) is bytes
    assert world.core.statistics().retries_refused == 0
