"""Counts answers: a write round and a read round among the owners of some keys.

A round sends its keys to all their owners (write) or to enough of them (read), and counts the
answers. If the keys have different owners, the round is *mixed*: each node gets its share of them
(`shares`), and the rules below hold for each key among its own owners. This module keeps no time
and sends nothing: `rounds` does.

**Writes.** Acks count per stamp. An owner acks a record that it has held, even if a newer one has
replaced it since. It refuses a record that it has never held, as it had a newer one before
(`storage.overwritten`). Once enough owners have acked one stamp, the key is done. Once so many have
refused it that no majority will ever hold it, no read at `QUORUM` has returned it or ever will.
Then the key leaves the round (`moved`) and is written again above the newer stamps, in a new round
without any acks.

Without that second round, this write could be lost although it began after the newer record was
complete: the clock behind that one may be ahead. If the second round began any earlier, the value
could come back after others had read and deleted it. A *fixed* round (write-back, repair, touch)
carries records that keep their stamps. There, a newer record at an owner is as good as an ack,
unless a read waits for the round.

**Reads.** A coordinator that is an owner sends the versions it holds, and the other owners answer
only what differs. If all agree, the answer stands and nothing is written. If not, the newest record
is answered only after it is at a write quorum. `resolve` says which keys need a write-back, and
which owners hold their newest records already.

**Boots.** An answer counts only while no newer boot of its node is known (`void`).

**While owners change** a round needs two quorums (`joint_quorum`). An owner that is `late` counts
for one of them only.
"""

from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Collection, Iterable, Sequence
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Final, TypeVar

import attrs

from cluster.core.messages.operations import FailureCode, ReplicaRead, ReplicaWrite, Uncounted
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.skipped_owners import YOUNG_MS
from cluster.core.replication.request import PendingRequest, RequestPart
from cluster.core.replication.shares import Owners, Shares
from cluster.core.storage.clock import is_ballot, stamp
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.record import ENCODING_MASK, FLAGS_AT, are_plain, version
from cluster.core.values import COUNTER_BITS, BootId, Level, NodeId, quorum

