"""The part of recovery that applies only to nodes with a journal.

It applies the rules in `loaded_replicas` and `majority`. It reports the journal's state to peers,
fences absent owners, withholds votes until the ceilings have passed, and finds the replicas to
discard. `recovery` calls it, and makes the changes to the table.

The rules are described in docs/protocol/full-stop.md.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from cluster.core.journal.flushes import NO_CEILING, VoidJournal
from cluster.core.journal.ledger import CEILING_MS, JournalLedger
from cluster.core.journal.saved_state import NOT_SAVED, SavedReplicas
from cluster.core.messages.replicas import NO_REPLICA, DiskNews, DiskReport, ReplicaState
from cluster.core.messages.transfer import bitmap_of
from cluster.core.owners.local_replicas import bitmap
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas, VotingRule, bits_of
from cluster.core.replicator.recovery.clock_trust import ClockTrust
from cluster.core.replicator.recovery.loaded_replicas import LoadedReplicas
from cluster.core.replicator.recovery.majority import (
    MustWait,
    PresentOwner,
    decide,
    may_have_forgotten,
    superseded_by,
)
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.ring.ring import RingView
from cluster.core.types import COUNTER_BITS, BootId, NodeId, fence_above
from cluster.core.values import quorum

CEILING_WAIT_MS: Final = CEILING_MS + 4_000
"""Maximum wait for a ceiling. A ceiling further ahead means that the clock was set back."""

SAVING_S: Final = 1.0
"""Maximum time that a page request waits for the disk."""


def present_owner(heard: PulledFrom) -> PresentOwner:
    """Convert a source to a `PresentOwner`. Without a journal, its state is inferred."""
    if heard.replica is None or heard.disk is None:
        replica = ReplicaState(heard.boot, is_whole=True) if heard.remembers else NO_REPLICA
        replica = replica if heard.recovering else ReplicaState(heard.boot, is_whole=True)
        return PresentOwner(not heard.recovering, replica, DiskReport())
    return PresentOwner(not heard.recovering, heard.replica, heard.disk)


class DiskRecovery:
    """Applies the recovery rules for a node with a journal. Sets of partitions are bitmaps.

    Attributes:
        replicas: the persistent states of the replicas.
        fenced: the nodes that this node has fenced but not yet logged.
    """

    def __init__(
        self,
        ledger: JournalLedger,
        voting: VotingReplicas,
        coordinator: Coordinator,
        trust: ClockTrust,
    ) -> None:
        self._settings: Final = coordinator.settings
        self._time: Final = coordinator.time
        self._clock: Final = coordinator.clock
        self._replicas: Final = coordinator.replicas
        self._own: Final = self._settings.node_id
        self._ledger: Final = ledger
        self._voting: Final = voting
        self._coordinator: Final = coordinator
        self._routes: Final = coordinator.routes
        self.replicas: Final = LoadedReplicas(self._own, self._settings.boot)
        self.fenced: Final[list[NodeId]] = []
        self._ceiling = 0
        """The ceiling that was loaded from the disk."""
        self._lost = self._lost_before = 0
        """Partitions that may have lost writes, and a reading above those writes (`DiskNews`)."""
        self._lost_at: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """Each current owner's boot, and the `lost` bitmap that it has announced in this ring."""
        self._heard_in: Final[dict[NodeId, BootId]] = {}
        """The boot in which each peer made its last announcement."""
        self._saving_since: float | None = None
        """When page requests began to wait for the known boots to be saved."""
        self._unsaved_votes = 0
        """Complete replicas that will vote once their states have been saved."""
        self._reports_loss: Final[dict[NodeId, bool]] = {}
        """Whether each peer's last announcement reported a possible loss."""
        self._may_have_lost = False
        """Whether any owner has reported a possible loss since this node last became void."""
        self._trust: Final = trust
        self._awaited_state: object = None
        """The state for which an immediate flush was last requested."""
        self.use_saved_ceiling()

    # ------------------------------------------------------------------ what the journal saves

    def saved_replicas(self) -> SavedReplicas:
        """Return the replica states to save."""
        return self.replicas.saved()

    def next_ceiling(self, wall_ms: int) -> int:
        """Return the ceiling to save now. It is not needed if replies wait for the disk."""
        if self._ledger.is_strict or not self._trust.is_trusted:
            return NO_CEILING
        return self._clock.read(wall_ms) + (CEILING_MS << COUNTER_BITS)

    def use_saved_ceiling(self) -> None:
        """Allow lock tokens up to the ceiling that has been saved to disk."""
        if not self._ledger.is_strict:
            self._replicas.ceiling = self._ledger.saved.ceiling

    def save_awaited_state(self, attempt: int) -> None:
        """Request an immediate flush if state that peers are waiting for has changed."""
        are_all_recovered = not self._voting.recovering_bits
        are_all_synced = not self._voting.unsynced
        state = (  # used only to detect changes
            self._ledger.ring,
            self._ledger.known_boots.changes,
            attempt,
            self._unsaved_votes,
            are_all_recovered,
            are_all_synced,
            self.replicas.saved().supersedes(),
        )
        if state != self._awaited_state:
            self._awaited_state = state
            self._ledger.save_state_soon()

    # ------------------------------------------------------------------ start and ring

    def load(self) -> None:
        """Load the replica states from the journal. Call this after entering the journal's ring."""
        found, boots = self._ledger.found.replay, self._routes.known_boots
        assert found is not None, "it has named the ring"
        saved = SavedReplicas()
        if self._ledger.found.replicas:
            saved = SavedReplicas.from_row(self._ledger.found.replicas)
        elif found.is_whole and found.is_closed:  # written by an older release, without states
            saved = SavedReplicas(
                ((ReplicaState(found.boot, is_whole=True), self._voting.replicas.current),)
            )
        # After a crash, writes since the last save may be missing. 0 is reserved for "no doubt".
        doubt_ms = saved.doubt_ms or (0 if found.is_closed else max(1, found.saved_ms))
        self.replicas.load(saved, doubt_ms)
        self._ceiling = found.ceiling
        if not doubt_ms:
            self._voting.remembered = sum(bits for each, bits in saved.states if each.is_whole)
        for node, fence in list(boots.fences.items()):
            if fence > boots.latest(node):
                self._coordinator.learn_boot(node, fence)

    def enter_ring(self, view: RingView, before: RingView | None, dropped: Sequence[int]) -> None:
        """Adopt a ring. Call this before the `dropped` replicas are removed from the table."""
        if before is not None and before.epoch != view.epoch:
            self._lost = self._lost_before = self._unsaved_votes = 0
            self._lost_at.clear()
            # If this node was a source of a finished change, its replicas are now on the new
            # owners' disks. A node that missed the change cannot be sure of that.
            was_source = before.is_changing and not (before.loss and self._own in before.removed)
            is_safe_to_drop = view.table_number == before.table_number or (
                was_source and view.table_number == before.epoch
            )
            is_void = self._own in view.void
            self.note_dropped(dropped, quarantines=not is_safe_to_drop and not is_void)
            if is_void and dropped:
                self._ledger.note_void()
                self._may_have_lost = any(self._reports_loss.values())
        self.replicas.enter_ring(view)
        self.replicas.note_returning(self._voting.returning)

    def void_journal(self) -> VoidJournal:
        """Decide what to do with the journal that the node had when it became void."""
        if self._may_have_lost:
            return VoidJournal.HAND_OVER
        view, voting = self._routes.view, self._voting
        is_owner = view is not None and voting.confirmed and self._own not in view.void
        return VoidJournal.DELETE if is_owner and not voting.recovering_bits else VoidJournal.KEEP

    def note_dropped(self, partitions: Sequence[int], *, quarantines: bool) -> None:
        """Tell the journal that replicas will be dropped, and whether to quarantine its files."""
        self._ledger.note_dropped(partitions, quarantines=quarantines)

    # ------------------------------------------------------------------ reports to peers

    def report(self) -> DiskReport:
        """Return the state of the journal, for an owner that pulls from this node."""
        routes, doubt_ms = self._routes, self.replicas.doubt_ms
        members = () if routes.view is None else routes.view.members
        fences = dict(self._ledger.saved.state.fences)
        absent = [
            (node, routes.known_boots.latest(node), fences.get(node, 0))
            for node in (each.id for each in members)
            if node != self._own and not self._is_present(node)
        ]
        return DiskReport(doubt_ms, self._ceiling if doubt_ms else 0, absent)

    def _is_present(self, node: NodeId) -> bool:
        """Whether a peer is reachable and not fenced."""
        return self._routes.is_reachable(node) and node not in self._routes.fences

    def may_give(self, partitions: Sequence[int]) -> bool:
        """Return whether this node may answer a page request now.

        The requester's boot is saved first, so that any later fence is above it. A failed or hung
        disk does not block recovery, though. Loaded replicas are not sent until the node is
        confirmed.
        """
        ledger, now = self._ledger, self._time.now
        if ledger.saved.state.boots == ledger.known_boots.changes:
            self._saving_since = None
        elif self._saving_since is None:
            self._saving_since = now
        if (
            not ledger.saved.failure
            and self._saving_since is not None
            and now < self._saving_since + SAVING_S
        ):
            return False
        for node, boot in self._heard_in.items():
            if not self._routes.is_current(node, boot):
                self.replicas.forget_peer(node)
        return self._voting.confirmed or not any(self.replicas.loaded >> p & 1 for p in partitions)

    def is_held_back(self, partition: int) -> bool:
        """Return whether a replica must not be sent yet; see `LoadedReplicas.is_held_back`."""
        if partition in self._ledger.trimmed:
            return True
        return self.replicas.is_held_back(partition, self._voting.lost_sources)

    @property
    def unsaved_for_target(self) -> int:
        """The target table's partitions that are not yet complete on disk."""
        view, saved = self._routes.view, self._ledger.saved.state.replicas
        if view is None or not view.is_changing:
            return 0
        return saved.unsynced if saved.epoch == view.epoch else self._voting.replicas.target

    def news(self, usable_bytes: int) -> DiskNews:
        """Return the journal's state for this node's announcements."""
        saved = self._ledger.saved.state
        supersedes = saved.replicas.supersedes()
        return DiskNews(
            supersedes=[(*pair, bitmap_of(bits)) for pair, bits in supersedes.items()],
            lacking=bitmap_of(self.replicas.lacking),
            lost=bitmap_of(self._lost),
            lost_before=self._lost_before,
            is_saving=self.replicas.saved().supersedes() != supersedes,
            has_saved=saved.boots != NOT_SAVED,
            holds_up_change=bool(self.unsaved_for_target) and not self._voting.unsynced,
            usable_bytes=usable_bytes,
        )

    # ------------------------------------------------------------------ peer announcements

    def hear(self, node: NodeId, boot: BootId, news: DiskNews | None) -> None:
        """Process a peer's announcement."""
        self._heard_in[node] = boot
        self._reports_loss[node] = news is not None and any(news.lost)
        self._may_have_lost |= self._reports_loss[node]
        if news is not None and news.has_saved:
            self._routes.known_boots.note_proven(node, boot)
        # A node without a journal keeps no replicas across boots, and supersedes none.
        lacking = bitmap_of(self._routes.recovering_of(node))
        self.replicas.hear(node, news or DiskNews(lacking=lacking))

    def outdated_for_target(self, node: NodeId, boot: BootId, news: DiskNews) -> int:
        """Return the target replicas that may contain writes which a current owner has lost.

        A replica that was already reported as complete is kept, unless that owner is also a target
        owner. The change may have finished, in which case this could be the only replica left.
        """
        view, replicas = self._routes.view, self._voting.replicas
        assert view is not None, "the announcement is about its epoch"
        lost = int.from_bytes(news.lost, "little") & replicas.target & ~replicas.current
        known_boot, known = self._lost_at.get(node, (0, 0))
        self._lost_at[node] = boot, lost
        outdated = (
            each
            for each in bits_of(lost & ~known if boot == known_boot else lost)
            if replicas.unpulled >> each & 1 or node in view.owner_sets[view.groups[each]][1]
        )
        return bitmap(outdated, len(view.rows))

    # ------------------------------------------------------------------ votes

    def present(
        self, partition: int, heard: Mapping[NodeId, PulledFrom], report: DiskReport
    ) -> dict[NodeId, PresentOwner]:
        """Return the owners that a replica was pulled from, plus this node with its `report`."""
        present = {node: present_owner(each) for node, each in heard.items()}
        present[self._own] = PresentOwner(
            votes=False, replica=self.replicas.state_of(partition), disk=report
        )
        return present

    def may_vote(self, partition: int, present: Mapping[NodeId, PresentOwner]) -> bool:
        """Return whether the clock and the disks allow a replica to vote, under any rule."""
        if self._settings.clock_doubt():
            return False  # fences and ballot floors are taken from the clock
        fence = superseded_by(present.values()).get(self._own)
        if fence is not None and self.replicas.superseded_at(fence) >> partition & 1:
            return False  # it will be discarded when the announcement arrives
        assert self._routes.view is not None, "partitions are of a ring"
        owners = len(self._routes.view.holders[partition])
        doubtful = [each for each in present.values() if may_have_forgotten(each)]
        if len(doubtful) + owners - len(present) < quorum(owners):
            return True
        # A majority is absent or may have forgotten writes, so wait until the ceilings have passed.
        ceiling = max((each.disk.ceiling for each in doubtful), default=0)
        ahead_ms = (ceiling >> COUNTER_BITS) - self._time.wall_ms
        return owners == 1 or not 0 <= ahead_ms <= CEILING_WAIT_MS

    def by_majority(
        self, partition: int, present: Mapping[NodeId, PresentOwner]
    ) -> tuple[VotingRule, Sequence[tuple[NodeId, BootId]]] | None:
        """Decide whether a replica may vote without its absent owners, fencing them if needed.

        Returns:
            The voting rule and the nodes that the replica supersedes, or None if it may not vote.
        """
        assert self._routes.view is not None, "partitions are of a ring"
        still_present = {
            n: each for n, each in present.items() if n == self._own or self._is_present(n)
        }
        absent = [
            node for node in self._routes.view.holders[partition] if node not in still_present
        ]
        # Running owners have checked this node's journal, and the wait would only stop them, too.
        votes = sum(each.votes for each in still_present.values())
        is_needed = votes + 1 == quorum(len(still_present) + len(absent))
        if not self.replicas.has_waited and (not is_needed or any(map(self._is_present, absent))):
            return None
        verdict = decide(still_present, absent)
        if not isinstance(verdict, MustWait):
            return VotingRule.LOSS if verdict.is_lossy else VotingRule.EVERYONE, verdict.supersedes
        for node, boot in verdict.to_fence:
            if self._routes.fences.get(node, 0) <= boot:
                self.fenced.append(node)
                fence = fence_above(max(boot, self._clock.read(self._time.wall_ms)))
                self._coordinator.learn_boot(node, fence)
        return None

    def note_vote(self, partition: int, supersedes: Sequence[tuple[NodeId, BootId]]) -> None:
        """Record that a replica is complete.

        If it supersedes an absent owner, or was itself superseded, it votes only once its new state
        has been saved. Otherwise another crash could lose that state after clients had relied on
        it.
        """
        before = self.replicas.state_of(partition).supersedes
        was_superseded = self.replicas.vote(partition, supersedes)
        added = set(self.replicas.state_of(partition).supersedes).difference(before)
        if was_superseded or not all(self._is_present(node) for node, _ in added):
            self._unsaved_votes |= 1 << partition
            self._voting.set_votes(1 << partition, votes=False)

    @property
    def unsaved_votes(self) -> int:
        """Complete replicas that are waiting for their states to be saved before they vote."""
        return self._unsaved_votes

    def give_saved_votes(self) -> bool:
        """Let replicas vote once their states are saved. Return whether any gained a vote."""
        boot = self._settings.boot
        saved = sum(
            bits for each, bits in self._ledger.saved.state.replicas.states if each.voted_in == boot
        )
        new_votes = self._unsaved_votes & saved
        if new_votes:
            self._unsaved_votes &= ~new_votes
            self._voting.set_votes(new_votes, votes=True)
        return bool(new_votes)

    def note_loss(self, partition: int) -> None:
        """Record that a replica has regained its vote, but may have lost writes."""
        self._may_have_lost = True
        self._lost |= 1 << partition
        clock = self._clock
        before = clock.read(self._time.wall_ms) - (clock.offset_max_ms << COUNTER_BITS)
        self._lost_before = self._lost_before or before
