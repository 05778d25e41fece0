"""The ring keeper's state machine: determines which ring a node uses, from startup onwards.

It combines `founding`, `ring_tracker` and `ring_agreement`. The ring keeper and the explorer both
drive it by passing in an event and then performing the effects that `take_effects` returns.

A cluster's first ring is *bootstrapped* by its *founders*; all later rings are decided by
consensus. To *place* a ring is to compute the owners of its partitions. A node is *confirmed* once
it knows that none of its earlier boots used a later ring.
"""

import random
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

from cluster.core.evidence import Evidence, Reason
from cluster.core.ring.messages import RingAccept
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.ring_keeper.effects import (
    PlaceRing,
    PublishRing,
    ReleaseStrayWrites,
    ReportConflict,
    ReportInvalid,
    ReportRing,
    RingEffect,
    RingNews,
    RingQuery,
    SendToPeer,
)
from cluster.core.ring_keeper.founding import StartPlan
from cluster.core.ring_keeper.ring_agreement import PeerVote, RingAgreement
from cluster.core.ring_keeper.ring_consensus import RingConsensus
from cluster.core.ring_keeper.ring_tracker import RingOutput, RingTracker
from cluster.core.snapshot import StateSnapshot
from cluster.core.types import BootId, CoreError, NodeId

AT_ONCE_MAX: Final = 2_000
"""Size of the largest ring, in members times partitions, whose owners are computed in one step.
Such a step takes a few milliseconds."""

PLACED_MAX: Final = 8
"""Maximum number of large rings whose owners are assumed to be in the `placement` cache.
That cache holds more rings than this."""


