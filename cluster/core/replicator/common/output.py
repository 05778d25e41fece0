"""The output of a coordinator: messages to owners, replies to clients, and reports.

Output is gathered until the caller takes it: one list of messages per node and one list of replies
per session. So everything that one batch of mail causes is sent as one batch.
"""

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.messages.operations import ClientReply, ReplicaReply, ReplicaRequest
from cluster.core.messages.paxos import RegisterReply, RegisterRequest
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.types import NodeId

NodeRequest: TypeAlias = ReplicaRequest | RegisterRequest
"""A message from a coordinator to owners."""

NodeReply: TypeAlias = ReplicaReply | RegisterReply
"""The answer of an owner."""

HELD_S: Final = 0.01
"""Longest time for which a message waits for others to the same node; see `hold`."""


@attrs.define
class UnackedWrites:
    """Completed writes that one owner has not acked: the keys, and the records as written."""

    keys: list[bytes] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    chains: list[int] = attrs.field(factory=list)
    """Of the requests that wrote them, as far as this node has coordinated these; for the trace."""


@attrs.define
class Effects:
    """The actions that the caller of the coordinator has to take now, besides sending replies."""

    sends: dict[NodeId, list[NodeRequest]] = attrs.field(factory=dict)
    """Messages per node."""
    finished: list[PendingRequest] = attrs.field(factory=list)
    """Requests that are answered now, for metrics and trace."""
    delivered: list[PendingRequest] = attrs.field(factory=list)
    """Background deliveries that have ended, successful or not."""
    missed: dict[NodeId, UnackedWrites] = attrs.field(factory=dict)
    """Completed writes that an owner has missed, by owner."""
    doubtful: list[bytes] = attrs.field(factory=list)
    """Keys of writes that ended without being done: their owners may differ."""
    contention: dict[int, float] = attrs.field(factory=dict)
    """Seconds that requests have just waited for others on their keys, by chain; for the trace."""
    stale: list[tuple[NodeId, bytes, bytes]] = attrs.field(factory=list)
    """Replicas that reads repair: the node, the key and the record that it lacks; for the trace."""


class Output:
    """The output of one node that its shell has not taken yet."""

    def __init__(self, time: BatchTime, routes: Routes, counters: Counters) -> None:
        self._time: Final = time
        self._routes: Final = routes
        self._counters: Final = counters
        self.effects = Effects()
        """Output since the shell last took it, without the replies."""
        self._held: dict[NodeId, list[NodeRequest]] = {}
        self.held_until: float | None = None
        """When `send_held` is due; None if it is not."""
        self.replies: dict[int, list[ClientReply | ReplicaReply]] = {}
        """Replies since the shell last took them, per session. It replaces the dict by an empty
        one."""
        self.early_sessions: Final[set[int]] = set()
        """The sessions that want an `EarlyWriteReply` if some keys of a write take longer."""

    def send(self, nodes: Iterable[NodeId], message: NodeRequest) -> None:
        """Queue a message for each of these nodes."""
        sends = self.effects.sends
        for node in nodes:
            if node in sends:
                sends[node].append(message)
            else:
                sends[node] = [*self._held.pop(node, ()), message]

    def hold(self, node: NodeId, message: NodeRequest) -> None:
        """Queue a message that leaves with the next one to this node, or else within `HELD_S`."""
        if node in self.effects.sends:
            self.effects.sends[node].append(message)
            return
        self._held.setdefault(node, []).append(message)
        self._counters.writes_held += 1
        if self.held_until is None:
            self.held_until = self._time.now + HELD_S

    def send_held(self) -> None:
        """Send the messages that wait for others."""
        self.effects.sends.update(self._held)  # no node is in both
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
        """Report completed writes that an owner has not acked.

        If this node itself has missed them, its replicas are compared instead: a node keeps no
        hints for itself. The placeholder of a void member gets none either.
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
        """Take the output since the last call, without the replies; None if there is none."""
        out = self.effects
        if not (out.sends or out.finished or out.delivered or out.missed or out.doubtful):
            return None
        self.effects = Effects()
        return out

    def check_invariants(self) -> None:
        """Assert that held messages will leave, and that none overtakes them."""
        assert self.held_until is not None or not self._held, "held messages have a timer"
        assert self._held.keys().isdisjoint(self.effects.sends), "no message overtakes held ones"
