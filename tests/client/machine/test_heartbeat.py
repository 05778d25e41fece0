"""Silent connections, and nodes that move."""

import attrs
import pytest

from cluster.client.machine.health import CLOSE_AFTER_S
from cluster.client.machine.heartbeat import ASLEEP_S, HEARTBEAT_S, SEEK_MAX_S
from cluster.client.machine.links import DIAL_BACKOFF_MAX_S, SECOND_WAY_S
from cluster.core.ring.ring import RingView
from cluster.wire.client_messages import RingRequest
from tests.client.kit.fakes import FakeNode, address_of, ring_of
from tests.client.kit.world import World, cluster

NAMES = ("n1", "n2", "n3")


class Counted(World):
    """A client whose heartbeats and wake-ups are counted."""

    heartbeats = wakes = 0

    def _flush(self, address):
        inner, core = self.core.flush, self.core

        def flush(*arguments):
            found = inner(*arguments)
            self.heartbeats += found is not None and [*map(type, found.messages)] == [RingRequest]
            return found

        core.flush = flush
        try:
            super()._flush(address)
        finally:
            core.flush = inner

    def advance(self, seconds, until=lambda: False):
        def counted():
            self.wakes += 1
            return until()

        super().advance(seconds, counted)


def states(world):
    return {link.node_id: link.state for link in world.core.statistics().links if link.node_id}


@pytest.mark.slow
def test_an_idle_client_asks_each_node_now_and_then_and_sleeps_otherwise():
    world = Counted(cluster(*NAMES), [address_of("n1")])
    world.advance(3600.0)
    rounds = 3600 / HEARTBEAT_S
    assert 0.9 * 3 * rounds <= world.heartbeats <= 3 * rounds
    assert world.wakes <= 3 * rounds + 5
    assert world.closed == []
    assert set(states(world)) == set(NAMES)


def test_a_connection_that_takes_nothing_wakes_nobody_until_it_is_given_up():
    world = Counted(cluster("n1"), [address_of("n1")])
    world.hold_writes = {address_of("n1")}
    world.advance(ASLEEP_S + 1)
    assert world.wakes <= ASLEEP_S / HEARTBEAT_S + 3
    assert [address for address, _ in world.closed] == [address_of("n1")]


@pytest.mark.slow
def test_nodes_that_are_used_are_not_asked():
    world = Counted(cluster(*NAMES), [address_of("n1")])
    for _ in range(100):
        for number in range(20):
            world.get(b"key%d" % number)
        world.advance(HEARTBEAT_S / 3)
    assert world.heartbeats == 0


@pytest.mark.parametrize("has_ring", [True, False])
def test_a_connection_that_a_firewall_has_forgotten_is_replaced_before_a_call_needs_it(has_ring):
    nodes = cluster(*NAMES) if has_ring else [FakeNode("n1", 101)]
    world = World(nodes, [address_of("n1")])
    world.advance(100.0)
    assert world.closed == []
    if has_ring:
        forgotten_at = world.now
        world.hold_replies = set(map(address_of, NAMES))
        world.advance(100.0, until=lambda: len(world.closed) == 3)
        assert world.now - forgotten_at <= HEARTBEAT_S + CLOSE_AFTER_S
        world.hold_replies = set()
        world.advance(DIAL_BACKOFF_MAX_S)
        assert set(states(world)) == set(NAMES)
    assert world.get(b"k").done
    assert world.set(b"k").done


def test_the_first_call_after_the_machine_slept_uses_new_connections():
    world = World(cluster(*NAMES), [address_of("n1")])
    world.set(b"k")
    for node in world.nodes.values():
        node.requests.clear()
    world.now += ASLEEP_S + 1
    write = world.set(b"k")
    assert type(write.outcomes[0]) is bytes
    asked = {address for address, node in world.nodes.items() if node.requests}
    assert asked
    assert asked <= {address for address, _ in world.closed}
    assert asked <= {address for at, address in world.dialled if at == world.now}, "and at once"


def move(world, name, address):
    """Restart a node at another address, which the others learn."""
    node = world.nodes.pop(next(at for at, each in world.nodes.items() if each.node_id == name))
    world.cut(address_of(name) if address_of(name) in world.connected else name)
    world.nodes[address] = attrs.evolve(node, boot=node.boot + 100)
    ring = node.ring
    members = tuple(
        attrs.evolve(member, address=address) if member.id == name else member
        for member in ring.members
    )
    for each in world.nodes.values():
        each.ring = RingView(ring.epoch, members, 256, 3)


def test_nodes_that_move_one_after_the_other_are_followed():
    world = World(cluster(*NAMES), [address_of("n1")])
    world.set(b"k")
    for name in ("n3", "n2", "n1"):
        move(world, name, f"new-{name}:1")
        world.advance(SEEK_MAX_S + DIAL_BACKOFF_MAX_S, until=lambda: len(states(world)) == 3)
        assert set(states(world)) == set(NAMES)
        assert world.get(b"k").outcomes[0] is not None
    assert world.connected == {f"new-{name}:1" for name in NAMES}


def test_an_address_at_which_another_node_answers_is_left_alone_for_a_while():
    nodes = cluster(*NAMES)
    world = World(nodes, [address_of("n1")])
    world.cut(address_of("n3"))
    world.nodes[address_of("n3")] = nodes[0]
    world.mend(address_of("n3"))
    world.dialled.clear()
    world.advance(60.0)
    assert 60 / SECOND_WAY_S - 1 <= len(world.dialled) <= 60 / SECOND_WAY_S + 1
    assert set(states(world)) == {"n1", "n2"}


@pytest.mark.slow
def test_a_member_that_is_away_for_long_costs_a_question_now_and_then():
    world = Counted(cluster(*NAMES), [address_of("n1")])
    world.cut(address_of("n2"))
    world.advance(600.0)
    assert 600 / SEEK_MAX_S <= world.heartbeats <= 4 * 600 / SEEK_MAX_S


def test_the_ring_of_a_single_node_is_complete():
    world = Counted([FakeNode("n1", 101, ring_of("n1"))], [address_of("n1")])
    world.advance(HEARTBEAT_S * 10)
    assert world.heartbeats <= 10
