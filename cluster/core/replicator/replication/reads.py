"""The read half of the coordinator: asks enough owners, one more if they are slow, and compares.

Requests of one batch share a round if they need equally many answers. If its keys have different
owners, `mixed_reads` takes it over. Keys whose owners change or recover their copies, and keys
whose copies differ, have rounds by owners.

Quick owners are asked in turn, so that the read load spreads over replicas. Slow owners are asked
last (`peer_latency`). When the answers take long, one more owner is asked, as far as the budget
allows (`hedging`): a replica that is slow or hangs costs a hedge, not a stall.
"""

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Final

import attrs

from cluster.core.messages.operations import FailureCode, ReplicaReadReply
from cluster.core.owners.peer_latency import Turns
from cluster.core.owners.routes import Route, mixed
from cluster.core.owners.tally import counts
from cluster.core.replicator.replication.admission import why_unavailable
from cluster.core.replicator.replication.context import CoordinatorContext, NodeReply, pieces
from cluster.core.replicator.replication.hedging import Hedging
from cluster.core.replicator.replication.mixed_reads import MixedReads
from cluster.core.replicator.replication.quorum import ReadOutcome, ReadRound, locate
from cluster.core.replicator.replication.request import PendingRequest, RequestPart
from cluster.core.replicator.replication.rounds import RequestHandler, Rounds, why_late
from cluster.core.replicator.replication.write_back import WriteBack
from cluster.core.reserved_keys import reserved_prefix
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.watermarks import without_watermarks
from cluster.core.values import Level, NodeId


