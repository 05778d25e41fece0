"""Write rounds and read rounds, which count the answers from the owners of their keys.

A write round is sent to all owners of its keys, and a read round to as many as its level needs. If
the keys have different owners, the round is *mixed*: each node gets the keys that it owns
(`shares`), and the rules below apply to each key separately. Timers and sending are in `rounds`.

**Writes.** A round is complete when it has enough acks and no refusal. If an owner refuses a key,
`verdict` decides what happens to that key. Keys that continue in another round are in `moved`.

**Reads.** A coordinator that is an owner sends its own versions, and the other owners return only
the records that differ. If all agree, nothing is written. Otherwise the newest record is returned
only once a write quorum holds it. `resolve` finds the keys that need a write-back, and the owners
that already hold their newest records.

`owners.tally` decides which quorums an answer counts for, even across restarts and ring changes.

A *guess* is a write that was stamped without asking the owners, and may be restamped. A *register*
is a LINEARIZABLE record, whose stamp is a ballot. A *position* is a key's place in a round, and an
*index* is its place in a request or in one owner's share.
"""

from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from cluster.core.messages.operations import (
    FailureCode,
    Origin,
    ReplicaRead,
    ReplicaReadReply,
    ReplicaWrite,
)
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.tally import QuorumAnswer, QuorumTally, counts
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.replication.shares import Owners, Shares
from cluster.core.replicator.replication.verdict import Said, WriteKind, WriteVerdict, verdict
from cluster.core.storage.clock import STAMP_BYTES, hlc_of, is_ballot, is_final
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.record import (
    NO_VERSION,
    are_plain,
    has_value,
    stamp_of,
    version,
)
from cluster.core.types import NO_STAMP, BootId, Level, NodeId, Stamp
from cluster.core.values import quorum

if TYPE_CHECKING:  # clients use this module too, and must not import the coordinator
    from cluster.core.replicator.common.output import NodeRequest
    from cluster.core.replicator.common.request import PendingRequest, RequestPart


@attrs.define(eq=False)
class Round(ABC):
    """One message to each owner of some keys, with its resends and answers; see `rounds`."""

    round_id: int
    owners: tuple[NodeId, ...]
    """The nodes that own any of the keys."""
    keys: list[bytes] = attrs.field(factory=list, kw_only=True)
    size_bytes: int = attrs.field(default=0, kw_only=True)
    deadline: float = attrs.field(default=inf, kw_only=True)
    """When to end the round or its overdue parts, in seconds on the node's clock."""
    joint: JointQuorum | None = attrs.field(default=None, kw_only=True)
    """The joint quorum needed during a ring change, otherwise None."""
    refused: dict[NodeId, int] = attrs.field(factory=dict, init=False)
    """The last `FailureCode` of each owner that refused."""
    turned_away: tuple[NodeId, ...] = attrs.field(default=(), init=False)
    """The owners that dropped the last message because of overload or a different ring."""
    attempt: int = attrs.field(default=0, init=False)
    opened_at: float = attrs.field(default=0.0, init=False)
    """When the owners were first asked, in seconds on the node's clock."""
    is_repeated: bool = attrs.field(default=False, init=False)
    """Whether the round was resent to any owner."""
    repeat_at: float = attrs.field(default=0.0, init=False)
    """When to resend to the owners that have not answered."""
    early_at: float = attrs.field(default=inf, init=False)
    """When to check the round ahead of `repeat_at`. Infinity disables this check."""
    is_mixed: bool = attrs.field(default=False, init=False)
    """Whether keys with different owners have joined, in which case `spread` must be called."""
    shares: Shares | None = attrs.field(default=None, init=False)
    """The keys that each node owns, or None if all keys have the same owners."""
    is_saving: bool = attrs.field(default=False, init=False)
    """Whether the local answer is waiting for the disk, and so does not count yet."""

    def spread(self, owners: Sequence[Owners]) -> None:
        """Set the owners of each key."""
        if owners.count(owners[0]) == len(owners):
            self.owners = owners[0]
        else:
            self.shares = Shares(owners)
            self.owners = self.shares.nodes

    def owners_at(self, position: int) -> Owners:
        """Return the owners of the key at `position`."""
        return self.owners if self.shares is None else self.shares.owners[position]

    @property
    def owners_per_key(self) -> int:
        """The number of owners per key, which is the same for all keys in a round."""
        return len(self.owners if self.shares is None else self.shares.owners[0])

    def positions_of(self, node: NodeId) -> Sequence[int]:
        """Return the positions of the keys that `node` owns."""
        return range(len(self.keys)) if self.shares is None else self.shares.positions[node]

    def share[T](self, node: NodeId, column: list[T]) -> list[T]:
        """Filter a list with one item per key down to the keys that `node` owns."""
        if self.shares is None:
            return column
        return [column[position] for position in self.shares.positions[node]]

    def located[T](
        self, node: NodeId, items: Sequence[tuple[int, T]]
    ) -> Sequence[tuple[int, T]] | None:
        """Convert the indices in an answer to positions. Return None if any is out of range."""
        positions = self.positions_of(node)
        if not all(0 <= index < len(positions) for index, _ in items):
            return None
        return items if self.shares is None else [(positions[at], each) for at, each in items]

    def blocked(self, node: NodeId, higher: Sequence[tuple[int, Stamp]]) -> dict[int, Stamp] | None:
        """Return an owner's blocking stamps by position, or None if its answer is invalid."""
        located = self.located(node, higher)
        if located is None or any(len(held) != STAMP_BYTES for _, held in located):
            return None
        return dict(located)

    @abstractmethod
    def awaits(self, node: NodeId) -> bool:
        """Return whether the round is still waiting for an answer from `node`."""

    @abstractmethod
    def message(self, node: NodeId = "") -> "NodeRequest":
        """Build the message for `node`, or by default the first message of an unmixed round."""

    def question(self, node: NodeId, now: float) -> "NodeRequest":  # noqa: ARG002 - for reads
        """Build the message for an owner that is being asked now."""
        return self.message(node)

    def asked_at(self, node: NodeId) -> float:  # noqa: ARG002 - reads ask some owners later
        """Return when `node` was sent the message that it has yet to answer."""
        return self.opened_at

    @abstractmethod
    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the node's answers from boots before `boot`. Return whether there were any."""


