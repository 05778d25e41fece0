"""The coordinator's read path: queries enough owners, and compares their records.

Invariant: at QUORUM or ALL, a read returns a record only once a quorum holds that record or a newer
record of the same key.

Example: at QUORUM with three owners, n1 reads its own replica and queries n2. If they agree, the
read is complete. If n2 has a newer record, n1 writes it back to a quorum before answering.

* Requests from one batch share a round if they need the same number of answers. A round whose keys
  have different owners is passed to `mixed_reads`. Keys whose owners are changing or recovering, or
  whose replicas differ, get a separate round per set of owners.
* Fast owners are queried in rotation to spread the load, and slow ones last (`peer_latency`). If an
  answer is late, another owner is queried within a budget (`hedging`), so that a slow or hung
  replica does not stall the read.
* A write that cannot guess its stamp also starts here (ASKING_FIRST, `stamps_only`). It reads the
  owners' highest stamps, and continues as `WriteFinal` once the clock has advanced past them.
"""

from collections.abc import Mapping, Sequence
from math import inf

import attrs

from cluster.core.messages.operations import FailureCode, ReplicaReadReply
from cluster.core.owners.peer_latency import Turns
from cluster.core.owners.routes import Route
from cluster.core.owners.tally import counts
from cluster.core.replicator.common.output import NodeReply, Output
from cluster.core.replicator.common.request import PendingRequest, RequestPart, RequestStage
from cluster.core.replicator.common.sizes import pieces
from cluster.core.replicator.replication.admission import fail_as_unavailable, why_unavailable
from cluster.core.replicator.replication.follow_ups import (
    GoOnAsRegister,
    RepairLater,
    WriteFinal,
)
from cluster.core.replicator.replication.hedging import Hedging
from cluster.core.replicator.replication.mixed_reads import MixedReads
from cluster.core.replicator.replication.quorum import ReadOutcome, ReadRound, locate
from cluster.core.replicator.replication.rounds import (
    ANY_OWNERS,
    RequestHandler,
    combine_routes,
    why_late,
)
from cluster.core.replicator.replication.write_back import write_backs
from cluster.core.reserved_keys import reserved_prefix
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.watermarks import without_watermarks
from cluster.core.types import Level, NodeId


