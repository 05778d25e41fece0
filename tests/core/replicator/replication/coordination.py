"""Coordinators and replicas without actors: messages are plain calls, and time is a number.

Every node has a `Coordinator` and a `Replica` over one table. Messages between them wait in one
heap and are delivered after a delay drawn from the seed. They may be lost, repeated or cut off.
"""

import heapq
import itertools
import random
from collections.abc import Callable, Mapping
from math import inf
from typing import Any, ClassVar

import attrs

from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    ClientReply,
    Delete,
    Read,
    ReplicaRead,
    ReplicaWrite,
    Touch,
    Write,
)
from cluster.core.messages.paxos import RegisterAccept, RegisterPrepare
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.replicator.requests.paxos_replica import PaxosReplica
from cluster.core.replicator.requests.replica import Replica
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.table import RecordTable
from cluster.core.types import Level

START_MS = 1_700_000_000_000
CLIENT = 7
BOOTS_APART = 1000
"""The difference between two boot ids. Stamps with one clock reading and closer boot ids belong to
one
write.
"""


def view_of(nodes: int, replication_factor: int = 3, virtual_nodes: int = 256) -> RingView:
    members = tuple(RingMember(f"n{i}", f"127.0.0.1:{7000 + i}") for i in range(1, nodes + 1))
    return RingView(1, members, virtual_nodes, replication_factor)


@attrs.define(eq=False)
class Node:
    id: str
    boot: int
    skew_ms: int
    clock: HybridClock
    table: RecordTable
    coordinator: Coordinator
    replica: Replica
    registers: PaxosReplica


def replica_of(
    coordinator: Coordinator, voting: VotingReplicas | None = None, **options
) -> Replica:
    """Return a replica over the replicas of a coordinator."""
    c = coordinator
    return Replica(c.settings, c.time, c.clock, c.routes, c.replicas, voting, **options)


def paxos_replica_of(coordinator: Coordinator, replica: Replica) -> PaxosReplica:
    """Return the part that serves the registers of a coordinator."""
    c = coordinator
    return PaxosReplica(c.settings, c.time, c.replicas, c.counters, c.acceptor, replica)


def change_settings(coordinator: Coordinator, **changes) -> None:
    """Change the frozen settings that all parts of a coordinator share."""
    for name, value in changes.items():
        object.__setattr__(coordinator.settings, name, value)


