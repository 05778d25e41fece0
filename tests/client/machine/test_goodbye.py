"""A clean shutdown of a node: no caller notices it, and no write is executed twice."""

from cluster.core.messages.operations import AtomicKind, FailureCode, Refused, Write
from cluster.errors import Timeout, Unavailable
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster, key_of

NAMES = ("n1", "n2", "n3")


def say_goodbye(world, name):
    """Let a node send the last message before it stops."""
    goodbye = Refused(0, FailureCode.DRAINING, f"{name} has stopped: ask another node")
    address = address_of(name)
    world.core.received(address, world.nodes[address].header(), [goodbye], world.now)
    world.refused.add(address)
    world.settle()


def started(**options):
    world = World(cluster(*NAMES), [address_of("n1")], **options)
    return world, key_of(world.core.view, "n2")


def test_requests_that_a_stopping_node_left_unread_go_to_others_at_once():
    world, key = started()
    node = world.nodes[address_of("n2")]
    node.script = lambda _message: None  # it no longer reads requests
    view = world.core.view
    counter = next(k for n in range(99) if view.owners_of(k := b"counter%d" % n)[0] == "n2")
    operations = [
        world.set(key),
        world.get(key),
        world.delete(key),
        world.decide(AtomicKind.INCREMENT, counter, body=b"\x03\x01"),
    ]
    assert not any(operation.done for operation in operations)
    node.script = None
    say_goodbye(world, "n2")
    assert all(operation.done for operation in operations)
    for operation in operations:
        assert not any(isinstance(outcome, Exception) for outcome in operation.outcomes)
    before = len(node.requests)
    world.set(key)
    assert len(node.requests) == before
    assert world.core.statistics().resent_writes == 0


def test_of_a_repeat_nothing_is_known_when_a_node_says_goodbye():
    world, key = started()
    address = address_of("n2")
    world.hold_replies = {address}
    write = world.set(key, timeout=20.0)
    world.cut(address, refuse=False)
    world.nodes[address].script = lambda _message: None
    world.advance(5.0, until=lambda: world.core.statistics().resent_writes == 1)
    say_goodbye(world, "n2")
    assert isinstance(write.outcomes[0], Timeout)
    assert "whether it took effect is unknown" in str(write.outcomes[0])
    assert len(world.asked(Write)["n1"] + world.asked(Write)["n3"]) == 0


def test_the_last_node_that_says_goodbye_leaves_nothing_in_doubt():
    world = World(cluster("n1"), [address_of("n1")])
    world.nodes[address_of("n1")].script = lambda _message: None
    write = world.set(b"k", timeout=20.0)
    began = world.now
    say_goodbye(world, "n1")
    world.advance(5.0, until=lambda: write.done)
    assert isinstance(write.outcomes[0], Unavailable)
    assert world.now < began + 3, "long before the timeout"