if TYPE_CHECKING:  # clients count answers, too, and load no coordinator for it
    from cluster.core.replication.context import NodeRequest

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
    late: frozenset[NodeId] = attrs.field(default=frozenset(), kw_only=True)
    """Owners whose copies are incomplete while the owners change: they count in the target only."""
    refused: dict[NodeId, int] = attrs.field(factory=dict, init=False)
    """The last `FailureCode` of each owner that refused."""
    turned_away: tuple[NodeId, ...] = attrs.field(default=(), init=False)
    """The owners that have had no room for the last message, and so no longer work on it."""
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

    def counts(self, node: NodeId, uncounted: int) -> bool:
        """Whether an answer counts in the current or the target table; updates `late`.

        Args:
            node: the owner that answered.
            uncounted: where its answer does not count: a set of `Uncounted`.
        """
        if not uncounted:
            self.late -= {node}
            return True
        if self.joint is None or uncounted & Uncounted.TARGET or node not in self.joint.target:
            return False
        self.late |= {node}
        return True

    @abstractmethod
    def awaits(self, node: NodeId) -> bool:
        """Whether this owner still has to answer."""

    @abstractmethod
    def message(self, node: NodeId = "") -> "NodeRequest":
        """The message for an owner. Unless the round is mixed, all owners get the same first."""

    def question(self, node: NodeId, now: float) -> "NodeRequest":  # noqa: ARG002 - for reads
        """The message for an owner that is asked now."""
        return self.message(node)

    @abstractmethod
    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answers of boots older than `boot`; True if there were any."""


@attrs.define(eq=False)
class RequestRound(Round):
    """A round that requests wait for, until `need` owners have answered."""

    need: int
    parts: list[RequestPart] = attrs.field(factory=list, kw_only=True)

    @abstractmethod
    def answered_at(self, position: int) -> int:
        """How many owners of a key have given an answer that counts."""

    def join(self, request: PendingRequest, indices: Sequence[int], size_bytes: int) -> None:
        """Add some keys of a request, which then waits for this round."""
        self.parts.append(RequestPart(request, len(self.keys), indices))
        request.open_parts += 1
        self.size_bytes += size_bytes
        self.deadline = min(self.deadline, request.deadline)
        keys = request.keys
        self.keys += keys if len(indices) == len(keys) else [keys[index] for index in indices]

    def chains(self, positions: Sequence[int] | None = None) -> list[int]:
        """The trace ids of the requests that have a key at these positions; None: of all."""
        parts = self.parts
        if positions is not None and len(parts) > 1:
            found = dict.fromkeys([bisect_right(parts, at, key=_START_OF) for at in positions])
            parts = [parts[after - 1] for after in found]
        return [part.request.chain for part in parts]


@attrs.define(eq=False)
class WriteRound(RequestRound):
    """Records on their way to all owners; the round is done after `need` acks for each."""

    fixed: bool
    origin: int = 0
    tells_missed: bool = False
    """Whether to report owners that never ack; False if they are found in another way."""
    records: list[bytes] = attrs.field(factory=list)
    acked: dict[NodeId, BootId] = attrs.field(factory=dict)
    taken: dict[NodeId, BootId] = attrs.field(factory=dict)
    """Owners that have merged the records into a copy that they are recovering, with their boots:
    these acks do not count."""
    own_votes: bool = True
    """Whether the local copy votes."""
    counts_warming: bool = False
    """Whether the ack of a recovering copy counts."""
    moved: set[int] = attrs.field(factory=set)
    """Positions that were restamped into another round, or that belong to a register."""
    done: bool = False
    """Whether enough owners have acked. It stays True while the stragglers get the records."""
    completed: set[int] = attrs.field(factory=set, init=False)
    """Positions of a mixed round that are done although others are not: see `complete_some`."""
    skewed: tuple[NodeId, ...] = attrs.field(default=(), init=False)
    """Owners whose answer did not count, since it named a stamp that is too far ahead."""
    is_late: bool = attrs.field(default=False, init=False)
    """Whether the requests of a mixed round no longer wait for each other."""
    sent: tuple[NodeId, ...] = ()
    """The owners that the records were sent to, in this round or an earlier one. While one of them
    is silent, it may hold them, and others may read them there."""
    left_out: Sequence[tuple[NodeId, int]] = ()
    """The owners that the records were not sent to, as `skipped_owners` describes."""
    uncounted: Collection[NodeId] = ()
    """Owners whose acks do not count, since a write has left them out."""
    may_reread: bool = False
    """Whether the read begins again if the records of its write-back are refused."""
    refusals: dict[int, set[NodeId]] = attrs.field(factory=dict)
    """The owners that will never hold the record at a position, since they had a newer one."""
    unsure: dict[int, set[NodeId]] = attrs.field(factory=dict)
    """The owners that refuse the record at a position, but may have held it earlier."""
    refusals_without_vote: dict[NodeId, set[int]] = attrs.field(factory=dict, init=False)
    """By recovering owner: the positions of the records that it will never hold."""

    def ack(
        self,
        node: NodeId,
        boot: BootId,
        refused: Sequence[int] = (),
        unsure: Sequence[int] = (),
    ) -> None:
        """Count the answer of an owner. After refusals, `decide` tells whether the round is done.

        Args:
            node: the owner.
            boot: the boot in which it answered.
            refused: positions of the records that it has never held.
            unsure: positions of the records that it refuses, but may have held.
        """
        if not self.done and node not in self.acked:
            for position in refused:
                self.refusals.setdefault(position, set()).add(node)
            for position in unsure:
                self.unsure.setdefault(position, set()).add(node)
        self.acked[node] = boot
        self.taken.pop(node, None)
        if not (self.done or self.refusals or self.unsure):
            self.done = self._is_enough(self.acked) or len(self.moved) == len(self.keys)

    @property
    def is_refused(self) -> bool:
        """Whether an owner has refused any record."""
        return bool(self.refusals or self.unsure)

    def decide(self, waiting: Collection[NodeId], sender: NodeId | None = None) -> list[int]:
        """Find out whether the round is done, and which records no majority will ever hold.

        Args:
            waiting: the owners that may still ack.
            sender: the owner whose answer is new: only its keys can be lost now. None: any can.

        Returns:
            The positions of those records: they leave the round and have to be written again.
        """
        lost, able = list[int](), {*self.acked, *waiting}
        for position in self._undecided(sender):
            refusing = self.refusals.get(position, ())
            hoped = [n for n in self.owners_at(position) if n in able and n not in refusing]
            if not self._is_held(hoped, waiting):
                lost.append(position)
        self.moved.update(lost)
        is_done = self._is_enough(self.acked) and not self._undecided()
        self.done = is_done or len(self.moved) == len(self.keys)
        return lost

    def remove_keys(self, positions: Iterable[int]) -> list[int]:
        """Take keys out of the round unless it is done; returns those that were still in it."""
        leaving = [] if self.done else sorted(set(positions) - self.moved - self.completed)
        self.moved.update(leaving)
        return leaving

    def remove_undecided(self) -> list[int]:
        """Take out the keys that wait for more answers while those of all others are enough."""
        waiting = self._undecided() if self._is_enough(self.acked) else []
        if not waiting or len(waiting) + len(self.moved) == len(self.keys):
            return []
        self.moved.update(waiting)
        self.done = True
        return waiting

    def complete_some(self) -> set[int]:
        """Declare the keys of a mixed round done that have enough acks; returns the open ones."""
        assert self.shares is not None, "keys with the same owners have equally many acks"
        waiting = {*self.shares.lacking(self.acked, self.need), *self._undecided()}
        waiting -= self.moved | self.completed
        self.completed = set(range(len(self.keys))) - waiting - self.moved
        return waiting

    def is_done_at(self, position: int) -> bool:
        """Whether enough owners have acked the record at a position, unless it has moved."""
        return self.done or position in self.completed

    def _undecided(self, node: NodeId | None = None) -> list[int]:
        """The positions of refused records of which it is not known that a majority held them.

        Once a majority has, an owner that refuses a record holds a newer one. That is as good as
        its ack, also for `ALL`.

        Args:
            node: only those in the share of this owner; None: all.
        """
        if node is None or self.shares is None:
            refused = {*self.refusals, *self.unsure}
        else:
            refused = {
                at for at in self.positions_of(node) if at in self.refusals or at in self.unsure
            }
        refused = refused - self.moved - self.completed
        return [at for at in sorted(refused) if not self.was_held(at)]

    def was_held(self, position: int) -> bool:
        """Whether so many owners have held the record at a position that it keeps its stamp."""
        refused = (*self.refusals.get(position, ()), *self.unsure.get(position, ()))
        owners = self.owners_at(position)
        return self._is_held([n for n in owners if n in self.acked and n not in refused])

    def _is_enough(self, nodes: Collection[NodeId]) -> bool:
        """Whether the acks of these owners complete the round."""
        if self.shares is not None:
            for position in self.shares.lacking(nodes, self.need):
                if position not in self.moved and position not in self.completed:
                    return False
            return True
        return len(nodes) >= self.need and (
            self.joint is None or self.joint.is_met(nodes, self.late)
        )

    def _is_held(self, nodes: Collection[NodeId], may_vote: Collection[NodeId] = ()) -> bool:
        """Whether a record that these owners of its key have held must not be written again.

        While the owners change, the current ones decide: a client may have read the record there
        before the change began. Owners that `may_vote` count although they were marked as late.
        """
        if self.joint is None:
            return len(nodes) >= min(self.need, quorum(len(self.owners_at(0))))
        late = self.late.difference(may_vote)
        current = [node for node in self.joint.current if node in nodes and node not in late]
        return len(current) >= quorum(len(self.joint.current)) or self._is_enough(nodes)

    @property
    def is_full(self) -> bool:
        """Whether so many owners are out of memory that the round cannot succeed.

        False before the first resend, as an owner may be making room. False for a mixed round,
        which the keys of full owners leave.
        """
        if self.done or not self.attempt or self.shares is not None:
            return False
        full = {node for node, code in self.refused.items() if code == FailureCode.FULL}
        others = [node for node in self.owners if node not in full or node in self.acked]
        return len(others) < self.need or (
            self.joint is not None and not self.joint.is_met(others, self.late)
        )

    @property
    def is_partial(self) -> bool:
        """Whether less than a quorum is enough here, so that a later quorum may miss the write."""
        if self.joint is not None:
            return self.joint.is_partial
        return self.need < quorum(len(self.owners_at(0)))

    @property
    def current_owners(self) -> Collection[NodeId]:
        """The owners without those that only the target of a ring change has."""
        return self.owners if self.joint is None else self.joint.current

    def may_get_majority(self, position: int, waiting: Collection[NodeId]) -> bool:
        """Whether a majority may hold a lost record after all, once recovering owners vote."""
        able = {*self.acked, *self.taken, *waiting}.difference(self.refusals.get(position, ()))
        able -= {node for node, each in self.refusals_without_vote.items() if position in each}
        owners = self.owners_at(position) if self.joint is None else self.joint.current
        return len(able.intersection(owners)) >= quorum(len(owners))

    def ack_without_vote(self, node: NodeId, boot: BootId) -> None:
        """Note an ack that does not count: once the round is done, this owner needs no resend."""
        if node not in self.acked:
            self.taken[node] = boot

    def is_held_by_all(self, nodes: Iterable[NodeId]) -> bool:
        """Whether all of these owners have the records, so that nothing more is sent to them."""
        for node in nodes:  # noqa: SIM110 - a generator costs a call for each node
            if node not in self.acked and node not in self.taken:
                return False
        return True

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Take back the ack of a boot older than `boot`; True if there was one."""
        self.refusals_without_vote.pop(node, None)
        if self.taken.get(node, boot) < boot:
            del self.taken[node]
            return True
        acked = self.acked.get(node)
        if self.done or acked is None or acked >= boot:
            return False
        del self.acked[node]
        for nodes in (*self.refusals.values(), *self.unsure.values()):
            nodes.discard(node)
        return True

    @property
    def delivered(self) -> bool:
        """Whether every owner has the records, so that nothing is left to do."""
        return len(self.acked) + len(self.taken) >= len(self.owners)

    def answered_at(self, position: int) -> int:
        """How many owners of a key have acked with a vote."""
        if self.shares is None:
            return len(self.acked)
        return len(self.acked.keys() & self.shares.owners[position])

    def awaits(self, node: NodeId) -> bool:
        """Whether an ack of this owner would still matter.

        An owner whose ack did not count may vote by now: the news of that can arrive before the
        ack.
        """
        return node not in self.acked and not (self.done and node in self.taken)

    def question(self, node: NodeId, _now: float) -> ReplicaWrite:
        """The message for an owner that it was not sent to, or that has not answered."""
        if node not in self.sent:
            self.sent = (*self.sent, node)
        return self.message(node)

    def message(self, node: NodeId = "") -> ReplicaWrite:
        """The message with the records that an owner gets."""
        keys, records = self.share(node, self.keys), self.share(node, self.records)
        chains = self.chains(None if self.shares is None else self.shares.positions[node])
        message = ReplicaWrite(self.round_id, self.deadline, keys, records, chains, self.origin)
        if self.left_out:
            message.left_out = list(self.left_out)
        message.may_reread = self.may_reread
        return message

    def done_at(self, node: NodeId) -> list[int]:
        """The positions in an owner's share that enough owners have acked in this round."""
        positions = self.positions_of(node)
        return [at for at in positions if at not in self.moved and self.is_done_at(at)]

    def records_of(self, part: RequestPart) -> dict[int, bytes]:
        """Records of a request that still wait for acks in this round, by index of the key."""
        return {
            index: self.records[position]
            for position, index in enumerate(part.indices, part.start)
            if position not in self.moved and position not in self.completed
        }


