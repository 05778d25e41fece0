"""The destinations of the replicator's output: links to peers, and client connections."""

from typing import Final, TypeAlias

from actors import Ref, TraceLog
from cluster.core.messages.operations import ClientReply, ReplicaReply
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.services.messages.front_door import ToSession
from cluster.services.subscriptions import FollowedPeers, FollowedRing
from cluster.wire.client_messages import FrameHeader
from cluster.wire.messages import ToPeer

AnswersByNode: TypeAlias = dict[str, list[ToPeer]]
RepliesBySession: TypeAlias = dict[int, list[ClientReply | ReplicaReply]]

ENDED_MAX: Final = 8192
"""Maximum number of disconnected sessions that `ReplyRoutes` remembers. This is twice the capacity
of the replicator's mailbox, where frames from their closed connections may still be queued."""


class PeerLinks:
    """The links to reachable peers, and the answers queued for them.

    Answers are collected until the end of the current batch, so that each peer gets one `Outgoing`.
    """

    def __init__(self, coordinator: Coordinator, trace: TraceLog) -> None:
        self._coordinator: Final = coordinator
        self.peers: Final = FollowedPeers(trace)
        self.ring: Final = FollowedRing()
        self.answers: AnswersByNode = {}
        """Queued answers by node. The outbox replaces this dict on each flush that has output."""

    def header(self) -> FrameHeader:
        """Return the frame header for messages that are sent now."""
        coordinator = self._coordinator
        clock = coordinator.clock
        # A wall clock that may be wrong must not advance the hybrid clock.
        reading = clock.read(coordinator.time.wall_ms) if coordinator.is_clock_sure else clock.last
        ring = self.ring.header
        return FrameHeader(reading, ring.epoch, ring.digest)

    def answer(self, node: str, message: ToPeer) -> None:
        """Queue a message for a node, to be sent at the end of the current batch."""
        self.answers.setdefault(node, []).append(message)


class ReplyRoutes:
    """Routes the replies of each client session to its newest connection.

    A client that reconnects keeps its session. Frames from the old connection may still arrive
    afterwards, because they were still being read or because `ClientGone` overtook them in a full
    mailbox. Such frames must not redirect replies to the closed connection.
    """

    def __init__(self) -> None:
        self._open: dict[int, tuple[int, Ref[ToSession]]] = {}
        """The number and actor of each session's newest connection. Numbers only increase."""
        self._ended: dict[int, int] = {}
        """The highest closed connection number of each recently disconnected session."""

    def __len__(self) -> int:
        return len(self._open)

    def get(self, session_id: int) -> Ref[ToSession] | None:
        """Return the actor that sends the session's replies, or None if it is disconnected."""
        known = self._open.get(session_id)
        return None if known is None else known[1]

    def heard(self, session_id: int, connection: int, reply_to: Ref[ToSession]) -> bool:
        """Record a frame's connection. Return False if that connection is closed or replaced."""
        known = self._open.get(session_id)
        if known is not None and known[0] >= connection:
            return known[0] == connection
        if self._ended.get(session_id, -1) >= connection:
            return False
        self._open[session_id] = (connection, reply_to)
        return True

    def gone(self, session_id: int, connection: int) -> bool:
        """Record that a connection has closed. Return False if its session has a newer one."""
        known = self._open.get(session_id)
        if known is not None and known[0] > connection:
            return False
        self._open.pop(session_id, None)
        # Pop and reinsert, to keep the dict ordered by closing time.
        ended = max(connection, self._ended.pop(session_id, -1))
        self._ended[session_id] = ended
        if len(self._ended) > ENDED_MAX:
            oldest = next(iter(self._ended))
            del self._ended[oldest]
        return True