@attrs.define(eq=False)
class RequestRound(Round):
    """A round on which requests wait until `need` owners have answered."""

    need: int
    parts: list["RequestPart"] = attrs.field(factory=list, kw_only=True)

    @abstractmethod
    def answered_at(self, position: int) -> int:
        """Return how many owners of a key have given an answer that counts."""

    def join(self, request: "PendingRequest", indices: Sequence[int], size_bytes: int) -> None:
        """Add some of a request's keys, and make the request wait for this round."""
        self.parts.append(request.open_part(len(self.keys), indices))
        self.size_bytes += size_bytes
        self.deadline = min(self.deadline, request.deadline)
        keys = request.keys
        self.keys += keys if len(indices) == len(keys) else [keys[index] for index in indices]

    def chains(self, positions: Sequence[int] | None = None) -> list[int]:
        """Return the trace ids of the requests with keys at `positions`, by default all."""
        parts = self.parts
        if positions is not None and len(parts) > 1:
            # Parts are sorted by `start`, so a position is in the part before its insertion point.
            found = dict.fromkeys([bisect_right(parts, at, key=_START_OF) for at in positions])
            parts = [parts[after - 1] for after in found]
        return [part.request.chain for part in parts]


class Refusals(NamedTuple):
    """The records in a round that one owner has refused; see `ReplicaWriteReply`.

    Attributes:
        higher: the stamp or ballot that blocks each record, by position.
        forgotten: the owner cannot tell whether it ever held records with stamps up to this one.
    """

    higher: Mapping[int, Stamp]
    forgotten: Stamp

    def about(self, position: int, record: bytes) -> Said:
        """Return the owner's answer for one record in its share."""
        if position not in self.higher:
            return Said.HELD
        if is_ballot(self.higher[position]):
            return Said.REGISTER
        return Said.REFUSED if stamp_of(record) > self.forgotten else Said.UNSURE


ACK: Final = Refusals(higher={}, forgotten=NO_STAMP)


