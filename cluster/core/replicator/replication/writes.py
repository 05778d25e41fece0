"""The coordinator's write path: sends records to all owners, and acts on their answers.

Invariant: a write is restamped only if no quorum read can return it under its old stamp.

Example: n1 stamps a QUORUM write from its clock (a *guess*), stores it, and sends it to n2 and n3.
The ack from n2 completes the write, and the round stays open for n3 (`stragglers`). If both peers
had refused the write because of a newer record (`higher`), n1 would repeat it under a *final*
stamp, which never changes. `verdict` makes these decisions, and this module executes them.

* Requests from one batch share a round if they need the same number of acks. The round is *mixed*
  if its keys have different owners (`shares`). Keys whose owners are changing or recovering get a
  separate round per set of owners.
* If an owner holds a LINEARIZABLE record or a promise for a key, the key leaves its round and
  continues as a register. The local replica is checked before sending, except in large rounds.
* In a stream of small writes, only the `quickest` owners get each round immediately.
* A *delivery* sends existing records to one peer in the background.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from math import inf
from typing import Final

import attrs

from cluster.core.key_limits import DEADLINE_SLOT_S
from cluster.core.messages.operations import (
    FULL_VOTE,
    EarlyWriteReply,
    FailureCode,
    Origin,
    ReplicaWriteReply,
)
from cluster.core.owners.quickest import QuickestOwners
from cluster.core.owners.routes import Route
from cluster.core.owners.tally import QuorumAnswer, counts
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.common.output import HELD_S, NodeReply, Output
from cluster.core.replicator.common.request import (
    DELETE,
    SET,
    PendingRequest,
    RequestPart,
    RequestStage,
)
from cluster.core.replicator.common.sizes import pieces
from cluster.core.replicator.replication.admission import fail_as_unavailable, with_room
from cluster.core.replicator.replication.follow_ups import (
    AdoptLateWrite,
    CheckGuesses,
    GoOnAsRegister,
    PushRecords,
    ReadAgain,
    ReplicationFollowUp,
    Restamp,
    TellEarly,
    WriteAgain,
)
from cluster.core.replicator.replication.full_replica import RoomElsewhere
from cluster.core.replicator.replication.quorum import ACK, Refusals, WriteRound, locate
from cluster.core.replicator.replication.rounds import (
    ANY_OWNERS,
    RequestHandler,
    combine_routes,
    unanswered,
    why_late,
)
from cluster.core.replicator.replication.shares import TOGETHER_S
from cluster.core.replicator.replication.stragglers import Stragglers
from cluster.core.replicator.replication.verdict import WriteKind, WriteVerdict
from cluster.core.reserved_keys import reserved_prefix
from cluster.core.storage.clock import (
    STAMP_BYTES,
    final_stamp,
    highest_reading,
    is_ballot,
    stamp,
)
from cluster.core.storage.record import stamp_of
from cluster.core.types import BootId, NodeId, Stamp

_PERMANENT_REFUSALS: Final = frozenset((FailureCode.INVALID, FailureCode.TOO_OLD))
"""Refusals that a resend cannot fix. A delivery that gets one fails immediately."""

LARGE_KEYS: Final = 100
"""Rounds with at least this many keys are sent before they are applied locally."""

SMALL_KEYS_MAX: Final = 8
SMALL_BYTES_MAX: Final = 4096
"""Size limits for rounds that may be delayed for owners outside the fastest quorum."""


@attrs.define(eq=False, repr=False, kw_only=True)
class WriteCoordinator(RequestHandler[WriteRound]):
    """Handles the write rounds of one node."""

    _output: Output
    _room: RoomElsewhere[ReplicationFollowUp]
    _stragglers: Stragglers
    _quickest: QuickestOwners = attrs.field(factory=lambda: QuickestOwners(HELD_S), init=False)
    unapplied: list[WriteRound] = attrs.field(factory=list, init=False)
    """Large rounds that have been sent but not yet applied to the local replica."""

    # ------------------------------------------------------------------ requests

    def submit(
        self,
        request: PendingRequest,
        groups: Mapping[int, Sequence[int]],
        records: Sequence[bytes | None],
        kind: WriteKind = WriteKind.GUESS,
        origin: int = Origin.CLIENT,
        *,
        is_admitted: bool = False,
        may_mix: bool = True,
    ) -> None:
        """Add a request's records to rounds, which start with the next `flush`.

        Keys fail if too few of their owners are reachable. The keys of a `set` can also fail for
        lack of memory.

        Args:
            request: gets one part for each round that it joins.
            groups: the indices of the keys to write, by partition group.
            records: the records by key index; not None for any index in `groups`.
            kind: whether the stamps are guessed or final; see `WriteKind`.
            origin: the reason for the write, as an `Origin`.
            is_admitted: skip these checks, for example because an owner may already have a record.
            may_mix: whether keys with different owners may share a round.
        """
        if not request.size_bytes:
            request.size_bytes = sum(map(len, filter(None, records)))
        routed = self._admitted(request, groups, records, is_admitted=is_admitted)
        bytes_max = self._settings.round_bytes_max
        for route, indices, is_mixed in combine_routes(routed, may_mix=may_mix):
            for piece, size_bytes in pieces(indices, request.keys, records, bytes_max):
                round_ = self._round_for(request, route, kind, origin, size_bytes, may_mix=may_mix)
                if is_mixed or route.owners != round_.owners:
                    round_.is_mixed = True
                round_.join(request, piece, size_bytes)
                joining = records if len(piece) == len(records) else [records[at] for at in piece]
                round_.records += joining  # type: ignore[arg-type]  # none of these is None

    def _round_for(
        self,
        request: PendingRequest,
        route: Route,
        kind: WriteKind,
        origin: int,
        size_bytes: int,
        *,
        may_mix: bool,
    ) -> WriteRound:
        """Return an unsent round of similar writes that has room for more keys, or a new round."""
        owners = ANY_OWNERS if may_mix and route.is_stable else (route.owners, route.recovering)
        acks_needed = route.needed[request.level]
        joint_quorum = route.joints[request.level]  # None unless the owners are changing
        # A full owner accepts deletes and refuses sets, so the two do not share a round.
        frees_memory = self._replicas.memory_limit is not None and request.op == DELETE
        prefix = reserved_prefix(request.keys[0])
        # A round is resent whole until its last request times out.
        slot = request.deadline // DEADLINE_SLOT_S
        traits = owners, acks_needed, joint_quorum, kind, origin, frees_memory, prefix, slot
        round_ = self._rounds.gathering(WriteRound, traits, size_bytes)
        if round_ is None:
            round_ = WriteRound(
                self._rounds.new_id(),
                route.owners,
                acks_needed,
                kind,
                origin,
                tells_missed=True,
                joint=joint_quorum,
            )
            self._rounds.gather(traits, round_)
        return round_

    def admit_to_ask(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]]
    ) -> Mapping[int, Sequence[int]]:
        """Return the keys whose owners may be asked for their stamps, and fail the other keys.

        Only an evicting node checks the keys this early; other nodes return all keys. If peer
        writes use up the free memory in the meantime, the write waits for eviction.
        """
        if not self._replicas.evicts:
            return groups
        found = self._admitted(request, groups, request.unsent, is_admitted=False)
        admitted = sorted(index for _, indices in found for index in indices)
        return self._routes.groups_among(request.keys, admitted) if admitted else {}

    def write_final(self, request: PendingRequest, indices: Sequence[int]) -> None:
        """Stamp and write keys after their owners have reported their highest stamps.

        The clock has already advanced past those stamps, and this method advances it past the local
        records. The next stamp is therefore higher than that of any completed write, and can be
        final.
        """
        replicas = self._replicas.table.peek_many([request.keys[at] for at in indices])
        held = list(filter(None, replicas))
        unsent = {index: request.unsent[index] for index in indices}
        # If a replica is too far ahead for the clock to follow, the stamp can only be a guess.
        if held and self._is_skewed(held):
            kind = WriteKind.GUESS
            records = self._stamped(request, unsent, stamp)
        else:
            kind = WriteKind.FINAL
            records = self._stamped(request, unsent, final_stamp)
        # An evicting node has already admitted the keys in `admit_to_ask`.
        self.submit_some(request, records, kind, Origin.CLIENT, is_admitted=self._replicas.evicts)

    def restamp(self, request: PendingRequest, records: Mapping[int, bytes]) -> None:
        """Write records, given by key index, under a new final stamp."""
        final = self._stamped(request, records, final_stamp)
        self.submit_some(request, final, WriteKind.FINAL, Origin.CLIENT)

    def _stamped(
        self,
        request: PendingRequest,
        records: Mapping[int, bytes],
        pack: Callable[[int, BootId], Stamp],
    ) -> dict[int, bytes]:
        """Return the records, by key index, with a new stamp higher than any observed so far."""
        new_stamp = pack(self._clock.tick(self._time.wall_ms), self._settings.boot)
        request.restamp(list(records), new_stamp)
        return {index: new_stamp + record[STAMP_BYTES:] for index, record in records.items()}

    def submit_some(
        self,
        request: PendingRequest,
        records: Mapping[int, bytes],
        kind: WriteKind,
        origin: int,
        *,
        is_admitted: bool = True,
        may_mix: bool = True,
    ) -> None:
        """Like `submit`, but for a mapping from key index to record."""
        groups = self._routes.groups_among(request.keys, sorted(records))
        column = list(map(records.get, range(len(request.keys))))
        self.submit(request, groups, column, kind, origin, is_admitted=is_admitted, may_mix=may_mix)

    def _admitted(
        self,
        request: PendingRequest,
        groups: Mapping[int, Sequence[int]],
        records: Sequence[bytes | None],
        *,
        is_admitted: bool,
    ) -> list[tuple[Route, Sequence[int]]]:
        """Fail the keys that cannot be written now, and return the others with their routes."""
        found: list[tuple[Route, Sequence[int]]] = []
        for group, indices in groups.items():
            route = self._routes.route(group)
            if is_admitted:
                # The write may already have taken effect, so it must not fail as if it had not.
                found.append((route, indices))
            elif not route.serves[request.level]:
                fail_as_unavailable(request, indices, route)
            elif self._replicas.memory_limit is None or not route.local or request.op != SET:
                found.append((route, indices))  # no local memory check is needed
            elif fitting := self._find_room(request, route, indices, records):
                found.append((route, fitting))
        return found

    def _find_room(
        self,
        request: PendingRequest,
        route: Route,
        indices: Sequence[int],
        records: Sequence[bytes | None],
    ) -> Sequence[int]:
        """Return the keys that fit into the local replica. Pass the rest to `RoomElsewhere`."""
        memory_limit = self._replicas.memory_limit
        assert memory_limit is not None, "without a limit all keys fit"
        fitting = with_room(memory_limit, request, indices, records)
        if len(fitting) < len(indices):
            without_room = {
                index: records[index] or b"" for index in sorted({*indices} - {*fitting})
            }
            size = sum(map(len, without_room.values()))
            # The owners' answers to `seek` include their stamps, so the new stamp can be final.
            self._room.seek(
                request, route, list(without_room), size, Restamp(request, without_room)
            )
        return fitting

    def push(self, push: PushRecords) -> int:
        """Start a round that sends existing records, and return its id."""
        round_ = push.as_round(self._rounds.new_id())
        self.start(round_)
        return round_.round_id

    # ------------------------------------------------------------------ sending

    def start(self, round_: WriteRound) -> None:
        """Apply a round locally, send it to the other owners, and count the local answer.

        Large rounds are only sent; the next `flush` applies them locally.
        """
        self._counters.rounds += 1
        if round_.is_mixed:  # `spread` sets `shares` if the keys do have different owners
            round_.spread(self._routes.owners_of(round_.keys))
        if round_.shares is not None:
            # After `early_at`, the requests in this round no longer wait for each other.
            round_.early_at = self._time.now + TOGETHER_S
        self._rounds.open(round_)
        if len(round_.keys) >= LARGE_KEYS:  # send first, so that all owners work in parallel
            self._send(round_)
            self.unapplied.append(round_)
            return
        own = self._apply(round_)
        if own is not None and own.content.higher and self._hand_over_registers(round_, own):
            return  # all its keys have left the round
        self._send(round_)
        if own is not None:
            self._count_own(round_, own)

    def _send(self, round_: WriteRound) -> None:
        """Send a round to the reachable owners, possibly with a short delay for slower ones."""
        others = self._routes.reached(round_.owners)
        if round_.answers:  # a push can start with acks from owners that have the records
            others = list(filter(round_.awaits, others))
        if not others:
            return
        quickest: Sequence[NodeId] = ()
        if _may_be_held(round_, others):
            quickest = self._quickest.choose(round_.round_id, round_.owners, self._time.now)
        if not quickest:  # no owner is held back
            self._rounds.send(round_, others)
            return
        message = round_.message()
        for node in others:
            if node in quickest:
                self._output.send((node,), message)
            else:
                self._output.hold(node, message)

    # ------------------------------------------------------------------ the local replica

    def take_unapplied(self) -> list[WriteRound]:
        """Remove and return the unapplied rounds. The caller must pass each to `apply_own`."""
        unapplied = self.unapplied
        self.unapplied = []
        return unapplied

    def offered_to_own_replica(self) -> Iterator[WriteRound]:
        """Yield the open rounds that this node has already tried to apply to its own replica."""
        for round_ in self._rounds.of(WriteRound):
            if round_.round_id in self._rounds and round_ not in self.unapplied:
                yield round_

    def unapplied_growth(self) -> int:
        """Return the number of bytes that the unapplied rounds will add to the local replicas."""
        own = self._settings.node_id
        return sum(
            self._replicas.table.growth(each.share(own, each.keys), each.share(own, each.records))
            for each in self.unapplied
            if own in each.owners
        )

    def apply_own(self, round_: WriteRound) -> None:
        """Apply a round locally and count the result, unless this node has already answered."""
        own = self._apply(round_)
        # A large round is applied after it starts, so it may have timed out by now.
        if own is not None and round_.round_id in self._rounds:
            self._count_own(round_, own)

    def _count_own(self, round_: WriteRound, own: QuorumAnswer[Refusals]) -> None:
        if self._waits_for_disk(round_, round_.keys):
            round_.unsaved = own
        else:
            self._count(round_, own)

    def own_saved(self, round_: WriteRound) -> None:
        """Count the local answer, now that the records are on the disk."""
        assert round_.unsaved is not None, "`_count_own` has kept it"
        self._count(round_, round_.unsaved)

    def _apply(self, round_: WriteRound) -> QuorumAnswer[Refusals] | None:
        """Apply a round locally. Return this node's answer, or None if nothing was applied."""
        own = self._settings.node_id
        has_answered = round_.is_saving or (round_.answers and not round_.awaits(own))
        if own not in round_.owners or has_answered:
            return None
        keys = round_.share(own, round_.keys)
        records = round_.share(own, round_.records)
        origin = round_.origin
        memory_limit = self._replicas.memory_limit
        if self._routes.closed and self._routes.is_closed(keys):
            return None  # this node is a new owner that does not accept writes yet
        if memory_limit is not None and not memory_limit.has_room_for(keys, records, origin):
            round_.refused[own] = FailureCode.FULL  # the other owners may be enough
            self._rounds.recent_refusals.note_refusal(own, self._time.now)
            return None
        is_recount = round_.kind is WriteKind.RECOUNT
        higher = self._replicas.write(keys, records, origin, is_recount=is_recount)
        refused = ACK
        if higher:
            # A record counts as acked if this replica held it before a newer one replaced it.
            higher, forgotten = self._replicas.table.overwritten.refused_among(
                keys, records, higher
            )
            refused = Refusals(dict(round_.located(own, higher) or ()), forgotten)
        return QuorumAnswer(own, self._settings.boot, self._replicas.non_voting_in(keys), refused)

    def _hand_over_registers(self, round_: WriteRound, own: QuorumAnswer[Refusals]) -> bool:
        """Move any registers in a client's round to Paxos, before anything is sent.

        Returns:
            Whether any were moved. If so, the round is closed and its other keys join new rounds.
        """
        registers = [position for position, held in own.content.higher.items() if is_ballot(held)]
        if not registers or round_.origin != Origin.CLIENT:
            return False
        round_.move(registers)
        self._continue_as_registers(round_, registers, was_sent=False)
        self._move_to_new_rounds(round_, filter(round_.is_open_at, range(len(round_.keys))))
        self._rounds.close(round_)
        self._settle(round_)
        return True

    # ------------------------------------------------------------------ answers

    def on_answer(self, round_: WriteRound, sender: NodeId, reply: NodeReply) -> bool:
        """Count an owner's answer. Return False if it is invalid."""
        if not isinstance(reply, ReplicaWriteReply):
            return False
        refused = ACK
        if reply.higher:
            higher = round_.blocked(sender, reply.higher)
            if higher is None:
                return False
            refused = Refusals(higher, reply.forgotten)
        non_voting = reply.warming
        if non_voting and round_.kind is WriteKind.COPY and len(round_.owners) == 1:
            non_voting = FULL_VOTE  # a push to a single owner only has to arrive
        self._count(round_, QuorumAnswer(sender, reply.boot, non_voting, refused))
        return True

    def refused(self, round_: WriteRound) -> None:
        """Handle a refusal. End the round if a resend cannot help; otherwise it is resent later."""
        self._output.send_held()  # the round may need the slower owners now
        is_delivery = _is_delivery(round_)
        if is_delivery and (code := round_.refused[round_.owners[0]]) in _PERMANENT_REFUSALS:
            self._fail_delivery(round_, FailureCode(code), "rejects it permanently")
        elif round_.is_full and is_delivery:
            self._fail_delivery(round_, FailureCode.FULL, "has no memory left for it")
        elif round_.is_full and not self._replicas.evicts:
            # Without eviction, the full owners will not make room for a resend.
            self._settle(round_, self._time_out)
            self._end(round_)
        elif round_.is_late and not round_.done:  # the refusal must not delay other keys
            self._answer_complete(round_)

    def _count(self, round_: WriteRound, answer: QuorumAnswer[Refusals]) -> None:
        """Count an answer, reroute the keys that leave the round, and answer completed requests."""
        is_plain_ack = not answer.content.higher and not answer.non_voting
        if not is_plain_ack:
            self._output.send_held()  # the round may need the slower owners now
            if not self._check_stamps(round_, answer):
                return
            self._handle_irregular_answer(round_, answer)
        was_done = round_.done
        if leaving := round_.take(answer):
            self._continue_as_registers(round_, leaving.get(WriteVerdict.REGISTER, ()))
            self._read_again(round_, leaving.get(WriteVerdict.REREAD, ()))
            self._restamp_guesses(round_, leaving.get(WriteVerdict.RESTAMP, ()))
        if round_.done:
            self._finish(round_, was_done=was_done)
        elif round_.is_late or (round_.contested and round_.shares is None):
            self._answer_complete(round_)  # undecided keys must not delay other requests

    def _check_stamps(self, round_: WriteRound, answer: QuorumAnswer[Refusals]) -> bool:
        """Return whether an answer may be counted.

        An answer that reports a stamp too far ahead of the local clock is treated as a refusal.
        """
        higher = answer.content.higher
        if higher and self._is_skewed(list(higher.values())):
            round_.refused[answer.node] = FailureCode.CLOCK_SKEW
            self.refused(round_)
            return False
        return True

    def _handle_irregular_answer(self, round_: WriteRound, answer: QuorumAnswer[Refusals]) -> None:
        """Handle an answer that comes from a non-voting replica or refuses records.

        An owner may report that a key is a register after a write to it at ONE has already been
        acknowledged. Such a write is then proposed through Paxos.
        """
        if answer.non_voting:
            reach(Rare.ACK_WITHOUT_VOTE)
            if not counts(answer.node, answer.non_voting, round_.joint):
                self._counters.acks_warming += 1
        if answer.content.higher and round_.kind is not WriteKind.COPY and round_.is_partial:
            self._propose_late_writes(round_, answer.content.higher)

    def release(self, round_: WriteRound, positions: Sequence[int]) -> None:
        """Remove keys from a round after they have been completed by other means."""
        round_.move(positions)
        self._answer_complete(round_)

    def _finish(self, round_: WriteRound, *, was_done: bool) -> None:
        """Answer the requests of a completed round, and close it unless stragglers remain."""
        if not was_done:
            if len(round_.answers) >= round_.need:  # these owners were the quickest
                self._quickest.note_complete(round_.round_id, round_.answers)
            self._settle(round_)
            self._offer_early_replies(round_)
        if round_.is_over:
            self._end(round_)
        elif not was_done:
            self._stragglers.keep(round_)

    def _answer_complete(self, round_: WriteRound) -> None:
        """Answer the requests whose keys are complete, while the round stays open for the rest.

        An owner refuses its whole share of a mixed round, even if only one key is the cause. Keys
        that still need such an owner therefore move to unmixed rounds.
        """
        waiting = round_.complete_some()
        refusing = round_.refused.keys() - round_.answers.keys()
        if refusing and round_.shares is not None:
            reach(Rare.SHARE_REFUSED)
            apart = [at for at in sorted(waiting) if not refusing.isdisjoint(round_.owners_at(at))]
            self._move_to_new_rounds(round_, apart, may_mix=False)
            round_.move(apart)
            waiting.difference_update(apart)
        if not waiting:
            round_.done = True
            self._finish(round_, was_done=False)
            return
        parts = [part for part in round_.parts if waiting.isdisjoint(part.positions)]
        self._settle(round_, parts=parts)
        self._offer_early_replies(round_)

    def _offer_early_replies(self, round_: WriteRound) -> None:
        """Queue early replies for the sets in a round whose sessions have asked for them."""
        for part in round_.parts:
            request = part.request
            if request.op == SET and request.session_id in self._output.early_sessions:
                self._agenda.append(TellEarly(round_, part))

    def tell_early(self, round_: WriteRound, part: RequestPart) -> None:
        """Send an `EarlyWriteReply` for a part's written keys, if its request is still open."""
        request = part.request
        if not request.open_parts:
            return
        stamps = [
            (index, stamp_of(round_.records[position]))
            for position, index in enumerate(part.indices, part.start)
            if round_.is_done_at(position)
        ]
        if stamps:
            early = EarlyWriteReply(
                request.request_id, stamp=b"", restamped=stamps, failures=[], asked=0, answered=0
            )
            self._output.answer(request.session_id, early)

    def _is_skewed(self, stamps: Sequence[bytes]) -> bool:
        """Return True if a stamp is too far ahead. Otherwise, advance the clock past the stamps."""
        if self._clock.observe(highest_reading(stamps), self._time.wall_ms) is None:
            return False
        self._counters.stamps_skewed += 1
        return True

    # ------------------------------------------------------------------ keys that leave a round

    def _propose_late_writes(self, round_: WriteRound, higher: Mapping[int, Stamp]) -> None:
        """Repeat acknowledged writes at ONE through Paxos if their keys prove to be registers."""
        for position, held in higher.items():
            if is_ballot(held) and round_.is_done_at(position):
                reach(Rare.REGISTER_MET_LATE)
                round_.completed.discard(position)
                round_.moved.add(position)
                part, _ = locate(round_, position)
                key = round_.keys[position]
                self._agenda.append(AdoptLateWrite(key, round_.records[position], part.request.op))

    def _restamp_guesses(self, round_: WriteRound, positions: Iterable[int]) -> None:
        """Queue a restamp for guesses that a majority has refused."""
        for request, records in self._note_tried(round_, positions).items():
            reach(Rare.GUESS_RESTAMPED)
            self._counters.restamps += len(records)
            self._agenda.append(Restamp(request, records))

    def _read_again(self, round_: WriteRound, positions: Iterable[int]) -> None:
        """Reread keys whose write-back was refused because of newer records."""
        for position in positions:
            part, index = locate(round_, position)
            if part.open:
                reach(Rare.READ_AGAIN)
                self._counters.rereads += 1
                answers = round_.answers.values()
                refusers = tuple(each.node for each in answers if position in each.content.higher)
                self._agenda.append(ReadAgain(part.request, index, refusers))

    def _continue_as_registers(
        self, round_: WriteRound, positions: Iterable[int], *, was_sent: bool = True
    ) -> None:
        """Continue keys at LINEARIZABLE, passing on every stamp that an owner may have stored."""
        for position in positions:
            part, index = locate(round_, position)
            if part.open:
                record = round_.records[position]
                tried = [*(part.request.earlier or {}).get(index, ())]
                if tried or was_sent:
                    # The current stamp goes last, which marks the earlier ones as abandoned.
                    tried.append(stamp_of(record))
                    reach(Rare.REGISTER_MET)
                self._agenda.append(GoOnAsRegister(part.request, index, record, tried))

    def _move_to_new_rounds(
        self, round_: WriteRound, positions: Iterable[int], *, may_mix: bool = True
    ) -> None:
        """Move keys to new rounds with the same stamps. Keys of write-backs are reread instead."""
        by_kind: dict[WriteKind, list[int]] = {}
        for position in positions:
            by_kind.setdefault(round_.kind_at(position), []).append(position)
        self._read_again(round_, by_kind.pop(WriteKind.READ, ()))
        for kind, some in by_kind.items():
            for request, records in self._note_tried(round_, some).items():
                self._agenda.append(WriteAgain(request, records, kind, round_.origin, may_mix))

    def _note_tried(
        self, round_: WriteRound, positions: Iterable[int]
    ) -> dict[PendingRequest, dict[int, bytes]]:
        """Record in each request that owners may have stored the records at these positions.

        Return those records by request and key index. If a request is no longer waiting, its keys
        are reported to anti-entropy instead, so that their replicas are compared soon.
        """
        found: dict[PendingRequest, dict[int, bytes]] = {}
        for position in positions:
            part, index = locate(round_, position)
            record = round_.records[position]
            if part.open:
                part.request.tried(index, stamp_of(record))
                found.setdefault(part.request, {})[index] = record
            else:
                self._output.effects.doubtful.append(round_.keys[position])
        return found

    # ------------------------------------------------------------------ timers and peers

    def _time_out(self, round_: WriteRound, part: RequestPart) -> None:
        """Fail a part's keys, except those that were written or have left this round."""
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
        """Time out the keys of overdue requests that still lack acks; see `RequestHandler`."""
        if round_.shares is not None and not round_.done:
            round_.complete_some()
        super().expire(round_)

    def _end(self, round_: WriteRound) -> None:
        self._stragglers.end(round_)

    def _fail_delivery(self, round_: WriteRound, code: FailureCode, text: str) -> None:
        text = f"{round_.owners[0]} {text}"
        self._rounds.close(round_)
        self._settle(round_, lambda _, part: part.request.fail(part.indices, code, text))

    def peer_down(self, node: NodeId) -> None:
        """Stop waiting for an unreachable peer in completed rounds, and fail deliveries to it."""
        self._stragglers.peer_down()
        for round_ in self._rounds.of(WriteRound):
            if round_.owners == (node,) and _is_delivery(round_):
                text = "cannot be reached any more: deliver again later"
                self._fail_delivery(round_, FailureCode.UNAVAILABLE, text)

    def repeat(self, round_: WriteRound) -> None:
        """Resend a round, and retry the local replica if it has not accepted the records.

        The local replica may not have been accepting writes yet (see `Routes.closed`).
        """
        is_open_recount = round_.kind is WriteKind.RECOUNT and round_.contested
        if is_open_recount and self._stragglers.have_all_answered(round_):
            # No further answer can decide the contested keys, so their outcome is unknown.
            round_.complete_some()
            self._settle(round_, self._time_out)
            self._end(round_)
            return
        super().repeat(round_)
        self.apply_own(round_)
        if round_.contested:  # a read may show that later writes have superseded these guesses
            self._agenda.append(CheckGuesses(round_))

    def early(self, round_: WriteRound) -> None:
        """Stop the requests in a mixed round from waiting for each other."""
        round_.early_at = inf
        round_.is_late = True
        if not round_.done:
            self._answer_complete(round_)

    def restart(self, round_: WriteRound) -> None:
        """Send unfinished writes to the owners in the new ring, with the same stamps.

        A delivery fails instead, so that its requester can retry it. If no request is waiting for
        the round, end the round and report the owners that may have missed the write.
        """
        if _is_delivery(round_):
            text = "may no longer own it, as the ring has changed: deliver again"
            self._fail_delivery(round_, FailureCode.UNAVAILABLE, text)
        elif any(part.open for part in round_.parts):
            reach(Rare.WRITE_IN_NEW_RING)
            self._move_to_new_rounds(round_, sorted(round_.complete_some()))
            self._settle(round_)
            self._rounds.close(round_)
            self._stragglers.report_missed(round_)
        else:
            self._end(round_)

    def recovered(self, node: NodeId) -> None:
        """Resend to a peer whose replicas may have recovered, because its ack may now count."""
        for round_ in self._rounds.of(WriteRound):
            if node in round_.answers and round_.awaits(node):
                del round_.answers[node]  # prevents another resend before the peer answers
                self._rounds.ask_again(round_, (node,))


def _may_be_held(round_: WriteRound, others: Sequence[NodeId]) -> bool:
    """Whether a round may be sent late to the owners that its quorum does not need."""
    return (
        round_.origin == Origin.CLIENT
        and round_.kind is WriteKind.GUESS
        and round_.shares is None
        and round_.joint is None
        and len(others) == len(round_.owners) - 1  # this node is an owner, and reaches all others
        and 1 < round_.need < len(round_.owners)
        and len(round_.keys) <= SMALL_KEYS_MAX
        and round_.size_bytes <= SMALL_BYTES_MAX
    )


def _is_delivery(round_: WriteRound) -> bool:
    """Whether a round is a background delivery, as opposed to a client write with one owner."""
    return bool(round_.parts) and round_.parts[0].request.stage is RequestStage.DELIVERING
