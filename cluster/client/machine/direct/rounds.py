"""Rounds on the direct path: one request to each owner of some keys, and the answers.

Invariant: the client completes a key only if a coordinator would do so with the same answers. Both
count by `core.replicator.replication.verdict` and `core.replicator.replication.shares`.

Example: a `set` at QUORUM goes to n1, n2 and n3. Each reply passes through three `take` methods:

1. `DirectQuorums.take` in `path` discards replies from earlier boots and finds the round.
2. `DirectWrites.take` validates the reply and converts it to a `QuorumAnswer`.
3. `WriteRound.take`, which coordinators also use, counts that answer.

After n1's acknowledgement, step 2 returns None. After n2's, it returns `AnswerFindings` with the
key settled, and the caller continues while the round stays open for n3. If both had refused the
stamp, the key would be in `to_restamp`; if one had reported a register, in `to_hand_over`.

For a `get`, step 2 is `DirectReads.take`, the other implementation of `DirectRound.take`. It waits
for all owners that were asked, settles the keys on which they agree, and hands over the rest.

A round holds either several single-key operations or keys of one batch, as `unsent` decides.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Sequence
from math import inf
from typing import Any, Final, TypeAlias

import attrs

from cluster.client.machine.direct.cluster_clock import ClusterClock
from cluster.client.machine.health import HealthState
from cluster.client.machine.in_flight.requests import Piece
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import (
    BatchOperation,
    DeleteOperation,
    ReadOperation,
    WriteOperation,
    rows,
)
from cluster.core.messages.operations import (
    DirectRead,
    DirectWrite,
    FailureCode,
    Refused,
    ReplicaReadReply,
    ReplicaWriteReply,
)
from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.replication.quorum import ACK, Refusals, WriteRound
from cluster.core.replicator.replication.shares import MixedRead, Owners
from cluster.core.replicator.replication.verdict import WriteKind, WriteVerdict
from cluster.core.storage import record as rec
from cluster.core.storage.clock import wall_ms_of
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.sealing import is_unsealed_register
from cluster.core.telemetry.calls import NO_CHAIN, NO_WAIT, Step
from cluster.core.types import NO_STAMP, BootId, Level, NodeId, Stamp

_UNFIT: Final = "the answer does not fit the request"

_ONLY_KEY: Final = (0,)
"""The indices of an operation on one key."""

NOT_SENT: Final = 0
"""The request id of a round that keys can still join."""

Way: TypeAlias = tuple[ClientLink, ...]
"""The links to all owners of a key."""
RoundTraits: TypeAlias = tuple[type[BatchOperation], Level, bool]
"""What all operations in a round share: the type, the level, and whether they are restamped."""


@attrs.define(eq=False)
class AnswerFindings:
    """What to do with each key after an answer.

    Attributes:
        settled: completed keys, with the stamp of the write or the records read.
        to_restamp: keys to restamp, because an owner has a newer record.
        above: the highest stamp of those newer records.
        to_hand_over: keys that a coordinator has to complete.
    """

    settled: Sequence[tuple[Piece, Any]] = ()
    to_restamp: Sequence[Piece] = ()
    above: Stamp = NO_STAMP
    to_hand_over: Sequence[Piece] = ()


@attrs.define(eq=False)
class DirectRound(ABC):
    """One request to each of some owners, for operations of the same type and level."""

    need: int
    """How many owners of each key have to answer."""
    owners: Owners
    way: Way
    """The first key's owners, as node ids and as links."""
    asked: dict[ClientLink, None]
    """The nodes that are asked. A write asks all owners."""
    traits: RoundTraits
    keys_max: int
    """Maximum number of operations that may join."""
    asked_per_key: int
    """How many owners of each key are asked: all for writes, and `need` for reads."""
    is_mixed: bool = False
    """Whether it contains keys whose owners differ from those of the first key."""
    pieces: list[Piece] = attrs.field(factory=list)
    """One piece per single-key operation, or a single piece for a batch."""
    keys: set[bytes] = attrs.field(factory=set)
    """The keys of the single-key operations that have joined."""
    size_bytes: int = 0
    request_id: int = NOT_SENT
    column: list[bytes] = attrs.field(init=False)
    """All keys in the order of `pieces`. Set by `end_joining`."""
    deadline: float = attrs.field(init=False)
    """The earliest deadline of its writes, or the latest of its reads. Set by `begin`."""
    chain: int = NO_CHAIN
    steps: list[Step] = attrs.field(factory=list)
    """The attempts and answers for the call log, shared by all of its operations."""
    sent_at: float = 0.0
    overload: Refused | None = None
    """An owner's OVERLOADED refusal, if too few other owners can take its place."""
    overdue_at: float = inf
    separate_at: float = inf
    """When the operations of a mixed round stop waiting for each other."""
    settles_separately: bool = False
    """Whether `separate_at` has passed and the round has several operations."""
    was_late: bool = False
    """Whether it was given more time because the client was too busy to read answers."""
    waits_for: dict[NodeId, ClientLink] = attrs.field(factory=dict)
    """Owners that have not answered yet, while callers wait for them."""
    refused: dict[NodeId, int] = attrs.field(factory=dict)
    """The `FailureCode` of each failed owner. With `INTERNAL`, it may have executed the request."""

    @property
    def half_time_at(self) -> float:
        """The midpoint between `sent_at` and the earliest deadline of its operations."""
        return (self.sent_at + min(operation.deadline for operation, _ in self.pieces)) / 2

    @property
    def spare_owners(self) -> int:
        """How many more owners a key has than its level needs."""
        return len(self.owners) - self.need

    @property
    def is_partly_unsent(self) -> bool:
        """Whether it is still queued for an owner, behind larger messages."""
        return any(self in link.direct for link in self.asked)

    @property
    def is_hopeless(self) -> bool:
        """Whether it can no longer complete, regardless of the missing answers."""
        return False

    @property
    def is_doubtful(self) -> bool:
        """Whether an owner may have executed the request without confirming it."""
        return FailureCode.INTERNAL in self.refused.values()

    def fits(self, key: bytes, size_bytes: int, bytes_max: int) -> bool:
        """Whether an operation on this key can join."""
        return (
            key not in self.keys
            and len(self.keys) < self.keys_max
            and self.size_bytes + size_bytes <= bytes_max
        )

    def join(self, operation: BatchOperation, size_bytes: int) -> None:
        """Add a single-key operation."""
        self.pieces.append((operation, _ONLY_KEY))
        self.keys.add(operation.keys[0])
        self.size_bytes += size_bytes

    def end_joining(self) -> None:
        """Drop the operations that are already done, and collect the keys of the rest."""
        joined = self.pieces
        self.pieces = []
        self.column = []
        for piece in joined:
            operation, indices = piece
            if not operation.done:
                keys = operation.keys
                self.pieces.append(piece)
                self.column += keys if len(keys) == 1 else rows(keys, indices)
                operation.steps += (self.steps,)

    def widen(self, way: Sequence[ClientLink], turn: int) -> Sequence[ClientLink]:
        """Add enough owners of another key to `asked`, and return the added ones.

        Args:
            way: the owners of a key that has joined.
            turn: rotates the choice if not all owners are needed.
        """
        new = [link for link in way if link not in self.asked]
        asked_already = len(way) - len(new)
        wanted = self.asked_per_key - asked_already
        if wanted <= 0:
            return ()
        start = turn % len(new)
        new = (new[start:] + new[:start])[:wanted]
        self.asked.update(dict.fromkeys(new))
        return new

    def note_answer(self, node: NodeId, name: str, now: float) -> None:
        """Stop waiting for one owner, and record the name of its answer for the call log."""
        self.steps.append((now, "answer", name, node, self.chain, NO_WAIT))
        link = self.waits_for.pop(node, None)
        if link is not None:
            link.outstanding -= 1

    def stop_waiting(self) -> None:
        """Stop waiting for the owners that have not answered, so that they do not become late.

        A node that is already late keeps its timer, since it may still owe the answer to a probe.
        """
        for link in self.waits_for.values():
            link.outstanding -= 1
            if not link.outstanding and link.health is HealthState.RESPONSIVE:
                link.unanswered_since = inf
        self.waits_for.clear()

    @abstractmethod
    def begin(self, request_id: int, new_stamp: Callable[[float], Stamp]) -> None:
        """Prepare the round for sending. A write gets a new stamp for the time `sent_at`."""

    @abstractmethod
    def spread(self, owners: Sequence[Owners]) -> None:
        """Split a mixed round among the nodes, given each key's owners. Call after `begin`."""

    def written(self) -> list[tuple[Piece, Stamp]]:
        """Return the keys of an unfinished round that are already written, with their stamp."""
        return []

    def settle_some(self, _clock: ClusterClock, _now: float) -> AnswerFindings:
        """Settle the keys of a mixed round that have enough answers, and leave the rest open."""
        return AnswerFindings(self.written())

    @abstractmethod
    def cut_short(self, clock: ClusterClock, now: float) -> AnswerFindings | None:
        """Settle or hand over each key without waiting further. Return None if it is not mixed."""

    def among(self, positions: Collection[int]) -> list[Piece]:
        """Return the pieces for the keys at these positions."""
        if len(self.pieces) > 1:
            return [self.pieces[at] for at in positions]
        operation, indices = self.pieces[0]
        return [(operation, [indices[at] for at in positions])] if positions else []

    def without(self, positions: Collection[int], size: int) -> list[Piece]:
        """Return the pieces for the keys that are not at these positions, out of `size` keys."""
        if not positions:
            return self.pieces
        return self.among([at for at in range(size) if at not in positions])

    @property
    def is_done(self) -> bool:
        """Whether every caller has its outcome, so that only stragglers are missing."""
        return False

    @property
    @abstractmethod
    def is_over(self) -> bool:
        """Whether there is no answer left to wait for."""

    @abstractmethod
    def message(self, link: ClientLink) -> DirectWrite | DirectRead:
        """Return the request for an owner."""

    @abstractmethod
    def take(
        self, node: NodeId, reply: Any, clock: ClusterClock, now: float
    ) -> AnswerFindings | None:
        """Count an owner's answer, and return its consequences, or None if it has none yet.

        Raises:
            ValueError: the answer does not fit the request.
        """

    @abstractmethod
    def void(self, node: NodeId, boot: BootId) -> bool:
        """Discard the node's answer if it predates `boot`, and return whether it had counted."""

    def open_pieces(self) -> list[Piece]:
        """Return the pieces that have no outcome yet and wait for this round."""
        return [(operation, indices) for operation, indices in self.pieces if not operation.done]

    def untry(self) -> None:  # noqa: B027 - reads need nothing undone
        """Forget the stamp of a write that no owner has stored."""

    def missed(self) -> tuple[list[ClientLink], dict[ClientLink, list[bytes]]]:
        """Return the owners that missed a write, and the keys that others should keep hints for."""
        return [], {}


