"""Agrees with other nodes on the next ring.

This module combines `ring_consensus`, `change_driver` and `ring_propagation`. It requests and casts
votes, drives the ring change in progress, and ensures that every node learns the current ring.

The members decide each ring by Paxos; `consensus` holds this node's Paxos state. A *question* is a
prepare or an accept. A restarted node first *reads* the votes of other members to restore its own.
It is *confirmed* once it knows that none of its earlier boots used a later ring. The *change
driver* is the node that proposes to finish or cancel a ring change.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import attrs

from cluster.core.backoff import RetryDelays
from cluster.core.ring.change_request import ChangeRefusedError
from cluster.core.ring.decisions import begin, reinstate
from cluster.core.ring.messages import RingAccept, RingPrepare
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.ring.waiting import DISK_ADVICE
from cluster.core.ring_keeper.change_driver import ChangeDriver
from cluster.core.ring_keeper.effects import (
    AnswerChange,
    RingEffect,
    RingNews,
    RingQuery,
    SaveVote,
    SendToPeer,
)
from cluster.core.ring_keeper.ring_consensus import (
    NO_BALLOT,
    Answer,
    OpenQuestion,
    Question,
    RingConsensus,
    is_majority,
)
from cluster.core.ring_keeper.ring_propagation import RingPropagation
from cluster.core.ring_keeper.ring_tracker import NO_EPOCH
from cluster.core.types import BootId, NodeId

DECIDE_S: Final = 10.0
"""Timeout for deciding a requested change."""

ASK_AGAIN_S: Final = 0.5
"""Pause before resending to nodes that have not answered."""

READY_S: Final = 2.0
"""How long to wait for the remaining reachable members after a majority has accepted a ring."""

PREEMPTED_FIRST_S: Final = 0.05
PREEMPTED_MAX_S: Final = 1.0
"""Initial and maximum backoff before retrying a proposal that a higher ballot has preempted."""

RESTART_ADVICE: Final = "start the unreachable members again, on any machine, under the same names"

ANY_EPOCH: Final = 0
"""In a cancel request, this epoch matches whichever change is in progress."""


@attrs.frozen
class PeerVote:
    """A peer's question about the next ring, or its answer."""

    sender: NodeId
    boot: BootId
    message: Question | Answer


@attrs.frozen
class _PendingChange:
    """An unanswered change request and its deadline."""

    wanted: RingSpec
    until: float


def _was_decided(ring: RingSpec) -> bool:
    """Return whether a ring was decided by consensus. Only such rings need to be propagated."""
    return bool(ring.founded)