class Cluster:
    """Nodes that all have the same ring and can reach each other."""

    settings: ClassVar[Mapping[str, Any]] = {}
    """Settings of every coordinator that differ from the defaults."""

    def __init__(self, nodes: int = 3, seed: int = 0, *, replication_factor: int = 3) -> None:
        self.nodes: dict[str, Node] = {}
        self.rng = random.Random(seed)
        self.now = 100.0
        self.view = self.ring_of(nodes, replication_factor)
        self.delay_s = (0.001, 0.001)
        self.drop = 0.0
        self.duplicate = 0.0
        self.cut: set[tuple[str, str]] = set()
        self.lag_s: dict[str, float] = {}
        """For a node, the extra delay of all of its messages."""
        self.replies: list[tuple[float, ClientReply]] = []
        self.on_reply: Callable[[ClientReply], None] = lambda _: None
        self.sent: list[tuple[str, str, object]] = []
        self.delivered: list[PendingRequest] = []
        self.missed: list[tuple[str, list[bytes], list[bytes]]] = []
        self.doubtful: list[bytes] = []
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._wakes: dict[Node, float] = {}
        self._order = itertools.count()
        self._ids = itertools.count(1)
        self._requests = itertools.count(1)
        for number in range(1, nodes + 1):
            self.start(f"n{number}", boot=number * BOOTS_APART)
        for node in self.nodes.values():
            self.meet(node)

    def ring_of(self, nodes: int, replication_factor: int) -> RingView:
        return view_of(nodes, replication_factor)

    def start(self, node_id: str, boot: int, skew_ms: int = 0) -> Node:
        clock, table = HybridClock(), RecordTable(self.view.virtual_nodes)
        limits = {"value_max": 1000, "reply_bytes_max": 10_000}
        settings = Settings(node_id=node_id, boot=boot, **(limits | dict(self.settings)))
        coordinator = Coordinator(settings, clock, table, lambda: next(self._ids))
        replica = replica_of(coordinator)
        registers = paxos_replica_of(coordinator, replica)
        node = Node(node_id, boot, skew_ms, clock, table, coordinator, replica, registers)
        coordinator.set_view(self.view)
        self.tell_time(node)
        self.nodes[node_id] = node
        return node

    def meet(self, node: Node) -> None:
        """Connect a node with all others, in both directions."""
        for other in self.nodes.values():
            if other is not node:
                node.coordinator.peer_up(other.id, other.boot)
                other.coordinator.peer_up(node.id, node.boot)

    @property
    def now(self) -> float:
        """The time that all nodes are given, in seconds."""
        return self._now

    @now.setter
    def now(self, now: float) -> None:
        self._now = now
        for node in self.nodes.values():
            self.tell_time(node)

    def tell_time(self, node: Node) -> None:
        """Set the times of a node, as its actor does before it handles messages."""
        node.coordinator.time.now = self.now
        node.coordinator.time.wall_ms = self.wall_ms(node)

    def wall_ms(self, node: Node) -> int:
        return START_MS + int(self.now * 1000) + node.skew_ms

    # ------------------------------------------------------------------ requests

    def write(self, node_id, items, level=Level.QUORUM, *, ttl_ms=0, timeout_s=2.0, rid=0) -> int:
        """Submit a set of `{key: value}`, both bytes, and return the request id."""
        bodies = [b"\x01" + value for value in items.values()]
        request_id = rid or next(self._requests)
        deadline = self.now + timeout_s
        write = Write(request_id, level, deadline, list(items), bodies, ttl_ms)
        return self.submit(node_id, write)

    def delete(self, node_id, keys, level=Level.QUORUM, *, timeout_s=2.0) -> int:
        deadline = self.now + timeout_s
        return self.submit(node_id, Delete(next(self._requests), level, deadline, list(keys)))

    def read(self, node_id, keys, level=Level.QUORUM, *, timeout_s=2.0) -> int:
        deadline = self.now + timeout_s
        return self.submit(node_id, Read(next(self._requests), level, deadline, list(keys)))

    def touch(self, node_id, keys, ttl_ms, level=Level.QUORUM, *, timeout_s=2.0) -> int:
        request_id, deadline = next(self._requests), self.now + timeout_s
        return self.submit(node_id, Touch(request_id, level, deadline, list(keys), ttl_ms))

    def atomic(
        self,
        node_id: str,
        kind: AtomicKind,
        keys: list[bytes],
        bodies: list[bytes],
        conditions: list[bytes] | None = None,
        *,
        ttl_ms: int = 0,
        timeout_s: float = 2.0,
    ) -> int:
        """Submit an atomic operation and return the request id."""
        request_id, deadline = next(self._requests), self.now + timeout_s
        level, conditions = Level.LINEARIZABLE, conditions or []
        return self.submit(
            node_id,
            Atomic(request_id, level, deadline, keys, kind, bodies, conditions, ttl_ms),
        )

    def submit(self, node_id: str, *requests) -> int:
        node = self.nodes[node_id]
        self.tell_time(node)  # its wall clock may have been set
        node.coordinator.submit(CLIENT, requests)
        self.pump(node)
        return requests[-1].request_id

    def reply(self, request_id: int) -> ClientReply | None:
        """Return the only reply to a request; None if there is none yet."""
        found = [reply for _, reply in self.replies if reply.request_id == request_id]
        assert len(found) <= 1, f"request {request_id} was answered {len(found)} times"
        return found[0] if found else None

    # ------------------------------------------------------------------ network and time

    def pump(self, node: Node) -> None:
        """Send the messages and replies that the core has produced, and schedule its next timer."""
        while node.coordinator.flush():
            self.let_out(node)
        node.coordinator.check_invariants()
        self.let_out(node)
        wake_at = self.wake_at(node)
        if wake_at is not None and wake_at < self._wakes.get(node, inf):
            self._wakes[node] = wake_at
            self.at(wake_at, lambda: self.wake(node, wake_at))

    def let_out(self, node: Node) -> None:
        gathered = node.coordinator.output
        output, by_session, gathered.replies = gathered.take_effects(), gathered.replies, {}
        for replies in by_session.values():
            for reply in replies:
                self.replies.append((self.now, reply))
                self.on_reply(reply)
        if output is not None:
            for other, messages in output.sends.items():
                for message in messages:
                    self.send(node, other, message)
            self.delivered += output.delivered
            self.missed += [(n, each.keys, each.records) for n, each in output.missed.items()]
            self.doubtful += output.doubtful

    def wake_at(self, node: Node) -> float | None:
        """Return when the timer of a node is due; None: it has none."""
        return node.coordinator.wake_at

    def wake(self, node: Node, wake_at: float) -> None:
        """Call `tick`, unless an earlier timer has replaced this one."""
        if self._wakes.get(node) == wake_at:
            del self._wakes[node]
            self.tick(node)

    def tick(self, node: Node) -> None:
        if self.nodes[node.id] is node:
            node.coordinator.tick()
            self.pump(node)

    def send(self, source: Node, target: str, message: object) -> None:
        self.sent.append((source.id, target, message))
        replicas = 2 if self.rng.random() < self.duplicate else 1
        for _ in range(replicas):
            delay_s = self.delay_of(source)
            if self.rng.random() >= self.drop:
                self.at(self.now + delay_s, lambda: self.deliver(source, target, message))

    def delay_of(self, source: Node) -> float:
        """Return the delay of the next message from a node."""
        return self.rng.uniform(*self.delay_s) + self.lag_s.get(source.id, 0.0)

    def deliver(
        self, source: Node, target: str, message: object, *, same_ring: bool = True
    ) -> None:
        if (source.id, target) in self.cut or self.nodes[source.id] is not source:
            return
        node = self.nodes[target]
        if isinstance(message, ReplicaWrite):
            answer = node.replica.write(message, same_ring=same_ring, sender=source.id)
        elif isinstance(message, ReplicaRead):
            answer = node.replica.read(message, same_ring=same_ring)
        elif isinstance(message, (RegisterPrepare, RegisterAccept)):
            answer = node.registers.serve(message, same_ring=same_ring)
        else:
            node.coordinator.on_reply(source.id, message)
            self.pump(node)
            return
        if answer is not None:
            self.send(node, source.id, answer)

    def at(self, when: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (max(when, self.now), next(self._order), action))

    def run(self, seconds: float = 5.0) -> None:
        until = self.now + seconds
        while self._events and self._events[0][0] <= until:
            self.now, _, action = heapq.heappop(self._events)
            action()
        self.now = until

    def held(self, key: bytes) -> dict[str, bytes | None]:
        """Return the record of a key at every node."""
        return {node.id: node.table.get(key) for node in self.nodes.values()}
