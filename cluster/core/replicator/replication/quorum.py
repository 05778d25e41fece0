"""Counts answers: a write round and a read round among the owners of some keys.

A round sends its keys to all their owners (write) or to enough of them (read), and counts the
answers. If the keys have different owners, the round is *mixed*: each node gets its share of them
(`shares`), and the rules below hold for each key among its own owners. This module keeps no time
and sends nothing: `rounds` does.

**Writes.** Enough acks and no refusal complete a round. For each key that an owner refuses,
`verdict` decides. Keys that continue in another round have `moved`.

**Reads.** A coordinator that is an owner sends the versions it holds, and the other owners answer
only what differs. If all agree, the answer stands and nothing is written. If not, the newest record
is answered only after it is at a write quorum. `resolve` says which keys need a write-back, and
which owners hold their newest records already.

`owners.tally` says where an answer counts, also after restarts and while the owners change.

A *guess* is a write that was stamped without asking the owners, and may be restamped. A *register*
is a record of level LINEARIZABLE, whose stamp is a ballot. A *position* is the place of a key in a
round, an *index* its place in a request or in one owner's share.
"""

from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

import attrs

from cluster.core.messages.operations import (
    FailureCode,
    Origin,
    ReplicaRead,
    ReplicaReadReply,
    ReplicaWrite,
)
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.release_0_2 import LeftOut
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

if TYPE_CHECKING:  # clients count answers, too, and load no coordinator for it
    from cluster.core.replicator.common.output import NodeRequest
    from cluster.core.replicator.common.request import PendingRequest, RequestPart

T = TypeVar("T")


