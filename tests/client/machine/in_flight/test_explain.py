"""Error messages: enough to act on, and without keys, since programs log them."""

import pytest

from cluster.client.machine.in_flight.explain import no_node
from cluster.core.messages.operations import FailureCode, Read, Refused, Write
from cluster.core.types import Level
from cluster.errors import Timeout, Unavailable, ValueTooLarge
from tests.client.kit.fakes import FakeNode, address_of, ring_of
from tests.client.kit.world import World, cluster

SECRET = b"session:0123456789abcdef"


def errors_of(world):
    """Return the errors of reads and writes, of one key and of several."""
    operations = [
        world.get(SECRET),
        world.get(SECRET, b"k"),
        world.set(SECRET),
        world.set(SECRET, b"k"),
    ]
    world.advance(3.0)
    return [error for operation in operations for error in operation.outcomes]


def test_no_error_names_a_key():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1")])
    world.hold_replies = set(map(address_of, ("n1", "n2", "n3")))
    errors = errors_of(world)
    assert {type(error) for error in errors} == {Timeout}
    for node in nodes:
        world.cut(address_of(node.node_id))
    world.advance(60.0)
    errors += errors_of(world)
    assert {type(error) for error in errors} == {Timeout, Unavailable}
    assert not any("session" in str(error) for error in errors)


def test_a_node_that_refuses_a_batch_for_one_large_value_is_asked_for_each_key():
    """The client does not know the limit before the node has welcomed it."""

    def refuse(message):
        if isinstance(message, Write) and max(map(len, message.bodies)) > 100:
            return Refused(message.request_id, FailureCode.VALUE_TOO_LARGE, "a value is too large")
        return NotImplemented

    node = FakeNode("n1", 101, ring_of("n1"), script=refuse)
    world = World([node], [address_of("n1")])
    outcomes = world.set(b"a", b"b", b"c", bodies=[b"\x01a", b"\x01" * 101, b"\x01c"]).outcomes
    assert [type(outcome) for outcome in outcomes] == [bytes, ValueTooLarge, bytes]
    assert world.get(b"a", b"b", level=Level.ONE).outcomes[1] is None
    assert any(isinstance(message, Read) for message in node.requests)


@pytest.mark.parametrize(
    ("reason", "advice"),
    [
        ("cannot connect to n1:1: connection refused", "; check that a node is running there"),
        ("cannot connect to n1:1: no answer in time", "; check that a node is running there"),
        ("connection to n1:1 ended: it requires a client certificate, and none was sent", ""),
        ("cannot connect to n1:1: name or service not known", ""),
    ],
)
def test_only_a_silent_address_is_to_be_checked_for_a_node(reason, advice):
    assert str(no_node(reason, 2.0)) == f"no node accepted this client within 2 s; {reason}{advice}"


def test_a_timeout_tells_the_coordinator_from_the_owners_that_it_may_wait_for():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    world.hold_replies = set(map(address_of, ("n1", "n2", "n3")))
    text = " ".join(map(str, errors_of(world)))
    assert "n1, which gave no answer and may have been waiting for n2, n3" in text, text


def test_a_timeout_after_a_lost_connection_does_not_blame_other_owners():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    world.hold_replies = set(map(address_of, ("n1", "n2", "n3")))
    write = world.set(SECRET)
    for address in sorted(world.hold_replies):
        world.cut(address)
    world.advance(3.0)
    [error] = write.outcomes
    assert isinstance(error, Timeout)
    assert "connection was lost" in str(error)
    assert "waiting for" not in str(error)
