"""What comes next after reads and writes have done their part.

A part of the coordinator never calls the coordinator, and reads, writes and Paxos never call each
other. A part appends a follow-up to the agenda instead. When it has returned, the coordinator
carries the follow-ups out in their order. Those of Paxos are in `paxos.follow_ups`.

The order matters: a key that moves on gets its new part before its old part is done. Otherwise its
request would end in between. Indices are those of keys in a request.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Protocol, TypeAlias, TypeVar

import attrs

from cluster.core.messages.operations import Origin
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.release_0_2 import LeftOut
from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.common.request import PendingRequest, RequestPart
from cluster.core.replicator.common.sizes import size_of
from cluster.core.replicator.replication.quorum import ACK, WriteRound
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.types import NodeId, Stamp

WriteRoundT = TypeVar("WriteRoundT", bound=WriteRound)
FollowUpT_contra = TypeVar("FollowUpT_contra", contravariant=True)


class Agenda(Protocol[FollowUpT_contra]):
    """The one list of a coordinator's open follow-ups, as its parts see it."""

    def append(self, follow_up: FollowUpT_contra, /) -> None:
        """Have this carried out after those that are there."""


@attrs.define
class PartDone:
    """A request no longer waits for a round, in which so many owners were asked and answered."""

    request: PendingRequest
    asked: int
    answered: int


@attrs.define
class ReadAgain:
    """Read a key once more. `refusers` are the owners that are known to have a newer record."""

    request: PendingRequest
    index: int
    refusers: tuple[NodeId, ...]


@attrs.define
class ReadApart:
    """Read keys that a mixed round has not settled, in rounds of their own owners."""

    request: PendingRequest
    indices: Sequence[int]


@attrs.define
class WriteFinal:
    """Write keys that have asked first: the clock has observed the stamps of their owners."""

    request: PendingRequest
    indices: Sequence[int]


@attrs.define
class Restamp:
    """Write records, by index, under a new and final stamp."""

    request: PendingRequest
    records: Mapping[int, bytes]


@attrs.define
class WriteAgain:
    """Write records, by index, in new rounds and under the same stamps."""

    request: PendingRequest
    records: Mapping[int, bytes]
    kind: WriteKind
    origin: int
    may_mix: bool
    """Whether keys with different owners may share a round."""


@attrs.define
class PushRecords:
    """Send owners existing records, or markers that evict their keys, at once. Stamps are kept.

    Attributes:
        owners: the owners of the keys, or a single one of them. The ack of a single owner counts
            even if it is recovering its replica.
        keys: about as many as a request may name.
        records: one for each key.
        deadline: seconds on the node's clock.
        need: number of acks that `parts` wait for.
        origin: why the records are sent.
        acked: earlier answers of the owners that have the records already.
        tells_missed: whether owners that have not acked in the end are reported.
        parts: parts of requests that wait for the round. They are counted as open already.
        joint: the joint quorum that is needed while the owners change; None at other times.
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

    def as_round(self, round_id: int, round_class: type[WriteRoundT]) -> WriteRoundT:
        """Make the round that sends these records."""
        round_ = round_class(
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
            done=not self.need,  # then it is open only for its stragglers
            joint=self.joint,
        )
        for answer in self.acked:
            round_.answers.add(answer._replace(content=ACK))
        return round_


@attrs.define
class PushLeavingOut:
    """Write records back, and count some owners only later; see `requests.left_out`."""

    push: PushRecords
    left_out: LeftOut


@attrs.define
class RepairLater:
    """Bring a record that is at a write quorum to the owners that lack it, in the background."""

    nodes: Sequence[NodeId]
    key: bytes
    record: bytes


@attrs.define
class GoOnAsRegister:
    """Continue a key at level LINEARIZABLE, since an owner reports that it is a register."""

    request: PendingRequest
    index: int
    record: bytes = b""
    """The record to write, or that a read has written back; else empty."""
    tried: Sequence[Stamp] = ()
    """The stamps under which some owner may have stored that record."""


@attrs.define
class AdoptLateWrite:
    """Take a write at level ONE into the register that it met only after it was answered."""

    key: bytes
    record: bytes
    op: str


@attrs.define
class CheckGuesses:
    """Find out whether later writes have overtaken the refused guesses that wait in a round."""

    round_: WriteRound


@attrs.define
class TellEarly:
    """Report the keys of a set that a round has written, if the request still waits for others."""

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
    | PushLeavingOut
    | RepairLater
    | GoOnAsRegister
    | AdoptLateWrite
    | CheckGuesses
    | TellEarly
)