@attrs.define(eq=False)
class Round(ABC):
    """One message to each owner of some keys, its resends and the answers; `rounds` drives it."""

    round_id: int
    owners: tuple[NodeId, ...]
    """The nodes that own any of the keys."""
    keys: list[bytes] = attrs.field(factory=list, kw_only=True)
    size_bytes: int = attrs.field(default=0, kw_only=True)
    deadline: float = attrs.field(default=inf, kw_only=True)
    """When to end the round, or to check whether it ends, in seconds on the node's clock."""
    joint: JointQuorum | None = attrs.field(default=None, kw_only=True)
    """The joint quorum that is needed while the owners change; None at other times."""
    refused: dict[NodeId, int] = attrs.field(factory=dict, init=False)
    """The last `FailureCode` of each owner that refused."""
    turned_away: tuple[NodeId, ...] = attrs.field(default=(), init=False)
    """The owners that have dropped the last message: they had no room, or another ring."""
    attempt: int = attrs.field(default=0, init=False)
    opened_at: float = attrs.field(default=0.0, init=False)
    """When the owners were first asked, in seconds on the node's clock."""
    is_repeated: bool = attrs.field(default=False, init=False)
    """Whether the round was resent to any owner."""
    repeat_at: float = attrs.field(default=0.0, init=False)
    """When to resend to the owners that have not answered."""
    early_at: float = attrs.field(default=inf, init=False)
    """When to check the round before `repeat_at`; infinity: not before."""
    is_mixed: bool = attrs.field(default=False, init=False)
    """Whether keys with other owners have joined, so that `spread` has to be called."""
    shares: Shares | None = attrs.field(default=None, init=False)
    """Which keys each node owns; None: all keys have the same owners."""

    def spread(self, owners: Sequence[Owners]) -> None:
        """Set the owners of each key."""
        if owners.count(owners[0]) == len(owners):
            self.owners = owners[0]
        else:
            self.shares = Shares(owners)
            self.owners = self.shares.nodes

    def owners_at(self, position: int) -> Owners:
        """The owners of one key."""
        return self.owners if self.shares is None else self.shares.owners[position]

    @property
    def owners_per_key(self) -> int:
        """How many owners a key has; that is the same for all keys of a round."""
        return len(self.owners if self.shares is None else self.shares.owners[0])

    def positions_of(self, node: NodeId) -> Sequence[int]:
        """The positions of the keys that one of the owners owns."""
        return range(len(self.keys)) if self.shares is None else self.shares.positions[node]

    def share(self, node: NodeId, column: list[T]) -> list[T]:
        """Of a column with an item for each key, those for the keys that this owner owns."""
        if self.shares is None:
            return column
        return [column[position] for position in self.shares.positions[node]]

    def located(
        self, node: NodeId, items: Sequence[tuple[int, T]]
    ) -> Sequence[tuple[int, T]] | None:
        """Turn the indices in an owner's answer into positions; None: one is out of range."""
        positions = self.positions_of(node)
        if not all(0 <= index < len(positions) for index, _ in items):
            return None
        return items if self.shares is None else [(positions[at], each) for at, each in items]

    def blocked(self, node: NodeId, higher: Sequence[tuple[int, Stamp]]) -> dict[int, Stamp] | None:
        """The stamps that block records at an owner, by position; None: the answer is invalid."""
        located = self.located(node, higher)
        if located is None or any(len(held) != STAMP_BYTES for _, held in located):
            return None
        return dict(located)

    @abstractmethod
    def awaits(self, node: NodeId) -> bool:
        """Whether this owner still has to answer."""

    @abstractmethod
    def message(self, node: NodeId = "") -> "NodeRequest":
        """The message for an owner. Without `node`: the first one for all, unless it is mixed."""

    def question(self, node: NodeId, now: float) -> "NodeRequest":  # noqa: ARG002 - for reads
        """The message for an owner that is asked now."""
        return self.message(node)

    def asked_at(self, node: NodeId) -> float:  # noqa: ARG002 - reads ask some owners later
        """When this owner was sent the message that it has yet to answer."""
        return self.opened_at

    @abstractmethod
    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answers of boots older than `boot`; True if there were any."""


@attrs.define(eq=False)
class RequestRound(Round):
    """A round that requests wait for, until `need` owners have answered."""

    need: int
    parts: list["RequestPart"] = attrs.field(factory=list, kw_only=True)

    @abstractmethod
    def answered_at(self, position: int) -> int:
        """How many owners of a key have given an answer that counts."""

    def join(self, request: "PendingRequest", indices: Sequence[int], size_bytes: int) -> None:
        """Add some keys of a request, which then waits for this round."""
        self.parts.append(request.open_part(len(self.keys), indices))
        self.size_bytes += size_bytes
        self.deadline = min(self.deadline, request.deadline)
        keys = request.keys
        self.keys += keys if len(indices) == len(keys) else [keys[index] for index in indices]

    def chains(self, positions: Sequence[int] | None = None) -> list[int]:
        """The trace ids of the requests that have a key at these positions; None: of all."""
        parts = self.parts
        if positions is not None and len(parts) > 1:
            # Parts are sorted by their start: a position lies in the one before where it sorts.
            found = dict.fromkeys([bisect_right(parts, at, key=_START_OF) for at in positions])
            parts = [parts[after - 1] for after in found]
        return [part.request.chain for part in parts]


class Refusals(NamedTuple):
    """The records of a round that one owner refuses; see `ReplicaWriteReply`.

    Attributes:
        higher: the stamp or ballot that blocks each of them, by position.
        forgotten: the stamp up to which the owner may have held them all the same.
    """

    higher: Mapping[int, Stamp]
    forgotten: Stamp

    def about(self, position: int, record: bytes) -> Said:
        """The owner's answer about one record of its share."""
        if position not in self.higher:
            return Said.HELD
        if is_ballot(self.higher[position]):
            return Said.REGISTER
        return Said.REFUSED if stamp_of(record) > self.forgotten else Said.UNSURE


ACK: Final = Refusals(higher={}, forgotten=NO_STAMP)


