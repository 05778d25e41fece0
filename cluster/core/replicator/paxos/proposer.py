"""The proposer, which coordinates LINEARIZABLE operations by driving proposals to completion.

`intake` puts steps into `key_queues`. The proposer turns a key's steps into a proposal, and decides
when and how to make each attempt. `proposal` contains the Paxos rules, `ballots` assigns ballots,
`rounds` talks to the owners, and `outcomes` reports the results to the requests.

**Duels.** A proposer that is blocked by a higher ballot backs off exponentially, with jitter
derived from its own ballot. Readers of an expired register do not duel, but wait for the higher
ballot's seal.

A *look* asks the owners for their records without a ballot. A *seal* is the record by which the
owners agree that a value has expired.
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
"""The backoff after a duel is multiplied by a factor between `JITTER_MIN` and `JITTER_MIN + 1`."""

GIVE_WAY_PART: Final = 0.125
"""Maximum pause of a read that gives way, as a fraction of `Proposal.patience_s`."""

DUEL: Final = ExponentialBackoff(0.002, 0.128)
"""Backoff between a proposal's attempts. With jitter, the longest pause is about 0.2 s."""

_ALWAYS_WRITE: Final = frozenset((Act.SET, Act.DELETE, Act.INCREMENT, Act.SETTLE))
"""Steps that always need a ballot, regardless of the stored record."""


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
        """Propose the waiting steps of keys that have no proposal in progress."""
        for key in self._queues.next_keys():
            steps = self._queues.take_steps(key, needs_place=self._only_reads_expired(key))
            if steps:
                self._begin(key, steps)

    def _only_reads_expired(self, key: bytes) -> bool:
        """Whether all waiting steps on a key are reads, and will have to seal an expired value."""
        steps = self._queues.waiting(key)
        first = steps[0]
        if first.act is not Act.GET or not _are_reads(steps):  # do the cheap check first
            return False
        # A node without a replica knows the record if a read at another level has found it.
        known = self._replicas.table.get(key) or first.request.records[first.index]
        return is_unsealed_register(known, self._time.wall_ms)

    def _begin(self, key: bytes, steps: list[AtomicStep]) -> None:
        """Create a proposal, and start it in the cheapest phase that the local replica allows."""
        route = self._routes.of_key(key)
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
            self._rounds.ask(proposal)  # go straight to the accept phase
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
        """Take a proposal's next action, now that its owners have answered."""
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
        """Retry each proposal with the owners in the new ring.

        Promises and accepts from the previous ring no longer count, so every write needs a prepare.
        As after any failure, the prepare reveals the outcome of the previous attempt.
        """
        self._ballots.ring_changed()
        for proposal in self._queues.proposals():
            route = self._routes.of_key(proposal.key)
            proposal.set_owners(route.owners, route.quorum, route.joints[Level.LINEARIZABLE])
            if not self._queues.is_paused(proposal):  # a paused proposal retries when it resumes
                self._attempt_again(proposal)

    def _attempt_again(self, proposal: Proposal) -> None:
        """Make a proposal's next attempt, after a pause or a ring change."""
        if proposal.reads_expired:
            # A read waits for another proposer's seal only while no write is queued behind it.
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
        """Return whether the local replica has promised a ballot that the proposal yields to."""
        if not proposal.reads_expired:
            return False
        promised = self._replicas.promises.open_promise(proposal.key)
        return proposal.gives_way_to(promised, self._time.wall_ms)

    def _back_off(self, proposal: Proposal) -> None:
        """Pause a proposal that a higher ballot has blocked, so that its rival can finish."""
        self._counters.register_duels += 1
        # The next ballot comes from the clock, and must be above the blocking ballot.
        skew = self._clock.observe(hlc_of(proposal.blocked_by), self._time.wall_ms)
        if skew is not None:
            self._counters.stamps_skewed += 1
        if proposal.gives_way_to(proposal.blocked_by, self._time.wall_ms):
            self._give_way(proposal)
            return
        # Rivals have different ballots, so they get different jitter.
        jitter = JITTER_MIN + hash_of(proposal.ballot) / 2**HASH_BITS
        earlier_duels = self._queues.count_duel(proposal)
        self._queues.pause(proposal, self._time.now, jitter * DUEL.pause_s(earlier_duels))

    def _give_way(self, proposal: Proposal) -> None:
        """Pause the read of an expired register while another proposer replaces the value.

        The pause is about as long as the read has taken so far, so its keys keep sharing rounds.
        """
        now = self._time.now
        taken_s = now - proposal.steps[0].request.started
        pause_s = min(max(taken_s, DUEL.first_s), proposal.patience_s * GIVE_WAY_PART)
        self._queues.pause(proposal, now, pause_s)

    # ------------------------------------------------------------------ completion

    def _finish(self, proposal: Proposal) -> None:
        """End a successful proposal. If it wrote, the key's next write may skip the prepare."""
        self._outcomes.report_results(proposal)
        if proposal.record and proposal.steps[0].act is not Act.EVICT:  # evicted keys are cold
            self._ballots.note_chosen(proposal)
        self._agenda.append(EndProposal(proposal))

    def _give_up(self, proposal: Proposal) -> None:
        """End a proposal whose outcome is unknown. Fail its writes, and requeue its reads."""
        self._counters.register_unknown += 1
        for step in proposal.steps:
            if step.act is Act.GET:
                self._queues.add(step)
            elif step.open:
                self._outcomes.fail_as_unknown(proposal, step)
        self._agenda.append(EndProposal(proposal))

    def end(self, proposal: Proposal) -> None:
        """Remove a proposal, so that the next steps for its key can be proposed."""
        following = self._queues.end(proposal)
        if following:
            self._note_wait(following)

    def _note_wait(self, steps: Sequence[AtomicStep], since: float | None = None) -> None:
        """Record for tracing how long steps have waited, by default since their request began."""
        now = self._time.now
        waits = self._output.effects.contention
        for step in steps:
            if step.open:
                waits[step.request.chain] = now - (since or step.request.started)

    # ------------------------------------------------------------------ timers

    def resume_due(self) -> None:
        """Retry the proposals whose pause has ended."""
        for proposal, paused_at in self._queues.resume_due(self._time.now):
            self._note_wait(proposal.steps, since=paused_at)
            self._attempt_again(proposal)

    def time_out(self, step: AtomicStep) -> None:
        """Fail an overdue step, and end its proposal if that has no other open step."""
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
        """The time of the next step deadline or end of a pause, or None if there is neither."""
        deadline = self._open_steps.next_deadline()
        resume_at = self._queues.resume_at
        if resume_at is None:
            return deadline
        return resume_at if deadline is None else min(deadline, resume_at)


def _are_reads(steps: Sequence[AtomicStep]) -> bool:
    return all(step.act is Act.GET for step in steps)


def _always_write(steps: Sequence[AtomicStep]) -> bool:
    """Return whether any step needs a ballot regardless of the stored record."""
    return any(step.act in _ALWAYS_WRITE for step in steps)