@attrs.define(eq=False)
class DirectWrites(DirectRound):
    """A round that writes records to all owners."""

    tally: WriteRound = attrs.field(init=False)
    """Holds the records, and counts the answers as a coordinator does."""
    _last_message: DirectWrite | None = attrs.field(init=False, default=None)
    _above: Stamp = attrs.field(init=False, default=NO_STAMP)
    """The highest stamp among the newer records that made owners refuse this write."""

    def begin(self, request_id: int, new_stamp: Callable[[float], Stamp]) -> None:
        """Stamp the records and create the tally."""
        self.request_id = request_id
        # If owners drop the round as late, a coordinator continues the writes that have more time.
        self.deadline = min([operation.deadline for operation, _ in self.pieces])
        at = new_stamp(self.sent_at)
        records: list[bytes] = []
        for operation, indices in self.pieces:
            records += _records_of(operation, indices, at)
            operation.try_with(at, indices)
        # A restamp is final: a majority refused the first stamp, and this one exceeds theirs.
        _, _, is_restamped = self.traits
        kind = WriteKind.FINAL if is_restamped else WriteKind.GUESS
        self.tally = WriteRound(
            request_id, self.owners, self.need, kind, keys=self.column, records=records
        )

    def spread(self, owners: Sequence[Owners]) -> None:
        """Give each node the keys that it owns."""
        self.tally.spread(owners)
        self.asked = {link: None for link in self.asked if link.node_id in self.tally.owners}

    @property
    def is_done(self) -> bool:
        """Whether every caller has its outcome."""
        return self.tally.done

    @property
    def is_over(self) -> bool:
        """Whether there is no answer left to wait for."""
        return self.tally.is_over

    def message(self, link: ClientLink) -> DirectWrite:
        """Return the request for an owner.

        Owners with the same keys and known boot ids share one message, so it is encoded only once.
        """
        last = self._last_message
        tally = self.tally
        if last is not None and last.heard == link.boots_heard and tally.shares is None:
            return last
        keys = tally.share(link.node_id, tally.keys)
        records = tally.share(link.node_id, tally.records)
        self._last_message = DirectWrite(
            self.request_id, self.deadline, keys, records, link.boots_heard
        )
        return self._last_message

    def take(
        self, node: NodeId, reply: Any, _clock: ClusterClock, _now: float
    ) -> AnswerFindings | None:
        """Count an acknowledgement."""
        tally = self.tally
        if type(reply) is not ReplicaWriteReply:
            raise ValueError(_UNFIT)
        refused, was_done = ACK, tally.done
        if reply.higher:
            higher = tally.blocked(node, reply.higher)
            if higher is None:
                raise ValueError(_UNFIT)
            refused = Refusals(higher, reply.forgotten)
            self._above = max(self._above, *refused.higher.values())
        leaving = tally.take(QuorumAnswer(node, reply.boot, reply.warming, refused))
        if tally.done == was_done and not leaving:
            return None
        findings = AnswerFindings()
        if leaving:
            findings.to_restamp = self.among(leaving.get(WriteVerdict.RESTAMP, ()))
            findings.to_hand_over = self.among(leaving.get(WriteVerdict.REGISTER, ()))
            findings.above = self._above
        if tally.done:
            stamp = rec.stamp_of(tally.records[0])
            done = self.without(tally.moved, len(tally.keys))
            findings.settled = [(piece, stamp) for piece in done]
        return findings

    def written(self) -> list[tuple[Piece, Stamp]]:
        """Return the keys of an open round that have enough acknowledgements."""
        tally = self.tally
        if tally.done:
            return []
        tally.complete_some()
        stamp = rec.stamp_of(tally.records[0])
        return [(piece, stamp) for piece in self.among(sorted(tally.completed))]

    def cut_short(self, _clock: ClusterClock, _now: float) -> AnswerFindings | None:
        """Settle the acknowledged keys of a mixed round, and hand over the rest."""
        tally = self.tally
        if tally.shares is None:
            return None
        settled = self.written()
        waiting = sorted(tally.complete_some())
        tally.move(waiting)
        refusing = {node for node, code in self.refused.items() if code != FailureCode.INTERNAL}
        unstored = dict.fromkeys(at for at in waiting if refusing.issuperset(tally.owners_at(at)))
        to_hand_over = self.among(unstored)
        for operation, indices in to_hand_over:
            operation.untry(indices)
        to_hand_over += self.among([at for at in waiting if at not in unstored])
        return AnswerFindings(settled, to_hand_over=to_hand_over)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Discard an acknowledgement from an earlier boot."""
        return self.tally.void(node, boot)

    def open_pieces(self) -> list[Piece]:
        """Return the pieces that are not yet completed, restamped or handed over."""
        if self.request_id == NOT_SENT:
            return DirectRound.open_pieces(self)
        if self.tally.done:
            return []
        pieces = self.without(self.tally.moved | self.tally.completed, len(self.tally.keys))
        return [(operation, indices) for operation, indices in pieces if not operation.done]

    def untry(self) -> None:
        """Forget the stamp of a write that no owner has stored."""
        for operation, indices in self.open_pieces():
            operation.untry(indices)

    def missed(self) -> tuple[list[ClientLink], dict[ClientLink, list[bytes]]]:
        """Return the stragglers, and assign each key that they missed to an owner that has it."""
        tally = self.tally
        having = [each for each in self.asked if each.node_id in tally.answers]
        behind = [each for each in self.asked if each not in having]
        missed = {at for each in behind for at in tally.done_at(each.node_id)}
        keys_by_keeper = {}
        for keeper in having:
            kept = sorted(missed.intersection(tally.positions_of(keeper.node_id)))
            if kept and keeper.is_up:
                keys_by_keeper[keeper] = [tally.keys[at] for at in kept]
                missed.difference_update(kept)
        return behind, keys_by_keeper


@attrs.define(eq=False)
class DirectReads(DirectRound):
    """A round that reads keys from only as many owners as are needed.

    The nearest of them is the key's *reader*. The others confirm its version and may omit the
    value, so a caller only ever gets the reader's record.
    """

    answers: dict[NodeId, ReplicaReadReply] = attrs.field(init=False, factory=dict)
    _known: dict[bytes, Stamp] = attrs.field(init=False)
    """The stamp of each key's value that the caller already has."""
    _readers: list[bytes] = attrs.field(init=False)
    _last_message: DirectRead | None = attrs.field(init=False, default=None)
    _mixed: MixedRead | None = attrs.field(init=False, default=None)
    _is_cut_short: bool = attrs.field(init=False, default=False)

    def begin(self, request_id: int, _new_stamp: Callable[[float], Stamp]) -> None:
        """Choose the reader, and collect the stamps of the values that callers already have."""
        self.request_id = request_id
        self.deadline = max([operation.deadline for operation, _ in self.pieces])
        silent_node = next(iter(self.asked)).node_id
        self._readers = [silent_node.encode()] * len(self.column)
        self._known = {}
        for operation, _ in self.pieces:
            assert isinstance(operation, ReadOperation), "a round has one kind"
            operation.silent_node = silent_node  # named in the error after a timeout
            if operation.known:
                self._known[operation.keys[0]] = rec.stamp_of(operation.known)

    def spread(self, owners: Sequence[Owners]) -> None:
        """Choose which owners to ask for each key, and its reader."""
        self._mixed = MixedRead(owners, self.need)
        having = [link for link in self.asked if link.node_id in self._mixed.shares.positions]
        having.sort(key=lambda link: link.distance_s)
        for node in reversed(self._mixed.choose([link.node_id for link in having])):
            for at in self._mixed.asked[node]:
                self._readers[at] = node.encode()
        self.asked = {link: None for link in having if link.node_id in self._mixed.asked}

    @property
    def is_over(self) -> bool:
        """Whether there is no answer left to wait for."""
        return len(self.answers) >= len(self.asked) or self._is_cut_short

    @property
    def is_hopeless(self) -> bool:
        """Whether any owner has failed, which is fatal because a read asks no spare owners."""
        return bool(self.refused)

    def message(self, link: ClientLink) -> DirectRead:
        """Return the request for an owner.

        Owners with the same keys and known boot ids share one message, so it is encoded only once.
        """
        last = self._last_message
        mixed = self._mixed
        if last is not None and last.heard == link.boots_heard and mixed is None:
            return last
        keys, readers = self.column, self._readers
        if mixed is not None:
            share = mixed.asked[link.node_id]
            keys, readers = rows(keys, share), rows(readers, share)
        known = [self._known.get(key, NO_STAMP) for key in keys] if self._known else []
        _, level, _ = self.traits
        is_at_one = level is Level.ONE
        self._last_message = DirectRead(
            self.request_id, self.deadline, keys, link.boots_heard, known, is_at_one, readers
        )
        return self._last_message

    def take(
        self, node: NodeId, reply: Any, clock: ClusterClock, now: float
    ) -> AnswerFindings | None:
        """Count an answer, and determine the outcome once all have arrived."""
        answers, mixed = self.answers, self._mixed
        size = len(self.column if mixed is None else mixed.asked.get(node, ()))
        if type(reply) is not ReplicaReadReply or not _fits(reply, size):
            raise ValueError(_UNFIT)
        if node in answers:
            return None
        answers[node] = reply
        if len(answers) < len(self.asked):
            return None
        if mixed is not None:
            return self.cut_short(clock, now)
        to_hand_over: set[int] = set()
        reply = answers[self._readers[0].decode()]
        for each in answers.values():
            if each.records != reply.records or each.promised:
                to_hand_over.update(_in_doubt(each, reply))
        return self._findings(reply.records, to_hand_over, clock.wall_ms(now))

    def settle_some(self, clock: ClusterClock, now: float) -> AnswerFindings:
        """Settle the keys on which enough owners agree so far."""
        assert self._mixed is not None, "only mixed rounds are settled in part"
        for node, positions in self._mixed.asked.items():
            if node not in self.answers:
                for operation, _ in self.among(positions):
                    operation.silent_node = node
        return AnswerFindings(self._count(self._mixed, clock, now).settled)

    def cut_short(self, clock: ClusterClock, now: float) -> AnswerFindings | None:
        """Settle the keys of a mixed round on which enough owners agree, and hand over the rest."""
        if self._mixed is None:
            return None
        self._is_cut_short = True
        return self._count(self._mixed, clock, now)

    def _count(self, mixed: MixedRead, clock: ClusterClock, now: float) -> AnswerFindings:
        for node, reply in self.answers.items():
            if node not in mixed.covered:
                mixed.answer(node, reply.records, reply.promised)
        found = mixed.found
        doubted = {
            at
            for node, reply in self.answers.items()
            for at, record in zip(mixed.asked[node], reply.records, strict=True)
            if record != found[at] and self._readers[at] == node.encode()
        }
        return self._findings(found, mixed.unsettled() | doubted, clock.wall_ms(now))

    def _findings(
        self, newest: list[bytes | None], to_hand_over: set[int], wall_ms: int
    ) -> AnswerFindings:
        """Settle the keys whose owners agree, and hand over the rest and any that seem expired."""
        seen = newest.copy()
        for at in rec.unusual_among(newest, wall_ms):
            if _seems_expired(newest[at], wall_ms):
                to_hand_over.add(at)
            seen[at] = _seen(newest[at], wall_ms)
        if not to_hand_over and len(self.pieces) == 1:
            return AnswerFindings([(self.pieces[0], seen)])
        seen = [record for at, record in enumerate(seen) if at not in to_hand_over]
        shown = [seen] if len(self.pieces) == 1 else [[record] for record in seen]
        settled = list(zip(self.without(to_hand_over, len(newest)), shown, strict=False))
        return AnswerFindings(settled, to_hand_over=self.among(sorted(to_hand_over)))

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Discard an answer from an earlier boot."""
        answer = self.answers.get(node)
        if answer is None or answer.boot >= boot:
            return False
        del self.answers[node]
        return True


def body_bytes(operation: BatchOperation) -> int:
    """Return the size of the value that a single-key operation writes, or 0 if it has none."""
    return len(operation.bodies[0]) if isinstance(operation, WriteOperation) else 0


def _records_of(operation: BatchOperation, indices: Sequence[int], at: Stamp) -> list[bytes]:
    """Build the records to write, exactly as a coordinator would with the same stamp."""
    if isinstance(operation, WriteOperation):
        bodies = rows(operation.bodies, indices)
        ttl_ms = operation.ttl_ms
        if not ttl_ms:
            return [at + body for body in bodies]
        expiry_ms = rec.expiry_after(wall_ms_of(at), ttl_ms)
        return [rec.make(at, body, expiry_ms) for body in bodies]
    assert isinstance(operation, DeleteOperation), "no other one writes"
    return [rec.tombstone(at)] * len(indices)


def _in_doubt(answer: ReplicaReadReply, other: ReplicaReadReply) -> list[int]:
    """Return the positions at which `answer` does not confirm `other`.

    Only the records' heads are compared, because owners other than the reader may omit the value.
    """
    pairs = enumerate(zip(answer.records, other.records, strict=True))
    return answer.promised + [
        at for at, (one, two) in pairs if (one and rec.head_of(one)) != (two and rec.head_of(two))
    ]


def _seems_expired(record: bytes | None, wall_ms: int) -> bool:
    """Whether a record looks expired by the client's clock, so that a coordinator must decide.

    That clock follows the nodes' stamps, which stay ahead if their wall clocks are set back. Also,
    only a coordinator can seal an expired register.
    """
    if not rec.has_value(record):
        return is_unsealed_register(record, wall_ms)
    return rec.is_expired(record, wall_ms)


def _seen(record: bytes | None, wall_ms: int) -> bytes | None:
    """Return a record as a caller sees it."""
    if record is None or is_watermark(record):
        return None
    return rec.as_seen(record, wall_ms)


def _fits(reply: ReplicaReadReply, size: int) -> bool:
    """Whether a reply is well-formed, covers all `size` keys, and comes from a voting replica."""
    if reply.covered != size or reply.warming or reply.indices != [*range(size)]:
        return False
    for record in reply.records:
        if record is not None and len(record) < rec.HEADER_BYTES:
            return False
    return not reply.promised or max(reply.promised) < size
