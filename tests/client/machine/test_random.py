"""Random faults of nodes and connections: every call ends, and no write is executed by two
nodes.
"""

import random
from collections import defaultdict

import pytest

from cluster.core.messages.operations import Atomic, AtomicKind, FailureCode, Refused, Write
from tests.client.kit.fakes import FakeNode, address_of
from tests.client.kit.world import World, cluster

NAMES = ("n1", "n2", "n3")
STEPS = 400
REFUSALS = (FailureCode.OVERLOADED, FailureCode.UNAVAILABLE, FailureCode.DRAINING)


class Storm:
    """Nodes, a client, and random faults."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.world = World(cluster(*NAMES), [address_of(name) for name in NAMES])
        self.ring = self.world.nodes[address_of("n1")].ring
        self.done_by: dict[bytes, set[int]] = defaultdict(set)
        """For each written key, the boots that have executed the write; every write has its own
        key.
        """
        self.operations = []
        self.boots = 1000
        for node in self.world.nodes.values():
            node.script = self.answer_of(node)

    def answer_of(self, node: FakeNode):
        def script(message):
            if self.rng.random() < 0.1:
                return Refused(message.request_id, self.rng.choice(REFUSALS), "no", 10)
            if isinstance(message, Write | Atomic):
                for key in message.keys:
                    self.done_by[key].add(node.boot)
            return NotImplemented

        return script

    def call(self) -> None:
        number, timeout = len(self.operations), self.rng.choice((0.5, 5.0, 40.0))
        what = self.rng.choice((self.world.set, self.world.get, self.count))
        self.operations.append(what(b"%d" % number, timeout=timeout))

    def count(self, key: bytes, timeout: float):
        return self.world.decide(AtomicKind.INCREMENT, key, body=b"\x03\x01", timeout=timeout)

    def leave(self) -> None:
        operation = self.rng.choice(self.operations or [None])
        if operation is not None:
            self.world.core.forget(operation)

    def cut(self) -> None:
        address = self.rng.choice(sorted(self.world.connected) or [None])
        if address is not None:
            self.world.cut(address, refuse=self.rng.random() < 0.5)

    def restart(self) -> None:
        """Restart a node, or replace it by another one at its address."""
        address = address_of(self.rng.choice(NAMES))
        old = self.world.nodes[address]
        if address in self.world.connected:
            if all(address != held for held, _, _ in self.world.held):  # it has answered all
                goodbye = Refused(0, FailureCode.DRAINING, "stopped")
                self.world.core.received(address, old.header(), [goodbye], self.world.now)
                self.world.settle()
            else:
                self.world.cut(address)
        name = self.rng.choice((old.node_id, *NAMES))
        self.boots += 1
        node = FakeNode(name, self.boots, self.ring, old.table, clock=old.clock)
        node.script = self.answer_of(node)
        self.world.nodes[address] = node

    def hold(self) -> None:
        self.world.hold_replies ^= {address_of(self.rng.choice(NAMES))}

    def clog(self) -> None:
        self.world.hold_writes ^= {address_of(self.rng.choice(NAMES))}

    def heal(self) -> None:
        self.world.refused.clear()
        self.world.hold_replies.clear()
        self.world.hold_writes.clear()
        self.world.release()

    def step(self) -> None:
        weights = {
            self.call: 60,
            self.leave: 5,
            self.cut: 6,
            self.restart: 2,
            self.hold: 4,
            self.clog: 2,
            self.heal: 5,
        }
        (act,) = self.rng.choices(list(weights), list(weights.values()))
        act()
        self.world.advance(self.rng.choice((0.0, 0.01, 0.3)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(50, 60))
def test_every_call_ends_and_no_write_is_done_by_two_nodes(seed):
    storm = Storm(seed)
    for _ in range(STEPS):
        storm.step()
    storm.heal()
    storm.world.advance(60.0)
    assert all(operation.done for operation in storm.operations)
    assert [key for key, boots in storm.done_by.items() if len(boots) > 1] == []
    assert sum(type(each.outcomes[0]) is bytes for each in storm.operations) > STEPS / 10
    flights = storm.world.core._operations
    assert flights.active == 0
    assert len(flights.requests._parts) == 0
    assert len(flights.requests.bundles) == 0
