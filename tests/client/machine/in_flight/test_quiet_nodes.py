"""A node that has been quiet gets a write only after a sign of life, so that the write can move."""

import pytest

from cluster.client.machine.health import LATE_MIN_S, QUIET_RATIO
from cluster.core.messages.operations import AtomicKind
from cluster.core.types import Level
from cluster.errors import Unavailable
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster, key_of

NAMES = ("n1", "n2", "n3")
NODE = address_of("n2")
QUIET_S = QUIET_RATIO * LATE_MIN_S

CALLS = {
    "set": lambda world, key: world.set(key),
    "set at ONE": lambda world, key: world.set(key, level=Level.ONE),
    "delete": lambda world, key: world.delete(key),
    "add": lambda world, key: world.decide(AtomicKind.ADD, key, body=b"\x01v"),
}


def start(idle_s, names=NAMES):
    """Return the world of a client that has been idle, and a key that n2 coordinates."""
    world = World(cluster(*names), [NODE])
    world.advance(idle_s)
    return world, key_of(world.core.view, "n2")


def asked(world):
    """Return the name of the receiving node for each request."""
    return [name for name, requests in world.asked().items() for _ in requests]


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_write_avoids_a_node_that_has_frozen_while_the_client_was_idle(call):
    world, key = start(QUIET_S)
    world.hold_replies = {NODE}
    write = call(world, key)
    world.advance(0.35)
    assert write.done
    assert write.error is None
    assert asked(world) in (["n1"], ["n3"])


@pytest.mark.parametrize(("idle_s", "frames"), [(0.9 * QUIET_S, 1), (QUIET_S, 2)])
def test_a_write_costs_a_probe_only_if_its_node_is_quiet(idle_s, frames):
    world, key = start(idle_s)
    assert world.set(key).done
    assert [len(node.headers) for node in world.nodes.values()] == [0, frames, 0]


def test_a_read_needs_no_probe():
    world, key = start(QUIET_S)
    assert world.get(key).done
    assert len(world.nodes[NODE].headers) == 1


def test_the_only_node_needs_no_probe():
    world, key = start(QUIET_S, names=("n2",))
    assert world.set(key).done
    assert len(world.nodes[NODE].headers) == 1


def test_writes_that_wait_together_share_a_probe():
    world, key = start(QUIET_S)
    world.hold_replies = {NODE}
    writes = [world.set(key) for _ in range(5)]
    assert len(world.held) == 1
    world.hold_replies = set()
    world.release()
    assert all(write.done for write in writes)


def test_probes_are_repeated_if_those_to_all_nodes_are_lost():
    world, key = start(QUIET_S)
    world.hold_replies = set(map(address_of, NAMES))
    write = world.set(key)
    world.advance(0.12)
    world.hold_replies = set()
    world.advance(0.5)
    assert type(write.outcomes[0]) is bytes


def test_a_write_that_no_node_has_got_fails_without_effect():
    world, key = start(QUIET_S)
    world.hold_replies = set(map(address_of, NAMES))
    write = world.set(key, timeout=0.25)  # later, its node would lag, and the next one get it
    world.advance(2.0)
    assert isinstance(write.error, Unavailable)
    assert "did not respond; nothing was done" in str(write.error)
    assert asked(world) == []