class RingAgreement:
    """One node's part in deciding and propagating rings.

    Attributes:
        wake_at: when to call `tick`; None if nothing is pending.
    """

    def __init__(
        self,
        consensus: RingConsensus,
        now: Callable[[], float],
        rng: random.Random,
        emit: Callable[[RingEffect], None],
        adopt: Callable[[RingSpec], None],
    ) -> None:
        """Start without peers.

        Args:
            consensus: this node's Paxos state.
            now: returns the monotonic time in seconds.
            rng: randomizes the backoff between ballots.
            emit: called with each effect.
            adopt: called with each decided ring; must call `enter`.
        """
        self.consensus: Final = consensus
        self.change_driver: Final = ChangeDriver(consensus.own, consensus.boot)
        self.propagation: Final = RingPropagation(consensus.own)
        self.wake_at: float | None = None
        self._own: Final = consensus.own
        self._now: Final = now
        self._emit: Final = emit
        self._adopt: Final = adopt
        self._peers: Final[dict[NodeId, BootId]] = {}
        """The boot of each reachable peer."""
        self._disk_failure = ""
        """The error from the journal's last save; empty if it succeeded."""
        self._unanswered: dict[NodeId, PeerVote] = {}
        """Each node's last question whose answer must wait until the vote is saved."""
        self._last_vote_row: Sequence[Any] | None = None
        """The row of the last `SaveVote`."""
        self._asked: OpenQuestion | None = None
        """The last question that was sent to voters."""
        self._pending_change: _PendingChange | None = None
        self._backoff: Final = RetryDelays(PREEMPTED_FIRST_S, PREEMPTED_MAX_S, rng)
        self._preempted_ballot = NO_BALLOT
        """This node's last ballot that was preempted by a higher one."""
        self._decided_at: float | None = None
        """When a majority accepted the next ring; None until then."""

    # ------------------------------------------------------------------ current ring

    def enter(self, ring: RingSpec, news: RingNews | None, *, founded: bool) -> None:
        """Switch to a new ring.

        Args:
            ring: the new ring.
            news: the announcement to send to all peers; None if the ring came from another node.
            founded: whether this node helped to bootstrap the cluster in its current boot.
        """
        self.propagation.enter(ring)
        self._decided_at = None
        if _was_decided(ring) and news is not None:
            self._send(ring, self._peers, news)
        self.consensus.enter(ring, founded=founded)
        self._backoff.reset()
        self._answer_if_decided(ring)
        self._advance()

    # ------------------------------------------------------------------ peers

    def on_peer_up(self, node: NodeId, boot: BootId, news: RingNews | None) -> None:
        """Send a new peer any open question, and the current ring if consensus decided it."""
        self._peers[node] = boot
        self.change_driver.up(node, boot)
        self.consensus.note_boot(node, boot)
        ring = self.consensus.ring
        if ring is not None and _was_decided(ring) and news is not None:
            self._send(ring, [node], news)
        self._ask(only=node)
        self._advance()

    def on_peer_down(self, node: NodeId) -> None:
        """Stop waiting for a peer that is no longer reachable."""
        self._peers.pop(node, None)
        self.propagation.down(node)
        self.change_driver.down(node, self._now())

    def _send(
        self,
        ring: RingSpec,
        nodes: Iterable[NodeId],
        message: RingNews | RingQuery | Question | Answer,
    ) -> None:
        for node in nodes:
            if node in self._peers:
                self._emit(SendToPeer(node, ring, message))

    # ------------------------------------------------------------------ votes

    def on_vote(self, message: PeerVote) -> None:
        """Answer a peer's question, or count its answer.

        Raises:
            CoreError: the message is invalid.
        """
        consensus = self.consensus
        said = message.message
        if isinstance(said, (RingPrepare, RingAccept)):
            answer = consensus.answer(message.sender, message.boot, said)
            if answer is not None and consensus.ring is not None:
                self._send(consensus.ring, [message.sender], answer)
            if consensus.is_saving:
                self._unanswered[message.sender] = message  # `on_saved` handles the question again
        else:
            consensus.on_answer(message.sender, said)
        self._advance()

    def save_vote(self) -> None:
        """Emit `SaveVote` if this node has a journal and its vote has changed."""
        if not self.consensus.has_journal:
            return
        row = self.consensus.vote_row()
        if row != self._last_vote_row:
            self._last_vote_row = row
            self._emit(SaveVote(row))

    def on_saved(self, row: Sequence[Any], failure: str) -> None:
        """Record the saved vote and any disk error, then answer the deferred questions."""
        self._disk_failure = failure
        self.consensus.note_saved(row)
        waiting = self._unanswered
        self._unanswered = {}
        for message in waiting.values():
            self.on_vote(message)
        self._advance()

    def on_startup_wait_over(self) -> None:
        """Note that other nodes have had time to send a later ring."""
        self.consensus.end_startup_wait()
        self._advance()

    def _advance(self) -> None:
        """Adopt the next ring if it is decided; otherwise send any new question."""
        consensus = self.consensus
        self.save_vote()
        decided = consensus.decided
        if decided is not None and self._may_adopt_decided():
            self._adopt(decided)
            return
        if consensus.question != self._asked:
            self._asked = consensus.question
            self._ask()
        self._schedule_tick()

    def _may_adopt_decided(self) -> bool:
        """Return whether all reachable members have accepted the ring, or `READY_S` has passed.

        The first call for a ring starts the wait. Waiting helps because a member that has accepted
        the ring can switch to it at once, and requests stall while only some owners have switched.
        """
        if self._decided_at is None:
            self._decided_at = self._now()
        unanswered = {node for node, _ in self.consensus.questions()}
        return unanswered.isdisjoint(self._peers) or self._now() >= self._decided_at + READY_S

    def _ask(self, only: NodeId | None = None) -> None:
        """Send the open question to all nodes that have not answered it, or just to `only`.

        An accept also goes to joining nodes. They have no vote, but learn the proposed ring early.
        """
        ring = self.consensus.ring
        if ring is None:
            return
        proposal = self.consensus.proposal
        questions = self.consensus.questions()
        if proposal is not None and proposal.ring is not None and questions:
            _, accept = questions[0]  # all members get the same question
            voters = {each.id for each in ring.members}
            joining = [each.id for each in proposal.ring.everyone() if each.id not in voters]
            questions += [(node, accept) for node in joining]
        for node, question in questions:
            if only is None or node == only:
                self._send(ring, [node], question)

    def _schedule_tick(self) -> None:
        """Schedule `tick` if anything is pending. Only a preempted ballot moves a scheduled tick.

        The backoff after a preempted ballot is random, so that two proposers stop colliding.
        """
        proposal = self.consensus.proposal
        is_preempted = self.consensus.is_preempted
        if proposal is not None and is_preempted and proposal.ballot != self._preempted_ballot:
            self._preempted_ballot = proposal.ballot
            self.wake_at = self._now() + self._backoff.next_delay()
        elif self.wake_at is None and self._is_waiting():
            self.wake_at = self._now() + ASK_AGAIN_S

    def _is_waiting(self) -> bool:
        """Return whether a question is open, a change is in progress or a peer lacks the ring."""
        ring = self.consensus.ring
        return (
            self.consensus.question is not None
            or (ring is not None and ring.is_changing)
            or bool(self.propagation.lacking(self._peers))
        )

    def tick(self) -> None:
        """Resend unanswered messages, and finish or cancel the ring change if that is due."""
        self.wake_at = None
        consensus = self.consensus
        if self._pending_change is not None and self._now() >= self._pending_change.until:
            self._give_up_change()
        if consensus.is_preempted and consensus.decided is None:
            consensus.retry()
        if consensus.question == self._asked:  # a new question is sent by `_advance`, below
            self._ask()
        if consensus.ring is not None:
            # Query the peers that have not reported the current ring.
            self._send(consensus.ring, self.propagation.lacking(self._peers), RingQuery())
        self._drive()

    def _give_up_change(self) -> None:
        """Stop proposing the requested ring, and report the timeout to the requester."""
        unsaved = ", ".join(self.consensus.unsaved_members())
        votes = self.consensus.reported_votes
        restarted = ", ".join(sorted(node for node in votes if not votes[node].votes))
        self.consensus.abandon()
        why = f"fewer than a majority of the members have answered within {DECIDE_S:g} s"
        if unsaved:
            why += f", as {unsaved} could not save a vote: {DISK_ADVICE}"
        elif restarted:
            why += f", as {restarted} has restarted and cannot vote yet: {RESTART_ADVICE}"
        self._answer_change(refused=f"{why}; it may still be decided")

    def _drive(self) -> None:
        """If this node drives the ring change, propose to finish or cancel it when that is due."""
        consensus = self.consensus
        if consensus.confirmed and consensus.proposal is None:
            following = self.change_driver.next_ring(self._now())
            if following is not None:
                consensus.propose(following)
        self._advance()

    # ------------------------------------------------------------------ requested changes

    def on_progress(
        self,
        epoch: int,
        node: NodeId,
        boot: BootId,
        unsynced: int,
        *,
        waits_for_disk: bool,
        recovering: int = 0,
        awaits_rows: bool = False,
    ) -> None:
        """Note how many partitions a member still lacks for the target, and is recovering."""
        now = self._now()
        self.change_driver.progress(epoch, node, boot, unsynced, recovering=recovering, now=now)
        self.change_driver.note_saving(node, now, is_saving=waits_for_disk)
        self.change_driver.awaits_rows[node] = awaits_rows and unsynced > 0
        if not unsynced:
            self._drive()

    def request_change(
        self,
        epoch: int,
        target: Sequence[RingMember],
        *,
        removed: Sequence[NodeId] = (),
        loss: bool = False,
    ) -> None:
        """Propose to `begin` a change that was planned for the ring with this `epoch`.

        Each `request_*` method either raises `CoreError` or leads to exactly one `AnswerChange`.
        """
        ring = self._ring_to_change()
        if epoch != ring.epoch:
            raise ChangeRefusedError(
                f"the plan is for epoch {epoch}, but the ring has epoch {ring.epoch}: plan again"
            )
        self._check_disk()
        self._check_majority(ring)
        self._propose(begin(ring, target, removed=removed, loss=loss))

    def request_cancel(self, epoch: int = ANY_EPOCH, reason: str = "") -> None:
        """Propose to cancel the change in progress, if `epoch` is its epoch or `ANY_EPOCH`."""
        ring = self._ring_to_change()
        if epoch not in (ANY_EPOCH, ring.epoch):
            raise ChangeRefusedError(f"the change of epoch {epoch} has ended")
        self._check_majority(ring)
        self._propose(self.change_driver.cancel(ring, reason))

    def request_return(self, wall_ms: int) -> None:
        """Propose that this void node replaces its placeholder in the ring."""
        ring = self._ring_to_change()
        self._check_majority(ring)
        self._propose(reinstate(ring, self._own, wall_ms))

    @property
    def epoch(self) -> int:
        """The epoch of the current ring in `consensus`; `NO_EPOCH` if there is no ring yet."""
        return NO_EPOCH if self.consensus.ring is None else self.consensus.ring.epoch

    def _propose(self, wanted: RingSpec) -> None:
        self._pending_change = _PendingChange(wanted, self._now() + DECIDE_S)
        self.consensus.propose(wanted)
        self._advance()

    def _ring_to_change(self) -> RingSpec:
        """Return the current ring; raise `ChangeRefusedError` if no request can be accepted now."""
        if self.consensus.ring is None:
            raise ChangeRefusedError("there is no ring yet")
        if not self.consensus.confirmed:
            raise ChangeRefusedError(
                "this node has just been started and does not know the latest ring yet; if this "
                f"lasts, {RESTART_ADVICE}"
            )
        if self._pending_change is not None:
            raise ChangeRefusedError("another change is being decided here")
        return self.consensus.ring

    def _check_disk(self) -> None:
        if self._disk_failure:
            raise ChangeRefusedError(
                f"the disk of {self._own} cannot store the change ({self._disk_failure}): "
                f"{DISK_ADVICE}, or ask another node"
            )

    def _check_majority(self, ring: RingSpec) -> None:
        reached = {self._own, *self._peers}.intersection(member.id for member in ring.members)
        if not is_majority(ring, reached):
            share = f"{len(reached)} of {len(ring.members)} members"
            raise ChangeRefusedError(f"{share} can be reached, which is not a majority")

    def _answer_if_decided(self, ring: RingSpec) -> None:
        """Answer the pending change request if `ring` has reached the proposed ring's epoch."""
        change = self._pending_change
        if change is None or ring.epoch < change.wanted.epoch:
            return
        if ring.digest == change.wanted.digest:
            self._answer_change(refused="")
        else:
            self._answer_change(refused="another change was decided first: plan again")

    def _answer_change(self, *, refused: str) -> None:
        """Answer the pending change request. An empty `refused` means success."""
        self._pending_change = None
        self._emit(AnswerChange(refused, self.epoch))
