"""The coordinator of operations at level LINEARIZABLE: drives each proposal to its end.

`intake` puts steps into `key_queues`. The proposer makes a proposal of the steps on a key, and
decides when and how it makes an attempt. `proposal` describes how a record is chosen, `ballots`
under which ballot, and `rounds` which owners are asked. `outcomes` tells the requests.

**Duels.** A proposer that meets a higher ballot pauses for a time that is drawn from its own
ballot, longer with every attempt. Readers of an expired register do not duel: they wait for the
seal of the higher ballot.

A *look* asks the owners for their records without a ballot. A *seal* is the record by which they
agree that a value has expired.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.backoff import ExponentialBackoff
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.output import Output
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.paxos.atomic import Act, AtomicStep
from cluster.core.replicator.paxos.ballots import Ballots
from cluster.core.replicator.paxos.follow_ups import EndProposal, FollowUp
from cluster.core.replicator.paxos.key_queues import KeyQueues
from cluster.core.replicator.paxos.open_steps import OpenSteps
from cluster.core.replicator.paxos.outcomes import StepOutcomes
from cluster.core.replicator.paxos.proposal import Next, Proposal
from cluster.core.replicator.paxos.rounds import PaxosRounds
from cluster.core.replicator.replication.follow_ups import Agenda
from cluster.core.storage.clock import HybridClock, hlc_of
from cluster.core.storage.sealing import is_unsealed_register
from cluster.core.types import HASH_BITS, Level, hash_of

JITTER_MIN: Final = 0.5
"""The pause after a duel is multiplied by a factor from this to 1 more."""

GIVE_WAY_PART: Final = 0.125
"""The longest pause of a read that gives way, as a part of its patience."""

DUEL: Final = ExponentialBackoff(0.002, 0.128)
"""The longest pause between two attempts of a proposal is about 0.2 s."""

_ALWAYS_WRITE: Final = frozenset((Act.SET, Act.DELETE, Act.INCREMENT, Act.SETTLE))
"""Steps that need a ballot whatever the key holds."""


class Proposer:
    """Runs the proposals of one node. Times are seconds on the node's clock."""

    def __init__(
        self,
        time: BatchTime,
        clock: HybridClock,
        routes: Routes,
        replicas: OwnReplicas,
        output: Output,
        counters: Counters,
        queues: KeyQueues,
        open_steps: OpenSteps,
        outcomes: StepOutcomes,
        ballots: Ballots,
        rounds: PaxosRounds,
        agenda: Agenda[FollowUp],
    ) -> None:
        self._time: Final = time
        self._clock: Final = clock
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._output: Final = output
        self._counters: Final = counters
        self._queues: Final = queues
        self._open_steps: Final = open_steps
        self._outcomes: Final = outcomes
        self._ballots: Final = ballots
        self._rounds: Final = rounds
        self._agenda: Final = agenda

    # ------------------------------------------------------------------ the first attempt

    def propose(self) -> None:
        """Propose the waiting steps of keys that have no proposal under way."""
        for key in self._queues.next_keys():
            steps = self._queues.take_steps(key, needs_place=self._only_reads_expired(key))
            if steps:
                self._begin(key, steps)

    def _only_reads_expired(self, key: bytes) -> bool:
        """Whether all waiting steps on a key are reads, and will have to seal an expired value."""
        steps = self._queues.waiting(key)
        first = steps[0]
        if first.act is not Act.GET or not _are_reads(steps):  # the first check is the cheap one
            return False
        # A node without a replica knows the record if a read of another level has found it.
        known = self._replicas.table.get(key) or first.request.records[first.index]
        return is_unsealed_register(known, self._time.wall_ms)

    def _begin(self, key: bytes, steps: list[AtomicStep]) -> None:
        """Make a proposal of steps, and start it as cheaply as the local replica allows."""
        route = self._replicas.route_for(key, self._routes.of_key(key))
        joint = route.joints[Level.LINEARIZABLE]
        proposal = Proposal(
            key, route.owners, route.quorum, steps, joint, self._routes.reaches_boot
        )
        self._queues.begin(proposal)
        has_vote = route.local and route.votes
        held = self._replicas.table.get(key) or b""
        if steps[0].act is Act.GET:  # the local replica may show that the value has expired
            proposal.note_newest(held, self._time.wall_ms)
        if self._finds_rival(proposal):
            self._give_way(proposal)
        elif has_vote and self._ballots.try_successor(proposal, held):
            self._rounds.ask(proposal)  # the owners can accept at once
        elif _always_write(steps) or (has_vote and proposal.would_write(held, self._time.wall_ms)):
            self._prepare(proposal)
        else:
            self._rounds.ask(proposal)  # a look without a ballot may be enough

    def _prepare(self, proposal: Proposal) -> None:
        """Ask the owners to promise a new ballot."""
        self._ballots.prepare(proposal)
        self._rounds.ask(proposal)

    # ------------------------------------------------------------------ further attempts

    def advance(self, proposal: Proposal, wanted: Next) -> None:
        """Do what a proposal needs after the answers of the owners."""
        assert wanted is not Next.WAIT, "a proposal that waits stays in its round"
        match wanted:
            case Next.DONE:
                self._finish(proposal)
            case Next.ACCEPT:
                self._rounds.ask(proposal)
            case Next.PREPARE:
                self._prepare(proposal)
            case Next.AGAIN:
                self._back_off(proposal)
            case Next.LOOK:
                self._queues.pause(proposal, self._time.now, DUEL.first_s)
            case Next.GIVE_WAY:
                self._give_way(proposal)
            case Next.READ:
                self._outcomes.read_normally(proposal)
                self._agenda.append(EndProposal(proposal))
            case Next.UNKNOWN:
                self._give_up(proposal)

    def restart(self) -> None:
        """Make a new attempt of each proposal among the owners of the new ring.

        Promises and accepts of the previous ring no longer count, so every write needs a prepare.
        The promises then show the outcome of the previous attempt, as after any failure.
        """
        self._ballots.ring_changed()
        for proposal in self._queues.proposals():
            route = self._routes.of_key(proposal.key)
            proposal.set_owners(route.owners, route.quorum, route.joints[Level.LINEARIZABLE])
            if not self._queues.is_paused(proposal):  # a paused one makes a new attempt by itself
                self._attempt_again(proposal)

    def _attempt_again(self, proposal: Proposal) -> None:
        """Make the next attempt of a proposal, after a pause or a change of the ring."""
        if proposal.reads_expired:
            # The read waits for the seal of another proposer only while no write queues behind it.
            must_prepare = not _are_reads(self._queues.waiting(proposal.key))
        else:
            # Only a prepare shows the outcome of an attempt that had a ballot.
            must_prepare = bool(proposal.ballot)
        if must_prepare:
            self._prepare(proposal)
        elif self._finds_rival(proposal):
            self._give_way(proposal)
        else:
            proposal.look()
            self._rounds.ask(proposal)

    # ------------------------------------------------------------------ other proposers

    def _finds_rival(self, proposal: Proposal) -> bool:
        """Whether the local replica is promised to another node that a proposal gives way to."""
        if not proposal.reads_expired:
            return False
        promised = self._replicas.promises.open_promise(proposal.key)
        return proposal.gives_way_to(promised, self._time.wall_ms)

    def _back_off(self, proposal: Proposal) -> None:
        """Pause a proposal that a higher ballot has blocked, so that its rival can finish."""
        self._counters.register_duels += 1
        # The next ballot comes from the clock, and has to be above the one that blocked.
        skew = self._clock.observe(hlc_of(proposal.blocked_by), self._time.wall_ms)
        if skew is not None:
            self._counters.stamps_skewed += 1
        if proposal.gives_way_to(proposal.blocked_by, self._time.wall_ms):
            self._give_way(proposal)
            return
        # Rivals have different ballots, so they draw different factors.
        jitter = JITTER_MIN + hash_of(proposal.ballot) / 2**HASH_BITS
        earlier_duels = self._queues.count_duel(proposal)
        self._queues.pause(proposal, self._time.now, jitter * DUEL.pause_s(earlier_duels))

    def _give_way(self, proposal: Proposal) -> None:
        """Pause the read of an expired register while another proposer replaces the value.

        The pause is about as long as the read has taken, so that its keys go on sharing rounds.
        """
        now = self._time.now
        taken_s = now - proposal.steps[0].request.started
        pause_s = min(max(taken_s, DUEL.first_s), proposal.patience_s * GIVE_WAY_PART)
        self._queues.pause(proposal, now, pause_s)

    # ------------------------------------------------------------------ the end

    def _finish(self, proposal: Proposal) -> None:
        """End a proposal that has its results. After a write, the next may skip the prepare."""
        self._outcomes.report_results(proposal)
        if proposal.record and proposal.steps[0].act is not Act.EVICT:  # no next write is likely
            self._ballots.note_chosen(proposal)
        self._agenda.append(EndProposal(proposal))

    def _give_up(self, proposal: Proposal) -> None:
        """End a proposal whose outcome is unknown: its writes fail, and its reads queue again."""
        self._counters.register_unknown += 1
        for step in proposal.steps:
            if step.act is Act.GET:
                self._queues.add(step)
            elif step.open:
                self._outcomes.fail_as_unknown(proposal, step)
        self._agenda.append(EndProposal(proposal))

    def end(self, proposal: Proposal) -> None:
        """Remove a proposal, which ends the wait of the next steps on its key."""
        following = self._queues.end(proposal)
        if following:
            self._note_wait(following)

    def _note_wait(self, steps: Sequence[AtomicStep], since: float | None = None) -> None:
        """Note for the trace that steps have waited, by default since their requests came."""
        now = self._time.now
        waits = self._output.effects.contention
        for step in steps:
            if step.open:
                waits[step.request.chain] = now - (since or step.request.started)

    # ------------------------------------------------------------------ time

    def resume_due(self) -> None:
        """Make the attempts whose pause has ended."""
        for proposal, paused_at in self._queues.resume_due(self._time.now):
            self._note_wait(proposal.steps, since=paused_at)
            self._attempt_again(proposal)

    def time_out(self, step: AtomicStep) -> None:
        """Fail an overdue step, and end its proposal if no other step waits for that."""
        proposal = self._queues.proposal_with(step)
        if proposal is None:
            self._note_wait((step,))
            self._outcomes.time_out_waiting(step)
            return
        self._outcomes.time_out_proposed(proposal, step)
        if any(each.open for each in proposal.steps):
            return
        if proposal.may_have_happened(step):
            # Only some owners may have the record, so their replicas should be compared soon.
            self._output.effects.doubtful.append(proposal.key)
        self._agenda.append(EndProposal(proposal))

    @property
    def wake_at(self) -> float | None:
        """When the next step is overdue or the next pause ends; None if nothing waits."""
        deadline = self._open_steps.next_deadline()
        resume_at = self._queues.resume_at
        if resume_at is None:
            return deadline
        return resume_at if deadline is None else min(deadline, resume_at)


def _are_reads(steps: Sequence[AtomicStep]) -> bool:
    """Whether all these steps only read."""
    return all(step.act is Act.GET for step in steps)


def _always_write(steps: Sequence[AtomicStep]) -> bool:
    """Whether any of these steps writes, whatever the key holds."""
    return any(step.act in _ALWAYS_WRITE for step in steps)