@attrs.define(eq=False)
class WriteRound(RequestRound):
    """A round that sends records to all owners. It is done once no record has to wait."""

    kind: WriteKind
    origin: int = Origin.CLIENT.value
    tells_missed: bool = False
    """Whether to report owners that never ack. False if another mechanism will repair them."""
    records: list[bytes] = attrs.field(factory=list)
    answers: QuorumTally[Refusals] = attrs.field(factory=QuorumTally)
    done: bool = False
    """Whether all keys are decided. The round may still be sending records to stragglers."""
    contested: set[int] = attrs.field(factory=set, init=False)
    """Positions that an owner has refused, and whose verdict is WAIT."""
    moved: set[int] = attrs.field(factory=set, init=False)
    """Positions whose keys have left this round."""
    completed: set[int] = attrs.field(factory=set, init=False)
    """Positions that were completed ahead of the rest of the round."""
    is_late: bool = attrs.field(default=False, init=False)
    """Whether each request is now answered as soon as its own keys are complete."""
    unsaved: QuorumAnswer[Refusals] | None = attrs.field(default=None, init=False)
    """The local answer, if it had to wait for the disk."""

    def take(self, answer: QuorumAnswer[Refusals]) -> dict[WriteVerdict, list[int]]:
        """Count an owner's answer, and return the positions that leave the round, by verdict.

        Only keys that an owner has refused need a verdict. The others just need enough acks.
        """
        self.answers.add(answer)
        if self.done:
            return {}
        leaving = self._judge_refused(answer) if answer.content.higher or self.contested else {}
        if not self.contested and self._is_answered():
            self.done = True
        return leaving

    def _judge_refused(self, answer: QuorumAnswer[Refusals]) -> dict[WriteVerdict, list[int]]:
        """Decide the keys in an owner's share that this or an earlier answer refused."""
        leaving: dict[WriteVerdict, list[int]] = {}
        self.contested.update(filter(self.is_open_at, answer.content.higher))
        for position in sorted(self.contested.intersection(self.positions_of(answer.node))):
            found = self.verdict_at(position, self.need, self.joint)
            if found is WriteVerdict.DONE:
                reach(Rare.DONE_DESPITE_REFUSAL)
                self.contested.remove(position)
                self.completed.add(position)
            elif found is not WriteVerdict.WAIT:
                leaving.setdefault(found, []).append(position)
        for positions in leaving.values():
            self.move(positions)
        return leaving

    def move(self, positions: Collection[int]) -> None:
        """Take open keys out of the round."""
        assert all(map(self.is_open_at, positions)), "a key has one outcome"
        self.moved.update(positions)
        self.contested.difference_update(positions)
        self.done = len(self.moved) + len(self.completed) == len(self.keys)

    def verdict_at(self, position: int, need: int, joint: JointQuorum | None) -> WriteVerdict:
        """Return the verdict for one record, given the quorums that it needs."""
        record = self.records[position]
        owners = self.owners_at(position)
        said = QuorumTally[Said]()
        for node, boot, non_voting, refusals in self.answers.values():
            if node in owners:
                said.add(QuorumAnswer(node, boot, non_voting, refusals.about(position, record)))
        assert not (self.kind is WriteKind.GUESS and is_final(record)), (
            "a final stamp never changes"
        )
        # A final record is never restamped, so a majority need not have held its write-back.
        kind = WriteKind.FINAL if self.kind is WriteKind.READ and is_final(record) else self.kind
        return verdict(kind, owners, need, joint, said)

    def kind_at(self, position: int) -> WriteKind:
        """Return a record's kind for its next round. A guess that is done at QUORUM is final."""
        if self.kind is not WriteKind.GUESS:
            return self.kind
        joint = self.joint and self.joint.at_level(Level.QUORUM)
        need = joint.need if joint else quorum(len(self.owners_at(position)))
        if self.verdict_at(position, need, joint) is WriteVerdict.DONE:
            return WriteKind.FINAL
        return WriteKind.GUESS

    def undecided_readings(self) -> dict[int, int]:
        """Find the guesses that have enough answers but still no verdict.

        Return the highest clock reading in the answers for each, by position. At ALL, the result is
        empty.
        """
        owner_count = len(self.joint.current) if self.joint else self.owners_per_key
        if self.kind is not WriteKind.GUESS or self.need > quorum(owner_count):
            return {}
        told = [each.content.higher for each in self.answers.values()]
        return {
            at: max(hlc_of(higher.get(at, self.records[at])) for higher in told)
            for at in sorted(self.contested.difference(self._lacking()))
        }

    def _is_answered(self) -> bool:
        """Whether each open key has as many answers as the level needs."""
        if self.shares is None:
            return self.answers.is_quorum(self.need, self.joint)
        return not any(map(self.is_open_at, self._lacking()))

    def _lacking(self) -> Iterable[int]:
        """Return the positions that have fewer answers than the level needs."""
        if self.shares is not None:
            return self.shares.lacking(self.answers.counted(), self.need)
        return () if self.answers.is_quorum(self.need, self.joint) else range(len(self.keys))

    def complete_some(self) -> set[int]:
        """Complete the keys with enough acks and no refusal. Return the open positions."""
        waiting = set(filter(self.is_open_at, (*self._lacking(), *self.contested)))
        self.completed = set(range(len(self.keys))) - waiting - self.moved
        return waiting

    def is_open_at(self, position: int) -> bool:
        """Return whether the key at `position` is still waiting for this round."""
        return not (self.done or position in self.moved or position in self.completed)

    def is_done_at(self, position: int) -> bool:
        """Whether the record at a position was completed by this round."""
        return position not in self.moved and (self.done or position in self.completed)

    def done_at(self, node: NodeId) -> list[int]:
        """Return the positions in an owner's share that this round has completed."""
        return list(filter(self.is_done_at, self.positions_of(node)))

    @property
    def is_full(self) -> bool:
        """Whether so many owners are out of memory that the round cannot succeed.

        This is False before the first resend, because an owner may be freeing memory. It is also
        False for a mixed round, because the keys of full owners move to other rounds.
        """
        if self.done or not self.attempt or self.shares is not None:
            return False
        full = {node for node, code in self.refused.items() if code == FailureCode.FULL}
        others = [node for node in self.owners if node not in full or node in self.answers]
        return not (self.joint.is_met(others) if self.joint else len(others) >= self.need)

    @property
    def is_partial(self) -> bool:
        """Whether the round needs less than a quorum, so a later quorum may miss the write."""
        if self.joint is not None:
            return self.joint.is_partial
        return self.need < quorum(self.owners_per_key)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the node's answer if its boot is before `boot`. Return whether it was dropped."""
        if self.done or not self.answers.void(node, boot):
            return False
        reach(Rare.ACK_VOID)
        return True

    @property
    def is_over(self) -> bool:
        """Whether the round is done, and no straggler needs its records."""
        is_delivered = len(self.answers) >= len(self.owners)
        return self.done and (is_delivered or len(self.moved) == len(self.keys))

    def answered_at(self, position: int) -> int:
        """Return how many owners of a key have given an answer that counts."""
        owners = self.owners_at(position)
        count = 0
        for node, _, non_voting, _ in self.answers.values():
            if node in owners and (not non_voting or counts(node, non_voting, self.joint)):
                count += 1
        return count

    def awaits(self, node: NodeId) -> bool:
        """Whether an answer from `node` is still useful. It may have regained its vote."""
        return node not in self.answers if self.done else not self.answers.has_vote(node)

    def message(self, node: NodeId = "") -> ReplicaWrite:
        """Build the message with an owner's records. Only a mixed round needs `node`."""
        keys, records = self.share(node, self.keys), self.share(node, self.records)
        chains = self.chains(None if self.shares is None else self.shares.positions[node])
        return ReplicaWrite(
            self.round_id, self.deadline, keys, records, chains, self.origin,
            is_recount=self.kind is WriteKind.RECOUNT,
        )  # fmt: skip