class RingMachine:
    """Turns one node's ring events into effects.

    Attributes:
        tracker: holds the current ring.
        agreement: handles change requests, progress reports, saved votes and ticks.
        conflicts: for each peer with a conflicting ring, a description of the conflict.
    """

    def __init__(
        self,
        own: RingMember,
        plan: StartPlan,
        consensus: RingConsensus,
        now: Callable[[], float],
        rng: random.Random,
        *,
        partitions: int,
        replication_factor: int,
    ) -> None:
        """Start without a ring.

        Args:
            own: this node. Its address is passed to `start` later.
            plan: how the node gets its first ring.
            consensus: the node's Paxos state. Unlike this object, it survives a crash of the ring
                keeper.
            now: returns the monotonic time in seconds.
            rng: randomizes the backoff between ballots.
            partitions: number of partitions in the ring.
            replication_factor: number of owners per partition.
        """
        self._own: Final = own.id
        self._now: Final = now
        self._effects: Final[list[RingEffect]] = []
        self._emit: Final = self._effects.append
        self.is_started = False
        self.plan: Final = plan
        self.consensus: Final = consensus
        self.tracker: Final = RingTracker(
            own,
            virtual_nodes=partitions,
            replication_factor=replication_factor,
            bootstrap_expect=plan.founders,
            boot=consensus.boot,
        )
        self.agreement: Final = RingAgreement(consensus, now, rng, self._emit, self._adopt_decided)
        self.conflicts: Final[dict[NodeId, str]] = {}
        self._placing: Final[dict[int, dict[tuple[type, NodeId], PeerVote | RingNews]]] = {}
        """Messages deferred until a large ring's owners are computed, by ring digest. Only the last
        message of each type from each sender is kept."""
        self._placed: Final[deque[int]] = deque(maxlen=PLACED_MAX)
        """Digests of the large rings whose owners have been computed."""
        self._has_waited = False
        """Whether other nodes have had time to send their ring."""

    def take_effects(self) -> list[RingEffect]:
        """Return and clear the effects emitted since the last call."""
        effects = self._effects.copy()
        self._effects.clear()
        return effects

    def describe(self) -> StateSnapshot:
        """Describe the ring, the vote on the next one, and the change in progress."""
        view, change_driver = self.tracker.view, self.agreement.change_driver
        facts = {
            "epoch": view.epoch if view else None,
            "changing_to": tuple(each.id for each in view.target) if view else (),
            "driver": change_driver.driver(self._now()) or None,
            "conflicts_with": tuple(sorted(self.conflicts)),
        }
        return StateSnapshot.of(facts | self.consensus.describe(), members=change_driver.describe())

    # ------------------------------------------------------------------ startup

    def start(self, address: str) -> None:
        """Adopt the saved ring or bootstrap a one-node cluster, if the plan says so.

        Call this before passing in any ring or member. After `StartPlan.wait_s`, call
        `end_startup_wait`.
        """
        self.is_started = True
        self.tracker.note_own_address(address)
        if self.plan.saved_ring is not None:
            # The saved ring must be adopted before any other, so this does not wait for its owners
            # to be computed. The replicator has usually computed them already.
            learned = self.tracker.learn(self._own, self.plan.saved_ring, self.plan.saved_founding)
            self._apply(learned, self._own, why=Reason.SAVED.given())
        self._apply(self.tracker.start(), self._own)

    def end_startup_wait(self) -> None:
        """End the startup wait. If the plan says so and no ring is known, bootstrap a cluster."""
        self._has_waited = True
        if self.plan.founds_after_wait:
            self._apply(self.tracker.bootstrap_alone(), self._own)
        self.agreement.on_startup_wait_over()

    def why_no_ring(self) -> str:
        """Return why there is no ring; empty if there is one or the reason is unknown."""
        return self.tracker.obstacle if self._has_waited else ""

    # ------------------------------------------------------------------ peers

    def on_peer_up(self, node: NodeId, boot: BootId) -> None:
        """Note a peer that has become reachable."""
        self.agreement.on_peer_up(node, boot, self.news())

    def on_peer_down(self, node: NodeId) -> None:
        """Forget what was known about a peer that is no longer reachable."""
        self.agreement.on_peer_down(node)
        self.conflicts.pop(node, None)
        self.tracker.peer_down(node)

    def on_met(
        self,
        member: RingMember,
        boot: BootId,
        *,
        epoch: int,
        digest: int,
        known_there: Iterable[NodeId],
        known_here: Iterable[NodeId],
    ) -> None:
        """Pass a node's introduction to `RingTracker.introduced`, which may bootstrap a ring."""
        met = self.tracker.introduced(member, epoch, digest, boot, known_there, known_here)
        self._apply(met, member.id)

    def on_frame(self, sender: NodeId, epoch: int, digest: int) -> None:
        """Compare the ring in the header of a peer's frame with this node's ring."""
        self._apply(self.tracker.compare_ring(sender, epoch, digest), sender)
        self.agreement.propagation.note_epoch(sender, epoch)

    def on_news(self, sender: NodeId, news: RingNews) -> None:
        """Handle a peer's ring, or the ring that this node used before the ring keeper crashed."""
        self._learn(sender, news)
        if sender != self._own:
            self.agreement.propagation.note_epoch(sender, news.ring.epoch)

    def on_vote(self, vote: PeerVote) -> None:
        """Compare the sender's ring with this node's, then handle the question or answer.

        If the rings differ, this node sends its ring or asks for the sender's. It accepts a
        proposed ring only after computing the owners, so that it can switch immediately. This
        matters because requests cannot reach a quorum while only some owners have switched.
        """
        said = vote.message
        self._apply(self.tracker.compare_ring(vote.sender, said.epoch, said.digest), vote.sender)
        try:
            if isinstance(said, RingAccept) and self.consensus.is_about(said):
                ring = RingSpec.from_wire(said.ring)
                if not self._is_placed(ring):
                    self._keep_until_placed(ring, vote.sender, vote)
                    return
            self.agreement.on_vote(vote)
        except CoreError as error:
            self._emit(ReportInvalid(f"{vote.sender} sent an invalid vote on a ring: {error}"))

    def tell_ring(self, node: NodeId) -> None:
        """Send a node the current ring, if there is one."""
        news = self.news()
        if news is not None:
            self._emit(SendToPeer(node, self.tracker.view, news))

    def news(self) -> RingNews | None:
        """Return the current ring as a message to peers; None if there is none."""
        view = self.tracker.view
        if view is None:
            return None
        driver = self.agreement.change_driver.proposer if view.is_changing else ""
        return RingNews(view, self._founding, driver, self.tracker.skipped_epoch)

    def publication(self) -> PublishRing:
        """Return the effect that publishes the current ring to this node's other actors."""
        tracker = self.tracker
        assert tracker.view is not None, "the caller knows that there is one"
        return PublishRing(
            tracker.view, self._founding, self.consensus.confirmed, tracker.has_bootstrapped_again
        )

    @property
    def _founding(self) -> tuple[tuple[NodeId, BootId], ...]:
        return tuple(self.tracker.founding.items())

    # ------------------------------------------------------------------ large rings

    def _is_placed(self, ring: RingSpec) -> bool:
        """Return whether a ring's owners have been computed, or can be computed in one step."""
        is_small = len(ring.everyone()) * ring.virtual_nodes <= AT_ONCE_MAX
        return is_small or ring.digest in self._placed

    def _keep_until_placed(
        self, ring: RingSpec, sender: NodeId, message: PeerVote | RingNews
    ) -> None:
        if ring.digest not in self._placing:
            self._placing[ring.digest] = {}
            self._emit(PlaceRing(ring))
        self._placing[ring.digest][type(message), sender] = message

    def on_placed(self, digest: int) -> None:
        """Process the messages that were deferred until this ring's owners had been computed."""
        self._placed.append(digest)
        for (_, sender), message in self._placing.pop(digest, {}).items():
            if isinstance(message, PeerVote):
                self.on_vote(message)
            else:
                self._learn(sender, message)

    # ------------------------------------------------------------------ adopting a ring

    def _adopt_decided(self, ring: RingSpec) -> None:
        """Adopt a ring decided here. If it begins a change, this node becomes the driver."""
        # Before `start`, ignore any decision that is left over from a crash of the ring keeper.
        if self.is_started:
            self._learn(self._own, RingNews(ring, driver=self._own))

    def _learn(self, sender: NodeId, news: RingNews) -> None:
        """Pass a ring to the tracker, which may adopt it as this node's current ring."""
        if self.tracker.would_adopt(sender, news.ring) and not self._is_placed(news.ring):
            self._keep_until_placed(news.ring, sender, news)
            return
        learned = self.tracker.learn(sender, news.ring, news.founding, news.skipped_epoch)
        self._apply(learned, sender, news.driver, self._why_learned(sender, news.ring))
        if learned.doubt:
            self._send_evidence()
        if learned.proven and learned.changed is None:
            self._emit(ReleaseStrayWrites(self.publication()))

    def _why_learned(self, sender: NodeId, ring: RingSpec) -> Evidence:
        proposal = self.consensus.proposal
        if sender != self._own or proposal is None or proposal.ring != ring:
            return Reason.RECEIVED.given(sender=sender)
        voters, cause = tuple(sorted(proposal.accepted)), self.agreement.change_driver.cancel_reason
        if cause and ring.table_number != self.agreement.epoch:  # else the change has finished
            return Reason.CANCELLED.given(voters=voters, cause=cause)
        return Reason.VOTED.given(voters=voters)

    def _send_evidence(self) -> None:
        """Send the new ring to the previous ring's members, as evidence of an earlier cluster."""
        proof = self.tracker.earlier_cluster
        assert proof is not None, "a doubt begins the proof"
        for member in proof.members:
            if member != self._own:
                self.tell_ring(member)

    def _apply(
        self, output: RingOutput, source: NodeId, driver: NodeId = "", why: Evidence | None = None
    ) -> None:
        """Turn the tracker's output into effects.

        Args:
            output: the tracker's result.
            source: the peer whose message caused the output, or this node.
            driver: the driver of the change that a new ring begins; empty if unknown.
            why: where a ring came from, unless the tracker has made it.
        """
        if output.doubt:
            # If the cluster is older than this boot, an earlier boot may have voted in it.
            self.consensus.mark_restarted()
            self.agreement.save_vote()
        if output.changed is not None:
            before = self.consensus.ring
            if before is not None and before.digest == output.changed.digest:
                why = why or Reason.NEW_ADDRESS.given(sender=source)
            self._emit(ReportRing(output.changed, why or Reason.BOOTSTRAPPED.given()))
            self._enter(output.changed, source, driver)
        if output.conflict is None:
            self.conflicts.pop(source, None)
        else:
            is_new = output.conflict != self.conflicts.get(source)
            self.conflicts[source] = output.conflict
            self._emit(ReportConflict(source, output.conflict, is_new))
        if output.ask:
            self._emit(SendToPeer(source, self.tracker.view, RingQuery()))
        if output.tell:
            self.tell_ring(source)

    def _enter(self, view: RingView, source: NodeId, driver: NodeId) -> None:
        self.agreement.change_driver.enter(view, driver, self._now())
        to_spread = self.news() if source == self._own else None
        self.agreement.enter(view.spec, to_spread, founded=self.tracker.is_founder)
        # Publish the latest ring instead of `view`, as `agreement` may have adopted the next one.
        self._emit(self.publication())
