"""If no node answers, a page that asks for several keys waits only once."""

import pytest

from cluster.client.machine.health import CLOSE_AFTER_S, LATE_MIN_S
from cluster.client.machine.in_flight.fail_fast import SIGN_S, SILENT_MIN_S
from cluster.core.messages.operations import FailureCode, Read, Refused
from cluster.errors import Overloaded, Timeout, Unavailable
from tests.client.kit.fakes import FakeNode, address_of
from tests.client.kit.real_nodes import Caller
from tests.client.kit.world import World, cluster

NAMES = ["n1", "n2", "n3", "n4", "n5"]
READS = 10


def silent_world(**options):
    """Return a client that has written k0 to k49 to five nodes, whose replies are now held back."""
    world = World(cluster(*NAMES), [address_of("n1")], **options)
    for number in range(50):
        world.set(b"k%d" % number)
    world.hold_replies = set(map(address_of, NAMES))
    return world


def wait_for(world, operation):
    """Let time pass until the operation is done; return the seconds."""
    began_at = world.now
    world.advance(60.0, until=lambda: operation.done)
    return world.now - began_at


@pytest.mark.parametrize("timeout_s", [0.25, 1.0, 2.0])
@pytest.mark.parametrize("ask", [World.get, World.set])
@pytest.mark.parametrize("direct", [None, False])
def test_one_timeout_is_enough_for_all_calls_of_a_page(ask, timeout_s, direct):
    world = silent_world(direct=direct)
    operations, waited_s = [], 0.0
    for number in range(READS):
        operations.append(ask(world, b"k%d" % number, timeout=timeout_s))
        waited_s += wait_for(world, operations[-1])
    assert waited_s <= SILENT_MIN_S + timeout_s + READS * SIGN_S
    errors = [operation.outcomes[0] for operation in operations]
    assert isinstance(errors[0], Timeout)
    assert isinstance(errors[-1], Unavailable)
    assert "too few nodes have responded" in str(errors[-1])


def test_pages_do_not_wait_either_once_the_connections_are_given_up():
    world = silent_world()
    wait_for(world, world.get(b"k1"))
    world.unanswered = set(world.nodes)  # they accept connections, and never answer
    for _ in range(20):
        world.advance(CLOSE_AFTER_S / 10)
        assert wait_for(world, world.get(b"k1")) <= LATE_MIN_S * 1.01


def test_the_next_call_is_sent_as_soon_as_any_node_has_said_something():
    world = silent_world()
    wait_for(world, world.get(b"k1"))
    refused = world.get(b"k1")
    wait_for(world, refused)
    assert isinstance(refused.outcomes[0], Unavailable)
    world.hold_replies = set()
    world.release()
    assert world.get(b"k1").outcomes[0].endswith(b"k1")


def test_nodes_that_are_back_are_used_though_they_never_answer_what_they_were_asked():
    world = silent_world()
    wait_for(world, world.get(b"k1"))
    world.hold_replies = set()
    world.held.clear()  # as where a frame was lost, or came too late
    read = world.get(b"k1")
    wait_for(world, read)
    assert read.outcomes[0].endswith(b"k1")


def test_a_call_with_more_patience_is_sent_and_waits():
    world = silent_world()
    wait_for(world, world.get(b"k1", timeout=1.0))
    patient = world.get(b"k1", timeout=10.0)
    assert not patient.done
    world.hold_replies = set()
    world.release()
    assert patient.outcomes[0].endswith(b"k1")


@pytest.mark.parametrize("direct", [None, False])
def test_one_timeout_is_enough_where_too_few_owners_answer(direct):
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")], direct=direct)
    for number in range(50):
        world.set(b"k%d" % number)
    address, pending = address_of("n1"), []
    node = world.nodes[address]
    # n1 coordinates reads and gets no quorum: the test sends its refusals just before the timeout.
    node.script = lambda message: (
        pending.append(message) if type(message) is Read else NotImplemented
    )
    world.hold_replies = {address_of("n2"), address_of("n3")}
    first = world.get(b"k1", timeout=1.0)
    world.advance(0.99)
    replies = [Refused(each.request_id, FailureCode.TIMEOUT, "1 of 2") for each in pending]
    world.core.received(address, node.header(), replies, world.now)
    world.settle()
    waited_s = wait_for(world, first)
    for number in range(READS):
        read = world.get(b"k%d" % number, timeout=1.0)
        waited_s += wait_for(world, read)
        assert isinstance(read.outcomes[0], Unavailable)
    assert waited_s <= 0.01 + LATE_MIN_S + READS * SIGN_S * 1.01
    world.hold_replies, node.script = set(), None
    world.release()
    assert world.get(b"k1").outcomes[0].endswith(b"k1")


def test_owners_that_only_this_client_cannot_reach_hold_up_nothing():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")], direct=None)
    for number in range(50):
        world.set(b"k%d" % number)
    world.hold_replies = {address_of("n2"), address_of("n3")}
    for number in range(READS):
        world.advance(0.3)
        read = world.get(b"k%d" % number, timeout=1.0)
        wait_for(world, read)
        assert read.outcomes[0].endswith(b"k%d" % number)


def test_a_node_that_stands_still_alone_is_left_out():
    world = silent_world()
    world.hold_replies = {address_of("n1")}
    for number in range(50):
        write = world.set(b"k%d" % number, timeout=1.0)
        wait_for(world, write)
    assert type(write.outcomes[0]) is bytes, "the last write has a stamp, no error"


def test_a_call_is_retried_at_a_node_that_has_no_ring_yet():
    """Seed 600269 of the swarm: a client that knew no owners failed by an assertion."""
    node = FakeNode("n1", 1)
    node.script = lambda asked: Refused(asked.request_id, FailureCode.OVERLOADED, "busy", 50)
    world = World([node], [address_of("n1")])
    operation = world.get(b"k", timeout=1.0)
    wait_for(world, operation)
    assert isinstance(operation.outcomes[0], Overloaded)
    assert len(node.requests) > 1


def test_silent_owners_fail_only_the_keys_of_a_batch_that_need_them():
    caller = Caller(5, direct=False)
    keys, silent = [b"k%d" % number for number in range(200)], {"n4", "n5"}
    lost = next(key for key in keys if silent.issubset(caller.owners_of(key)))
    others = [key for key in keys if not silent.issubset(caller.owners_of(key))][:20]
    caller.set(*others)
    caller.play("wait 300")
    caller.play("pause n4; pause n5")
    for key in (lost, *keys[:30]):
        caller.get(key, timeout=1.0)
    caller.play("wait 1100")
    read = caller.get(*others, lost, timeout=1.0)
    caller.play("wait 500")
    assert [type(each) for each in read.outcomes] == [bytes] * 20 + [Unavailable]