class _Replicas(NamedTuple):
    """One owner's answer to a read.

    Attributes:
        covered: the number of keys answered.
        differing: the records that differ from the versions sent, by position.
        promised: the positions at which the owner does not vote because of an open promise.
    """

    covered: int
    differing: Mapping[int, bytes | None]
    promised: Collection[int]

    def followed_by(self, more: "_Replicas") -> "_Replicas":
        """Append the next part of an answer, whose positions restart at 0."""
        start = self.covered
        differing = {start + at: record for at, record in more.differing.items()}
        promised = [start + at for at in more.promised]
        return _Replicas(
            start + more.covered, {**self.differing, **differing}, [*self.promised, *promised]
        )


@attrs.frozen
class ReadOutcome:
    """The result of a completed read.

    Attributes:
        records: the newest record of each key.
        write_back: positions whose newest record has not reached a write quorum, grouped by the
            owners that hold it.
        repair: positions whose newest record has reached a write quorum, grouped by the owners that
            answered without it.
        unsettled: positions of registers for which no quorum votes for the same record.
        evicted: the watermarks that supersede another owner's value, by position.
    """

    records: list[bytes | None]
    write_back: dict[tuple[NodeId, ...], list[int]]
    repair: dict[tuple[NodeId, ...], list[int]]
    unsettled: list[int]
    evicted: dict[int, bytes] = attrs.field(factory=dict)


