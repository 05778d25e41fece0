"""Lets a write skip a full local replica if enough other owners have free memory.

`StoreFull` guarantees that the write had no effect, so a full coordinator cannot simply attempt it.
It first asks the other owners for their highest stamp and their free memory. Evicting nodes free
memory instead (`backlog`).
"""

from collections.abc import Sequence
from typing import Any, Generic, TypeVar

import attrs

from cluster.core.messages.operations import FailureCode, ReplicaRead, ReplicaReadReply
from cluster.core.owners.routes import Route
from cluster.core.owners.tally import QuorumAnswer, QuorumTally
from cluster.core.replicator.common.output import NodeReply, Output
from cluster.core.replicator.common.request import PendingRequest, RequestPart
from cluster.core.replicator.replication.follow_ups import (
    Agenda,
    ReplicationFollowUp,
)
from cluster.core.replicator.replication.quorum import RequestRound
from cluster.core.replicator.replication.rounds import RequestHandler
from cluster.core.reserved_keys import any_reserved
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import BootId, NodeId


@attrs.define(eq=False)
class RoomRound(RequestRound):
    """A round that asks whether other owners have `size_bytes` free for part of a request."""

    write: Any
    """The follow-up that starts the write if enough owners have room. `seek` checks its type."""
    answers: QuorumTally[None] = attrs.field(factory=QuorumTally)
    """The owners that have room."""

    def awaits(self, node: NodeId) -> bool:
        """Return whether `node` has neither answered nor refused."""
        return node not in self.answers and node not in self.refused

    def message(self, _node: NodeId = "") -> ReplicaRead:
        """Build the message, which is the same for all owners."""
        chains = self.chains()
        return ReplicaRead(self.round_id, self.deadline, self.keys, [], chains, stamps_only=True)

    def answered_at(self, _position: int) -> int:
        """Return how many owners have room."""
        return len(self.answers)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the node's answer if its boot is before `boot`. Return whether it was dropped."""
        return self.answers.void(node, boot)


FollowUpT_contra = TypeVar("FollowUpT_contra", contravariant=True)


@attrs.define(eq=False, repr=False, kw_only=True)
class RoomElsewhere(RequestHandler[RoomRound], Generic[FollowUpT_contra]):  # noqa: UP046 - would be invariant
    """Handles the writes that do not fit into a coordinator's local replicas."""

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
        """Start a write once enough other owners have room, or else fail its keys as `FULL`.

        Args:
            request: the request, which waits for the answers.
            route: the keys' route.
            indices: the keys' indices in the request.
            record_bytes: the total size of their records.
            write: the follow-up that starts the write, after the clock has observed the stamps of
                the owners that have room.
        """
        keys = [request.keys[index] for index in indices]
        if self._replicas.evicts or any_reserved(keys):  # these writes need the local replica
            self._fail_as_full(request, indices)
            return
        round_ = RoomRound(self._rounds.new_id(), route.owners, route.needed[request.level], write)
        round_.joint = route.joints[request.level]
        size = record_bytes + sum(map(len, keys)) + RECORD_OVERHEAD_BYTES * len(keys)
        round_.join(request, indices, size)
        self._rounds.gather(round_.round_id, round_)  # unique traits, so no other request joins

    def start(self, round_: RoomRound) -> None:
        """Ask the other owners for their free memory, or fail the keys if too few can answer.

        Delayed writes are sent first, so that the answers account for them.
        """
        self._counters.rounds += 1
        self._rounds.open(round_)
        if self._can_succeed(round_):
            self._output.send_held()
            self._rounds.send(round_, self._routes.reached(round_.owners))
        else:
            self._give_up(round_)

    def on_answer(self, round_: RoomRound, sender: NodeId, reply: NodeReply) -> bool:
        """Record whether an owner has room. Return False if its answer is invalid."""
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
        """Resend to overdue owners, and fail the keys if too few are still reachable."""
        super().repeat(round_)
        self.refused(round_)

    def restart(self, round_: RoomRound) -> None:
        """Fail the keys, because their owners may have changed."""
        self._give_up(round_)

    def _can_succeed(self, round_: RoomRound) -> bool:
        """Return whether the owners that have room or may still answer form a quorum."""
        awaited = filter(round_.awaits, self._routes.reached(round_.owners))
        return round_.answers.is_quorum(round_.need, round_.joint, [*round_.answers, *awaited])

    def _give_up(self, round_: RoomRound) -> None:
        self._end(round_)
        self._settle(round_, self._time_out)

    def _time_out(self, _round: RoomRound, part: RequestPart) -> None:
        self._fail_as_full(part.request, part.indices)

    def _fail_as_full(self, request: PendingRequest, indices: Sequence[int]) -> None:
        """Fail keys as `FULL`, because this node has no memory for them."""
        memory_limit = self._replicas.memory_limit
        assert memory_limit is not None, "only a node with a limit is full"
        why = f"node {self._settings.node_id} {memory_limit.why_full()}"
        request.fail(indices, FailureCode.FULL, f"{request.verb}: {why}; nothing was done")

    def _end(self, round_: RoomRound) -> None:
        self._rounds.close(round_)
