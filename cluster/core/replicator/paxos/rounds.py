"""Sends the prepares and accepts of LINEARIZABLE operations to owners, and collects the answers.

Invariant: an answer affects a proposal only while the proposal still has the ballot and phase with
which it joined the round (`PaxosRound.current`). When an accept round ends, each chosen record is
queued for the owners that have not accepted it.

Example: n1 increments a counter that it wrote a moment ago, so it needs no prepare. It accepts the
new record itself and asks only n2. When n2 accepts, the record is chosen and the client gets its
answer. `PaxosRounds.expire` ends the round, finds that n3 has not answered, and passes the record
to `late_accepts`. It would do the same for an owner that had refused the record. Despite its name,
`expire` ends successful rounds as well as overdue ones, and it never fails a request.

Proposals in the same phase share a round, which is one message per owner plus its resends. They
leave it individually. In a mixed round they wait for each other unless an owner is late, so that
their next phase shares messages too (`replication.shares`).

**Thrifty rounds.** A look, or an accept of a few writes that needed no prepare, is sent to only a
majority. The remaining owners are asked only if that majority disagrees or is slow. Unless they are
slow or behind, the owners that follow this node in id order are preferred, so messages for many
keys share frames and the load is balanced. The skipped owners get the chosen records shortly
afterwards (`late_accepts`). After a prepare, every owner is asked to accept, because each has an
open promise.

An accept round stays open until all owners that were asked have answered, or a resend is due.

A *look* is a prepare without a ballot, which only reads. A round is *mixed*, and has `shares`, if
its keys have different owners. An answer is `non_voting` if its replica has no vote, for example
during recovery.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from math import inf
from typing import Final

import attrs

from cluster.core.key_limits import DEADLINE_SLOT_S
from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.messages.paxos import (
    RegisterAccept,
    RegisterAccepted,
    RegisterPrepare,
    RegisterPromise,
    RegisterRequest,
)
from cluster.core.owners.tally import QuorumAnswer, QuorumTally, counts
from cluster.core.replicator.common.output import NodeReply
from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.replicator.paxos.atomic import Act
from cluster.core.replicator.paxos.follow_ups import Advance, AskApart, FollowUp
from cluster.core.replicator.paxos.late_accepts import LateAccepts
from cluster.core.replicator.paxos.proposal import Next, OwnerAnswer, Proposal
from cluster.core.replicator.replication.follow_ups import Agenda
from cluster.core.replicator.replication.hedging import Hedging
from cluster.core.replicator.replication.quorum import Round
from cluster.core.replicator.replication.rounds import ANY_OWNERS, RoundHandler
from cluster.core.reserved_keys import reserved_prefix
from cluster.core.storage import record as rec
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.types import BootId, NodeId, Stamp
from cluster.core.values import quorum

SILENCE_MAX_S: Final = 0.05
"""How long a proposal waits for silent owners, which may be unreachable, if the answers so far
disagree or include a refusal.
"""

SPARED_BYTES_MAX: Final = 4_096
SPARED_KEYS_MAX: Final = 8
"""Size limits for thrifty accepts. Larger records or batches fill frames on their own, so they are
sent to all owners immediately.
"""


@attrs.define(eq=False)
class PaxosRound(Round):
    """A round that sends proposals to the owners of their keys.

    `ballots`, `records` and `ancestries` are copied from the proposals when they join. Only an
    accept round has records.
    """

    accepts: bool
    is_thrifty: bool
    """Whether only a majority of the owners is asked at first."""
    asked: dict[NodeId, float] = attrs.field(factory=dict)
    """When each of the other owners was asked, in seconds on the node's clock."""
    proposals: list[Proposal] = attrs.field(factory=list)
    ballots: list[Stamp] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    ancestries: list[bytes] = attrs.field(factory=list)
    held: list[bytes] = attrs.field(factory=list)
    """The local record of each key. Owners that have the same record omit it from their replies."""
    answered: QuorumTally[None] = attrs.field(factory=QuorumTally)
    """The owners that have answered, with or without a vote. The proposals store the answers."""
    not_asked: Sequence[NodeId] = ()
    """The owners that a thrifty round has skipped so far."""
    is_over: bool = False
    """Whether all proposals have left the round. It may stay open for outstanding answers."""
    is_late: bool = False
    """Whether an owner has been silent for so long that proposals no longer wait for each other."""
    was_refused: bool = False
    """Whether an owner has refused any of the records."""
    asked_again: set[int] = attrs.field(factory=set)
    """Positions that did not fit into an answer, and were resubmitted in another round."""
    own_accepts: dict[int, QuorumAnswer[None]] = attrs.field(factory=dict)
    own_promises: dict[int, QuorumAnswer[OwnerAnswer]] = attrs.field(factory=dict)
    """The local votes by position, until they count. That may have to wait for the disk."""

    def join(self, proposal: Proposal, size: int) -> None:
        """Add a proposal in its current phase."""
        proposal.refusal_codes = self.refused  # shared, so that errors include later refusals
        self.proposals.append(proposal)
        self.keys.append(proposal.key)
        self.ballots.append(proposal.ballot)
        if self.accepts:
            self.records.append(proposal.record)
            self.ancestries.append(proposal.ancestry)
        self.size_bytes += size
        for step in proposal.steps:  # the round lasts until its latest step deadline
            if step.request.deadline != self.deadline:
                self.deadline = max(self.deadline, step.request.deadline)

    def current(self, node: NodeId | None = None) -> list[int]:
        """Return the positions whose proposals still have the ballot and phase they joined with.

        Args:
            node: if given, consider only this owner's share.
        """
        proposals = self.proposals
        ballots = self.ballots
        accepts = self.accepts
        return [
            at
            for at in (range(len(proposals)) if node is None else self.positions_of(node))
            if proposals[at].ballot == ballots[at] and bool(proposals[at].record) == accepts
        ]

    @property
    def is_too_early(self) -> bool:
        """Whether a mixed round is still waiting for a quorum of answers for every key."""
        if self.shares is None or self.is_late or self.refused:
            return False
        return not self.shares.is_covered(self.answered, quorum(self.owners_per_key))

    def awaits(self, node: NodeId) -> bool:
        """Return whether an answer from `node` is still useful."""
        return not self.answered.has_vote(node)

    def message(self, node: NodeId = "") -> RegisterRequest:
        """Build the message with an owner's keys. Only a mixed round needs `node`."""
        steps = [step for each in self.share(node, self.proposals) for step in each.steps]
        chains = [request.chain for request in dict.fromkeys([step.request for step in steps])]
        keys = self.share(node, self.keys)
        if self.accepts:
            records = self.share(node, self.records)
            ancestries = self.share(node, self.ancestries)
            return RegisterAccept(self.round_id, self.deadline, keys, records, ancestries, chains)
        versions = [
            rec.version(held) if held else rec.NO_VERSION for held in self.share(node, self.held)
        ]
        # An owner at its promise limit still makes promises that clear an abandoned one.
        settles = int(any(step.act is Act.SETTLE for step in steps))
        ballots = self.share(node, self.ballots)
        return RegisterPrepare(
            self.round_id, self.deadline, keys, ballots, versions, chains, settles
        )

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the node's answers from boots before `boot`. Return whether there were any."""
        voided = [at for at in self.current() if self.proposals[at].void(node, boot)]
        if voided:
            self.answered.pop(node, None)
        return bool(voided)