@attrs.define(eq=False)
class ReadRound(RequestRound):
    """A round that reads keys with the same owners from `need` of those owners.

    If the coordinator is an owner, its local replica gives the first answer.
    """

    write_quorum: int
    stamps_only: bool = False
    """Whether the round serves writes, which need only the highest stamp."""
    replicas: list[bytes | None] = attrs.field(factory=list)
    """The local record of each key. The list is empty if this node has not answered."""
    asked: dict[NodeId, float] = attrs.field(factory=dict)
    """When each owner was first asked, in seconds on the node's clock."""
    hedges: list[NodeId] = attrs.field(factory=list)
    """The owners that were asked as hedges, because others were slow."""
    answers: QuorumTally[_Replicas] = attrs.field(factory=QuorumTally)
    """The complete answers that count, including this node's."""
    begun: QuorumTally[_Replicas] = attrs.field(factory=QuorumTally)
    """Partial answers, from owners whose records did not fit into one reply."""
    found: list[bytes | None] = attrs.field(factory=list)
    """The newest record of each key, once enough owners have answered."""
    with_watermarks: Sequence[bytes | None] = ()
    """Like `found`, but including the eviction markers that watermarks imply."""
    unsaved: QuorumAnswer[_Replicas] | None = attrs.field(default=None, init=False)
    """The local answer, if it had to wait for the disk."""

    def may_answer(self, node: NodeId) -> bool:
        """Return False if the owner is known to be recovering its replicas."""
        return self.refused.get(node) != FailureCode.WARMING

    def awaits(self, node: NodeId) -> bool:
        """Return whether `node` has keys left to answer."""
        return node not in self.answers

    def question(self, node: NodeId, now: float) -> ReplicaRead:
        """Record that an owner is being asked, and build the message for its remaining keys."""
        self.asked.setdefault(node, now)
        return self.message(node)

    def asked_at(self, node: NodeId) -> float:
        """Return when `node` was first asked."""
        return self.asked.get(node, self.opened_at)

    def message(self, node: NodeId = "") -> ReplicaRead:
        """Build the message for an owner's remaining keys, or without `node`, for all keys."""
        keys = self.keys
        after = self.covered(node)  # the number of leading keys that it has answered
        versions = [
            NO_VERSION if replica is None else version(replica) for replica in self.replicas
        ]
        if after:
            keys, versions = keys[after:], versions[after:]
        return ReplicaRead(
            self.round_id, self.deadline, keys, versions, self.chains(), after,
            stamps_only=self.stamps_only,
        )  # fmt: skip

    def answer_own(
        self, node: NodeId, boot: BootId, non_voting: int, promised: Collection[int]
    ) -> None:
        """Count `replicas` as the answer of this node."""
        self.answers.add(
            QuorumAnswer(
                node, boot, non_voting, _Replicas(len(self.keys), differing={}, promised=promised)
            )
        )

    def withhold_own(self, node: NodeId) -> None:
        """Move the local answer to `unsaved`, in the form of a peer's answer.

        The round may finish without it, so the peers must send their whole records.
        """
        own = self.answers.pop(node)
        records = {at: record for at, record in enumerate(self.replicas) if record is not None}
        self.unsaved = own._replace(
            content=_Replicas(len(self.keys), records, own.content.promised)
        )
        self.replicas = []

    def answer(self, node: NodeId, reply: ReplicaReadReply) -> bool:
        """Record a reply for the next keys. Return False if the owner has more to answer."""
        differing = dict(zip(reply.indices, reply.records, strict=True)) if reply.indices else {}
        told = _Replicas(reply.covered, differing, reply.promised)
        non_voting = reply.warming
        if first := self.begun.pop(node, None):  # the reply continues a large answer
            assert first.boot == reply.boot, "a newer boot voids the parts of an older one"
            told = first.content.followed_by(told)
            non_voting |= first.non_voting  # it counts for a quorum only if all its parts do
        is_whole = told.covered >= len(self.keys)
        tally = self.answers if is_whole else self.begun
        tally.add(QuorumAnswer(node, reply.boot, non_voting, told))
        return is_whole

    def covered(self, node: NodeId) -> int:
        """Return the number of keys in an owner's partial answer, or 0 if there is none."""
        return self.begun[node].content.covered if node in self.begun else 0

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the node's answer if its boot is before `boot`. Return whether it was dropped."""
        if not (self.answers.void(node, boot) or self.begun.void(node, boot)):
            return False
        self.asked.pop(node, None)  # time its answer from the next message
        return True

    def answered_at(self, _position: int) -> int:
        """Return how many owners, including this node, have answered all keys."""
        return len(self.answers)

    @property
    def complete(self) -> bool:
        """Whether enough owners have answered."""
        return len(self.answers) >= self.need and self.answers.is_quorum(self.need, self.joint)

    def _is_at_quorum(self, nodes: Collection[NodeId]) -> bool:
        """Return whether every later `QUORUM` read will include one of these owners."""
        joint = self.joint and self.joint.at_level(Level.QUORUM)
        return self.answers.is_quorum(self.write_quorum, joint, nodes)

    @property
    def confirms_replicas(self) -> bool:
        """Whether all answers match the local replicas, so that `resolve` is unnecessary."""
        for answer in self.answers.values():
            if answer.content.differing or answer.content.promised:
                return False
        return bool(self.replicas)

    def resolve(self) -> ReadOutcome:
        """Compare the answers: find the newest record of each key and the owners that lack it."""
        assert self.complete, "fewer answers may miss a complete write"
        total = len(self.keys)
        told = {node: each.content for node, each in self.answers.items()}
        answers = {node: each.differing for node, each in told.items()}
        promised = {node: set(each.promised) for node, each in told.items() if each.promised}
        outcome = ReadOutcome(
            records=list(self.replicas) or [None] * total, write_back={}, repair={}, unsettled=[]
        )
        if not (self.replicas or promised or self.joint):
            # Without a local replica, the owners have sent all their records. Usually they agree.
            first, *others = answers.values()
            if all(each == first for each in others) and are_plain(first.values()):
                outcome.records[:] = map(first.get, range(total))
                return outcome
        # Only keys listed in an answer can differ. For the rest, every owner has the local record.
        doubted = set[int]().union(*answers.values(), *promised.values())
        for position in sorted(doubted):
            voteless = {node for node, positions in promised.items() if position in positions}
            own = self.replicas[position] if self.replicas else None
            replicas = {node: differing.get(position, own) for node, differing in answers.items()}
            self._resolve_key(position, replicas, voteless, outcome)
        return outcome

    def _resolve_key(
        self,
        position: int,
        replicas: Mapping[NodeId, bytes | None],
        voteless: Collection[NodeId],
        outcome: ReadOutcome,
    ) -> None:
        """Add one key's newest record to `outcome`, along with any action that the key needs.

        Args:
            position: the key's position.
            replicas: the record of each owner that has answered.
            voteless: the owners in `replicas` that have an open promise for the key.
            outcome: the outcome to update.
        """
        newest = max(replica or b"" for replica in replicas.values())
        outcome.records[position] = newest or None
        wanted = _version_of(newest)
        holders = tuple(
            node for node, replica in replicas.items() if _version_of(replica) == wanted
        )
        is_register = voteless or (newest and is_ballot(newest))
        # A register is never written back. If no quorum votes for it, Paxos must decide.
        if is_register and self.need >= self.write_quorum:
            voters = [node for node in holders if node not in voteless]
            if not self._is_at_quorum(voters):
                outcome.unsettled.append(position)
                return
        if not newest or self.need < self.write_quorum:
            return  # nothing is written back for an absent key, or at ONE
        if is_watermark(newest) and any(map(has_value, replicas.values())):  # an owner evicted it
            outcome.evicted[position] = newest
        if not self._is_at_quorum(holders):
            outcome.write_back.setdefault(holders, []).append(position)
        elif len(holders) < len(replicas):
            behind = tuple(node for node in replicas if node not in holders)
            outcome.repair.setdefault(behind, []).append(position)


def _version_of(replica: bytes | None) -> bytes:
    return version(replica) if replica else NO_VERSION


def locate(round_: WriteRound | ReadRound, position: int) -> tuple["RequestPart", int]:
    """Return the part that contains a position, and the key's index in its request."""
    part = round_.parts[bisect_right(round_.parts, position, key=_START_OF) - 1]
    index = part.index_at(position)
    assert index is not None, f"{position} belongs to no request of round {round_.round_id}"
    return part, index


_START_OF: Final = attrgetter("start")
"""The key by which a round's parts are sorted."""
