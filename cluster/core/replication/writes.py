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

See `quorum` for how acks count, and docs/protocol/reads-and-writes.md for why.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf
from types import MappingProxyType
from typing import Final

from cluster.core.messages.operations import EarlyWriteReply, FailureCode, Origin, ReplicaWriteReply
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.routes import Route, mixed
from cluster.core.owners.skipped_owners import DECIDES_S
from cluster.core.rare_branches import Rare, reach
from cluster.core.replication.admission import why_unavailable, with_room
from cluster.core.replication.context import (
    HELD_S,
    CoordinatorContext,
    NodeReply,
    pieces,
    size_of,
)
from cluster.core.replication.quorum import WriteRound, locate
from cluster.core.replication.request import DELETE, DELIVER, SET, PendingRequest, RequestPart
from cluster.core.replication.rounds import RequestHandler, Rounds, refusals, why_late
from cluster.core.replication.shares import TOGETHER_S
from cluster.core.reserved_keys import ROOM_PREFIX, reserved_prefix
from cluster.core.storage.clock import (
    STAMP_BYTES,
    boot_of,
    highest_reading,
    hlc_of,
    is_ballot,
    stamp,
)
from cluster.core.storage.overwritten import KEPT_S
from cluster.core.storage.record import stamp_of
from cluster.core.values import COUNTER_BITS, BootId, NodeId, Stamp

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
        self, context: CoordinatorContext, rounds: Rounds, settled: Callable[[PendingRequest], None]
    ) -> None:
        super().__init__(context, rounds, settled)
        rounds.handle(WriteRound, self)
        self.read_again: Callable[[PendingRequest, int], None]
        """Reads a key of a request again: newer writes have replaced the record that it found."""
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
        *,
        fixed: bool = False,
        begun: bool = False,
        origin: int | None = None,
    ) -> None:
        """Put records of a request into rounds that are sent with the next `flush`.

        Args:
            request: gets one part per round; keys of groups with too few reachable owners fail.
            groups: indices of the request's keys by group of partitions. Each of these keys has a
                record.
            records: by index of the key.
            fixed: whether the records keep their stamps (touch).
            begun: whether some owner may have taken the records before, so that no key can be
                refused any more.
            origin: an `Origin`; None: `WRITE_BACK` for fixed records, else `CLIENT`.

        A set fails if the local copy has no room for it. A delete may be accepted where a set is
        refused, so the two never share a round.
        """
        context = self._context
        ends = context.memory_limit is not None and request.op == DELETE
        if origin is None:
            origin = Origin.WRITE_BACK if fixed else Origin.CLIENT
        found = self._admitted(request, groups, records, begun=begun)
        kind = fixed, ends, origin, reserved_prefix(request.keys[0])
        for route, indices, is_mixed in mixed(found):
            need, joint = route.needed[request.level], route.joints[request.level]
            slot = (route.mixes or (route.owners, route.warming), need, joint, kind)
            for some, size in pieces(
                indices, request.keys, records, context.settings.round_bytes_max
            ):
                round_ = self._rounds.gathering(WriteRound, slot, size)
                if round_ is None:
                    round_ = WriteRound(context.new_id(), route.owners, need, fixed, origin, True)
                    # Owners must not note such a record as held if they have a newer one.
                    round_.may_reread = origin == Origin.WRITE_BACK
                    if joint is not None:
                        round_.joint, round_.late = joint, frozenset(route.warming)
                    self._rounds.gather(slot, round_)
                if begun:
                    round_.sent = route.owners
                round_.is_mixed |= is_mixed or route.owners != round_.owners
                round_.own_votes = route.votes
                round_.join(request, some, size)
                some_of = records if len(some) == len(records) else [records[at] for at in some]
                round_.records += some_of  # type: ignore[arg-type]  # none of these is None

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
                indices = with_room(context, request, wanted, records)
            if indices:
                found.append((route, indices))
        return found

    def push(
        self,
        owners: tuple[NodeId, ...],
        keys: list[bytes],
        records: list[bytes],
        deadline: float,
        *,
        need: int = 0,
        origin: Origin = Origin.REPAIR,
        acked: Mapping[NodeId, BootId] = MappingProxyType({}),
        own_votes: bool = True,
        tells_missed: bool = False,
        parts: Sequence[RequestPart] = (),
        joint: JointQuorum | None = None,
        late: frozenset[NodeId] = frozenset(),
        left_out: Sequence[tuple[NodeId, int]] = (),
        may_reread: bool = False,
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
            acked: owners that have the records already, with the boot of each.
            own_votes: whether the local copy votes.
            tells_missed: whether owners that have not acked in the end are reported.
            parts: parts of requests that wait for this round. They are counted as open already.
            joint: the joint quorum that is needed while the owners change; None at other times.
            late: owners with incomplete copies, which count among the target owners only.
            left_out: owners whose acks do not count, as `skipped_owners` describes.
            may_reread: whether the read begins again if the records of its write-back are refused.

        Returns:
            The id of the round.
        """
        round_ = WriteRound(
            self._context.new_id(), owners, need, True, origin, tells_missed, records, dict(acked),
            keys=keys, parts=list(parts), size_bytes=size_of(keys, records), deadline=deadline,
            own_votes=own_votes, counts_warming=len(owners) == 1, done=not need,
            joint=joint, late=late, left_out=left_out,
            uncounted=frozenset(node for node, _ in left_out), may_reread=may_reread,
        )  # fmt: skip
        if left_out:
            round_.early_at = self._context.now + max(left_ms for _, left_ms in left_out) / 1000
        self.start(round_)
        return round_.round_id

    def start(self, round_: WriteRound) -> None:
        """Send a round to the other owners, apply it to the local copy, and count the result."""
        context = self._context
        context.counters.rounds += 1
        if round_.is_mixed:
            round_.spread(context.routes.owners_of(round_.keys))
            round_.sent = round_.sent and round_.owners
        if round_.shares is not None:
            round_.early_at = context.now + TOGETHER_S
        if not round_.delivered:
            self._rounds.open(round_)
        if len(round_.keys) >= LARGE_KEYS:
            self._send(round_)
            self.unapplied.append(round_)
            return
        higher = self._apply(round_)
        if higher and not round_.fixed and self._hand_over_registers(round_, higher):
            return
        self._send(round_)
        if higher is not None:
            self._count_own(round_, higher)

    def _send(self, round_: WriteRound) -> None:
        context = self._context
        others = context.routes.reached(round_.owners)
        if round_.origin == Origin.CLIENT and (left_out := context.routes.left_out(round_.owners)):
            round_.left_out = left_out
            context.left_out.note(left_out, context.now)
        if round_.acked:
            others = [node for node in others if node not in round_.acked]
        if not others:
            return
        quickest = self._enough_of(round_, others)
        round_.sent = (*round_.sent, *others)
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
            or round_.sent
            or round_.shares is not None
            or round_.joint is not None
            or round_.left_out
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
        higher = self._apply(round_)
        if higher is not None:
            self._count_own(round_, higher)

    def _apply(self, round_: WriteRound) -> Sequence[tuple[int, Stamp]] | None:
        """Apply a round to the local copy.

        Returns:
            The positions that a higher stamp or ballot blocks, with that stamp. None if the local
            copy does not take the round.
        """
        context = self._context
        own = context.settings.node_id
        if own not in round_.owners or own in round_.acked:
            return None
        keys, records = round_.share(own, round_.keys), round_.share(own, round_.records)
        origin, memory_limit = round_.origin, context.memory_limit
        if context.routes.closed and context.routes.is_closed(keys):
            return None
        if memory_limit is not None and not memory_limit.has_room_for(keys, records, origin):
            round_.refused[own] = FailureCode.FULL  # the other owners may be enough
            return None
        if round_.fixed:
            context.registers.check_replaced(keys, records)
        higher = context.promises.apply(keys, records, origin)
        overwritten, may_reread = context.table.overwritten, round_.may_reread
        higher = overwritten.refused_among(keys, records, higher, origin, may_reread=may_reread)
        return higher and round_.located(own, higher)

    def _count_own(self, round_: WriteRound, higher: Sequence[tuple[int, Stamp]]) -> None:
        own, boot = self._context.settings.node_id, self._context.settings.boot
        if (not round_.own_votes or own in round_.late) and own in round_.current_owners:
            self._context.note_ack_without_vote(round_.share(own, round_.keys))
        self._count(round_, own, boot, higher, votes=round_.own_votes)

    def _hand_over_registers(self, round_: WriteRound, higher: Sequence[tuple[int, Stamp]]) -> bool:
        """Hand registers over to their own level before anything is sent.

        The other keys continue in a round of their own.

        Returns:
            Whether there were registers, so that this round is closed.
        """
        registers = {position for position, held in higher if is_ballot(held)}
        if not registers:
            return False
        rest = [position for position in range(len(round_.keys)) if position not in registers]
        self._leave_to_registers(round_, sorted(registers), was_sent=bool(round_.sent))
        self._open_round(
            round_, rest, [round_.records[position] for position in rest], sent=round_.sent
        )
        self._rounds.close(round_)
        self._settle(round_)
        return True

    # ------------------------------------------------------------------ answers

    def on_answer(self, round_: WriteRound, sender: NodeId, reply: NodeReply) -> bool:
        """Count the ack of an owner, and restamp the keys of which it holds newer records."""
        if not isinstance(reply, ReplicaWriteReply):
            return False
        higher = reply.higher and round_.located(sender, reply.higher)
        if higher is None:
            return False
        votes = True
        if reply.warming or round_.late:
            if sender in round_.late and not (reply.warming or round_.done):
                round_.acked.pop(sender, None)  # its first answer with a vote: refusals count
            votes = round_.counts(sender, reply.warming) or round_.counts_warming
        self._count(round_, sender, reply.boot, higher, votes=votes)
        return True

    def refused(self, round_: WriteRound) -> None:
        """End a round that cannot succeed after this refusal; otherwise it is resent."""
        self._context.send_held()
        memory_limit, is_delivery = self._context.memory_limit, _is_delivery(round_)
        if is_delivery and (code := round_.refused[round_.owners[0]]) in _FOR_GOOD:
            self._fail_delivery(round_, FailureCode(code), "refuses it for good")
        elif round_.is_full and is_delivery:
            self._fail_delivery(round_, FailureCode.FULL, "has no memory left for it")
        elif _asks_for_room(round_) and FailureCode.FULL in round_.refused.values():
            full = min(node for node, code in round_.refused.items() if code == FailureCode.FULL)
            self._fail(round_, FailureCode.FULL, f"{full} has reached its --memory-max")
        elif round_.is_full and (
            memory_limit is None or not memory_limit.evicts
        ):  # else the owners make room
            self._settle(round_, self._time_out)
            self._end(round_)
        elif round_.is_late and not round_.done:
            self._answer_complete(round_)

    def _count(
        self,
        round_: WriteRound,
        node: NodeId,
        boot: BootId,
        higher: Sequence[tuple[int, bytes]],
        *,
        votes: bool,
    ) -> None:
        if higher or not votes:
            self._context.send_held()
        if higher and self._is_skewed(higher):
            round_.skewed = (*round_.skewed, node) if round_.shares else ()
            if round_.is_late and not round_.done:
                self._answer_complete(round_)
            return
        was_done = round_.done
        if not votes or node in round_.uncounted:
            self._count_without_vote(round_, node, boot, higher, votes=votes)
        elif higher:
            self._count_behind(round_, node, boot, higher)
        else:
            round_.ack(node, boot)
        if round_.is_refused and not round_.done:
            self._decide(round_, node)
        if round_.done:
            self._go_on_done(round_, was_done=was_done)
        elif round_.is_late:
            self._answer_complete(round_)

    def _count_without_vote(
        self,
        round_: WriteRound,
        node: NodeId,
        boot: BootId,
        higher: Sequence[tuple[int, bytes]],
        *,
        votes: bool,
    ) -> None:
        """Take the answer of an owner that recovers, or that `votes` but was left out."""
        if votes and higher:  # a refusal is heard when it counts
            return
        self._context.counters.acks_warming += not votes
        round_.ack_without_vote(node, boot)
        if higher:
            round_.refusals_without_vote[node] = {
                at
                for at, held in higher
                if not is_ballot(held)
                and self._is_sure(round_.keys[at], round_.records[at], node, boot)
            }

    def _go_on_done(self, round_: WriteRound, *, was_done: bool) -> None:
        """Answer the requests of a round that is done, and end it once no straggler is left."""
        if _asks_for_room(round_):
            if round_.attempt or self._is_hopeless(round_):
                self._settle(round_)
                self._rounds.close(round_)
            return
        if not was_done:
            if round_ is self._race and len(round_.acked) >= round_.need:
                self._quickest = tuple(round_.acked)
            self._settle(round_)
            self._tell_early(round_)
        if round_.delivered or len(round_.moved) == len(round_.keys):
            self._end(round_)
        elif not was_done:
            self._deliver(round_)

    def _answer_complete(self, round_: WriteRound) -> None:
        """Answer the requests of a late mixed round whose own keys have enough acks.

        An owner refuses its whole share, even if only one key is the cause. So the other keys that
        need such an owner continue in rounds by owners.
        """
        waiting = round_.complete_some()
        refusing = {*round_.refused, *round_.skewed}.difference(round_.acked)
        apart: dict[tuple[NodeId, ...], list[int]] = {}
        for position in sorted(waiting) if refusing else ():
            if not refusing.isdisjoint(round_.owners_at(position)):
                apart.setdefault(round_.owners_at(position), []).append(position)
        for positions in apart.values():
            round_.moved.update(positions)
            waiting.difference_update(positions)
            self._continue(round_, positions)
        if not waiting:
            round_.done = True
            self._go_on_done(round_, was_done=False)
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
                    if at not in round_.moved and round_.is_done_at(at)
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
        return round_.is_held_by_all(self._context.routes.reached(round_.owners))

    def _drop_round(self, round_: WriteRound) -> None:
        self._context.counters.rounds_let_go += 1
        self._end(round_)

    def _is_skewed(self, higher: Sequence[tuple[int, bytes]]) -> bool:
        """Whether an owner names a stamp too far ahead of this node's clock.

        Its answer then does not count.
        """
        context = self._context
        if (
            context.clock.observe(highest_reading([held for _, held in higher]), context.wall_ms)
            is None
        ):
            return False
        context.counters.stamps_skewed += 1
        return True

    def _count_behind(
        self, round_: WriteRound, node: NodeId, boot: BootId, higher: Sequence[tuple[int, Stamp]]
    ) -> None:
        """Count the answer of an owner that refuses some records for higher stamps or promises."""
        context = self._context
        ballots = {position for position, held in higher if is_ballot(held)}
        refused: Iterable[int] = [at for at, _ in higher if at not in ballots]
        if round_.origin == Origin.WRITE_BACK:
            refused = [at for at in refused if _is_read(round_, at)]
        elif round_.fixed:  # a newer record there is as good as this one
            ballots, refused = set(), ()
        if round_.is_partial:
            for position in filter(round_.is_done_at, sorted(ballots - round_.moved)):
                round_.moved.add(position)
                op = locate(round_, position)[0].request.op
                context.registers.propose_late_write(
                    round_.keys[position], round_.records[position], op
                )
        self._leave_to_registers(round_, round_.remove_keys(ballots))
        sure: list[int] = []
        unsure: list[int] = []
        for at in refused:
            is_sure = self._is_sure(round_.keys[at], round_.records[at], node, boot)
            (sure if is_sure else unsure).append(at)
        round_.ack(node, boot, sure, unsure)

    def _decide(self, round_: WriteRound, sender: NodeId) -> None:
        """Decide what to do with the records that some owner has refused, after a new answer.

        Keys that wait for more answers must not delay the rest. They continue in another round
        under the same stamps, so that owners answer as before.
        """
        waiting = self._waiting(round_)
        lost = round_.decide(waiting, sender)
        if lost and (round_.taken or round_.late) and not (round_.fixed or self._is_soon(round_)):
            # A recovering owner may vote by now: see `skipped_owners`.
            doubtful = [at for at in lost if round_.may_get_majority(at, waiting)]
            lost = sorted(set(lost).difference(doubtful))
            if doubtful:
                self._continue(round_, doubtful)
        self._write_lost(round_, lost)
        undecided = round_.remove_undecided()
        if round_.fixed:
            self._write_lost(round_, undecided)
        elif undecided:
            self._continue(round_, undecided)

    def _continue(self, round_: WriteRound, positions: Sequence[int]) -> None:
        """Continue keys that have left a round in a new one, under the same stamps."""
        records = [round_.records[position] for position in positions]
        sent = round_.sent if self._is_soon(round_) else round_.owners
        self._open_round(round_, positions, records, sent=sent)

    def _is_soon(self, round_: WriteRound) -> bool:
        return self._context.now <= round_.opened_at + DECIDES_S

    def _waiting(self, round_: WriteRound) -> list[NodeId]:
        """The owners that may still acknowledge a round: it was sent to them, or will be.

        After `DECIDES_S` others may have sent it to them, too. One that has refused the whole
        message may still take a resend, or the write-back of a reader.
        """
        context = self._context
        others = context.routes.reached(round_.owners) if self._is_soon(round_) else round_.owners
        asked = {*round_.sent, *others, context.settings.node_id}
        answered = round_.taken | round_.acked
        if not round_.fixed:  # an earlier boot may have held the records, with a vote
            oldest = min(round_.records)
            answered = {
                n: boot for n, boot in answered.items() if self._ran_before(n, boot, oldest)
            }
        return [node for node in round_.owners if node in asked and node not in answered]

    def _ran_before(self, node: NodeId, boot: BootId, record: bytes) -> bool:
        """Whether a boot began before a record was written, so that no earlier one has held it.

        Clocks differ, so this node must also have known of the boot by then.
        """
        reading, known_at = hlc_of(record), self._context.routes.restart_readings.get(node)
        if known_at is not None and boot_of(record) == self._context.settings.boot:
            return known_at < reading  # both are readings of this node's clock
        return (known_at or 0) < reading and boot >> COUNTER_BITS < reading >> COUNTER_BITS

    def _is_sure(self, key: bytes, record: bytes, node: NodeId, boot: BootId) -> bool:
        """Whether a refusing owner remembers all that it held since the record was written.

        The refusal of a node that has become an owner since then proves nothing either: a client
        may have read the record at the earlier owners.

        Args:
            key: the key.
            record: the refused one.
            node: the owner.
            boot: the boot in which it answered.
        """
        context, reading = self._context, hlc_of(record)
        written_ms = reading >> COUNTER_BITS
        return (
            context.wall_ms - written_ms < KEPT_S * 1000
            and self._ran_before(node, boot, record)
            and context.routes.has_owned_since(node, key, reading)
        )

    def _write_lost(self, round_: WriteRound, positions: Iterable[int]) -> None:
        """Continue with records that a majority will never hold: read or write the keys again."""
        if not round_.fixed:
            self._restamp(round_, positions)
            return
        for position in positions:
            part, index = locate(round_, position)
            if part.open:
                part.request.rereads += 1
                self.read_again(part.request, index)

    def _leave_to_registers(
        self, round_: WriteRound, positions: Iterable[int], *, was_sent: bool = True
    ) -> None:
        """Continue keys at level LINEARIZABLE, with the stamps that some owner may have taken."""
        for position in positions:
            part, index = locate(round_, position)
            if part.open:
                record, earlier = round_.records[position], part.request.earlier or {}
                tried = [*earlier.get(index, ()), *([stamp_of(record)] if was_sent else ())]
                self._context.registers.continue_as_register(part.request, index, record, tried)

    def _restamp(self, round_: WriteRound, positions: Iterable[int]) -> None:
        """Write keys again above the stamps that an owner holds, in a round of their own."""
        context = self._context
        moved: list[int] = []
        records: list[bytes] = []
        for position in positions:
            part, index = locate(round_, position)
            if not part.open:
                continue
            request, record = part.request, round_.records[position]
            above = stamp(context.clock.tick(context.wall_ms), context.settings.boot)
            if request.restamped is None:
                request.restamped = {}
            reach(Rare.GUESS_RESTAMPED)
            request.restamped[index] = above
            request.tried(index, stamp_of(record))
            moved.append(position)
            records.append(above + record[STAMP_BYTES:])
        context.counters.restamps += len(moved)
        self._open_round(round_, moved, records)

    def _open_round(
        self,
        round_: WriteRound,
        positions: Sequence[int],
        records: Sequence[bytes],
        *,
        sent: tuple[NodeId, ...] = (),
    ) -> None:
        """Start a new round for some keys of a round, with these records.

        Args:
            round_: the round.
            positions: of the keys.
            records: one for each of them.
            sent: the owners that these very records were sent to.
        """
        again = WriteRound(
            self._context.new_id(),
            round_.owners,
            round_.need,
            fixed=round_.fixed,
            origin=round_.origin,
            tells_missed=round_.tells_missed,
            own_votes=round_.own_votes,
            joint=round_.joint,
            late=round_.late,
            sent=sent,
            may_reread=round_.may_reread,
        )
        owners = []
        for position, record in zip(positions, records, strict=True):
            part, index = locate(round_, position)
            if not part.open:
                self._context.effects.doubtful.append(round_.keys[position])
                continue
            again.join(part.request, (index,), len(round_.keys[position]) + len(record))
            again.records.append(record)
            owners.append(round_.owners_at(position))
        if again.keys:
            again.spread(owners)
            self.start(again)

    # ------------------------------------------------------------------ time and peers

    def _time_out(self, round_: WriteRound, part: RequestPart) -> None:
        request = part.request
        late = [at for at in part.positions if not (at in round_.moved or at in round_.completed)]
        if not late:
            return
        text = why_late(round_, request, late[0])
        if any(at in round_.refusals or at in round_.unsure for at in late):
            awaited = [node for node in round_.owners_at(late[0]) if round_.awaits(node)]
            refused = {node: round_.refused[node] for node in awaited if node in round_.refused}
            silent = ", ".join(node for node in awaited if node not in refused)
            text = (
                f"{request.op} at {request.level_name}: another client wrote the key at the same "
                "moment, and it is not known which write was first"
                f"{f' ({silent} did not answer)' if silent else ''}{refusals(refused)}"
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
        if not round_.tells_missed or (round_.done and round_.delivered):
            return
        if not round_.done:
            over = round_.moved | round_.completed
            doubtful = [key for position, key in enumerate(round_.keys) if position not in over]
            self._context.effects.doubtful.extend(doubtful)
        self._tell_missed(round_)

    def _tell_missed(self, round_: WriteRound) -> None:
        keys, records = round_.keys, round_.records
        for node in round_.owners if round_.tells_missed else ():
            if not round_.is_held_by_all((node,)) and (some := round_.done_at(node)):
                self._context.missed(node, [keys[at] for at in some], [records[at] for at in some])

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
        super().repeat(round_)
        own = self._context.settings.node_id
        if own in round_.owners and round_.awaits(own):
            # This node may have finished recovering its copies by now.
            round_.own_votes = all(map(self._context.votes_on, round_.share(own, round_.keys)))
            self._apply_own(round_)

    def early(self, round_: WriteRound) -> None:
        """Stop waiting: for all keys of a mixed round, or to ask owners that were left out."""
        round_.early_at, round_.uncounted = inf, ()
        if round_.shares is not None:
            round_.is_late = True
            if not round_.done:
                self._answer_complete(round_)
            return
        if not round_.done:
            self.repeat(round_)
            # Their earlier answers may have been without a vote.
            self._rounds.ask_again(round_, self._context.routes.reached(round_.taken))

    def restart(self, round_: WriteRound) -> None:
        """Send unfinished writes to the owners in the new ring, with the same stamps.

        A delivery to one peer fails, so that its sender can begin it again. Any other round that no
        request waits for ends, and reports the owners that may lack it.
        """
        if _is_delivery(round_):
            text = "may own it no more, as the ring has changed: deliver again"
            self._fail_delivery(round_, FailureCode.UNAVAILABLE, text)
        elif any(part.open for part in round_.parts):
            if round_.shares is not None:
                round_.complete_some()
            for part in round_.parts:
                self._write_again(round_, part)
            self._settle(round_)
            self._rounds.close(round_)
            self._tell_missed(round_)
        else:
            self._end(round_)

    def _write_again(self, round_: WriteRound, part: RequestPart) -> None:
        """Put a part of a request into new rounds; report its keys as doubtful if it is closed."""
        request, records = part.request, round_.records_of(part)
        if not part.open:
            self._context.effects.doubtful.extend(request.keys[index] for index in records)
            return
        # A record that a majority has held, or a register has chosen, must keep its stamp.
        kept: dict[bool, list[int]] = {}
        for position, index in enumerate(part.indices, part.start):
            if index in records:
                kept.setdefault(round_.fixed or round_.was_held(position), []).append(index)
                if not round_.fixed:
                    request.tried(index, stamp_of(records[index]))
        column = [records.get(index) for index in range(len(request.keys))]
        for fixed, indices in kept.items():
            groups = self._context.routes.groups_among(request.keys, indices)
            self.submit(request, groups, column, fixed=fixed, begun=True, origin=round_.origin)

    def recovered(self, node: NodeId) -> None:
        """Ask a peer again that may have recovered its copies: its ack may count now."""
        for round_ in self._rounds.of(WriteRound):
            if round_.done:
                continue
            if node in round_.late:
                round_.acked.pop(node, None)
            if round_.taken.pop(node, None) is not None or node in round_.late:
                self._rounds.ask_again(round_, (node,))


def _is_read(round_: WriteRound, position: int) -> bool:
    """Whether a key is written back for a request that reads it, and not for a touch or expire."""
    return bool(round_.parts) and not locate(round_, position)[0].request.writing


def _asks_for_room(round_: WriteRound) -> bool:
    return round_.keys[0].startswith(ROOM_PREFIX) and round_.origin == Origin.CLIENT


def _is_delivery(round_: WriteRound) -> bool:
    """Whether a round is a background delivery; a client's round to a single owner looks alike."""
    return bool(round_.parts) and round_.parts[0].request.op == DELIVER
