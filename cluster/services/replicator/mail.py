"""Where the replicator's messages go: to nodes by their links, to clients by their connections."""

from typing import Final, TypeAlias

from actors import Ref, TraceLog
from cluster.core.messages.operations import ClientReply, ReplicaReply
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.services.following import FollowedPeers, FollowedRing
from cluster.services.messages.front_door import ToSession
from cluster.wire.client_messages import FrameHeader
from cluster.wire.messages import ToPeer

AnswersByNode: TypeAlias = dict[str, list[ToPeer]]
RepliesBySession: TypeAlias = dict[int, list[ClientReply | ReplicaReply]]

ENDED_MAX: Final = 8192
"""Ended connections that are remembered: twice as many as frames fit into a mailbox."""


class PeerMail:
    """The links to reachable peers, and the answers that wait to be sent by them.

    Answers are collected by node until the current batch of mail is processed, so that they leave
    as one `Outgoing`.
    """

    def __init__(self, coordinator: Coordinator, trace: TraceLog) -> None:
        self._coordinator: Final = coordinator
        self.peers: Final = FollowedPeers(trace)
        self.ring: Final = FollowedRing()
        self.answers: AnswersByNode = {}
        """Waiting answers by node. The caller that sends them replaces the dict by an empty one."""

    def header(self) -> FrameHeader:
        """Return the header for messages that leave now."""
        coordinator = self._coordinator
        clock = coordinator.clock
        # A wall clock that may be wrong must not advance the hybrid clock.
        reading = clock.read(coordinator.time.wall_ms) if coordinator.is_clock_sure else clock.last
        ring = self.ring.header
        return FrameHeader(reading, ring.epoch, ring.digest)

    def answer(self, node: str, message: ToPeer) -> None:
        """Queue an answer; it leaves with other messages for the node after this batch of mail."""
        self.answers.setdefault(node, []).append(message)


class ReplyRoutes:
    """Finds the newest connection of each client session, which takes its replies.

    A client that lost its connection comes back by another one, under the same session. Frames of
    the old connection may still arrive after that: some are being read, others wait in a full
    mailbox while the notice of the connection's end has overtaken them. They must not redirect the
    replies to the closed connection.
    """

    def __init__(self) -> None:
        self._open: dict[int, tuple[int, Ref[ToSession]]] = {}
        """By session: the number of its newest connection, which is the highest, and its actor."""
        self._ended: dict[int, int] = {}
        """Recently ended connections, by session."""

    def __len__(self) -> int:
        return len(self._open)

    def get(self, session_id: int) -> Ref[ToSession] | None:
        """Return the actor that takes the session's replies; None if it has disconnected."""
        known = self._open.get(session_id)
        return None if known is None else known[1]

    def heard(self, session_id: int, connection: int, reply_to: Ref[ToSession]) -> bool:
        """Register a frame's connection; False if it has ended or is not the session's newest."""
        known = self._open.get(session_id)
        if known is not None and known[0] >= connection:
            return known[0] == connection
        if self._ended.get(session_id, -1) >= connection:
            return False
        self._open[session_id] = (connection, reply_to)
        return True

    def gone(self, session_id: int, connection: int) -> bool:
        """Register that a connection ended; True if it was the newest of its session."""
        known = self._open.get(session_id)
        if known is not None and known[0] > connection:
            return False
        self._open.pop(session_id, None)
        # Removed first, so that the dict stays ordered by when connections ended.
        ended = max(connection, self._ended.pop(session_id, -1))
        self._ended[session_id] = ended
        if len(self._ended) > ENDED_MAX:
            oldest = next(iter(self._ended))
            del self._ended[oldest]
        return True
