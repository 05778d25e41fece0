"""A client core and fake nodes, connected by plain calls: no network, no trio."""

import math
import random
from collections.abc import Callable, Iterable, Sequence
from itertools import count
from typing import Any

from cluster.client.machine.core import ClientCore
from cluster.client.machine.operation import (
    AtomicOperation,
    BatchOperation,
    DeleteOperation,
    ReadOperation,
    WriteOperation,
)
from cluster.core.messages.operations import AtomicKind, Inquiry
from cluster.core.ring.ring import RingView
from cluster.core.types import Level
from cluster.wire.client_messages import FrameHeader
from tests.client.kit.fakes import WALL_MS, FakeNode, address_of, ring_of


class World:
    """A client core and fake nodes under a clock that the test moves.

    Frames arrive at once, unless their address is held.
    """

    def __init__(
        self,
        nodes: Sequence[FakeNode],
        seeds: Sequence[str],
        *,
        unanswered: Iterable[str] = (),
        **options: Any,
    ) -> None:
        self.now = 1000.0
        self.nodes = {address_of(node.node_id): node for node in nodes}
        self.refused: set[str] = set()
        self.unanswered = set(unanswered)
        """Addresses whose dials neither succeed nor fail."""
        self.hold_replies: set[str] = set()
        self.hold_writes: set[str] = set()
        self.held: list[tuple[str, FrameHeader, list[Any]]] = []
        self.dialled: list[tuple[float, str]] = []
        self.closed: list[tuple[str, str]] = []
        self.completed: list[BatchOperation] = []
        self.to_flush: list[str] = []
        self.connected: set[str] = set()
        self.core = ClientCore(seeds, random.Random(7), self.now, **options)
        self.settle()

    def settle(self) -> None:
        """Carry out all actions until none is left."""
        while self.core.actions.dirty or self._can_flush():
            closes, dials, flushes, completed = self.core.actions.take()
            for address, reason in closes:
                self.closed.append((address, reason))
                self.connected.discard(address)
                self.core.disconnected(address, reason, self.now)
            for address in dials:
                self.dialled.append((self.now, address))
                self._dial(address)
            self.to_flush.extend(flushes)
            self.completed.extend(completed)
            for address in self._can_flush():
                self.to_flush.remove(address)
                self._flush(address)
        is_watched = self.core.actions.wake_at < math.inf
        assert is_watched or not self.core.statistics().in_flight, "nobody looks after it"

    def _can_flush(self) -> list[str]:
        return [address for address in self.to_flush if address not in self.hold_writes]

    def _dial(self, address: str) -> None:
        node = self.nodes.get(address)
        if address in self.unanswered:
            return
        if node is None or address in self.refused:
            self.core.disconnected(address, "connection refused", self.now)
            return
        self.connected.add(address)
        self.core.connected(address, node.accept_handshake(), self.now)

    def dial(self, address: str) -> None:
        """Complete a dial that was not answered."""
        self._dial(address)
        self.settle()

    def _flush(self, address: str) -> None:
        while address in self.connected:
            flush = self.core.flush(address, self.now)
            if flush is None:
                return
            node = self.nodes[address]
            replies = node.handle(flush.header, flush.messages)
            if not replies and isinstance(flush.messages[0], Inquiry):
                continue
            if address in self.hold_replies:
                self.held.append((address, node.header(), replies))
            else:
                self._receive(address, node.header(), replies)

    def _receive(self, address: str, header: FrameHeader, replies: list[Any]) -> None:
        if self.core.received(address, header, replies, self.now, self.nodes[address].health_flags):
            self.core.send_now(address)

    def release(self) -> None:
        """Deliver the held messages."""
        held, self.held = self.held, []
        for address, header, replies in held:
            if address in self.connected:
                self._receive(address, header, replies)
        self.settle()

    def cut(self, address: str, *, refuse: bool = True) -> None:
        """End a connection; its address cannot be reached until `mend`."""
        if refuse:
            self.refused.add(address)
        self.connected.discard(address)
        self.held = [entry for entry in self.held if entry[0] != address]
        self.core.disconnected(address, "connection lost", self.now)
        self.settle()

    def mend(self, address: str) -> None:
        """Make an address reachable again, and let time pass until it is connected."""
        self.refused.discard(address)
        self.advance(6.0, until=lambda: address in self.connected)

    def advance(self, seconds: float, until: Callable[[], bool] = lambda: False) -> None:
        """Let time pass, and wake the core whenever it asks for that."""
        end = self.now + seconds
        while self.core.actions.wake_at <= end and not until():
            assert self.core.actions.wake_at < math.inf
            self.now = max(self.now, self.core.actions.wake_at)
            self.core.tick(self.now)
            self.settle()
        if not until():
            self.now = end

    def submit(self, operation: BatchOperation) -> BatchOperation:
        self.core.submit(operation)
        self.settle()
        if self.core.actions.wake_at <= self.now:  # as drivers do, which look at their clock
            self.core.tick(self.now)
            self.settle()
        return operation

    def get(
        self, *keys: bytes, level: Level = Level.QUORUM, timeout: float = 2.0
    ) -> BatchOperation:
        return self.submit(ReadOperation(level, self.now + timeout, list(keys)))

    def set(
        self,
        *keys: bytes,
        level: Level = Level.QUORUM,
        timeout: float = 2.0,
        ttl_ms: int = 0,
        bodies: Sequence[bytes] = (),
    ) -> BatchOperation:
        bodies = list(bodies) or [b"\x01" + key for key in keys]
        return self.submit(WriteOperation(level, self.now + timeout, list(keys), bodies, ttl_ms))

    def delete(self, *keys: bytes, timeout: float = 2.0) -> BatchOperation:
        return self.submit(DeleteOperation(Level.QUORUM, self.now + timeout, list(keys)))

    def decide(
        self, kind: AtomicKind, *keys: bytes, body: bytes = b"", timeout: float = 2.0, **how: Any
    ) -> BatchOperation:
        bodies = [body] * len(keys) if body else []
        deadline = self.now + timeout
        return self.submit(
            AtomicOperation(Level.LINEARIZABLE, deadline, list(keys), kind, bodies, **how)
        )

    def asked(self, kind: type[Any] = object) -> dict[str, list[Any]]:
        """Return the requests that nodes have received, by node id."""
        return {
            node.node_id: [m for m in node.requests if isinstance(m, kind)]
            for node in self.nodes.values()
        }


def cluster(*node_ids: str, replication_factor: int = 3) -> list[FakeNode]:
    """Return nodes that share one table, one clock and one ring."""
    ring = ring_of(*node_ids, replication_factor=replication_factor)
    table: dict[bytes, bytes] = {}
    clock = count(WALL_MS << 16)
    return [
        FakeNode(node_id, 100 + number, ring, table, clock=clock)
        for number, node_id in enumerate(node_ids, 1)
    ]


def key_of(view: RingView, primary: str, avoid: str = "") -> bytes:
    """Return a key whose primary owner is this node, and that `avoid` does not own."""
    for number in range(10_000):
        key = b"key%d" % number
        owners = view.owners_of(key)
        if owners[0] == primary and avoid not in owners:
            return key
    raise AssertionError(f"no key of {primary}")
