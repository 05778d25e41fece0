"""The output of a coordinator: messages to owners, replies to clients, and reports.

Output is buffered until the caller takes it, in one list of messages per node and one list of
replies per session. The output for one batch of incoming messages is therefore also sent as a
batch.
"""

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.messages.operations import (
    ClientReply,
    ClientRequest,
    Refused,
    ReplicaReply,
    ReplicaRequest,
)
from cluster.core.messages.paxos import RegisterReply, RegisterRequest
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.types import NodeId

NodeRequest: TypeAlias = ReplicaRequest | RegisterRequest
"""A message from a coordinator to owners."""

NodeReply: TypeAlias = ReplicaReply | RegisterReply
"""An owner's reply to a coordinator."""

HELD_S: Final = 0.01
"""Maximum time that a message is delayed to batch it with others; see `hold`."""


@attrs.define
class UnackedWrites:
    """The keys and records of completed writes that one owner has not acknowledged."""

    keys: list[bytes] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    chains: list[int] = attrs.field(factory=list)
    """The trace ids of the writes that this node coordinated."""


@attrs.define
class Effects:
    """The actions that the coordinator's caller must take, apart from sending replies."""

    sends: dict[NodeId, list[NodeRequest]] = attrs.field(factory=dict)
    finished: list[PendingRequest] = attrs.field(factory=list)
    """Requests that have just been answered, for metrics and tracing."""
    refused: list[tuple[int, ClientRequest, Refused]] = attrs.field(factory=list)
    """Requests that were refused before they began, with their session ids, for tracing."""
    delivered: list[PendingRequest] = attrs.field(factory=list)
    """Background deliveries that have ended, whether or not they succeeded."""
    missed: dict[NodeId, UnackedWrites] = attrs.field(factory=dict)
    """The completed writes that each owner has missed."""
    doubtful: list[bytes] = attrs.field(factory=list)
    """Keys of writes that ended without completing, so their replicas may differ."""
    contention: dict[int, float] = attrs.field(factory=dict)
    """Seconds that requests waited for other requests on the same keys, by trace id."""
    stale: list[tuple[NodeId, bytes, bytes]] = attrs.field(factory=list)
    """Stale replicas found by reads, as (node, key, missing record), for tracing."""


class Output:
    """Buffers a node's output until the actor takes it."""

    def __init__(self, time: BatchTime, routes: Routes, counters: Counters) -> None:
        self._time: Final = time
        self._routes: Final = routes
        self._counters: Final = counters
        self.effects = Effects()
        """Buffered output other than replies."""
        self._held: dict[NodeId, list[NodeRequest]] = {}
        self.held_until: float | None = None
        """When `send_held` is due, or None if it is not scheduled."""
        self.replies: dict[int, list[ClientReply | ReplicaReply]] = {}
        """Buffered replies by session id. The actor takes them by swapping in an empty dict."""
        self.early_sessions: Final[set[int]] = set()
        """The sessions that want an `EarlyWriteReply` if some keys of a write take longer."""

    def send(self, nodes: Iterable[NodeId], message: NodeRequest) -> None:
        """Queue a message for each of the given nodes."""
        sends = self.effects.sends
        for node in nodes:
            if node in sends:
                sends[node].append(message)
            else:
                sends[node] = [*self._held.pop(node, ()), message]

    def hold(self, node: NodeId, message: NodeRequest) -> None:
        """Delay a message until the next one is sent to the node, for at most `HELD_S`."""
        if node in self.effects.sends:
            self.effects.sends[node].append(message)
            return
        self._held.setdefault(node, []).append(message)
        self._counters.writes_held += 1
        if self.held_until is None:
            self.held_until = self._time.now + HELD_S

    def send_held(self) -> None:
        """Send all messages that `hold` has delayed."""
        self.effects.sends.update(self._held)  # no node is in both dicts
        self._held = {}
        self.held_until = None

    def answer(self, session_id: int, reply: ClientReply | ReplicaReply) -> None:
        """Queue a reply for a session."""
        self.replies.setdefault(session_id, []).append(reply)

    def missed(
        self,
        node: NodeId,
        keys: Sequence[bytes],
        records: Sequence[bytes],
        chains: Sequence[int] = (),
    ) -> None:
        """Report completed writes that an owner has not acknowledged.

        A node keeps no hints for itself, so writes that it missed are left to anti-entropy. The
        placeholder of a void member gets no hints either.
        """
        if node == self._routes.node_id:
            self.effects.doubtful.extend(keys)
            return
        if self._routes.view is not None and node in self._routes.view.placeholders:
            return
        found = self.effects.missed.setdefault(node, UnackedWrites())
        found.keys.extend(keys)
        found.records.extend(records)
        found.chains.extend(filter(None, chains))

    def take_effects(self) -> Effects | None:
        """Remove and return the buffered effects, or None if there is nothing to act on."""
        out = self.effects
        if not (
            out.sends or out.finished or out.delivered or out.missed or out.doubtful or out.refused
        ):
            return None
        self.effects = Effects()
        return out

    def check_invariants(self) -> None:
        """Assert that held messages have a timer, and that no later message overtakes them."""
        assert self.held_until is not None or not self._held, "held messages have a timer"
        assert self._held.keys().isdisjoint(self.effects.sends), "no message overtakes held ones"
