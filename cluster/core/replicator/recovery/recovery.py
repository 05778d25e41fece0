"""Recovery: how a node acquires and drops replicas after a restart or a ring change.

This is the part that runs in the replicator, with access to the record table. `Recovery` follows
the ring, drops obsolete replicas, and publishes each change in a replica's state to the rest of the
node. Its components serve and merge pages, judge replicas, and exchange announcements with peers.
`pulls`, in the rebalancer, decides what to pull from which owner. `voting_replicas` explains why
this is safe.

Invariant: the routes, replica, watermarks and announcements agree with `VotingReplicas` about this
node's partitions. Every change to it must therefore be followed by `Recovery._publish_replicas`.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from cluster.core.journal.ledger import JournalLedger
from cluster.core.messages.transfer import WarmBits, WarmBitsHeard
from cluster.core.owners.local_replicas import bitmap
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES, MemorySizes
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas, VotingRule, bits_of
from cluster.core.replicator.recovery.announcer import Announcer
from cluster.core.replicator.recovery.awaited_rows import AwaitedRows
from cluster.core.replicator.recovery.clock_trust import ClockTrust
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.recovery.disk_recovery import DiskRecovery
from cluster.core.replicator.recovery.page_giver import PageGiver
from cluster.core.replicator.recovery.page_receiver import PageReceiver
from cluster.core.replicator.recovery.peer_news import PeerNews
from cluster.core.replicator.recovery.replica_judge import ReplicaJudge, ReplicaVerdict
from cluster.core.replicator.recovery.stray_writes import StrayWrites
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.reserved_keys import PREFIX
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import hlc_of
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.types import (
    BootId,
    NodeId,
)


@attrs.frozen
class PullVerdict:
    """The result for partitions that appeared to be completely pulled.

    Attributes:
        whole: partitions that need no more pulling, because their replicas vote and are synced.
        lost: partitions in which acknowledged writes may have been lost.
        boots: the boots that this node knows. Partitions that are not in `whole` must be pulled
            again from any source that has a newer boot in this list.
        put_off: partitions that are waiting for the clock or the disk, and must be judged again.
    """

    whole: list[int]
    lost: list[int]
    boots: list[tuple[NodeId, BootId]]
    put_off: list[int]


class Recovery:
    """Manages the lifecycle of one node's replicas. Sets of partitions are bitmaps.

    Attributes:
        disk: the rules for a node with a journal, or None if it has no journal.
        sizes: the memory sizes of this node and its peers.
        receiver: merges the pages that this node pulls.
        judge: decides whether a pulled replica is complete, and tracks possible data loss.
        giver: builds the pages that other owners pull.
        rows: tracks the rows of ordered databases that this node waits for.
        announcer: announces this node's state to its peers.
        peer_news: tracks the peers' announcements.
        stray_writes: forwards the writes that this node accepted as part of a separate cluster.
        attempt: incremented whenever replicas are discarded, which invalidates earlier pulls.
    """

    def __init__(
        self, voting: VotingReplicas, coordinator: Coordinator, journal: JournalLedger | None = None
    ) -> None:
        self._voting: Final = voting
        self._coordinator: Final = coordinator
        self._table: Final = coordinator.replicas.table
        self._journal: Final = journal
        settings = coordinator.settings
        self.sizes: Final = MemorySizes(settings.node_id, settings.memory_max)
        self._is_undersized = False
        self.is_disk_outvoted = True
        """See `memory_sizes`. Without a ring, nothing may be evicted for the disk."""
        self.counters: Final = RecoveryCounters()
        self.clock_trust: Final = ClockTrust(voting, coordinator, has_disk=journal is not None)
        self.disk: Final = (
            None
            if journal is None
            else DiskRecovery(journal, voting, coordinator, self.clock_trust)
        )
        self.receiver: Final = PageReceiver(coordinator, self.counters)
        self.judge: Final = ReplicaJudge(voting, coordinator, self.disk, self.counters)
        self.giver: Final = PageGiver(voting, coordinator, self.disk, self.counters)
        self.rows: Final = AwaitedRows(settings.node_id, voting, self._table)
        self.announcer: Final = Announcer(
            voting, coordinator, self.disk, self.sizes, self.rows, self.counters
        )
        self.peer_news: Final = PeerNews(coordinator, self.counters)
        self.stray_writes: Final = StrayWrites(coordinator, self.counters)
        self.attempt = 0
        self._view: RingView | None = None
        self._is_founder = False
        """Whether the current ring was bootstrapped in this boot of this node."""
        self._restored = 0
        """A bitmap of the recovering partitions whose replicas were restored from disk. They lack
        at most the last moments of the previous boot.
        """
        if isinstance(self._table, EvictingTable):
            self._table.watermarks.lacking = voting.recovering_bits

    # ------------------------------------------------------------------ the ring and the disk

    def enter_ring(
        self, view: RingView, founding: Mapping[NodeId, BootId], *, confirmed: bool = True
    ) -> None:
        """Adopt a ring, and drop the replicas that this node no longer holds in it."""
        before = self._view
        self._view = view
        if before is not None and view.table_number != before.table_number:
            # This node cannot know which writes were overwritten at the former owners.
            moved = bits_of(self._voting.replicas.moving)
            self._table.overwritten.begin_again(moved, self._coordinator.clock.last)
        dropped = self._voting.enter_ring(
            view, self._coordinator.settings.boot, founding, confirmed=confirmed
        )
        stray_records = self._follow_founding(founding, dropped)
        if self.disk is not None:
            self.disk.enter_ring(view, before, dropped)
            if stray_records:
                self.disk.note_dropped(dropped, quarantines=True)
        self._drop(dropped)
        if before is None or view.epoch != before.epoch:
            self.receiver.start_over(view.epoch)
            if isinstance(self._table, EvictingTable):
                self._table.watermarks.lacking = self._voting.incomplete & ~self._restored
        self.rows.enter_ring(view)
        self.announcer.enter_ring(view)
        self._discard_superseded()
        self.compare_sizes()
        self._discard_trimmed()
        self._publish_replicas()
        self.stray_writes.set_aside(stray_records)

    def _follow_founding(
        self, founding: Mapping[NodeId, BootId], dropped: Sequence[int]
    ) -> list[tuple[bytes, bytes]]:
        """Record whether this boot is among those that bootstrapped the new ring.

        Returns:
            The keys and records of the `dropped` replicas, if this boot bootstrapped the old ring
            but not the new one. The new ring's owners may lack those records.
        """
        settings = self._coordinator.settings
        was_founder = self._is_founder
        self._is_founder = founding.get(settings.node_id) == settings.boot
        if was_founder and not self._is_founder:
            return [item for each in dropped for item in self._table.partition(each).items()]
        return []

    def _drop(self, partitions: Sequence[int]) -> None:
        """Remove the records and promises of replicas that are obsolete in the new ring."""
        if not partitions:
            return
        for partition in partitions:
            self._table.drop(partition)
            self._restored &= ~(1 << partition)
        self._coordinator.acceptor.drop(frozenset(partitions))
        self.counters.copies_dropped += len(partitions)

    def restored(self, *, is_whole: bool) -> None:
        """Finish restoring the table from disk. The current ring must be the journal's ring.

        Args:
            is_whole: whether the journal was undamaged.
        """
        self.judge.note_restored()
        for partition in range(self._table.partitions):
            # A journal flush may be newer than its saved ring, and contain parts of other replicas.
            if self._table.size_of(partition) and not self._voting.is_own(partition):
                self._table.drop(partition)
        if self.disk is not None:
            self.disk.load()
        self._restored = self._voting.recovering_bits if is_whole else 0
        if isinstance(self._table, EvictingTable):
            self._table.watermarks.lacking &= ~self._restored

    def on_saved(self) -> None:
        """Handle a newly saved journal state, which may allow replicas to vote."""
        if self.disk is not None and self.disk.give_saved_votes():
            self._publish_replicas()
        self.announcer.note_change()

    # ------------------------------------------------------------------ memory

    def follow_size(self, size_bytes: int) -> None:
        """Update this node's size (`memory_sizes`). It may have just been given a memory limit."""
        if size_bytes != self.sizes.own_bytes:
            self.sizes.own_bytes = size_bytes
            self.announcer.note_change()
            self.compare_sizes()
        self._tell_memory_limit()

    def follow_disk(self, disk_bytes: int) -> None:
        """Update `MemorySizes.disk_bytes`."""
        if disk_bytes != self.sizes.disk_bytes:
            self.sizes.disk_bytes = disk_bytes
            self.announcer.note_change()
            self.compare_sizes()

    @property
    def has_trimmed_replicas(self) -> bool:
        """Whether any trimmed replicas still await a decision; see `JournalLedger.trimmed`."""
        return self._journal is not None and bool(self._journal.trimmed)

    def peers_without_room(self) -> frozenset[NodeId]:
        """Return the undersized peers that have no room for new keys."""
        if self._view is None:
            return frozenset()
        return self.sizes.peers_without_room(self._view, self._table.held_bytes)

    def compare_sizes(self) -> None:
        """Check whether this node is undersized. If not, evict the records that it could not load.

        Call this when a peer connects or disconnects, and once `MemorySizes.look_at` is reached.
        """
        if self._view is None:
            return
        reachable = self._coordinator.routes.reachable()
        self.sizes.follow_peers(self._view, reachable, self._coordinator.time.now)
        self._is_undersized = self.sizes.is_undersized(self._view)
        is_strict = self._journal is not None and self._journal.is_strict
        self.is_disk_outvoted = self.sizes.is_disk_outvoted(self._view, waits_for_disk=is_strict)
        self._coordinator.protected_room.peer_bytes_max = self.sizes.peer_bytes_max(self._view)
        self._tell_memory_limit()
        if self._journal is not None and not self._is_undersized:
            self._journal.evict_trimmed(self._coordinator.time.now)

    def _tell_memory_limit(self) -> None:
        limit = self._coordinator.replicas.memory_limit
        if limit is not None:
            limit.set_undersized(self._is_undersized)

    def _discard_trimmed(self) -> None:
        """Discard the replicas that did not fit when they were loaded, if larger owners hold them.

        They are discarded together, because the journal is then rewritten, and would save the
        watermarks of any that remained.
        """
        if self._view is None or self._journal is None or not self._journal.trimmed:
            return
        if self.sizes.is_surely_undersized(self._view):
            partitions = self._journal.trimmed
            self.counters.copies_too_large += len(partitions)
            self._discard(bitmap(partitions, self._table.partitions))

    # ------------------------------------------------------------------ pulls

    def wanted(self) -> tuple[list[int], list[int], list[int]]:
        """Return the partitions to pull.

        Returns:
            The recovering partitions, the partitions to sync for the target table, and those in
            either list for which this node already has most of the records.
        """
        voting = self._voting
        if not voting.confirmed:
            return [], [], []
        moves = voting.unsynced & ~voting.recovering_bits
        held = (moves & ~voting.incomplete) | (self._restored & voting.recovering_bits)
        return list(bits_of(voting.recovering_bits)), list(bits_of(moves)), list(bits_of(held))

    def try_complete(
        self, pulled: Sequence[tuple[int, Mapping[NodeId, PulledFrom]]]
    ) -> PullVerdict:
        """Let replicas vote, or count as synced, if enough was pulled in this epoch.

        Pages from a node that has since restarted do not count.
        """
        verdicts: list[ReplicaVerdict] = []
        register_votes = self._voting.register_votes
        if self._view is not None and self._voting.confirmed:
            verdicts = self.judge.decide(self._view, pulled)
        if any(each.rule for each in verdicts) or register_votes != self._voting.register_votes:
            self._publish_replicas()
        still_wanted = self._voting.recovering_bits | self._voting.unsynced
        if not still_wanted:
            self.receiver.forget_parts()
        return PullVerdict(
            whole=[partition for partition, _ in pulled if not still_wanted >> partition & 1],
            lost=[each.partition for each in verdicts if each.rule is VotingRule.LOSS],
            boots=self._coordinator.routes.boots(),
            put_off=[each.partition for each in verdicts if each.is_put_off],
        )

    # ------------------------------------------------------------------ peer messages

    def accept_writes(self, node: NodeId) -> None:
        """Record that a node uses the current ring; see `VotingReplicas.accept_writes`."""
        if self._voting.refusing_bits and self._voting.accept_writes(node):
            self._publish_replicas()
            self._coordinator.own_replicas_opened()

    def on_bits(self, sender: NodeId, boot: BootId, message: WarmBits) -> list[WarmBitsHeard]:
        """Process a peer's announcement, and discard the replicas that the peer has superseded.

        The announcement lists the peer's recovering partitions and known boots.

        Returns:
            The confirmation to send. The list is empty if the message is malformed, comes from an
            earlier boot of the peer, or contains an implausible boot.
        """
        heard = self.peer_news.hear(sender, boot, message)
        if heard.is_new:
            if self.disk is not None:
                self._on_disk_news(self.disk, sender, boot, message)
            self.sizes.caches[sender] = tuple(message.ordered_caches)
            size_bytes, is_recovering = message.memory_bytes, any(message.warming)
            if self.sizes.hear(
                sender, size_bytes, is_recovering=is_recovering, evicts=message.evicts
            ):
                self.compare_sizes()
                self._discard_trimmed()
        return [WarmBitsHeard(message.version)] if heard.may_confirm else []

    def _on_disk_news(
        self, disk: DiskRecovery, sender: NodeId, boot: BootId, message: WarmBits
    ) -> None:
        """Discard replicas that a peer supersedes, and target replicas with writes that it lost."""
        news = next(iter(message.disk), None)
        disk.hear(sender, boot, news)
        disk_bytes = UNLIMITED_BYTES if news is None else news.usable_bytes
        if disk_bytes != self.sizes.peer_disks.get(sender, UNLIMITED_BYTES):
            self.sizes.peer_disks[sender] = disk_bytes
            self.compare_sizes()
        self._discard_superseded()
        view = self._view
        is_about_change = view is not None and view.is_changing and message.epoch == view.epoch
        if news is not None and news.lost and is_about_change:
            outdated = disk.outdated_for_target(sender, boot, news)
            if outdated:
                self.counters.copies_superseded += outdated.bit_count()
                self._discard(outdated, keep_from=news.lost_before)

    def _discard_superseded(self) -> None:
        """Discard superseded replicas. The announcement may have arrived before the ring."""
        if self.disk is not None and self.disk.replicas.loaded:
            superseded = self.disk.replicas.superseded & self._voting.recovering_bits
            if superseded:
                self.counters.copies_superseded += superseded.bit_count()
                self._discard(superseded)

    def _discard(self, partitions: int, *, keep_from: int | None = None) -> None:
        """Remove the records of non-voting replicas, and pull those replicas again from scratch.

        Reserved keys are kept. This disk may be part of the majority that acknowledged them, and no
        owner has continued without such a record. Unacknowledged ones are harmless if they
        reappear.

        Args:
            partitions: a bitmap of the replicas.
            keep_from: if given, also keep the records with this clock reading or a later one.
        """
        assert self.disk is not None, "other nodes have no records from an earlier boot"
        table = self._table
        listed = list(bits_of(partitions))
        # The journal quarantines its files if they may hold the last copy of these records.
        may_be_last = keep_from is None or bool(partitions & self.disk.replicas.whole)
        self.disk.note_dropped(listed, quarantines=may_be_last)
        for partition in listed:
            records = table.partition(partition)
            table.drop(partition)
            kept = {
                key: each
                for key, each in records.items()
                if key.startswith(PREFIX) or (keep_from is not None and hlc_of(each) >= keep_from)
            }
            table.apply_many(list(kept), list(kept.values()))
        self.disk.replicas.discard(partitions)
        self._voting.pull_again(partitions)
        self.attempt += 1
        self._restored &= ~partitions
        self.receiver.forget_parts()
        if isinstance(self._table, EvictingTable):
            self._table.watermarks.lacking |= partitions
        self._publish_replicas()

    # ------------------------------------------------------------------ the invariant

    def _publish_replicas(self) -> None:
        """Propagate the replicas' current state to the announcer, the table and the routes."""
        voting = self._voting
        self.rows.follow_replicas()
        self.announcer.note_change()
        # A replica that has just gained its vote cannot know which writes were overwritten earlier.
        overwritten = self._table.overwritten
        new_votes = overwritten.non_voting & ~voting.non_voting_bits
        overwritten.non_voting = voting.non_voting_bits
        overwritten.begin_again(bits_of(new_votes), self._coordinator.clock.last)
        routes = self._coordinator.routes
        self._coordinator.set_recovering(
            routes.node_id, voting.recovering_bits, voting.register_votes
        )
        routes.confirmed = voting.confirmed
        routes.closed = voting.refusing_bits
        if isinstance(self._table, EvictingTable):
            self._table.watermarks.lacking &= voting.incomplete