class ReadCoordinator(RequestHandler[ReadRound]):
    """Read rounds of one node."""

    def __init__(
        self,
        context: CoordinatorContext,
        rounds: Rounds,
        write_back: WriteBack,
        write_final: Callable[[PendingRequest, Sequence[int]], None],
        settled: Callable[[PendingRequest], None],
    ) -> None:
        """Start without rounds; `write_final` continues the keys of a write that asked first."""
        super().__init__(context, rounds, settled)
        rounds.handle(ReadRound, self)
        self._quickness: Final = rounds.peer_latency
        self._write_back: Final = write_back
        self._write_final: Final = write_final
        self._turns: Final = Turns()
        settings = context.settings
        self._hedging: Final = Hedging(settings.hedge_max_s, enabled=settings.hedging)
        self._mixed: Final = MixedReads(
            context, rounds, self._hedging, self._read_apart, write_final, settled
        )

    # ------------------------------------------------------------------ requests

    def submit(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]], *, mixes: bool = True
    ) -> None:
        """Put the keys of a request into rounds that are sent with the next `flush`.

        Args:
            request: gets one part per round; keys of groups with too few reachable owners fail.
            groups: indices of the request's keys by group of partitions.
            mixes: whether keys with different owners may share a round.
        """
        context = self._context
        if not request.records:  # else some of its keys were read in another way
            request.records = [None] * len(request.keys)
        found: list[tuple[Route, Sequence[int]]] = []
        for group, indices in groups.items():
            route = context.routes.route(group)
            if route.current_only is not None and request.level == Level.ONE:
                route = route.current_only
            if context.is_disk_stuck:
                route = context.route_for(request.keys[0], route)
            if route.serves[request.level]:
                found.append((route, indices))
            else:
                request.asked, request.answered = len(route.owners), 0
                text = why_unavailable(request, route.needed[request.level], route)
                request.fail(indices, FailureCode.UNAVAILABLE, text)
        lots = mixed(found) if mixes else [(*each, False) for each in found]
        reserved = reserved_prefix(request.keys[0])
        for route, indices, is_mixed in lots:
            need, joint = route.needed[request.level], route.joints[request.level]
            slot = (
                (mixes and route.mixes) or (route.owners, route.warming, route.votes),
                need,
                joint,
                reserved,
                not request.unsent,
                request.refusers,
            )
            for some, size in pieces(indices, request.keys, None, context.settings.round_bytes_max):
                round_ = self._rounds.gathering(ReadRound, slot, size)
                if round_ is None:
                    round_ = self._rounds.gather(slot, self._new_round(route, request))
                round_.is_mixed |= is_mixed or route.owners != round_.owners
                round_.join(request, some, size)

    def _new_round(self, route: Route, request: PendingRequest) -> ReadRound:
        need, joint = route.needed[request.level], route.joints[request.level]
        round_ = ReadRound(
            self._context.new_id(),
            route.owners,
            need,
            route.quorum,
            bool(request.unsent),
            joint=joint,
        )
        for node in route.warming:
            if joint is None or node not in joint.target:
                round_.refused[node] = FailureCode.WARMING
        return round_

    def add(self, request: PendingRequest, index: int) -> None:
        """Read one key of a request that is under way already."""
        group = next(iter(self._context.routes.groups_of([request.keys[index]])))
        self.submit(request, {group: (index,)}, mixes=not request.refusers)

    def _read_apart(self, request: PendingRequest, indices: Sequence[int]) -> None:
        self.submit(request, self._context.routes.groups_among(request.keys, indices), mixes=False)

    def start(self, round_: ReadRound) -> None:
        """Read the local copies, and ask as many other owners as are needed."""
        context = self._context
        context.counters.rounds += 1
        if round_.is_mixed:
            self._mixed.begin(round_)
            return
        own = context.settings.node_id
        if own in round_.owners:
            self._read_own(round_, own)
        if round_.complete:
            self._finish(round_)
            return
        others = self.in_turn(self._others(round_))
        # Without these owners, a read that begins again could find the same record for ever.
        refusers = round_.parts[0].request.refusers
        if refusers:
            others = sorted(others, key=lambda node: node not in refusers)
        wanted = round_.need - len(round_.answers)
        awaits_refuser = bool(others) and others[0] in refusers
        if round_.joint is not None:
            recovering = context.routes.of_key(round_.keys[0]).warming
            first = round_.joint.choose(others, own if round_.answers else None, recovering)
            # The others follow a refuser's answer, since they may be enough without it.
            first = [others[0]] if awaits_refuser else first
            others, wanted = sorted(others, key=lambda node: node not in first), len(first)
        for node in others[:wanted]:
            self._ask(round_, node)
        self._hedging.begun()
        if len(others) > wanted and not awaits_refuser:
            round_.early_at = self.hedge_at()
            if self._quickness.any_slow:
                self._time_slow(round_, others[wanted:])
        self._rounds.open(round_)
        if round_.refused or round_.joint:  # the local copy may have lost its vote since `submit`
            self._end_hopeless(round_)

    def _read_own(self, round_: ReadRound, own: NodeId) -> None:
        context, keys = self._context, round_.keys
        uncounted = context.own_uncounted(keys)
        if uncounted and not counts(own, uncounted, round_.joint):
            round_.refused[own] = FailureCode.WARMING
            return
        round_.copies = context.table.read_many(keys)
        promised = context.promises.with_open_promise(keys) if context.promises.open else ()
        round_.answer_own(own, context.settings.boot, uncounted, promised)
        if left_out := context.old_peers.left_out(keys, context.now):
            round_.left_out.note(left_out, context.wall_ms)

    def in_turn(self, others: Sequence[NodeId]) -> Sequence[NodeId]:
        """These owners, in the order in which the next read asks them."""
        return self._quickness.order(others, self._turns.next(self._context.now))

    def hedge_at(self) -> float:
        """When a read that is sent now should ask one more owner."""
        return self._hedging.due_at(self._context.now)

    def _time_slow(self, round_: ReadRound, others: Sequence[NodeId]) -> None:
        """Also ask a slow owner that was not asked for a while: it may be quick again."""
        node = self._quickness.to_try(others, self._context.now)
        if node is not None:
            self._context.counters.reads_timing += 1
            self._ask(round_, node)

    def _ask(self, round_: ReadRound, node: NodeId) -> None:
        self._context.send((node,), round_.question(node, self._context.now))

    def _ask_another(self, round_: ReadRound) -> None:
        """Ask one more reachable owner that was not asked yet, if there is one."""
        node = self._another(round_)
        if node is not None:
            self._ask(round_, node)

    def _another(self, round_: ReadRound) -> NodeId | None:
        others = self._quickness.order(self._others(round_), self._turns.current)
        return next((node for node in others if node not in round_.asked), None)

    def _others(self, round_: ReadRound) -> tuple[NodeId, ...]:
        """The other owners that are reachable and not known to be recovering their copies."""
        others = self._context.routes.to(round_.owners).others
        return others if not round_.refused else tuple(filter(round_.may_answer, others))

    # ------------------------------------------------------------------ answers

    def refused(self, round_: ReadRound) -> None:
        """Ask another owner after a refusal; fail at once if too few are left."""
        self._ask_another(round_)
        self._end_hopeless(round_)

    def on_answer(self, round_: ReadRound, sender: NodeId, reply: NodeReply) -> bool:
        """Count the answer of an owner, and finish the round if it was the last one needed."""
        if not isinstance(reply, ReplicaReadReply) or sender not in round_.asked:
            return False
        if not round_.awaits(sender) or reply.after != round_.covered(sender):
            self._context.counters.answers_late += 1
            return True
        if not reply.fits(len(round_.keys) - reply.after):
            return False
        if reply.warming and not counts(sender, reply.warming, round_.joint):
            round_.refused[sender] = FailureCode.WARMING
            self.refused(round_)
            return True
        found = [record for record in reply.records if record is not None]
        if found and not self._believes(found):
            self._ask_another(round_)
            return True
        if not reply.after:
            took_s = self._context.now - round_.asked[sender]
            self._quickness.answered(sender, took_s)
            self._hedging.answered(took_s)
        if not round_.answer(sender, reply, self._context.wall_ms):
            self._ask(round_, sender)
        elif round_.complete:
            self._rounds.close(round_)
            self._finish(round_)
        elif round_.joint is not None and not any(map(round_.awaits, round_.asked)):
            self._ask_another(round_)  # an owner's answer counts for less than expected
            self._end_hopeless(round_)
        return True

    def _finish(self, round_: ReadRound) -> None:
        if not round_.asked.keys() <= round_.answers.keys():
            self._note_missing(round_)
        if round_.stamps_only:
            self._settle(round_, lambda _, part: self._write_final(part.request, part.indices))
            return
        if round_.confirms_copies:  # as nearly always
            round_.found = without_watermarks(round_.copies)
        else:
            outcome = self._compare(round_)
            round_.found = without_watermarks(outcome.records)
            for position in outcome.unsettled:
                part, index = locate(round_, position)
                if part.open:
                    self._context.registers.continue_as_register(part.request, index)
        self._settle(round_, self._tell)

    def _tell(self, round_: ReadRound, part: RequestPart) -> None:
        """Give a request the records of its keys."""
        request, found = part.request, round_.found
        if len(part.indices) == len(found) == len(request.keys):
            request.records = found
        else:
            for position, index in enumerate(part.indices, part.start):
                request.records[index] = found[position]

    def _compare(self, round_: ReadRound) -> ReadOutcome:
        """Compare the answers, and send the newest records to owners that lack them."""
        outcome = round_.resolve()
        if outcome.write_back or outcome.repair:
            self._write_back.write_to_quorum(round_, outcome)
        if isinstance(table := self._context.table, EvictingTable):
            for position, marker in outcome.evicted.items():
                table.evictions.note(round_.keys[position], marker, self._context.now)
        return outcome

    def _note_missing(self, round_: ReadRound) -> None:
        """Record how long the missing owners have taken, and count a hedge that answered."""
        now = self._context.now
        for node, asked_at in round_.asked.items():
            if node not in round_.answers and node not in round_.begun:
                self._quickness.note_unanswered(node, round_.round_id, asked_at, now)
        if not all(map(round_.awaits, round_.hedges)):
            self._context.counters.read_hedges_won += 1

    # ------------------------------------------------------------------ time and peers

    def early(self, round_: ReadRound) -> None:
        """Ask one more owner, if the hedge budget allows it."""
        context, next_at = self._context, self._hedging.due_at(self._context.now)
        if context.now > round_.early_at + self._hedging.delay_s:
            round_.early_at = next_at  # this node itself was busy: take its mail first
            return
        round_.early_at = inf
        self._note_missed(round_)
        node = self._another(round_)
        if node is None:
            return
        if not self._hedging.take():
            context.counters.read_hedges_refused += 1
            return
        context.counters.read_hedges += 1
        round_.hedges.append(node)
        round_.early_at = next_at
        self._ask(round_, node)

    def _note_missed(self, round_: ReadRound) -> None:
        for node, asked_at in round_.asked.items():
            if node not in round_.answers and node not in round_.begun:
                self._quickness.missed(node, self._context.now - asked_at)

    def restart(self, round_: ReadRound) -> None:
        """Ask the owners of the current ring instead."""
        self._rounds.close(round_)
        for part in round_.parts:
            if part.open:
                keys = part.request.keys
                self.submit(part.request, self._context.routes.groups_among(keys, part.indices))
        self._settle(round_)

    def repeat(self, round_: ReadRound) -> None:
        """Resend to owners that are slow, and ask another owner."""
        if self._context.now <= round_.repeat_at + self._hedging.delay_s:
            self._note_missed(round_)
        asked = list(filter(self._context.routes.is_reachable, round_.asked))
        if self._rounds.repeat(round_, asked) or not any(map(round_.awaits, asked)):
            self._ask_another(round_)

    def _time_out(self, round_: ReadRound, part: RequestPart) -> None:
        text = f"{why_late(round_, part.request)}: try again"
        part.request.fail(part.indices, FailureCode.TIMEOUT, text)

    def _end(self, round_: ReadRound) -> None:
        self._rounds.close(round_)

    def peer_down(self, node: NodeId) -> None:
        """Ask other owners instead of this peer; fail at once where too few are left."""
        self._quickness.forget(node)
        self._mixed.peer_down(node)
        for round_ in self._rounds.of(ReadRound):
            if node in round_.asked and round_.awaits(node):
                del round_.asked[node]
                self._ask_another(round_)
                self._end_hopeless(round_)

    def _end_hopeless(self, round_: ReadRound) -> None:
        """Fail a round if too few owners have answered or can still answer."""
        able = {*round_.answers, *self._others(round_)}
        if round_.answers.is_quorum(round_.need, round_.joint, able):
            return
        route = attrs.evolve(
            self._context.routes.to(round_.owners),
            reachable=len(able),
            warming=tuple(node for node in round_.refused if not round_.may_answer(node)),
            joints=(round_.joint,) * (1 + len(Level)),
        )

        def tell(_: ReadRound, part: RequestPart) -> None:
            text = why_unavailable(part.request, round_.need, route)
            part.request.fail(part.indices, FailureCode.UNAVAILABLE, text)

        self._rounds.close(round_)
        self._settle(round_, tell)
