"""The part of recovery that only nodes with a journal have.

It applies `loaded_replicas` and `majority` to the node: it tells pulling owners and peers about the
journal, fences absent owners, keeps replicas without a vote until the ceilings have passed, and
finds the replicas to discard. `recovery` calls it, and changes the table.
docs/protocol/full-stop.md has the rules.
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
"""Longest wait for a ceiling. One that is further ahead shows that the clock was set back."""

SAVING_S: Final = 1.0
"""Longest time for which a request for a page waits for the disk."""


def present_owner(heard: PulledFrom) -> PresentOwner:
    """Return a source as `majority` sees it; one without a journal has no more than its vote."""
    if heard.replica is None or heard.disk is None:
        replica = ReplicaState(heard.boot, is_whole=True) if heard.remembers else NO_REPLICA
        replica = replica if heard.recovering else ReplicaState(heard.boot, is_whole=True)
        return PresentOwner(not heard.recovering, replica, DiskReport())
    return PresentOwner(not heard.recovering, heard.replica, heard.disk)


class DiskRecovery:
    """The part of recovery that only nodes with a journal have. Sets of partitions are bitmaps.

    Attributes:
        replicas: the lasting states of the replicas.
        fenced: the nodes that were fenced here and are not logged yet.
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
        """Partitions that may have lost writes, and a clock reading above those; see `DiskNews`."""
        self._lost_at: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """By current owner: its boot, and the `lost` that it has announced in this ring."""
        self._heard_in: Final[dict[NodeId, BootId]] = {}
        """By peer: the boot of its last announcement."""
        self._saving_since: float | None = None
        """Since when requests for pages wait for the known boots to be saved."""
        self._unsaved_votes = 0
        """Complete replicas that get their votes once their states are on the disk."""
        self._reports_loss: Final[dict[NodeId, bool]] = {}
        """By peer: whether its last announcement names a possible loss."""
        self._may_have_lost = False
        """Whether any owner has reported a possible loss since this node last became void."""
        self._trust: Final = trust
        self._awaited_state: object = None
        """The state for which the journal was last asked to save at once."""
        self.use_saved_ceiling()

    # ------------------------------------------------------------------ what the journal saves

    def saved_replicas(self) -> SavedReplicas:
        """Return the states of the replicas."""
        return self.replicas.saved()

    def next_ceiling(self, wall_ms: int) -> int:
        """Return the ceiling to save now. Only a disk that lags behind the replies needs one."""
        if self._ledger.is_strict or not self._trust.is_trusted:
            return NO_CEILING
        return self._clock.read(wall_ms) + (CEILING_MS << COUNTER_BITS)

    def use_saved_ceiling(self) -> None:
        """Let the tokens of locks rise up to the ceiling that is on the disk."""
        if not self._ledger.is_strict:
            self._replicas.ceiling = self._ledger.saved.ceiling

    def save_awaited_state(self, attempt: int) -> None:
        """Have the next flush begin at once if a state that peers wait for has changed."""
        are_all_recovered = not self._voting.recovering_bits
        are_all_synced = not self._voting.unsynced
        state = (  # only compared with the last one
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
        """Take over the states of the replicas from the journal, once its ring was entered."""
        found, boots = self._ledger.found.replay, self._routes.known_boots
        assert found is not None, "it has named the ring"
        saved = SavedReplicas()
        if self._ledger.found.replicas:
            saved = SavedReplicas.from_row(self._ledger.found.replicas)
        elif found.is_whole and found.is_closed:  # written by a release that saves no states
            saved = SavedReplicas(
                ((ReplicaState(found.boot, is_whole=True), self._voting.replicas.current),)
            )
        # After a crash, writes since the last save may be missing. 0 would mean "no doubt".
        doubt_ms = saved.doubt_ms or (0 if found.is_closed else max(1, found.saved_ms))
        self.replicas.load(saved, doubt_ms)
        self._ceiling = found.ceiling
        if not doubt_ms:
            self._voting.remembered = sum(bits for each, bits in saved.states if each.is_whole)
        for node, fence in list(boots.fences.items()):
            if fence > boots.latest(node):
                self._coordinator.learn_boot(node, fence)

    def enter_ring(self, view: RingView, before: RingView | None, dropped: Sequence[int]) -> None:
        """Follow a ring; call it before the `dropped` replicas are removed from the table."""
        if before is not None and before.epoch != view.epoch:
            self._lost = self._lost_before = self._unsaved_votes = 0
            self._lost_at.clear()
            # A finished change has brought the replicas to the new owners' disks, if this node
            # was a source. If it has missed the change, it cannot know that.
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
        """Return what becomes of the journal that the node had when it became void."""
        if self._may_have_lost:
            return VoidJournal.HAND_OVER
        view, voting = self._routes.view, self._voting
        is_owner = view is not None and voting.confirmed and self._own not in view.void
        return VoidJournal.DELETE if is_owner and not voting.recovering_bits else VoidJournal.KEEP

    def note_dropped(self, partitions: Sequence[int], *, quarantines: bool) -> None:
        """Tell the journal that replicas are about to be dropped, and whether to keep its files."""
        self._ledger.note_dropped(partitions, quarantines=quarantines)

    # ------------------------------------------------------------------ what others are told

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
        """Whether the node may answer a request for a page now.

        It saves the boot of the asking node first, so that a later fence is above that boot. A disk
        that fails or hangs holds up no recovery. Loaded replicas wait until the node is confirmed.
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
        """Whether a replica may not be given to others yet; see `LoadedReplicas.is_held_back`."""
        if partition in self._ledger.trimmed:
            return True
        return self.replicas.is_held_back(partition, self._voting.lost_sources)

    @property
    def unsaved_for_target(self) -> int:
        """The partitions of the target table that are not complete on the disk."""
        view, saved = self._routes.view, self._ledger.saved.state.replicas
        if view is None or not view.is_changing:
            return 0
        return saved.unsynced if saved.epoch == view.epoch else self._voting.replicas.target

    def news(self) -> DiskNews:
        """Return the announcement about the journal."""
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
        )

    # ------------------------------------------------------------------ what others announce

    def hear(self, node: NodeId, boot: BootId, news: DiskNews | None) -> None:
        """Take the announcement of a peer."""
        self._heard_in[node] = boot
        self._reports_loss[node] = news is not None and any(news.lost)
        self._may_have_lost |= self._reports_loss[node]
        if news is not None and news.has_saved:
            self._routes.known_boots.note_proven(node, boot)
        # A node without a journal has no replica that outlasts its boot, and supersedes none.
        lacking = bitmap_of(self._routes.recovering_of(node))
        self.replicas.hear(node, news or DiskNews(lacking=lacking))

    def outdated_for_target(self, node: NodeId, boot: BootId, news: DiskNews) -> int:
        """Return the replicas for the target that may have writes which a current owner has lost.

        A replica that was reported as complete is spared unless that owner stays: the change may be
        finished already, and then no other replica might be left.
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
        """Return this node with its `report`, and the owners that a replica was pulled from."""
        present = {node: present_owner(each) for node, each in heard.items()}
        present[self._own] = PresentOwner(
            votes=False, replica=self.replicas.state_of(partition), disk=report
        )
        return present

    def may_vote(self, partition: int, present: Mapping[NodeId, PresentOwner]) -> bool:
        """Whether the clock and the disks let a replica get its vote, whatever the rule."""
        if self._settings.clock_doubt():
            return False  # fences, and the ballots that it would refuse, are readings of the clock
        fence = superseded_by(present.values()).get(self._own)
        if fence is not None and self.replicas.superseded_at(fence) >> partition & 1:
            return False  # it is discarded once that is announced
        assert self._routes.view is not None, "partitions are of a ring"
        owners = len(self._routes.view.holders[partition])
        doubtful = [each for each in present.values() if may_have_forgotten(each)]
        if len(doubtful) + owners - len(present) < quorum(owners):
            return True
        # A majority is absent or may have forgotten writes: wait until the ceilings have passed.
        ceiling = max((each.disk.ceiling for each in doubtful), default=0)
        ahead_ms = (ceiling >> COUNTER_BITS) - self._time.wall_ms
        return owners == 1 or not 0 <= ahead_ms <= CEILING_WAIT_MS

    def by_majority(
        self, partition: int, present: Mapping[NodeId, PresentOwner]
    ) -> tuple[VotingRule, Sequence[tuple[NodeId, BootId]]] | None:
        """Decide about a replica without its absent owners, and fence these if that is needed.

        Returns:
            The rule by which it may vote, and the nodes that it supersedes then. None: it may not.
        """
        assert self._routes.view is not None, "partitions are of a ring"
        if not self.replicas.has_waited:
            return None
        still_present = {
            n: each for n, each in present.items() if n == self._own or self._is_present(n)
        }
        absent = [
            node for node in self._routes.view.holders[partition] if node not in still_present
        ]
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
        """Note that a replica is complete.

        If it leaves an absent owner behind, or was left behind itself, it votes once that is saved.
        Otherwise another crash could forget it, after clients have relied on the replica.
        """
        before = self.replicas.state_of(partition).supersedes
        was_superseded = self.replicas.vote(partition, supersedes)
        added = set(self.replicas.state_of(partition).supersedes).difference(before)
        if was_superseded or not all(self._is_present(node) for node, _ in added):
            self._unsaved_votes |= 1 << partition
            self._voting.set_votes(1 << partition, votes=False)

    @property
    def unsaved_votes(self) -> int:
        """Complete replicas that wait for the disk before they vote."""
        return self._unsaved_votes

    def give_saved_votes(self) -> bool:
        """Let the replicas vote whose states are saved by now. Returns whether there are any."""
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
        """Note that a replica has got its vote with a possible loss."""
        self._may_have_lost = True
        self._lost |= 1 << partition
        clock = self._clock
        before = clock.read(self._time.wall_ms) - (clock.offset_max_ms << COUNTER_BITS)
        self._lost_before = self._lost_before or before
