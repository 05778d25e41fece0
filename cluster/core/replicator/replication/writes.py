"""The write half of the coordinator: one round to all owners, restamps, resends to stragglers.

If an owner holds a record of level LINEARIZABLE for a key, or has promised a ballot for it, the key
leaves its round and continues as a register (`context.Registers`). The local copy is checked for
that before anything is sent, except in large rounds (`LARGE_KEYS`).

Requests of one batch share a round if they need equally many acks, whichever nodes own their keys
(`shares`). Only keys whose owners change or recover their copies have rounds by owners. After its
requests are answered, a round stays open until every reachable owner has acked or its deadline has
passed. Owners that still lack the records are then reported for repair.

A write of room keys (`reserved_keys`) fails as soon as a single owner is full, which would
otherwise take pages without a limit. So it waits for all reachable owners, until its first resend.

In a stream of small writes, only the owners that were quickest get each round at once. The others
get several in one frame (`CoordinatorContext.hold`). To the rules that is a slow link, no more.

`verdict` decides what follows from the answers; this module carries that out.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from math import inf
from typing import Any, Final

from cluster.core.messages.operations import EarlyWriteReply, FailureCode, Origin, ReplicaWriteReply
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.routes import Route, mixed
from cluster.core.owners.tally import QuorumAnswer, counts
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.replication.admission import SeekRoom, why_unavailable, with_room
from cluster.core.replicator.replication.context import (
    HELD_S,
    CoordinatorContext,
    NodeReply,
    pieces,
    size_of,
)
from cluster.core.replicator.replication.quorum import ACK, Refusals, WriteRound, locate
from cluster.core.replicator.replication.request import (
    DELETE,
    DELIVER,
    SET,
    PendingRequest,
    RequestPart,
)
from cluster.core.replicator.replication.rounds import RequestHandler, Rounds, unanswered, why_late
from cluster.core.replicator.replication.shares import TOGETHER_S
from cluster.core.replicator.replication.verdict import WriteKind, WriteVerdict
from cluster.core.reserved_keys import ROOM_PREFIX, reserved_prefix
from cluster.core.storage.clock import (
    STAMP_BYTES,
    final_stamp,
    highest_reading,
    is_ballot,
    stamp,
)
from cluster.core.storage.record import stamp_of
from cluster.core.storage.table import RecordTable
from cluster.core.values import BootId, NodeId, Stamp

_FOR_GOOD: Final = frozenset((FailureCode.INVALID, FailureCode.TOO_OLD))
"""Refusals that a replica would repeat at every resend: a delivery to it alone fails with them."""

LARGE_KEYS: Final = 100
"""A round with this many keys or more is sent before it is applied to the local copy."""

SMALL_KEYS_MAX: Final = 8
SMALL_BYTES_MAX: Final = 4096
"""Limits of a round that may be held for the owners that a majority does not need."""

RACE_S: Final = 0.1
"""How often such a round goes to all owners at once, to find out which are quickest."""

DELIVERY_MAX: Final = 4096
DELIVERY_BYTES_MAX: Final = 32 << 20
"""Most completed rounds that are kept for stragglers, and most bytes in them; beyond either limit
the oldest round is dropped."""


class WriteCoordinator(RequestHandler[WriteRound]):
    """Write rounds of one node."""

    def __init__(
        self,
        context: CoordinatorContext,
        rounds: Rounds,
        seek_room: SeekRoom,
        settled: Callable[[PendingRequest], None],
    ) -> None:
        super().__init__(context, rounds, settled)
        rounds.handle(WriteRound, self)
        self._seek_room: Final = seek_room
        self.read_again: Callable[[PendingRequest, int], None]
        """Reads a key of a request again: newer writes have replaced the record that it found."""
        self.on_undecided: Callable[[WriteRound], None]
        """Called at each resend of a round with refused keys that still wait."""
        self.unapplied: list[WriteRound] = []
        """Large rounds that were sent and are not applied to the local copy yet."""
        self._delivery: dict[int, WriteRound] = {}
        """Completed rounds that wait for the acks of stragglers, by id."""
        self._delivery_bytes = 0
        self._race: WriteRound | None = None
        """The last small round that went to all owners at once."""
        self._quickest: tuple[NodeId, ...] = ()
        """The owners whose acks completed it; empty until then."""
        self._small_at = -inf
        """When the last small round began."""

    # ------------------------------------------------------------------ requests

    def submit(
        self,
        request: PendingRequest,
        groups: Mapping[int, Sequence[int]],
        records: Sequence[bytes | None],
        kind: WriteKind = WriteKind.GUESS,
        origin: int = Origin.CLIENT,
        *,
        begun: bool = False,
        mixes: bool = True,
    ) -> None:
        """Put records of a request into rounds that are sent with the next `flush`.

        Args:
            request: gets one part per round; keys of groups with too few reachable owners fail.
            groups: indices of the request's keys by group of partitions. Each of these keys has a
                record.
            records: by index of the key.
            kind: of the records.
            origin: an `Origin`.
            begun: whether some owner may have taken the records before, so that no key can be
                refused any more.
            mixes: whether keys with different owners may share a round.

        A set fails if too few owners have room for it. A delete may be accepted where a set is
        refused, so the two never share a round.
        """
        context = self._context
        ends = context.memory_limit is not None and request.op == DELETE
        request.size_bytes = request.size_bytes or sum(map(len, filter(None, records)))
        found = self._admitted(request, groups, records, begun=begun)
        alike = kind, ends, origin, reserved_prefix(request.keys[0])
        for route, indices, is_mixed in (
            mixed(found) if mixes else [(*each, False) for each in found]
        ):
            need, joint = route.needed[request.level], route.joints[request.level]
            slot = ((mixes and route.mixes) or (route.owners, route.warming), need, joint, alike)
            for some, size in pieces(
                indices, request.keys, records, context.settings.round_bytes_max
            ):
                round_ = self._rounds.gathering(WriteRound, slot, size)
                if round_ is None:
                    round_ = WriteRound(context.new_id(), route.owners, need, kind, origin, True)
                    round_.joint = joint
                    self._rounds.gather(slot, round_)
                round_.is_mixed |= is_mixed or route.owners != round_.owners
                round_.join(request, some, size)
                some_of = records if len(some) == len(records) else [records[at] for at in some]
                round_.records += some_of  # type: ignore[arg-type]  # none of these is None

    def admit_to_ask(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]]
    ) -> Mapping[int, Sequence[int]]:
        """The keys of a write that may ask first; others fail for lack of room.

        A node that evicts decides now. If peers take the room meanwhile, the write waits for more.
        """
        if not self._evicts:
            return groups
        found = self._admitted(request, groups, request.unsent, begun=False)
        admitted = sorted(index for _, indices in found for index in indices)
        return self._context.routes.groups_among(request.keys, admitted) if admitted else {}

    def write_final(self, request: PendingRequest, indices: Sequence[int]) -> None:
        """Write keys that have asked first: the clock has observed the stamps of other owners."""
        context = self._context
        copies = RecordTable.get_many(context.table, [request.keys[at] for at in indices])
        held = list(filter(None, copies))
        kind = WriteKind.GUESS if held and self._is_skewed(held) else WriteKind.FINAL
        pack = final_stamp if kind is WriteKind.FINAL else stamp
        records = self._stamped(request, {at: request.unsent[at] for at in indices}, pack)
        self._submit_some(request, records, kind, Origin.CLIENT, begun=self._evicts)

    def recount(self, request: PendingRequest, index: int, guess: bytes) -> None:
        """Let the owners decide a guess that a register has replaced; see `WriteKind.RECOUNT`."""
        reach(Rare.GUESS_RECOUNTED)
        self._submit_some(request, {index: guess}, WriteKind.RECOUNT, Origin.CLIENT, mixes=False)

    @property
    def _evicts(self) -> bool:
        return self._context.memory_limit is not None and self._context.memory_limit.evicts

    def _stamped(
        self,
        request: PendingRequest,
        records: Mapping[int, bytes],
        pack: Callable[[int, BootId], Stamp],
    ) -> dict[int, bytes]:
        """Give records of a request, by index, a stamp above all that this node has seen."""
        context = self._context
        above = pack(context.clock.tick(context.wall_ms), context.settings.boot)
        request.restamp(list(records), above)
        return {index: above + record[STAMP_BYTES:] for index, record in records.items()}

    def _submit_some(
        self,
        request: PendingRequest,
        records: Mapping[int, bytes],
        kind: WriteKind,
        origin: int,
        *,
        begun: bool = True,
        mixes: bool = True,
    ) -> None:
        groups = self._context.routes.groups_among(request.keys, sorted(records))
        column = list(map(records.get, range(len(request.keys))))
        self.submit(request, groups, column, kind, origin, begun=begun, mixes=mixes)

    def _admitted(
        self,
        request: PendingRequest,
        groups: Mapping[int, Sequence[int]],
        records: Sequence[bytes | None],
        *,
        begun: bool,
    ) -> list[tuple[Route, Sequence[int]]]:
        """Fail the keys that cannot be written now; returns the others with their routes."""
        context, found = self._context, list[tuple[Route, Sequence[int]]]()
        for group, wanted in groups.items():
            route, indices = context.routes.route(group), wanted
            if context.is_disk_stuck:
                route = context.route_for(request.keys[0], route)
            if not route.serves[request.level] and not begun:
                request.asked, request.answered = len(route.owners), 0
                text = why_unavailable(request, route.needed[request.level], route)
                request.fail(wanted, FailureCode.UNAVAILABLE, text)
                continue
            if context.memory_limit is not None and route.local and request.op == SET and not begun:
                indices = with_room(context.memory_limit, request, wanted, records)
                if len(indices) < len(wanted):
                    left = {at: records[at] or b"" for at in sorted({*wanted} - {*indices})}
                    write = partial(self._write_elsewhere, request, left)
                    self._seek_room(request, route, [*left], sum(map(len, left.values())), write)
            if indices:
                found.append((route, indices))
        return found

    def _write_elsewhere(self, request: PendingRequest, records: Mapping[int, bytes]) -> None:
        """Write records for which other owners have room. These have also told their stamps."""
        final = self._stamped(request, records, final_stamp)
        self._submit_some(request, final, WriteKind.FINAL, Origin.CLIENT)

    def push(
        self,
        owners: tuple[NodeId, ...],
        keys: list[bytes],
        records: list[bytes],
        deadline: float,
        *,
        need: int = 0,
        origin: Origin = Origin.REPAIR,
        acked: Iterable[QuorumAnswer[Any]] = (),
        tells_missed: bool = False,
        parts: Sequence[RequestPart] = (),
        joint: JointQuorum | None = None,
        left_out: Mapping[NodeId, int] | None = None,
    ) -> int:
        """Send owners existing records, or markers that evict their keys, at once. Stamps are kept.

        Args:
            owners: the owners of the keys, or a single one of them. The ack of a single owner
                counts even if it is recovering its copy.
            keys: about as many as a request may name.
            records: one for each key.
            deadline: seconds on the node's clock.
            need: number of acks that `parts` wait for.
            origin: why the records are sent.
            acked: earlier answers of the owners that have the records already.
            tells_missed: whether owners that have not acked in the end are reported.
            parts: parts of requests that wait for this round. They are counted as open already.
            joint: the joint quorum that is needed while the owners change; None at other times.
            left_out: owners whose acks do not count yet; see `release_0_2`.

        Returns:
            The id of the round.
        """
        kind = WriteKind.READ if origin == Origin.WRITE_BACK else WriteKind.COPY
        round_ = WriteRound(
            self._context.new_id(), owners, need, kind, origin, tells_missed, records,
            keys=keys, parts=list(parts), size_bytes=size_of(keys, records), deadline=deadline,
            done=not need, joint=joint, left_out=left_out,
        )  # fmt: skip
        for each in acked:
            round_.answers.add(each._replace(content=ACK))
        if left_out:
            round_.early_at = self._context.now + max(left_out.values()) / 1000
        self.start(round_)
        return round_.round_id

    def start(self, round_: WriteRound) -> None:
        """Send a round to the other owners, apply it to the local copy, and count the result."""
        context = self._context
        context.counters.rounds += 1
        if round_.is_mixed:
            round_.spread(context.routes.owners_of(round_.keys))
        if round_.shares is not None:
            round_.early_at = context.now + TOGETHER_S
        self._rounds.open(round_)
        if len(round_.keys) >= LARGE_KEYS:
            self._send(round_)
            self.unapplied.append(round_)
            return
        own = self._apply(round_)
        if own is not None and own.content.higher and self._hand_over_registers(round_, own):
            return
        self._send(round_)
        if own is not None:
            self._count(round_, own)

    def _send(self, round_: WriteRound) -> None:
        context = self._context
        others = context.routes.reached(round_.owners)
        if round_.answers:
            others = list(filter(round_.awaits, others))
        if not others:
            return
        quickest = self._enough_of(round_, others)
        if not quickest:
            self._rounds.send(round_, others)
            return
        message = round_.message()
        for node in others:
            if node in quickest:
                context.send((node,), message)
            else:
                context.hold(node, message)

    def _enough_of(self, round_: WriteRound, others: Sequence[NodeId]) -> Sequence[NodeId]:
        """The owners that are to get a round at once; empty if all are."""
        if (
            round_.origin != Origin.CLIENT
            or round_.kind is not WriteKind.GUESS
            or round_.shares is not None
            or round_.joint is not None
            or not 1 < round_.need <= len(others) == len(round_.owners) - 1
            or len(round_.keys) > SMALL_KEYS_MAX
            or round_.size_bytes > SMALL_BYTES_MAX
            or _asks_for_room(round_)
        ):
            return ()
        race, now, before = self._race, self._context.now, self._small_at
        self._small_at = now
        if race is None or now > min(before + HELD_S, race.opened_at + RACE_S):
            self._race, self._quickest = round_, ()
        elif race.owners == round_.owners:
            return self._quickest
        return ()

    def apply_large(self) -> None:
        """Apply to the local copy the large rounds that were sent."""
        unapplied, self.unapplied = self.unapplied, []
        for round_ in unapplied:
            self._apply_own(round_)

    def unapplied_growth(self) -> int:
        """By how many bytes `apply_large` will make the local copies larger."""
        own, growth = self._context.settings.node_id, self._context.table.growth
        return sum(
            growth(each.share(own, each.keys), each.share(own, each.records))
            for each in self.unapplied
            if own in each.owners
        )

    def _apply_own(self, round_: WriteRound) -> None:
        if (own := self._apply(round_)) is not None:
            self._count(round_, own)

    def _apply(self, round_: WriteRound) -> QuorumAnswer[Refusals] | None:
        """Apply a round to the local copy; returns its answer, None if it does not take it."""
        context = self._context
        own = context.settings.node_id
        if own not in round_.owners or (round_.answers and not round_.awaits(own)):
            return None
        keys, records = round_.share(own, round_.keys), round_.share(own, round_.records)
        origin, memory_limit = round_.origin, context.memory_limit
        if context.routes.closed and context.routes.is_closed(keys):
            return None
        if memory_limit is not None and not memory_limit.has_room_for(keys, records, origin):
            round_.refused[own] = FailureCode.FULL  # the other owners may be enough
            context.calm.note_refusal(own, context.now)
            return None
        if origin != Origin.CLIENT:
            context.registers.check_replaced(keys, records)
        refused = ACK
        if round_.kind is WriteKind.RECOUNT:
            higher = context.promises.recount(keys, records)
        else:
            higher = context.promises.apply(keys, records, origin)
        if higher:
            higher, forgotten = context.table.overwritten.refused_among(keys, records, higher)
            refused = Refusals(dict(round_.located(own, higher) or ()), forgotten)
        return QuorumAnswer(own, context.settings.boot, context.own_uncounted(keys), refused)

    def _hand_over_registers(self, round_: WriteRound, own: QuorumAnswer[Refusals]) -> bool:
        """Hand the registers among a client's writes over before anything is sent.

        Returns:
            Whether there were any. Then the other keys continue in a new round.
        """
        registers = [position for position, held in own.content.higher.items() if is_ballot(held)]
        if not registers or round_.origin != Origin.CLIENT:
            return False
        round_.move(registers)
        self._leave_to_registers(round_, registers, was_sent=False)
        self._continue(round_, filter(round_.is_open_at, range(len(round_.keys))))
        self._rounds.close(round_)
        self._settle(round_)
        return True

    # ------------------------------------------------------------------ answers

    def on_answer(self, round_: WriteRound, sender: NodeId, reply: NodeReply) -> bool:
        """Count the answer of an owner; False if it is invalid."""
        if not isinstance(reply, ReplicaWriteReply):
            return False
        context, refused = self._context, ACK
        if reply.higher:
            higher = round_.blocked(sender, reply.higher)
            if higher is None:
                return False
            forgotten = reply.forgotten or context.old_peers.forgotten(reply.boot, context.wall_ms)
            refused = Refusals(higher, forgotten)
        uncounted = reply.warming
        if uncounted and round_.kind is WriteKind.COPY and len(round_.owners) == 1:
            uncounted = 0  # see `push`
        self._count(round_, QuorumAnswer(sender, reply.boot, uncounted, refused))
        return True

    def refused(self, round_: WriteRound) -> None:
        """End a round that cannot succeed after this refusal; otherwise it is resent."""
        self._context.send_held()
        is_delivery = _is_delivery(round_)
        if is_delivery and (code := round_.refused[round_.owners[0]]) in _FOR_GOOD:
            self._fail_delivery(round_, FailureCode(code), "refuses it for good")
        elif round_.is_full and is_delivery:
            self._fail_delivery(round_, FailureCode.FULL, "has no memory left for it")
        elif _asks_for_room(round_) and FailureCode.FULL in round_.refused.values():
            full = min(node for node, code in round_.refused.items() if code == FailureCode.FULL)
            self._fail(round_, FailureCode.FULL, f"{full} has reached its --memory-max")
        elif round_.is_full and not self._evicts:  # else the owners make room
            self._settle(round_, self._time_out)
            self._end(round_)
        elif round_.is_late and not round_.done:
            self._answer_complete(round_)

    def _count(self, round_: WriteRound, answer: QuorumAnswer[Refusals]) -> None:
        context, higher = self._context, answer.content.higher
        if higher or answer.uncounted:
            context.send_held()
        if higher and self._is_skewed(list(higher.values())):
            round_.refused[answer.node] = FailureCode.CLOCK_SKEW
            self.refused(round_)
            return
        if round_.left_out and answer.node in round_.left_out and not round_.done:
            return
        if answer.uncounted:
            reach(Rare.ACK_WITHOUT_VOTE)
            context.counters.acks_warming += not counts(answer.node, answer.uncounted, round_.joint)
        if higher and round_.kind is not WriteKind.COPY and round_.is_partial:
            self._propose_late_writes(round_, higher)
        was_done = round_.done
        if leaving := round_.take(answer):
            self._leave_to_registers(round_, leaving.get(WriteVerdict.REGISTER, ()))
            self._read_again(round_, leaving.get(WriteVerdict.REREAD, ()))
            for request, records in self._tried(
                round_, leaving.get(WriteVerdict.RESTAMP, ())
            ).items():
                reach(Rare.GUESS_RESTAMPED)
                context.counters.restamps += len(records)
                final = self._stamped(request, records, final_stamp)
                self._submit_some(request, final, WriteKind.FINAL, Origin.CLIENT)
        if round_.done:
            self._go_on_done(round_, was_done=was_done)
        elif round_.is_late or (round_.contested and round_.shares is None):
            self._answer_complete(round_)  # keys that wait for one more owner delay no others

    def release(self, round_: WriteRound, positions: Sequence[int]) -> None:
        """Stop waiting for open keys of a round that are done in another way."""
        round_.move(positions)
        self._answer_complete(round_)

    def _go_on_done(self, round_: WriteRound, *, was_done: bool) -> None:
        """Answer the requests of a round that is done, and end it once no straggler is left."""
        if _asks_for_room(round_):
            if round_.attempt or self._is_hopeless(round_):
                self._settle(round_)
                self._rounds.close(round_)
            return
        if not was_done:
            if round_ is self._race and len(round_.answers) >= round_.need:
                self._quickest = tuple(round_.answers)
            self._settle(round_)
            self._tell_early(round_)
        if round_.is_over:
            self._end(round_)
        elif not was_done:
            self._deliver(round_)

    def _answer_complete(self, round_: WriteRound) -> None:
        """Answer the requests of an open round whose own keys are done.

        An owner refuses its whole share of a mixed round, even if only one key is the cause. So the
        keys that need such an owner continue in rounds by owners.
        """
        waiting = round_.complete_some()
        refusing = round_.refused.keys() - round_.answers.keys()
        if refusing and round_.shares is not None:
            reach(Rare.SHARE_REFUSED)
            apart = [at for at in sorted(waiting) if not refusing.isdisjoint(round_.owners_at(at))]
            self._continue(round_, apart, mixes=False)
            round_.move(apart)
            waiting.difference_update(apart)
        if not waiting:
            round_.done = True
            self._go_on_done(round_, was_done=False)
            return
        if _asks_for_room(round_) and not round_.is_late:
            return
        parts = [part for part in round_.parts if waiting.isdisjoint(part.positions)]
        self._settle(round_, parts=parts)
        self._tell_early(round_)

    def _tell_early(self, round_: WriteRound) -> None:
        """Report the written keys of requests that still wait for others, to those who want it."""
        for part in round_.parts:
            request = part.request
            if request.open_parts and request.session_id in self._context.early_sessions:
                stamps = [
                    (index, stamp_of(round_.records[at]))
                    for at, index in enumerate(part.indices, part.start)
                    if round_.is_done_at(at)
                ]
                if stamps and request.op == SET:
                    early = EarlyWriteReply(request.request_id, b"", stamps, [], 0, 0)
                    self._context.answer(request.session_id, early)

    def _deliver(self, round_: WriteRound) -> None:
        """Keep a completed round open for its stragglers, within limits."""
        if self._is_hopeless(round_):
            self._drop_round(round_)
            return
        self._delivery[round_.round_id] = round_
        self._delivery_bytes += round_.size_bytes
        while len(self._delivery) > DELIVERY_MAX or self._delivery_bytes > DELIVERY_BYTES_MAX:
            self._drop_round(next(iter(self._delivery.values())))

    def _is_hopeless(self, round_: WriteRound) -> bool:
        """Whether every reachable owner has the records already."""
        return all(map(round_.answers.__contains__, self._context.routes.reached(round_.owners)))

    def _drop_round(self, round_: WriteRound) -> None:
        self._context.counters.rounds_let_go += 1
        self._end(round_)

    def _is_skewed(self, stamps: Sequence[bytes]) -> bool:
        """Let the clock observe the stamps of an owner; True if one is too far ahead for that."""
        context = self._context
        is_skewed = context.clock.observe(highest_reading(stamps), context.wall_ms) is not None
        context.counters.stamps_skewed += is_skewed
        return is_skewed

    # ------------------------------------------------------------------ keys that move

    def _propose_late_writes(self, round_: WriteRound, higher: Mapping[int, Stamp]) -> None:
        """Take writes at ONE that are answered already into the registers that they meet."""
        for position, held in higher.items():
            if is_ballot(held) and round_.is_done_at(position):
                reach(Rare.REGISTER_MET_LATE)
                round_.completed.discard(position)
                round_.moved.add(position)
                key, op = round_.keys[position], locate(round_, position)[0].request.op
                self._context.registers.propose_late_write(key, round_.records[position], op)

    def _read_again(self, round_: WriteRound, positions: Iterable[int]) -> None:
        for position in positions:
            part, index = locate(round_, position)
            if part.open:
                reach(Rare.READ_AGAIN)
                self._context.counters.rereads += 1
                told = round_.answers.values()
                part.request.refusers = tuple(a.node for a in told if position in a.content.higher)
                self.read_again(part.request, index)

    def _leave_to_registers(
        self, round_: WriteRound, positions: Iterable[int], *, was_sent: bool = True
    ) -> None:
        """Continue keys at level LINEARIZABLE, with the stamps that some owner may have taken."""
        for position in positions:
            part, index = locate(round_, position)
            if part.open:
                record = round_.records[position]
                tried = [*(part.request.earlier or {}).get(index, ())]
                if tried or was_sent:
                    tried.append(stamp_of(record))  # it shows that the others were given up
                    reach(Rare.REGISTER_MET)
                self._context.registers.continue_as_register(part.request, index, record, tried)

    def _continue(
        self, round_: WriteRound, positions: Iterable[int], *, mixes: bool = True
    ) -> None:
        """Put keys into new rounds, under the same stamps."""
        by_kind: dict[WriteKind, list[int]] = {}
        for position in positions:
            by_kind.setdefault(round_.kind_at(position), []).append(position)
        self._read_again(round_, by_kind.pop(WriteKind.READ, ()))
        for kind, some in by_kind.items():
            for request, records in self._tried(round_, some).items():
                self._submit_some(request, records, kind, round_.origin, mixes=mixes)

    def _tried(
        self, round_: WriteRound, positions: Iterable[int]
    ) -> dict[PendingRequest, dict[int, bytes]]:
        """Note that owners may have stored some records; returns them by open request and index."""
        found: dict[PendingRequest, dict[int, bytes]] = {}
        for position in positions:
            (part, index), record = locate(round_, position), round_.records[position]
            if part.open:
                part.request.tried(index, stamp_of(record))
                found.setdefault(part.request, {})[index] = record
            else:
                self._context.effects.doubtful.append(round_.keys[position])
        return found

    # ------------------------------------------------------------------ time and peers

    def _time_out(self, round_: WriteRound, part: RequestPart) -> None:
        request = part.request
        late = [at for at in part.positions if not (at in round_.moved or at in round_.completed)]
        if not late:
            return
        text = why_late(round_, request, late[0])
        is_guess = round_.kind in (WriteKind.GUESS, WriteKind.RECOUNT)
        if is_guess and not round_.contested.isdisjoint(late):
            awaited = [node for node in round_.owners_at(late[0]) if round_.awaits(node)]
            refused = {node: round_.refused[node] for node in awaited if node in round_.refused}
            text = (
                f"{request.op} at {request.level_name}: another client wrote the key at the same "
                "moment, and it is not known which write was first"
                f"{unanswered(awaited, refused)}"
            )
        text += "; it may or may not have taken effect: read it back or do it again"
        request.fail([part.indices[at - part.start] for at in late], FailureCode.TIMEOUT, text)

    def expire(self, round_: WriteRound) -> None:
        """Fail the keys of due requests that lack acks; see `RequestHandler`."""
        if round_.shares is not None and not round_.done:
            round_.complete_some()
        super().expire(round_)

    def _end(self, round_: WriteRound) -> None:
        """Close a round, and report which owners missed it or, if it is not complete, its keys."""
        self._rounds.close(round_)
        if self._delivery.pop(round_.round_id, None) is not None:
            self._delivery_bytes -= round_.size_bytes
        if not round_.tells_missed or round_.is_over:
            return
        if not round_.done:
            over = round_.moved | round_.completed
            doubtful = [key for position, key in enumerate(round_.keys) if position not in over]
            self._context.effects.doubtful.extend(doubtful)
        self._tell_missed(round_)

    def _tell_missed(self, round_: WriteRound) -> None:
        keys, records = round_.keys, round_.records
        for node in round_.owners if round_.tells_missed else ():
            if node not in round_.answers and (some := round_.done_at(node)):
                self._context.missed(
                    node,
                    [keys[at] for at in some],
                    [records[at] for at in some],
                    round_.chains(some),
                )

    def _fail_delivery(self, round_: WriteRound, code: FailureCode, text: str) -> None:
        self._fail(round_, code, f"{round_.owners[0]} {text}")

    def _fail(self, round_: WriteRound, code: FailureCode, text: str) -> None:
        self._rounds.close(round_)
        self._settle(round_, lambda _, part: part.request.fail(part.indices, code, text))

    def peer_down(self, node: NodeId) -> None:
        """Stop waiting for an unreachable peer in completed rounds, and fail deliveries to it."""
        for round_ in list(filter(self._is_hopeless, self._delivery.values())):
            self._drop_round(round_)
        for round_ in self._rounds.of(WriteRound):
            if round_.owners == (node,) and _is_delivery(round_):
                text = "cannot be reached any more: deliver again later"
                self._fail_delivery(round_, FailureCode.UNAVAILABLE, text)

    def repeat(self, round_: WriteRound) -> None:
        """Resend a round, and apply it to the local copy again if that did not take it before.

        The local copy may have been closed for writes (see `Routes.closed`).
        """
        if round_.done and _asks_for_room(round_):
            self._go_on_done(round_, was_done=True)
            return
        if round_.kind is WriteKind.RECOUNT and round_.contested and self._is_hopeless(round_):
            round_.complete_some()
            self._settle(round_, self._time_out)
            self._end(round_)
            return
        super().repeat(round_)
        self._apply_own(round_)
        if round_.contested:
            self.on_undecided(round_)

    def early(self, round_: WriteRound) -> None:
        """Stop waiting: for all keys of a mixed round, or to ask owners that were left out."""
        left_out, round_.left_out = round_.left_out, None
        round_.early_at, round_.is_late = inf, True
        if round_.done:
            return
        if left_out:
            self._rounds.ask_again(round_, self._context.routes.reached(left_out))
            self._apply_own(round_)
        else:
            self._answer_complete(round_)

    def restart(self, round_: WriteRound) -> None:
        """Send unfinished writes to the owners in the new ring, with the same stamps.

        A delivery to one peer fails, so that its sender can begin it again. Any other round that no
        request waits for ends, and reports the owners that may lack it.
        """
        if _is_delivery(round_):
            text = "may own it no more, as the ring has changed: deliver again"
            self._fail_delivery(round_, FailureCode.UNAVAILABLE, text)
        elif any(part.open for part in round_.parts):
            reach(Rare.WRITE_IN_NEW_RING)
            self._continue(round_, sorted(round_.complete_some()))
            self._settle(round_)
            self._rounds.close(round_)
            self._tell_missed(round_)
        else:
            self._end(round_)

    def own_copies_opened(self) -> None:
        """Apply the rounds that found the local copy closed for writes."""
        for round_ in self._rounds.of(WriteRound):
            if round_.round_id in self._rounds and round_ not in self.unapplied:
                self._apply_own(round_)

    def recovered(self, node: NodeId) -> None:
        """Ask a peer again that may have recovered its copies: its ack may count now."""
        for round_ in self._rounds.of(WriteRound):
            if node in round_.answers and round_.awaits(node):
                del round_.answers[node]  # so further news causes no resend before its answer
                self._rounds.ask_again(round_, (node,))


def _asks_for_room(round_: WriteRound) -> bool:
    return round_.keys[0].startswith(ROOM_PREFIX) and round_.origin == Origin.CLIENT


def _is_delivery(round_: WriteRound) -> bool:
    """Whether a round is a background delivery; a client's round to a single owner looks alike."""
    return bool(round_.parts) and round_.parts[0].request.op == DELIVER
