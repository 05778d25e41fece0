"""Lets a write go on without the local replica, if that is full and enough other owners have room.

`StoreFull` promises that nothing was done, so a full coordinator cannot simply try the write. It
first asks the other owners for their highest stamp, and how much room they have. Nodes that evict
make room instead (`backlog`).
"""

from collections.abc import Sequence
from typing import Any, Generic

import attrs

from cluster.core.messages.operations import FailureCode, ReplicaRead, ReplicaReadReply
from cluster.core.owners.routes import Route
from cluster.core.owners.tally import QuorumAnswer, QuorumTally
from cluster.core.replicator.common.output import NodeReply, Output
from cluster.core.replicator.common.request import PendingRequest, RequestPart
from cluster.core.replicator.replication.follow_ups import (
    Agenda,
    FollowUpT_contra,
    ReplicationFollowUp,
)
from cluster.core.replicator.replication.quorum import RequestRound
from cluster.core.replicator.replication.rounds import RequestHandler
from cluster.core.reserved_keys import any_reserved
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import BootId, NodeId


@attrs.define(eq=False)
class RoomRound(RequestRound):
    """The question whether other owners have `size_bytes` left for some keys of one request."""

    write: Any
    """The follow-up that begins the write, if they have. `seek` has checked its type."""
    answers: QuorumTally[None] = attrs.field(factory=QuorumTally)
    """The owners that have room."""

    def awaits(self, node: NodeId) -> bool:
        """Whether this owner has neither answered nor refused."""
        return node not in self.answers and node not in self.refused

    def message(self, _node: NodeId = "") -> ReplicaRead:
        """The question, which is the same for all owners."""
        chains = self.chains()
        return ReplicaRead(self.round_id, self.deadline, self.keys, [], chains, stamps_only=True)

    def answered_at(self, _position: int) -> int:
        """How many owners have room."""
        return len(self.answers)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answer of a boot older than `boot`; True if there was one."""
        return self.answers.void(node, boot)


@attrs.define(eq=False, repr=False, kw_only=True)
class RoomElsewhere(RequestHandler[RoomRound], Generic[FollowUpT_contra]):
    """The writes of one coordinator for which its own replicas have no room."""

    _agenda: Agenda[ReplicationFollowUp | FollowUpT_contra]
    _output: Output

    def seek(
        self,
        request: PendingRequest,
        route: Route,
        indices: Sequence[int],
        record_bytes: int,
        write: FollowUpT_contra,
    ) -> None:
        """Begin a write once enough other owners have room, or else fail its keys as `FULL`.

        Args:
            request: waits for the answers.
            route: of the keys.
            indices: of the keys in the request.
            record_bytes: the size of all their records.
            write: begins the write. By then the clock has observed the stamps of those owners.
        """
        keys = [request.keys[index] for index in indices]
        if self._replicas.evicts or any_reserved(keys):  # such writes cannot skip the local replica
            self._fail_as_full(request, indices)
            return
        round_ = RoomRound(self._rounds.new_id(), route.owners, route.needed[request.level], write)
        round_.joint = route.joints[request.level]
        size = record_bytes + sum(map(len, keys)) + RECORD_OVERHEAD_BYTES * len(keys)
        round_.join(request, indices, size)
        self._rounds.gather(round_.round_id, round_)  # in a slot of its own: no request joins it

    def start(self, round_: RoomRound) -> None:
        """Ask the other owners for their room, or fail the keys if too few can answer.

        Writes that were held back are sent first, so that the answers take account of them.
        """
        self._counters.rounds += 1
        self._rounds.open(round_)
        if self._can_succeed(round_):
            self._output.send_held()
            self._rounds.send(round_, self._routes.reached(round_.owners))
        else:
            self._give_up(round_)

    def on_answer(self, round_: RoomRound, sender: NodeId, reply: NodeReply) -> bool:
        """Count an owner that has room; False if its answer is invalid."""
        if not isinstance(reply, ReplicaReadReply) or not reply.fits(len(round_.keys)):
            return False
        if reply.room_bytes < round_.size_bytes:
            round_.refused[sender] = FailureCode.FULL
        elif self._believes(list(filter(None, reply.records))):
            round_.answers.add(QuorumAnswer(sender, reply.boot, reply.warming, None))
        if round_.answers.is_quorum(round_.need, round_.joint):
            self._end(round_)
            self._agenda.append(round_.write)
            self._settle(round_)
        elif not self._can_succeed(round_):
            self._give_up(round_)
        return True

    def refused(self, round_: RoomRound) -> None:
        """Fail the keys if too few owners are left."""
        if not self._can_succeed(round_):
            self._give_up(round_)

    def repeat(self, round_: RoomRound) -> None:
        """Ask silent owners again, unless they have become unreachable."""
        super().repeat(round_)
        self.refused(round_)

    def restart(self, round_: RoomRound) -> None:
        """Fail the keys, since they may have other owners now."""
        self._give_up(round_)

    def _can_succeed(self, round_: RoomRound) -> bool:
        """Whether the owners that have room, and those that may still answer, are enough."""
        awaited = filter(round_.awaits, self._routes.reached(round_.owners))
        return round_.answers.is_quorum(round_.need, round_.joint, [*round_.answers, *awaited])

    def _give_up(self, round_: RoomRound) -> None:
        self._end(round_)
        self._settle(round_, self._time_out)

    def _time_out(self, _round: RoomRound, part: RequestPart) -> None:
        self._fail_as_full(part.request, part.indices)

    def _fail_as_full(self, request: PendingRequest, indices: Sequence[int]) -> None:
        """Fail keys of a write for which this node has no memory."""
        memory_limit = self._replicas.memory_limit
        assert memory_limit is not None, "only a node with a limit is full"
        why = f"{self._settings.node_id} {memory_limit.why_full()}"
        request.fail(indices, FailureCode.FULL, f"{request.verb}: nothing was done, as {why}")

    def _end(self, round_: RoomRound) -> None:
        self._rounds.close(round_)