@attrs.define(eq=False, repr=False, kw_only=True)
class ReadCoordinator(RequestHandler[ReadRound]):
    """Handles the read rounds of one node."""

    _output: Output
    _hedging: Hedging
    _mixed: MixedReads
    _turns: Turns = attrs.field(factory=Turns, init=False)

    # ------------------------------------------------------------------ requests

    def submit(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]], *, may_mix: bool = True
    ) -> None:
        """Add a request's keys to rounds, which start with the next `flush`.

        Args:
            request: gets one part for each round that it joins. Keys fail if too few of their
                owners are reachable.
            groups: the indices of the keys to read, by partition group.
            may_mix: whether keys with different owners may share a round.
        """
        # A request that is submitted again keeps the results of its earlier rounds.
        if not request.records:
            request.records = [None] * len(request.keys)
        routed = self._admitted(request, groups)
        bytes_max = self._settings.round_bytes_max
        for route, indices, is_mixed in combine_routes(routed, may_mix=may_mix):
            for piece, size_bytes in pieces(indices, request.keys, None, bytes_max):
                round_ = self._round_for(request, route, size_bytes, may_mix=may_mix)
                if is_mixed or route.owners != round_.owners:
                    round_.is_mixed = True
                round_.join(request, piece, size_bytes)

    def _round_for(
        self, request: PendingRequest, route: Route, size_bytes: int, *, may_mix: bool
    ) -> ReadRound:
        """Return an unsent round of similar reads that has room for more keys, or a new round."""
        takes_any_owners = may_mix and route.is_stable
        owners = ANY_OWNERS if takes_any_owners else (route.owners, route.recovering, route.votes)
        quorums = route.needed[request.level], route.joints[request.level]
        stamps_only = request.stage is RequestStage.ASKING_FIRST
        traits = owners, quorums, reserved_prefix(request.keys[0]), stamps_only, request.refusers
        round_ = self._rounds.gathering(ReadRound, traits, size_bytes)
        if round_ is None:
            round_ = self._rounds.gather(traits, self._new_round(route, request))
        return round_

    def _admitted(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]]
    ) -> list[tuple[Route, Sequence[int]]]:
        """Fail the keys that cannot be read now, and return the others with their routes."""
        found: list[tuple[Route, Sequence[int]]] = []
        for group, indices in groups.items():
            route = self._routes.route(group)
            if route.current_only is not None and request.level == Level.ONE:
                # During a ring change, any one of the current owners satisfies ONE.
                route = route.current_only
            if route.serves[request.level]:
                found.append((route, indices))
            else:
                fail_as_unavailable(request, indices, route)
        return found

    def _new_round(self, route: Route, request: PendingRequest) -> ReadRound:
        """Create a round for a route, with its recovering owners marked as having refused."""
        need = route.needed[request.level]
        joint = route.joints[request.level]
        round_ = ReadRound(
            self._rounds.new_id(),
            route.owners,
            need,
            route.quorum,
            stamps_only=request.stage is RequestStage.ASKING_FIRST,
            joint=joint,
        )
        for node in route.recovering:
            if joint is None or node not in joint.target:  # a target owner may still count
                round_.refused[node] = FailureCode.WARMING
        return round_

    def read_again(self, request: PendingRequest, index: int, refusers: tuple[NodeId, ...]) -> None:
        """Reread one key of a request in progress; see `ReadAgain`."""
        request.refusers = refusers
        group = next(iter(self._routes.groups_of([request.keys[index]])))
        self.submit(request, {group: (index,)}, may_mix=not refusers)

    def read_apart(self, request: PendingRequest, indices: Sequence[int]) -> None:
        """Read keys of a request in unmixed rounds, one per set of owners."""
        self.submit(request, self._routes.groups_among(request.keys, indices), may_mix=False)

    def start(self, round_: ReadRound) -> None:
        """Read the local replicas, and ask as many other owners as are needed."""
        self._counters.rounds += 1
        if round_.is_mixed:
            self._mixed.begin(round_)
            return
        own = self._settings.node_id
        if own in round_.owners:
            self._read_own(round_, own)
        if round_.complete:
            self._finish(round_)
            return
        self._ask_first_owners(round_)
        self._rounds.open(round_)
        # The local replica may have stopped voting since `submit` checked the route.
        if round_.refused or round_.joint:
            self._fail_if_quorum_impossible(round_)

    def _ask_first_owners(self, round_: ReadRound) -> None:
        """Ask as many owners as the round still needs, and schedule a hedge if others remain."""
        now = self._time.now
        others = self._rounds.peer_latency.order(self._others(round_), self._turns.next(now))
        # A reread first asks the owners that refused its write-back, because they have a newer
        # record. Otherwise it could keep finding the same stale record.
        refusers = round_.parts[0].request.refusers
        if refusers:
            others = sorted(others, key=lambda node: node not in refusers)
        awaits_refuser = bool(others) and others[0] in refusers
        if round_.joint is None:
            first = others[: round_.need - len(round_.answers)]
        elif awaits_refuser:
            # Ask only the owner that refused, so that the others cannot form a quorum without it.
            first = others[:1]
        else:  # during a ring change, the read needs quorums of the current and target owners
            answered = self._settings.node_id if round_.answers or round_.is_saving else None
            recovering = self._routes.of_key(round_.keys[0]).recovering
            chosen = round_.joint.choose(others, answered, recovering)
            first = [node for node in others if node in chosen]
        for node in first:
            self._ask(round_, node)
        self._hedging.begun()
        if len(others) > len(first) and not awaits_refuser:
            round_.early_at = self._hedging.due_at(now)
            if self._rounds.peer_latency.any_slow:
                self._probe_slow_owner(round_, [node for node in others if node not in first])

    def _read_own(self, round_: ReadRound, own: NodeId) -> None:
        """Count the local replicas as the first answer, or as a refusal if they cannot vote."""
        keys = round_.keys
        non_voting = self._replicas.non_voting_in(keys)
        if non_voting and not counts(own, non_voting, round_.joint):
            round_.refused[own] = FailureCode.WARMING
            return
        round_.replicas = self._replicas.table.read_many(keys)
        promised = (
            self._replicas.promises.with_open_promise(keys) if self._replicas.promises.open else ()
        )
        round_.answer_own(own, self._settings.boot, non_voting, promised)
        # A read at ONE may return a write that is lost later, so it need not wait.
        needs_saved = round_.need >= round_.write_quorum and not round_.stamps_only
        if needs_saved and self._waits_for_disk(round_, keys):
            round_.withhold_own(own)

    def own_saved(self, round_: ReadRound) -> None:
        """Count the local answer, now that its records are on the disk."""
        assert round_.unsaved is not None, "`_read_own` has kept it"
        round_.answers.add(round_.unsaved)
        if round_.complete:
            self._rounds.close(round_)
            self._finish(round_)

    def _probe_slow_owner(self, round_: ReadRound, others: Sequence[NodeId]) -> None:
        """Also ask a slow owner that has not been tried recently, in case it has recovered."""
        node = self._rounds.peer_latency.to_try(others, self._time.now)
        if node is not None:
            self._counters.reads_timing += 1
            self._ask(round_, node)

    def _ask(self, round_: ReadRound, node: NodeId) -> None:
        self._output.send((node,), round_.question(node, self._time.now))

    def _ask_another(self, round_: ReadRound) -> None:
        """Ask one more reachable owner, if any has not been asked yet."""
        node = self._next_unasked(round_)
        if node is not None:
            self._ask(round_, node)

    def _next_unasked(self, round_: ReadRound) -> NodeId | None:
        others = self._rounds.peer_latency.order(self._others(round_), self._turns.current)
        return next((node for node in others if node not in round_.asked), None)

    def _others(self, round_: ReadRound) -> tuple[NodeId, ...]:
        """Return the other owners that are reachable and not known to be recovering."""
        others = self._routes.to(round_.owners).others
        return others if not round_.refused else tuple(filter(round_.may_answer, others))

    # ------------------------------------------------------------------ answers

    def refused(self, round_: ReadRound) -> None:
        """Ask another owner after a refusal, and fail the round if too few remain."""
        self._ask_another(round_)
        self._fail_if_quorum_impossible(round_)

    def on_answer(self, round_: ReadRound, sender: NodeId, reply: NodeReply) -> bool:
        """Count an answer, and finish the round if it is complete.

        Return False if the answer does not match what the sender was asked.
        """
        if not isinstance(reply, ReplicaReadReply) or sender not in round_.asked:
            return False
        if not round_.awaits(sender) or reply.after != round_.covered(sender):
            self._counters.answers_late += 1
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
        if not reply.after:  # only the first part of a large answer is timed
            took_s = self._time.now - round_.asked[sender]
            self._rounds.peer_latency.answered(sender, took_s)
            self._hedging.answered(took_s)
        if not round_.answer(sender, reply):
            self._ask(round_, sender)  # request the keys that did not fit into this reply
        elif round_.complete:
            self._rounds.close(round_)
            self._finish(round_)
        elif round_.joint is not None and not any(map(round_.awaits, round_.asked)):
            self._ask_another(round_)  # the answers so far do not satisfy both quorums
            self._fail_if_quorum_impossible(round_)
        return True

    def _finish(self, round_: ReadRound) -> None:
        """Finish a round: give reads their records, and continue writes that asked first."""
        if not round_.asked.keys() <= round_.answers.keys():
            self._note_unanswered(round_)
        if round_.stamps_only:
            self._settle(round_, self._continue_write)
            return
        records = round_.replicas if round_.confirms_replicas else self._compare(round_).records
        round_.found, round_.with_watermarks = without_watermarks(records), records
        self._settle(round_, self._copy_records)

    def _continue_write(self, _round: ReadRound, part: RequestPart) -> None:
        """Continue a write whose owners have reported their highest stamps."""
        self._agenda.append(WriteFinal(part.request, part.indices))

    def _copy_records(self, round_: ReadRound, part: RequestPart) -> None:
        """Copy a part's records from the round into its request."""
        request = part.request
        # Only a fill has a `kind` here. It needs the eviction watermarks to choose its stamps.
        found = round_.found if request.kind is None else list(round_.with_watermarks)
        if len(part.indices) == len(found) == len(request.keys):
            # The round contains exactly the keys of this request.
            request.records = found
        else:
            for position, index in enumerate(part.indices, part.start):
                request.records[index] = found[position]

    def _compare(self, round_: ReadRound) -> ReadOutcome:
        """Compare the answers, and queue follow-ups for keys whose replicas differ.

        If a quorum holds the newest record, stale owners are repaired in the background. Otherwise,
        except at ONE, the record is written back before the read is answered. A register is
        resolved through Paxos instead of being written back.
        """
        outcome = round_.resolve()
        self._report_stale(round_, outcome)
        for push in write_backs(round_, outcome, self._settings.round_bytes_max):
            self._counters.write_backs += len(push.keys)
            self._agenda.append(push)
        for behind, positions in outcome.repair.items():
            for position in positions:
                record = outcome.records[position]
                assert record is not None, "only records that were found are repaired"
                self._agenda.append(RepairLater(behind, round_.keys[position], record))
        for position in outcome.unsettled:
            part, index = locate(round_, position)
            if part.open:
                self._agenda.append(GoOnAsRegister(part.request, index))
        if isinstance(table := self._replicas.table, EvictingTable):
            for position, marker in outcome.evicted.items():
                table.evictions.note(round_.keys[position], marker, self._time.now)
        return outcome

    def _report_stale(self, round_: ReadRound, outcome: ReadOutcome) -> None:
        """Report the stale replicas that this read repairs, whether before or after its reply."""
        repaired = list(outcome.repair.items()) if self._settings.read_repair else []
        for holders, positions in outcome.write_back.items():
            behind = tuple(node for node in round_.answers if node not in holders)
            repaired.append((behind, positions))
        self._output.effects.stale += [
            (node, round_.keys[position], outcome.records[position] or b"")
            for nodes, positions in repaired
            for node in nodes
            for position in positions
        ]

    def _note_unanswered(self, round_: ReadRound) -> None:
        """Remember which owners have not answered, so that their late answers can be timed.

        Also count the hedge as won if an owner that was asked as a hedge has answered.
        """
        now = self._time.now
        for node, asked_at in round_.asked.items():
            if node not in round_.answers and node not in round_.begun:
                self._rounds.peer_latency.note_unanswered(node, round_.round_id, asked_at, now)
        if not all(map(round_.awaits, round_.hedges)):
            self._counters.read_hedges_won += 1

    # ------------------------------------------------------------------ timers and peers

    def early(self, round_: ReadRound) -> None:
        """Hedge the read by asking one more owner, if the budget allows."""
        next_at = self._hedging.due_at(self._time.now)
        if self._time.now > round_.early_at + self._hedging.delay_s:
            # Postpone the hedge. This node was busy, so the answer may already be in its mailbox.
            round_.early_at = next_at
            return
        round_.early_at = inf
        self._note_missed(round_)
        node = self._next_unasked(round_)
        if node is None:
            return
        if not self._hedging.take():
            self._counters.read_hedges_refused += 1
            return
        self._counters.read_hedges += 1
        round_.hedges.append(node)
        round_.early_at = next_at
        self._ask(round_, node)

    def _note_missed(self, round_: ReadRound) -> None:
        """Mark owners that have not answered as slow, so that others are asked first."""
        for node, asked_at in round_.asked.items():
            if node not in round_.answers and node not in round_.begun:
                self._rounds.peer_latency.missed(node, self._time.now - asked_at)

    def restart(self, round_: ReadRound) -> None:
        """Close a round, and resubmit its keys to the owners in the current ring."""
        self._rounds.close(round_)
        for part in round_.parts:
            if part.open:
                keys = part.request.keys
                self.submit(part.request, self._routes.groups_among(keys, part.indices))
        self._settle(round_)

    def repeat(self, round_: ReadRound) -> None:
        """Resend to overdue owners. Ask another owner if an answer is late or none is pending.

        An answer is also late if the next owner would have given it by now, because the timeout of
        a lossy owner can grow as long as the request's deadline.
        """
        # If this node itself was busy, the delay is not the fault of its peers.
        if self._time.now <= round_.repeat_at + self._hedging.delay_s:
            self._note_missed(round_)
        asked = list(filter(self._routes.is_reachable, round_.asked))
        if self._rounds.repeat(round_, asked) or not any(map(round_.awaits, asked)):
            self._ask_another(round_)
        elif (node := self._next_unasked(round_)) and self._rounds.is_past_timeout(round_, node):
            self._ask(round_, node)

    def _time_out(self, round_: ReadRound, part: RequestPart) -> None:
        text = f"{why_late(round_, part.request)}: try again"
        part.request.fail(part.indices, FailureCode.TIMEOUT, text)

    def _end(self, round_: ReadRound) -> None:
        self._rounds.close(round_)

    def peer_down(self, node: NodeId) -> None:
        """Ask other owners in place of an unreachable peer, and fail rounds with too few left."""
        for round_ in self._rounds.of(ReadRound):
            if node in round_.asked and round_.awaits(node):
                del round_.asked[node]
                self._ask_another(round_)
                self._fail_if_quorum_impossible(round_)

    def _fail_if_quorum_impossible(self, round_: ReadRound) -> None:
        """Fail a round if the owners that have answered or still can answer are not a quorum."""
        able = {*round_.answers, *self._others(round_)}
        if round_.is_saving:
            able.add(self._settings.node_id)
        if round_.answers.is_quorum(round_.need, round_.joint, able):
            return
        # This route is only used for the error message. It reflects what this round has seen.
        route = attrs.evolve(
            self._routes.to(round_.owners),
            reachable=len(able),
            recovering=tuple(node for node in round_.refused if not round_.may_answer(node)),
            joints=(round_.joint,) * (1 + len(Level)),  # indexed by level, which begins at 1
        )

        def fail(_: ReadRound, part: RequestPart) -> None:
            text = why_unavailable(part.request, round_.need, route)
            part.request.fail(part.indices, FailureCode.UNAVAILABLE, text)

        self._rounds.close(round_)
        self._settle(round_, fail)