@attrs.define(eq=False, repr=False, kw_only=True)
class PaxosRounds(RoundHandler[PaxosRound]):
    """Handles the Paxos rounds of one node. Times are seconds on the node's clock."""

    _agenda: Agenda[FollowUp]
    _acceptor: Acceptor
    _hedging: Hedging
    """Decides when to ask additional owners."""
    _late_accepts: LateAccepts

    # ------------------------------------------------------------------ asking

    def ask(self, proposal: Proposal, *, may_mix: bool = True) -> None:
        """Add a proposal to a round, which is sent with the next `flush`.

        If this node has a memory limit, records without a value get separate rounds, because a full
        owner accepts only those. If `may_mix` is False, all keys in the round have the same owners.
        """
        owners = proposal.owners
        record = proposal.record
        joint = proposal.joint
        accepts = bool(record)
        has_limit = self._replicas.memory_limit is not None
        frees_memory = has_limit and accepts and not rec.has_value(record)
        if accepts:  # `told` has the answers to a prepare, if there was one
            is_thrifty = not (proposal.told or frees_memory or len(record) > SPARED_BYTES_MAX)
        else:  # a look is thrifty, a prepare is not
            is_thrifty = not proposal.ballot
        route = self._routes.of_key(proposal.key)
        may_mix = may_mix and route.is_stable and joint is None and route.owners == owners
        # A round is resent whole until its last step times out.
        deadlines = [step.request.deadline for step in proposal.steps] if accepts else ()
        slot = max(deadlines, default=0.0) // DEADLINE_SLOT_S
        # Proposals share a round if their traits are equal.
        traits = (
            ANY_OWNERS if may_mix else owners,
            joint,
            accepts,
            frees_memory,
            is_thrifty,
            reserved_prefix(proposal.key),
            slot,
        )
        size = len(proposal.key) + len(record)
        round_ = self._rounds.gathering(PaxosRound, traits, size)
        if round_ is None:
            round_ = PaxosRound(
                self._rounds.new_id(), owners, accepts, is_thrifty, deadline=0.0, joint=joint
            )
            self._rounds.gather(traits, round_)
        round_.is_mixed |= owners != round_.owners
        round_.join(proposal, size)

    def start(self, round_: PaxosRound) -> None:
        """Send a round to the other owners, and answer it locally if this node is an owner."""
        self._counters.rounds += 1
        if round_.is_mixed:
            round_.spread([proposal.owners for proposal in round_.proposals])
        need = quorum(round_.owners_per_key)
        if not round_.accepts:  # the owners will omit records that this node already has
            round_.held = [held or b"" for held in self._replicas.table.read_many(round_.keys)]
        round_.early_at = self._time.now + SILENCE_MAX_S
        asked: Sequence[NodeId] = self._routes.reached(round_.owners)
        if round_.is_thrifty and not (round_.accepts and len(round_.keys) > SPARED_KEYS_MAX):
            asked, round_.not_asked = self._choose_owners(round_, asked, need)
            if round_.not_asked:
                round_.early_at = min(round_.early_at, self._hedging.due_at(self._time.now))
        self._rounds.open(round_)
        if asked:
            round_.asked = dict.fromkeys(asked, self._time.now)
            self._rounds.send(round_, asked)
        if self._settings.node_id in round_.owners:
            self._ask_self(round_)
        # If only this node has accepted, no proposal can have a quorum yet.
        if not round_.accepts or need == 1 or len(round_.answered) != 1:
            self._go_on(round_)

    def _choose_owners(
        self, round_: PaxosRound, others: Sequence[NodeId], need: int
    ) -> tuple[Sequence[NodeId], Sequence[NodeId]]:
        """Split the other owners of a thrifty round into those to ask now and those to skip.

        No owner is skipped during a ring change, or if any is recovering or far behind on accepts.
        """
        latency = self._rounds.peer_latency
        own = self._settings.node_id
        needed = need - 1 if own in round_.owners else need
        if needed >= len(others) or not all(map(self._late_accepts.has_room, others)):
            return others, ()
        view = self._routes.view
        is_changing = view is not None and view.target_table is not None
        if is_changing or any(map(self._routes.recovering_of, others)):
            return others, ()
        # Order the ids cyclically, starting after this node's.
        following = sorted(others, key=lambda node: (node < own, node))
        order = latency.order(following, turn=0)
        spared = order[needed:] if round_.shares is None else round_.shares.spare(order, own, need)
        asked = [node for node in order if node not in spared]
        # Occasionally ask a slow owner as well, to see whether it has recovered.
        if latency.any_slow and (node := latency.to_try(spared, self._time.now)) is not None:
            return [*asked, node], [each for each in spared if each != node]
        return asked, spared

    def _ask_self(self, round_: PaxosRound) -> None:
        """Answer a round locally. Recovering replicas store the records but do not vote."""
        node = self._settings.node_id
        keys = round_.share(node, round_.keys)
        records = round_.share(node, round_.records) if round_.accepts else []
        is_closed = self._routes.closed and self._routes.is_closed(keys)
        if is_closed or self._replicas.is_above_ceiling(records):
            return  # a new owner is still closed, or the disk could lose a lock; `repeat` retries
        own = QuorumAnswer(node, self._settings.boot, self._replicas.non_voting_in(keys), None)
        round_.answered.add(own)
        if round_.accepts and not own.non_voting:  # the usual case: all keys at once
            self._accept_share(round_, own, keys, records)
        else:
            for at in round_.current(node):
                self._answer_one(round_, at, own)
        if not self._waits_for_disk(round_, keys):
            self._count_own(round_)

    def own_saved(self, round_: PaxosRound) -> None:
        """Count the local votes, now that the records are on the disk."""
        self._count_own(round_)
        if not round_.is_too_early:
            self._go_on(round_)

    def _count_own(self, round_: PaxosRound) -> None:
        """Pass the local votes to the proposals that are still in the round."""
        for at in round_.current(self._settings.node_id):
            if at in round_.own_accepts:
                round_.proposals[at].accepted.add(round_.own_accepts.pop(at))
            elif at in round_.own_promises:
                round_.proposals[at].on_answer(round_.own_promises.pop(at))

    def _answer_one(self, round_: PaxosRound, at: int, own: QuorumAnswer[None]) -> None:
        """Answer the proposal at one position from the local replica."""
        proposal = round_.proposals[at]
        if own.non_voting:  # the replica may still vote on some of the keys
            own = own._replace(non_voting=self._replicas.non_voting_in((proposal.key,)))
        if not counts(own.node, own.non_voting, round_.joint):
            if round_.accepts:  # the replica has no vote, and only stores the record
                self._replicas.table.apply(proposal.key, proposal.record)
        elif round_.accepts:
            self._accept_one(round_, at, own)
        else:
            self._promise_one(round_, at, own)

    def _promise_one(self, round_: PaxosRound, at: int, own: QuorumAnswer[None]) -> None:
        """Answer one proposal's prepare or look from the local replica."""
        proposal = round_.proposals[at]
        key = proposal.key
        if proposal.ballot:
            told = self._acceptor.prepare(key, proposal.ballot)
        else:
            told = self._acceptor.promise_and_record(key)
        if told is None:  # too many promises are open
            self._counters.register_prepares_refused += 1
            round_.refused[own.node] = FailureCode.OVERLOADED
            return
        promised, held = told
        ancestry = self._acceptor.ancestry_of(key, held)
        retired = self._replicas.table.retired_registers.of(key)
        answer = OwnerAnswer(promised, held, ancestry, retired)
        round_.own_promises[at] = QuorumAnswer(own.node, own.boot, own.non_voting, answer)

    def _accept_one(self, round_: PaxosRound, at: int, own: QuorumAnswer[None]) -> None:
        """Offer one proposal's record to the local acceptor."""
        proposal = round_.proposals[at]
        key = proposal.key
        record = proposal.record
        limit = self._replicas.memory_limit
        if limit is not None and not limit.has_room_for([key], [record], Origin.CLIENT):
            round_.refused[own.node] = FailureCode.FULL
        elif against := self._acceptor.accept(key, record, proposal.ancestry):
            proposal.refuse(own.node, against)
        else:
            round_.own_accepts[at] = own

    def _accept_share(
        self, round_: PaxosRound, own: QuorumAnswer[None], keys: list[bytes], records: list[bytes]
    ) -> None:
        """Offer this node's whole share to the local acceptor. All its replicas must vote."""
        node = own.node
        memory_limit = self._replicas.memory_limit
        if memory_limit is not None and not memory_limit.has_room_for(keys, records, Origin.CLIENT):
            round_.refused[node] = FailureCode.FULL
            return
        higher = self._acceptor.accept_many(keys, records, round_.share(node, round_.ancestries))
        positions = round_.positions_of(node)
        against = {positions[index]: ballot for index, ballot in higher}
        round_.was_refused |= bool(against)
        for at in round_.current(node):
            if at in against:
                round_.proposals[at].refuse(node, against[at])
            else:
                round_.own_accepts[at] = own

    def _count(
        self, round_: PaxosRound, answer: QuorumAnswer[None], against: Mapping[int, Stamp]
    ) -> None:
        """Count an owner's answer to an accept. `against` maps positions to blocking ballots."""
        round_.was_refused |= bool(against)
        node = answer.node
        for at in round_.current(node):
            if at in against:
                round_.proposals[at].refuse(node, against[at])
            else:
                round_.proposals[at].accepted.add(answer)

    def _go_on(self, round_: PaxosRound, *, is_all: bool = False) -> list[Proposal]:
        """Advance each proposal in a round as far as the answers allow.

        Args:
            round_: a round that has received an answer, or whose timer has fired.
            is_all: whether to continue without the owners that have not answered.

        Returns:
            The proposals that are waiting for more answers.
        """
        others = self._routes.reached(round_.owners)
        silent = {n for n in others if n not in round_.answered and n not in round_.refused}
        awaited = set() if is_all else silent
        if round_.is_saving and not is_all:
            awaited = {*silent, self._settings.node_id}
        waiting = [] if round_.is_over else self._advance(round_, awaited)
        have_asked_answered = silent.issubset(round_.not_asked)
        if not waiting:
            round_.is_over = True
            if not round_.accepts or have_asked_answered:
                self.expire(round_)  # otherwise it stays open to learn who lacks the records
        elif silent and have_asked_answered:  # only the skipped owners can still help
            self._ask_remaining(round_)
        return waiting

    def _advance(self, round_: PaxosRound, awaited: set[NodeId]) -> list[Proposal]:
        """Queue each proposal's next action, and return the proposals that must wait."""
        waiting = []
        # Deduplicate, because a proposal resubmitted by two other rounds is in this one twice.
        positions = {round_.proposals[at]: at for at in round_.current()}
        for proposal, at in positions.items():
            if not proposal.listens:
                continue
            has_heard_all = awaited.isdisjoint(round_.owners_at(at))
            wanted = proposal.next(self._time.wall_ms, is_all=has_heard_all)
            if wanted is Next.WAIT:
                waiting.append(proposal)
                continue
            if wanted is Next.ACCEPT and isinstance(self._replicas.table, EvictingTable):
                self._note_evicted(proposal, self._replicas.table)
            self._agenda.append(Advance(proposal, wanted))
        return waiting

    def _note_evicted(self, proposal: Proposal, table: EvictingTable) -> None:
        """Log an eviction if it causes a proposal to ignore an owner's value.

        This happens if the newest answer is a watermark, which represents an evicted key, while
        another owner still holds a value.
        """
        held = [told.record for told in proposal.held.values() if told.record]
        if len(held) <= 1:
            return
        newest = max(held)
        if is_watermark(newest) and any(map(rec.has_value, held)):
            table.evictions.note(proposal.key, newest, self._time.now)

    def _ask_remaining(self, round_: PaxosRound) -> None:
        """Ask the skipped owners too, because the others disagree or are slow."""
        self._rounds.send(round_, round_.not_asked)
        round_.asked.update(dict.fromkeys(round_.not_asked, self._time.now))
        round_.not_asked = ()
        round_.early_at = self._time.now + SILENCE_MAX_S
        self._rounds.look_again(round_)

    # ------------------------------------------------------------------ answers

    def refused(self, round_: PaxosRound) -> None:
        """Continue with the other owners after one has refused."""
        self._go_on(round_)

    def on_answer(self, round_: PaxosRound, sender: NodeId, reply: NodeReply) -> bool:
        """Pass an owner's answer to the proposals. Return False if it is invalid."""
        if isinstance(reply, RegisterAccepted) and round_.accepts:
            is_valid = self._take_accepted(round_, sender, reply)
        elif isinstance(reply, RegisterPromise) and not round_.accepts:
            is_valid = self._take_promise(round_, sender, reply)
        else:
            return False
        if is_valid:
            if sender in round_.asked:
                self._rounds.peer_latency.answered(sender, self._time.now - round_.asked[sender])
            if not round_.is_too_early:
                self._go_on(round_)
        return is_valid

    def _take_accepted(self, round_: PaxosRound, sender: NodeId, reply: RegisterAccepted) -> bool:
        """Count the answer to an accept. Return False if it is invalid."""
        higher = reply.higher and round_.located(sender, reply.higher)
        if higher is None:
            return False
        answer = QuorumAnswer(sender, reply.boot, reply.warming, None)
        round_.answered.add(answer)
        if not counts(sender, reply.warming, round_.joint):
            self._counters.acks_warming += 1
        elif higher or not round_.is_over:  # a late refusal still shows who lacks a record
            self._count(round_, answer, dict(higher))
        return True

    def _take_promise(self, round_: PaxosRound, sender: NodeId, reply: RegisterPromise) -> bool:
        """Count the answer to a prepare or a look. Return False if it is invalid.

        The answer omits records that this node already has. If it was truncated, the keys that it
        does not cover are resubmitted.
        """
        if not counts(sender, reply.warming, round_.joint):
            round_.refused[sender] = FailureCode.WARMING
            return True
        covered = len(reply.records)
        positions = round_.positions_of(sender)
        if not 0 < covered <= len(positions):
            return False
        pairs = zip(reply.records, round_.share(sender, round_.held)[:covered], strict=True)
        records = [held if record is None else record for record, held in pairs]
        if not self._believes([record for record in records if record]):
            return True  # ignore it; `_believes` has already counted the failure
        round_.answered.add(QuorumAnswer(sender, reply.boot, reply.warming, None))
        for at in round_.current(sender):
            index = bisect_left(positions, at)  # the index in this owner's share
            if index < covered:
                told = OwnerAnswer(reply.promised[index], records[index], reply.ancestries[index])
                round_.proposals[at].on_answer(
                    QuorumAnswer(sender, reply.boot, reply.warming, told)
                )
            elif at not in round_.asked_again:
                round_.asked_again.add(at)
                self.ask(round_.proposals[at])
        return True

    # ------------------------------------------------------------------ timers and peers

    def early(self, round_: PaxosRound) -> None:
        """Ask the skipped owners, if any. Otherwise continue without the silent ones."""
        round_.early_at = inf
        round_.is_late = True
        if round_.not_asked:
            self._note_missed(round_)
            self._ask_remaining(round_)
            if round_.shares is not None:  # release the proposals that have enough answers
                self._go_on(round_)
        else:
            self._go_on(round_, is_all=True)

    def _note_missed(self, round_: PaxosRound) -> None:
        """Mark owners that have not answered as slow, so that others are asked first."""
        for node, asked_at in round_.asked.items():
            if node not in round_.answered:
                self._rounds.peer_latency.missed(node, self._time.now - asked_at)

    def repeat(self, round_: PaxosRound) -> None:
        """Resend the round if a proposal still waits for it; otherwise end it."""
        if round_.shares is not None and not round_.is_over:
            self._take_apart(round_)
            return
        proposals = [round_.proposals[at] for at in round_.current()]
        if not any(each.listens and not each.is_chosen for each in proposals):
            self.expire(round_)
            return
        round_.not_asked = ()  # stop skipping owners
        round_.early_at = inf
        super().repeat(round_)
        own = self._settings.node_id
        if own in round_.owners and round_.awaits(own) and not round_.is_saving:
            self._ask_self(round_)
        self._go_on(round_, is_all=True)

    def _take_apart(self, round_: PaxosRound) -> None:
        """End a mixed round, and move the proposals that are still waiting to unmixed rounds.

        An owner refuses or ignores its whole share, even if only one key is the cause.
        """
        round_.not_asked = ()
        for proposal in self._go_on(round_, is_all=True):
            if not proposal.is_chosen:
                self._agenda.append(AskApart(proposal))
        if round_.round_id in self._rounds:
            self.expire(round_)

    def restart(self, round_: PaxosRound) -> None:
        """End the round. `Proposer.restart` retries its proposals."""
        self.expire(round_)

    def expire(self, round_: PaxosRound) -> None:
        """End the round, and queue chosen records for the owners that have not accepted them."""
        self._rounds.close(round_)
        has_all = len(round_.answered) == len(round_.owners) and not round_.was_refused
        if has_all or not round_.accepts:
            return
        for node in round_.owners:
            lacking = [
                each for at in round_.current(node) if (each := round_.proposals[at]).is_chosen
            ]
            if node in round_.answered:  # it lacks only the records that it has refused
                lacking = [each for each in lacking if node in each.refused]
            if lacking:
                keys = [each.key for each in lacking]
                records = [each.record for each in lacking]
                self._late_accepts.note(node, keys, records)