@attrs.define(eq=False)
class WriteRound(RequestRound):
    """Records on their way to all owners; the round is done once each has its verdict."""

    kind: WriteKind
    origin: int = Origin.CLIENT.value
    tells_missed: bool = False
    """Whether to report owners that never ack; False if they are found in another way."""
    records: list[bytes] = attrs.field(factory=list)
    answers: QuorumTally[Refusals] = attrs.field(factory=QuorumTally)
    done: bool = False
    """Whether no key waits any more. It stays True while the stragglers get the records."""
    contested: set[int] = attrs.field(factory=set, init=False)
    """Positions that an owner has refused, and whose verdict is to wait."""
    moved: set[int] = attrs.field(factory=set, init=False)
    """Positions whose keys continue elsewhere."""
    completed: set[int] = attrs.field(factory=set, init=False)
    """Positions that are known to be done although others are not."""
    is_late: bool = attrs.field(default=False, init=False)
    """Whether its requests no longer wait for each other."""

    def take(self, answer: QuorumAnswer[Refusals]) -> dict[WriteVerdict, list[int]]:
        """Count the answer of an owner.

        Returns the positions that leave the round now, by their verdict. Only keys that an owner
        has refused need a verdict; the others are done with enough acks.
        """
        self.answers.add(answer)
        if self.done:
            return {}
        leaving = self._judge_refused(answer) if answer.content.higher or self.contested else {}
        if not self.contested and self._is_answered():
            self.done = True
        return leaving

    def _judge_refused(self, answer: QuorumAnswer[Refusals]) -> dict[WriteVerdict, list[int]]:
        """Decide about the keys in an owner's share that it, or an earlier owner, has refused."""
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
        """The verdict on one record, at the level with these quorums."""
        record = self.records[position]
        owners = self.owners_at(position)
        said = QuorumTally[Said]()
        for node, boot, non_voting, refusals in self.answers.values():
            if node in owners:
                said.add(QuorumAnswer(node, boot, non_voting, refusals.about(position, record)))
        assert not (self.kind is WriteKind.GUESS and is_final(record)), (
            "a final stamp never changes"
        )
        # A final record is never restamped, so its write-back need not be held by a majority.
        kind = WriteKind.FINAL if self.kind is WriteKind.READ and is_final(record) else self.kind
        return verdict(kind, owners, need, joint, said)

    def kind_at(self, position: int) -> WriteKind:
        """The kind of a record in its next round: a guess that is done at `QUORUM` is final."""
        if self.kind is not WriteKind.GUESS:
            return self.kind
        joint = self.joint and self.joint.at_level(Level.QUORUM)
        need = joint.need if joint else quorum(len(self.owners_at(position)))
        if self.verdict_at(position, need, joint) is WriteVerdict.DONE:
            return WriteKind.FINAL
        return WriteKind.GUESS

    def undecided_readings(self) -> dict[int, int]:
        """Find the guesses that have enough answers, and still no verdict.

        Returns the highest clock reading that the answers show for each, by position. The result is
        empty at level ALL.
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
        """The positions with fewer answers than the level needs."""
        if self.shares is not None:
            return self.shares.lacking(self.answers.counted(), self.need)
        return () if self.answers.is_quorum(self.need, self.joint) else range(len(self.keys))

    def complete_some(self) -> set[int]:
        """Declare the keys done that have enough acks and no refusal; returns the open ones."""
        waiting = set(filter(self.is_open_at, (*self._lacking(), *self.contested)))
        self.completed = set(range(len(self.keys))) - waiting - self.moved
        return waiting

    def is_open_at(self, position: int) -> bool:
        """Whether a key still waits for this round."""
        return not (self.done or position in self.moved or position in self.completed)

    def is_done_at(self, position: int) -> bool:
        """Whether the record at a position was completed by this round."""
        return position not in self.moved and (self.done or position in self.completed)

    def done_at(self, node: NodeId) -> list[int]:
        """The positions in an owner's share that this round has completed."""
        return list(filter(self.is_done_at, self.positions_of(node)))

    @property
    def is_full(self) -> bool:
        """Whether so many owners are out of memory that the round cannot succeed.

        False before the first resend, as an owner may be making room. False for a mixed round,
        which the keys of full owners leave.
        """
        if self.done or not self.attempt or self.shares is not None:
            return False
        full = {node for node, code in self.refused.items() if code == FailureCode.FULL}
        others = [node for node in self.owners if node not in full or node in self.answers]
        return not (self.joint.is_met(others) if self.joint else len(others) >= self.need)

    @property
    def is_partial(self) -> bool:
        """Whether less than a quorum is enough here, so that a later quorum may miss the write."""
        if self.joint is not None:
            return self.joint.is_partial
        return self.need < quorum(self.owners_per_key)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Take back the answer of a boot older than `boot`; True if there was one."""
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
        """How many owners of a key have given an answer that counts."""
        owners = self.owners_at(position)
        count = 0
        for node, _, non_voting, _ in self.answers.values():
            if node in owners and (not non_voting or counts(node, non_voting, self.joint)):
                count += 1
        return count

    def awaits(self, node: NodeId) -> bool:
        """Whether an answer of this owner would still matter: it may have got its vote since."""
        return node not in self.answers if self.done else not self.answers.has_vote(node)

    def message(self, node: NodeId = "") -> ReplicaWrite:
        """The message with the records that an owner gets; only a mixed round needs `node`."""
        keys, records = self.share(node, self.keys), self.share(node, self.records)
        chains = self.chains(None if self.shares is None else self.shares.positions[node])
        return ReplicaWrite(
            self.round_id, self.deadline, keys, records, chains, self.origin,
            may_reread=True, is_strict=True, is_recount=self.kind is WriteKind.RECOUNT,
        )  # fmt: skip


class _Replicas(NamedTuple):
    """The answer of one owner to a read.

    Attributes:
        covered: how many of the keys it has answered.
        differing: the records that differ from the versions sent, by position.
        promised: the positions at which its replica does not vote, because of a promise.
    """

    covered: int
    differing: Mapping[int, bytes | None]
    promised: Collection[int]

    def followed_by(self, more: "_Replicas") -> "_Replicas":
        """This part of an answer together with the next, whose positions begin at 0 again."""
        start = self.covered
        differing = {start + at: record for at, record in more.differing.items()}
        promised = [start + at for at in more.promised]
        return _Replicas(
            start + more.covered, {**self.differing, **differing}, [*self.promised, *promised]
        )


@attrs.frozen
class ReadOutcome:
    """What a complete read found.

    Attributes:
        records: the newest record of each key.
        write_back: positions whose newest record is not at a write quorum yet, by the owners that
            hold it.
        repair: positions whose newest record is at a write quorum, by the owners that answered and
            lack it.
        unsettled: positions of registers for which no quorum votes for the same record.
        evicted: by position, the watermarks that end the value of another owner.
    """

    records: list[bytes | None]
    write_back: dict[tuple[NodeId, ...], list[int]]
    repair: dict[tuple[NodeId, ...], list[int]]
    unsettled: list[int]
    evicted: dict[int, bytes] = attrs.field(factory=dict)


@attrs.define(eq=False)
class ReadRound(RequestRound):
    """Some keys with the same owners that are read from `need` of them.

    The local replica is the first answer if the coordinator is an owner.
    """

    write_quorum: int
    stamps_only: bool = False
    """Whether writes wait for the round, which need only the highest stamp."""
    replicas: list[bytes | None] = attrs.field(factory=list)
    """The local replicas of the keys; empty if this node has not answered."""
    asked: dict[NodeId, float] = attrs.field(factory=dict)
    """The owners that were asked, each with the time of that in seconds on the node's clock."""
    hedges: list[NodeId] = attrs.field(factory=list)
    """Those of the asked owners that were added because others took long."""
    answers: QuorumTally[_Replicas] = attrs.field(factory=QuorumTally)
    """The whole answers that count, that of this node included."""
    begun: QuorumTally[_Replicas] = attrs.field(factory=QuorumTally)
    """The first parts of answers that are too large for one reply."""
    found: list[bytes | None] = attrs.field(factory=list)
    """The newest record of each key, once enough owners have answered."""
    with_watermarks: Sequence[bytes | None] = ()
    """The same, including the eviction markers that watermarks imply."""
    left_out: LeftOut = attrs.field(factory=LeftOut)
    """Empty unless a coordinator of release 0.2.0 is in the cluster; see `release_0_2`."""

    def may_answer(self, node: NodeId) -> bool:
        """Whether this owner can answer: it is not known to be recovering its replicas."""
        return self.refused.get(node) != FailureCode.WARMING

    def awaits(self, node: NodeId) -> bool:
        """Whether this owner has keys left to answer."""
        return node not in self.answers

    def question(self, node: NodeId, now: float) -> ReplicaRead:
        """The message for this owner now: the keys that it has not answered."""
        self.asked.setdefault(node, now)
        return self.message(node)

    def asked_at(self, node: NodeId) -> float:
        """When this owner was first asked."""
        return self.asked.get(node, self.opened_at)

    def message(self, node: NodeId = "") -> ReplicaRead:
        """The message with the keys that an owner has not answered; without `node`, all keys."""
        keys = self.keys
        after = self.covered(node)  # how many keys, from the first, it has answered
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

    def answer(self, node: NodeId, reply: ReplicaReadReply, wall_ms: int) -> bool:
        """Take a reply about the next keys; False if this owner has to be asked for more."""
        if reply.left_out:
            self.left_out.note(reply.left_out, wall_ms)
        differing = dict(zip(reply.indices, reply.records, strict=True)) if reply.indices else {}
        told = _Replicas(reply.covered, differing, reply.promised)
        non_voting = reply.warming
        if first := self.begun.pop(node, None):  # the reply continues a large answer
            assert first.boot == reply.boot, "a newer boot voids the parts of an older one"
            told = first.content.followed_by(told)
            non_voting |= first.non_voting  # it counts only where all its parts do
        is_whole = told.covered >= len(self.keys)
        tally = self.answers if is_whole else self.begun
        tally.add(QuorumAnswer(node, reply.boot, non_voting, told))
        return is_whole

    def covered(self, node: NodeId) -> int:
        """How many keys an owner has answered that is still awaited."""
        return self.begun[node].content.covered if node in self.begun else 0

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answer of a boot older than `boot`; True if there was one."""
        if not (self.answers.void(node, boot) or self.begun.void(node, boot)):
            return False
        self.asked.pop(node, None)  # it is timed from the next message on
        return True

    def answered_at(self, _position: int) -> int:
        """How many owners, this node included, have answered all keys."""
        return len(self.answers)

    @property
    def complete(self) -> bool:
        """Whether enough owners have answered."""
        return len(self.answers) >= self.need and self.answers.is_quorum(self.need, self.joint)

    def _is_at_quorum(self, nodes: Collection[NodeId]) -> bool:
        """Whether every later read at `QUORUM` meets one of these owners."""
        joint = self.joint and self.joint.at_level(Level.QUORUM)
        return self.answers.is_quorum(self.write_quorum, joint, nodes)

    @property
    def confirms_replicas(self) -> bool:
        """Whether all owners agree with the local replicas, which leaves nothing to `resolve`."""
        for answer in self.answers.values():
            if answer.content.differing or answer.content.promised:
                return False
        return bool(self.replicas) and not self.left_out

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
        if not (self.replicas or promised or self.joint or self.left_out):
            # Without a local replica the owners have sent all their records. Usually they agree.
            first, *others = answers.values()
            if all(each == first for each in others) and are_plain(first.values()):
                outcome.records[:] = map(first.get, range(total))
                return outcome
        # Only keys that an answer names can differ: for the rest, all have the local record.
        doubted = set[int]().union(*answers.values(), *promised.values())
        # While release 0.2.0 leaves owners out, even equal replicas may be too few.
        for position in range(total) if self.left_out else sorted(doubted):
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
        """Note the newest record of one key in `outcome`, and what has to follow for it.

        Args:
            position: of the key.
            replicas: the record of each owner that has answered.
            voteless: those of them that have an open promise for the key.
            outcome: of the round so far.
        """
        newest = max(replica or b"" for replica in replicas.values())
        outcome.records[position] = newest or None
        wanted = _version_of(newest)
        holders = tuple(
            node for node, replica in replicas.items() if _version_of(replica) == wanted
        )
        is_register = voteless or (newest and is_ballot(newest))
        # A register is never written back: unless a quorum votes for it, Paxos has to decide.
        if is_register and self.need >= self.write_quorum:
            voters = [node for node in holders if node not in voteless]
            if not self._is_at_quorum(voters):
                outcome.unsettled.append(position)
                return
        if not newest or self.need < self.write_quorum:
            return  # the key is absent, or the level is ONE: nothing is written back
        if is_watermark(newest) and any(map(has_value, replicas.values())):  # evicted at one owner
            outcome.evicted[position] = newest
        counted = self.left_out.counted(holders, newest) if self.left_out else holders
        if not self._is_at_quorum(counted):
            outcome.write_back.setdefault(counted, []).append(position)
        elif len(holders) < len(replicas):
            behind = tuple(node for node in replicas if node not in holders)
            outcome.repair.setdefault(behind, []).append(position)


def _version_of(replica: bytes | None) -> bytes:
    return version(replica) if replica else NO_VERSION


def locate(round_: WriteRound | ReadRound, position: int) -> tuple["RequestPart", int]:
    """The part that a position of a round belongs to, and the key's index in its request."""
    part = round_.parts[bisect_right(round_.parts, position, key=_START_OF) - 1]
    index = part.index_at(position)
    assert index is not None, f"{position} belongs to no request of round {round_.round_id}"
    return part, index


_START_OF: Final = attrgetter("start")
"""Sort key of the parts of a round: they are in the order of their positions."""
