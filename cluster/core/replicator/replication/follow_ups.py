"""Follow-ups: the actions that the read and write paths ask the coordinator to take next.

The coordinator's components never call the coordinator, and reads, writes and Paxos never call each
other. Instead, a component appends a follow-up to the agenda. After the component returns, the
coordinator executes the follow-ups in order. The Paxos follow-ups are in `paxos.follow_ups`.

The order matters: a key that moves to another round must get its new part before its old part
closes, or its request would end in between. All indices refer to a request's keys.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol, TypeAlias

import attrs

from cluster.core.messages.operations import Origin
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.common.request import PendingRequest, RequestPart
from cluster.core.replicator.common.sizes import size_of
from cluster.core.replicator.replication.quorum import ACK, WriteRound
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.types import NodeId, Stamp


class Agenda[FollowUpT](Protocol):
    """The coordinator's queue of pending follow-ups, as its components see it."""

    def append(self, follow_up: FollowUpT, /) -> None:
        """Queue a follow-up to run after those already queued."""


@attrs.define
class PartDone:
    """Close one part of a request, and record how many owners were asked and answered."""

    request: PendingRequest
    asked: int
    answered: int


@attrs.define
class ReadAgain:
    """Reread a key. `refusers` are the owners known to have a newer record."""

    request: PendingRequest
    index: int
    refusers: tuple[NodeId, ...]


@attrs.define
class ReadApart:
    """Reread the keys that a mixed round left unsettled, in one round per set of owners."""

    request: PendingRequest
    indices: Sequence[int]


@attrs.define
class WriteFinal:
    """Write keys with a final stamp, now that the clock has observed their owners' stamps."""

    request: PendingRequest
    indices: Sequence[int]


@attrs.define
class Restamp:
    """Write records, given by key index, under a new final stamp."""

    request: PendingRequest
    records: Mapping[int, bytes]


@attrs.define
class WriteAgain:
    """Write records, given by key index, in new rounds with the same stamps."""

    request: PendingRequest
    records: Mapping[int, bytes]
    kind: WriteKind
    origin: int
    may_mix: bool
    """Whether keys with different owners may share a round."""


@attrs.define
class PushRecords:
    """Send existing records or eviction markers to owners immediately, keeping their stamps.

    Attributes:
        owners: all owners of the keys, or just one. A single owner's ack counts even if its replica
            is recovering.
        keys: at most about as many keys as a request may contain.
        records: one record per key.
        deadline: seconds on the node's clock.
        need: the number of acks that `parts` wait for.
        origin: the reason for sending the records.
        acked: earlier answers from owners that already have the records.
        tells_missed: whether to report owners that never acknowledge.
        parts: the request parts that wait for the round. They must already be counted as open.
        joint: the joint quorum needed during a ring change, otherwise None.
    """

    owners: tuple[NodeId, ...]
    keys: list[bytes]
    records: list[bytes]
    deadline: float
    need: int = 0
    origin: Origin = Origin.REPAIR
    acked: Iterable[QuorumAnswer[Any]] = ()
    tells_missed: bool = False
    parts: Sequence[RequestPart] = ()
    joint: JointQuorum | None = None

    def as_round(self, round_id: int) -> WriteRound:
        """Create the round that sends these records."""
        round_ = WriteRound(
            round_id,
            self.owners,
            self.need,
            WriteKind.READ if self.origin == Origin.WRITE_BACK else WriteKind.COPY,
            self.origin,
            tells_missed=self.tells_missed,
            records=self.records,
            keys=self.keys,
            parts=list(self.parts),
            size_bytes=size_of(self.keys, self.records),
            deadline=self.deadline,
            done=not self.need,  # if no acks are needed, it stays open only for stragglers
            joint=self.joint,
        )
        for answer in self.acked:
            round_.answers.add(answer._replace(content=ACK))
        return round_


@attrs.define
class RepairLater:
    """Send a record that a write quorum holds to the remaining owners, in the background."""

    nodes: Sequence[NodeId]
    key: bytes
    record: bytes


@attrs.define
class GoOnAsRegister:
    """Continue a key at LINEARIZABLE, because an owner reports that it is a register."""

    request: PendingRequest
    index: int
    record: bytes = b""
    """The record to write, or the one that a read wrote back. Otherwise empty."""
    tried: Sequence[Stamp] = ()
    """The stamps under which some owner may have stored that record."""


@attrs.define
class AdoptLateWrite:
    """Propose an already acknowledged write at ONE, because its key proved to be a register."""

    key: bytes
    record: bytes
    op: str


@attrs.define
class CheckGuesses:
    """Check whether later writes have superseded a round's undecided guesses."""

    round_: WriteRound


@attrs.define
class TellEarly:
    """Report the keys of a set that one round has written, if other keys are still pending."""

    round_: WriteRound
    part: RequestPart


ReplicationFollowUp: TypeAlias = (
    PartDone
    | ReadAgain
    | ReadApart
    | WriteFinal
    | Restamp
    | WriteAgain
    | PushRecords
    | RepairLater
    | GoOnAsRegister
    | AdoptLateWrite
    | CheckGuesses
    | TellEarly
)