@attrs.define(eq=False)
class _Answer:
    """The answers of one owner so far: to the keys at positions below `covered`.

    Of these, `differing` has the records that differ from the versions sent.
    """

    boot: BootId
    covered: int = 0
    differing: dict[int, bytes | None] = attrs.field(factory=dict)
    promised: set[int] = attrs.field(factory=set)
    """Positions at which its copy does not vote, because of a promise."""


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
    """

    records: list[bytes | None]
    write_back: dict[tuple[NodeId, ...], list[int]]
    repair: dict[tuple[NodeId, ...], list[int]]
    unsettled: list[int]


@attrs.define(eq=False)
class ReadRound(RequestRound):
    """Some keys with the same owners that are read from `need` of them.

    The local copy is the first answer if the coordinator is an owner.
    """

    write_quorum: int
    own: NodeId | None
    """This node, if it is an owner and its copies vote; None otherwise."""
    copies: list[bytes | None] = attrs.field(factory=list)
    """The local copies of the keys, if `own` is set."""
    own_promised: Collection[int] = ()
    """Positions at which the local copy does not vote, because of a promise."""
    asked: dict[NodeId, float] = attrs.field(factory=dict)
    """The owners that were asked, each with the time of that in seconds on the node's clock."""
    hedges: list[NodeId] = attrs.field(factory=list)
    """Those of the asked owners that were added because others took long."""
    answers: dict[NodeId, _Answer] = attrs.field(factory=dict)
    found: list[bytes | None] = attrs.field(factory=list)
    """The newest record of each key, once enough owners have answered."""
    left_out: dict[NodeId, int] = attrs.field(factory=dict)
    """Owners that recent writes have left out, as the answers report them."""
    young: bytes = b""
    """Records below this stamp are so old that `skipped_owners` does not matter for them."""

    def versions(self) -> list[bytes]:
        """The versions of the local copies, with empty bytes for absent keys.

        The list is empty if `own` is None.
        """
        if self.own is None:
            return []
        return [b"" if copy is None else version(copy) for copy in self.copies]

    def counts(self, node: NodeId, uncounted: int) -> bool:
        """See `Round.counts`. An answer in several parts counts only where all of them do."""
        is_continued = not uncounted and self.covered(node) > 0
        return is_continued or super().counts(node, uncounted)

    def may_answer(self, node: NodeId) -> bool:
        """Whether this owner can answer: it is not known to be recovering its copies."""
        return self.refused.get(node) != FailureCode.WARMING

    def awaits(self, node: NodeId) -> bool:
        """Whether this owner has keys left to answer."""
        return self.covered(node) < len(self.keys)

    def question(self, node: NodeId, now: float) -> ReplicaRead:
        """The message for this owner now: the keys that it has not answered."""
        self.asked.setdefault(node, now)
        return self.message(node)

    def message(self, node: NodeId = "") -> ReplicaRead:
        """The message with the keys that an owner has not answered."""
        keys, versions, after = self.keys, self.versions(), self.covered(node)
        if after:
            keys, versions = keys[after:], versions[after:]
        return ReplicaRead(self.round_id, self.deadline, keys, versions, self.chains(), after)

    def answer(
        self,
        node: NodeId,
        boot: BootId,
        covered: int,
        indices: Sequence[int],
        records: Sequence[bytes | None],
        promised: Sequence[int] = (),
    ) -> bool:
        """Take a reply that covers the next `covered` keys.

        Returns:
            False if this owner has to be asked for more keys.
        """
        answer = self.answers.get(node)
        if answer is None or answer.boot != boot:
            answer = self.answers[node] = _Answer(boot)
        if answer.covered:
            indices = [answer.covered + index for index in indices]
        if indices or records:
            answer.differing.update(zip(indices, records, strict=True))
        if promised:
            answer.promised.update(answer.covered + index for index in promised)
        answer.covered += covered
        return answer.covered >= len(self.keys)

    def covered(self, node: NodeId) -> int:
        """How many keys this owner has answered."""
        answer = self.answers.get(node)
        return 0 if answer is None else answer.covered

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answer of a boot older than `boot`; True if there was one."""
        answer = self.answers.get(node)
        if answer is None or answer.boot >= boot:
            return False
        del self.answers[node]
        self.asked.pop(node, None)  # it is timed from the next message on
        return True

    def note_left_out(self, owners: Iterable[tuple[NodeId, int]], wall_ms: int) -> None:
        """Take a report of owners that recent writes have left out: see `skipped_owners`."""
        for node, left_ms in owners:
            self.left_out[node] = max(left_ms, self.left_out.get(node, 0))
        self.young = stamp(max(0, wall_ms - YOUNG_MS) << COUNTER_BITS, 0)

    @property
    def _uncounted(self) -> list[NodeId]:
        """The owners that have answered, although a recent write has left them out."""
        return [node for node in self.left_out if node == self.own or node in self.answers]

    @property
    def answered(self) -> int:
        """How many owners, this node included, have answered all keys."""
        count, total = int(self.own is not None), len(self.keys)
        for answer in self.answers.values():  # a generator would cost three times as much
            count += answer.covered >= total
        return count

    def answered_at(self, _position: int) -> int:
        """The same for every key: see `answered`."""
        return self.answered

    @property
    def complete(self) -> bool:
        """Whether enough owners have answered."""
        return self.answered >= self.need and (self.joint is None or self.can_be_done(()))

    def can_be_done(self, others: Collection[NodeId]) -> bool:
        """Whether the round is complete once these owners have answered, too."""
        able = self.answering(others)
        if self.joint is not None:
            return self.joint.is_met(able, self.late)
        return len(able) >= self.need

    def answering(self, others: Collection[NodeId]) -> list[NodeId]:
        """The owners that have answered, this node included, and these."""
        return [n for n in self.owners if n == self.own or n in others or not self.awaits(n)]

    @property
    def asks_everyone(self) -> bool:
        """Whether the round needs an answer from every owner."""
        if self.joint is not None:
            return self.joint.is_everyone
        return self.need == len(self.owners)

    def _is_at_quorum(self, nodes: Collection[NodeId]) -> bool:
        """Whether every later read at `QUORUM` meets one of these owners."""
        if self.joint is not None:
            return self.joint.at_level(Level.QUORUM).is_met(nodes, self.late)
        return len(nodes) >= self.write_quorum

    def youngest(self, boot: BootId) -> BootId:
        """The latest boot among the owners that have answered; `boot` is that of this node."""
        total = len(self.keys)
        boots = [answer.boot for answer in self.answers.values() if answer.covered >= total]
        return max([*boots, boot] if self.own is not None else boots)

    @property
    def confirms_copies(self) -> bool:
        """Whether all owners agree with the local copies, so that there is nothing to `resolve`."""
        for answer in self.answers.values():
            if answer.differing or answer.promised:
                return False
        return self.own is not None and not (self.own_promised or self.left_out)

    def resolve(self) -> ReadOutcome:
        """Compare the answers: find the newest record of each key and the owners that lack it."""
        total = len(self.keys)
        whole = {n: a for n, a in self.answers.items() if a.covered >= total}
        answers = {n: a.differing for n, a in whole.items()}
        outcome = ReadOutcome(list(self.copies) if self.own else [None] * total, {}, {}, [])
        promised = {n: a.promised for n, a in whole.items() if a.promised}
        uncounted = self.left_out and self._uncounted
        if uncounted:
            for position in range(total):
                void = {node for node, positions in promised.items() if position in positions}
                self._resolve_key(position, answers, void, outcome, uncounted)
            return outcome
        if self.own is not None:
            if self.own_promised:
                promised[self.own] = set(self.own_promised)
        elif not promised and self.joint is None:
            first, *others = answers.values()
            if all(each == first for each in others) and are_plain(first.values()):
                outcome.records[:] = map(first.get, range(total))
                return outcome
        for position in sorted(set().union(*answers.values(), *promised.values())):
            void = {node for node, positions in promised.items() if position in positions}
            self._resolve_key(position, answers, void, outcome)
        return outcome

    def _resolve_key(
        self,
        position: int,
        answers: dict[NodeId, dict[int, bytes | None]],
        void: Collection[NodeId],
        outcome: ReadOutcome,
        uncounted: Collection[NodeId] = (),
    ) -> None:
        own = self.copies[position] if self.own is not None else None
        copies = {node: differing.get(position, own) for node, differing in answers.items()}
        if self.own is not None:
            copies[self.own] = own
        newest = max(copy or b"" for copy in copies.values())
        if self.need >= self.write_quorum and (void or (newest and is_ballot(newest))):
            outcome.records[position] = newest or None
            same = version(newest) if newest else b""
            votes = [
                node
                for node, copy in copies.items()
                if node not in void and (version(copy) if copy else b"") == same
            ]
            if not self._is_at_quorum(votes):
                outcome.unsettled.append(position)
                return
        if not newest or (is_watermark(newest) and not any(map(_has_value, copies.values()))):
            outcome.records[position] = None  # evicted at every owner: nothing to write
            return
        outcome.records[position] = newest
        if self.need < self.write_quorum:
            return
        wanted = version(newest)
        holders = tuple(n for n, copy in copies.items() if copy and version(copy) == wanted)
        counted = holders
        if uncounted and newest > self.young and not is_ballot(newest):
            counted = tuple(node for node in holders if node not in uncounted)
        if not self._is_at_quorum(counted):
            outcome.write_back.setdefault(counted, []).append(position)
        elif len(holders) < len(copies):
            behind = tuple(node for node in copies if node not in holders)
            outcome.repair.setdefault(behind, []).append(position)


def _has_value(copy: bytes | None) -> bool:
    return copy is not None and bool(copy[FLAGS_AT] & ENCODING_MASK)


def locate(round_: WriteRound | ReadRound, position: int) -> tuple[RequestPart, int]:
    """The part that a position of a round belongs to, and the key's index in its request."""
    part = round_.parts[bisect_right(round_.parts, position, key=_START_OF) - 1]
    index = part.index_at(position)
    assert index is not None, f"{position} belongs to no request of round {round_.round_id}"
    return part, index


_START_OF: Final = attrgetter("start")
"""Sort key of the parts of a round: they are in the order of their positions."""
