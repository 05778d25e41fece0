"""Connects `core.replicator.recovery.recovery` to peers and to the other actors.

* The rebalancer submits pulled pages for merging, and asks whether partitions are complete.
* Peers request pages, and exchange reports of their recovering replicas with this node.
* The ring keeper is told how many partitions each node still lacks for the target ring.
* The journal is asked to save any state that peers are waiting for.

A replica is *recovering* after a restart until it has been pulled again, and does not *vote* in
quorums until then. It is *unsynced* if this node will own it after a ring change and has yet to
pull it. The *ceiling* is a clock reading, saved in advance, that lock tokens stay below. *Stray
writes* are explained in `core.replicator.recovery.stray_writes`.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, TypeAlias

from actors import Context, Ref
from cluster.core.evidence import Reason
from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.saved_state import SavedState
from cluster.core.messages.transfer import TransferRead, WarmBits
from cluster.core.owners.availability import Availability, availability_by_partition
from cluster.core.replicator.dispatch import Dispatcher
from cluster.core.replicator.recovery.loaded_replicas import MAJORITY_WAIT_S
from cluster.core.replicator.recovery.recovery import PullVerdict
from cluster.core.ring.ring import RingView
from cluster.services.decisions import DecisionSums, StoryEntry, SumsDue, record_decision
from cluster.services.key_events import trace_records
from cluster.services.messages.link import Outgoing
from cluster.services.messages.rebalancer import (
    LookUpRoots,
    MergePage,
    PageMerged,
    PartitionsJudged,
    PartitionsPulled,
    PullPartitions,
    RootsFound,
    SubscribeToPulls,
)
from cluster.services.messages.replicator import (
    PeerBatch,
    RecoveryMessage,
    RecoveryStatus,
)
from cluster.services.messages.ring_keeper import FrameObserved, TargetProgress
from cluster.services.node_context import NodeContext
from cluster.services.replicator.destinations import PeerLinks
from cluster.services.replicator.internal_messages import (
    FreeDroppedDue,
    OwnerWaitEnded,
    RecoveryReportsDue,
    RowsArrived,
    StrayWritesDue,
    VoidCheckDue,
)
from cluster.services.replicator.row_waiter import RowWaiter
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision
from cluster.wire.messages import ToPeer

BUGGIFIED_LATE_S: Final = 0.3
"""How late reports to peers are when buggify delays them."""


FREED_SLICE: Final = 500
"""Records of dropped replicas that are freed per slice. A slice takes less than 1 ms."""

FREE_PAUSE_IDLE_S: Final = 0.001
FREE_PAUSE_BUSY_S: Final = 0.01
"""Pause between slices of freeing records, on an idle node and on a busy node."""


_COUNTERS: Final = {
    "copies_dropped": (
        "copies_dropped",
        "Partition replicas dropped after moving to other nodes.",
    ),
    "copies_without_all_owners": (
        "copies_without_all_owners",
        "Replicas that were recovered from a majority of disks, without pulling from every owner.",
    ),
    "copies_superseded": (
        "copies_superseded",
        "Replicas discarded and fetched again because the other owners had continued without them.",
    ),
    "copies_too_large": (
        "copies_too_large",
        "On-disk replicas discarded because only other nodes have room for them.",
    ),
}


VOID_CHECK_S: Final = 1.0

RecoveryTimer: TypeAlias = (
    VoidCheckDue
    | RecoveryReportsDue
    | FreeDroppedDue
    | StrayWritesDue
    | OwnerWaitEnded
    | RowsArrived
    | SumsDue
)


class ReplicaRecovery:
    """Drives the recovery of this node's replicas, and frees dropped replicas in slices."""

    def __init__(
        self,
        node: NodeContext,
        dispatcher: Dispatcher,
        links: PeerLinks,
        *,
        on_change: Callable[[], None],
        journal: JournalLedger | None = None,
    ) -> None:
        """Start without a ring.

        Args:
            node: the node's context.
            dispatcher: provides the coordinator and the recovery logic.
            links: sends messages to peers.
            on_change: called when the voting replicas of this node or a peer may have changed.
            journal: saves the replica states; None without a disk.
        """
        self._journal: Final = journal
        coordinator = dispatcher.coordinator
        self._dispatcher: Final = dispatcher
        self.voting: Final = dispatcher.voting
        self.recovery: Final = dispatcher.recovery
        self._node: Final = node
        self._coordinator: Final = coordinator
        self._environment: Final = node.environment
        self._links: Final = links
        self._on_change: Final = on_change
        self._register_replica_metrics()
        self._lost: Final = node.registry.counter(
            "hypercache_dist_possible_data_loss_total",
            "Partitions returned to service despite possible write loss, after too many owners "
            "restarted at once.",
        ).labels()
        self._register_loss_metrics()
        self._has_begun_wait = False
        """Whether the wait of `MAJORITY_WAIT_S` for the other owners has started."""
        self._saved = SavedState()
        """The saved state that was last reported to peers and the ring keeper."""
        self._view: RingView | None = None
        self._keeper: Final = node.refs.ring_keeper
        self._progress: Final[dict[str, TargetProgress]] = {}
        """Each node's latest count of the partitions that it lacks for a target ring."""
        self._table: Final = coordinator.replicas.table
        self._free_timer: Final = Timer(FreeDroppedDue())
        self._stray_timer: Final = Timer(StrayWritesDue())
        self._wait_timer: Final = Timer(OwnerWaitEnded())
        self._void_timer: Final = Timer(VoidCheckDue())
        self._report_timer: Final = Timer(RecoveryReportsDue())
        self._row_waiter: Final = RowWaiter(node, self.recovery.rows)
        self._rebalancer: Ref[PullPartitions] | None = None
        self._missing = set[int]()
        """The partitions to pull that have not been accepted yet, except those only to check."""
        self._is_late = False
        """Whether buggify has delayed the next reports to peers."""
        self.decisions: Final = DecisionSums(node.trace)

    def _register_replica_metrics(self) -> None:
        registry = self._node.registry
        registry.gauge(
            "hypercache_dist_partitions_warming",
            "Partitions being recovered, which do not count towards quorums; all of them if the "
            "node has no ring.",
        ).follow(lambda: self.voting.recovering_count)
        registry.gauge(
            "hypercache_dist_partitions_unsynced",
            "Partitions still to be fetched for the current ring change.",
        ).follow(lambda: self.voting.unsynced_count)
        registry.gauge(
            "hypercache_dist_stray_write_bytes",
            "Memory used by records that this bootstrap node has quarantined or is still "
            "forwarding.",
        ).follow(lambda: self._table.aside_bytes)
        registry.gauge(
            "hypercache_dist_partitions_without_quorum",
            "Partitions currently unavailable at QUORUM, as seen by this node.",
        ).follow(lambda: self._availability().count(Availability.UNAVAILABLE))
        registry.follow(self.recovery.counters, _COUNTERS)

    def _register_loss_metrics(self) -> None:
        registry = self._node.registry
        judge = self.recovery.judge
        registry.gauge(
            "hypercache_dist_possible_data_loss_from_timestamp_seconds",
            "Start of the possible data loss window; 0: no loss, or unknown start.",
        ).follow(lambda: judge.loss.from_ms / 1000 if judge.loss else 0)
        registry.gauge(
            "hypercache_dist_possible_data_loss_until_timestamp_seconds",
            "End of the possible data loss window; 0: no loss, or acknowledged.",
        ).follow(lambda: judge.loss.until_ms / 1000 if judge.loss else 0)

    # ------------------------------------------------------------------ the disk

    def on_saved(self) -> None:
        """Apply the saved ceiling, and report any replica states that are newly on disk."""
        journal = self._journal
        assert journal is not None, "else nothing is saved"
        assert self.recovery.disk is not None, "it has the same journal"
        self.recovery.disk.use_saved_ceiling()
        if journal.saved.state is not self._saved:
            self._saved = journal.saved.state
            self.recovery.on_saved()
            self._tell_progress()
            self._on_change()

    def _save_soon(self) -> None:
        if self.recovery.disk is not None:
            self.recovery.disk.save_awaited_state(self.recovery.attempt)

    def end_wait_for_owners(self) -> None:
        """Stop waiting for absent owners, so that a majority may continue without them."""
        assert self.recovery.disk is not None, "only a node with a disk waits"
        self.recovery.disk.replicas.end_wait()

    def _log_fences(self, ctx: Context[RecoveryTimer]) -> None:
        """Log the absent owners that a majority has just fenced."""
        disk = self.recovery.disk
        while disk is not None and disk.fenced:
            node = disk.fenced.pop()
            text = (
                f"{node} has not started again with the others: a majority of the owners "
                "continues without it, and it pulls its replicas from them when it returns"
            )
            why = Reason.OWNER_ABSENT.given(waited_s=MAJORITY_WAIT_S)
            decision = StoryEntry(Decision.DISK_SKIPPED, [node], why=why)
            self._node.announce(ctx, "warning", text, decision, kind="loss", peer=node)

    # ------------------------------------------------------------------ the ring

    def enter_ring(
        self,
        ctx: Context[RecoveryTimer],
        view: RingView,
        founding: Mapping[str, int],
        *,
        confirmed: bool,
    ) -> None:
        """Switch to a ring: drop replicas that have moved away, and request missing ones.

        Args:
            ctx: the replicator's context.
            view: the new ring.
            founding: each member's boot when the cluster was bootstrapped, where known. A node that
                has not restarted since then has no replicas to recover.
            confirmed: whether it is certain that no earlier boot of this node used a later ring.
                Until that is certain, the node pulls nothing and its replicas do not vote.
        """
        dropped_before = self.recovery.counters.copies_dropped
        quarantined_before = len(self.recovery.stray_writes.aside)
        self.recovery.enter_ring(view, founding, confirmed=confirmed)
        if quarantined := len(self.recovery.stray_writes.aside) - quarantined_before:
            self._report_quarantined(ctx, quarantined, view.epoch)
        if dropped := self.recovery.counters.copies_dropped - dropped_before:
            what, why = Decision.PARTITIONS_DROPPED, Reason.OWNERS_CHANGED.given(epoch=view.epoch)
            record_decision(self._node.trace, ctx, what, amount=dropped, why=why)
        self._view = view
        if view.void:
            self._void_timer.restart(ctx, VOID_CHECK_S)
        if confirmed and self._journal is not None and not self._has_begun_wait:
            # After this wait, a majority of the owners may continue without the absent ones.
            self._has_begun_wait = True
            self._wait_timer.restart(ctx, MAJORITY_WAIT_S)
        self._tell_rebalancer()
        self._repeat_progress(view.epoch)
        self._tell_progress()
        self._plan_freeing(ctx)
        self._plan_stray_writes(ctx)

    def _report_quarantined(self, ctx: Context[RecoveryTimer], count: int, epoch: int) -> None:
        text = (
            f"{count} records are quarantined: this node may have accepted them while it ran as a "
            "separate cluster, and forwards them only if that is proven"
        )
        why = Reason.OLDER_CLUSTER.given(epoch=epoch)
        decision = StoryEntry(Decision.STRAYS_KEPT, amount=count, why=why)
        self._node.announce(ctx, "warning", text, decision, kind="recovery")

    def release_stray_writes(self, ctx: Context[RecoveryTimer]) -> None:
        """Forward the quarantined records, now that they are proven to be stray writes."""
        if count := len(self.recovery.stray_writes.aside):
            text = f"this node has run as a separate cluster, and is forwarding {count} records"
            decision = StoryEntry(
                Decision.STRAYS_FORWARDED, amount=count, why=Reason.STRAYS_PROVEN.given()
            )
            self._node.announce(ctx, "info", text, decision, kind="recovery")
            self.recovery.stray_writes.release()
            self._plan_stray_writes(ctx)

    def _plan_stray_writes(self, ctx: Context[RecoveryTimer]) -> None:
        if self.recovery.stray_writes:
            self._stray_timer.set_after(ctx, self.recovery.stray_writes.pause_s)

    def forward_stray_writes(self, ctx: Context[RecoveryTimer]) -> None:
        """Forward one batch of stray writes, and schedule the next batch."""
        self._stray_timer.fired()
        are_unproven = bool(self.recovery.stray_writes.aside)
        given_up = self.recovery.stray_writes.advance()
        if given_up and are_unproven:
            self._log_unproven(given_up)
        elif given_up:
            self._log_stray_writes(given_up, "their replicas were full or unreachable for too long")
        self._plan_stray_writes(ctx)

    def on_stop(self) -> None:
        """Log the stray writes that remain unforwarded at shutdown."""
        if count := len(self.recovery.stray_writes.aside):
            self._log_unproven(count)
        elif count := len(self.recovery.stray_writes):
            self._log_stray_writes(count, "it is stopping before it has forwarded them")

    def _log_unproven(self, count: int) -> None:
        on_disk = "" if self._journal is None else "; the files that end in .old keep them"
        self._node.log(
            "warning",
            f"{count} quarantined records are not forwarded: they are outdated, unless this node "
            f"accepted them while it ran as a separate cluster{on_disk}",
        )

    def _log_stray_writes(self, count: int, why: str) -> None:
        taken = "this node accepted them while it ran as a separate cluster"
        self._node.log("error", f"{count} writes may be lost: {taken}, and {why}")

    def _repeat_progress(self, epoch: int) -> None:
        """Resend the progress reports for this epoch to the ring keeper.

        A peer's report may arrive before the ring, and the ring keeper drops reports that are not
        for its current epoch.
        """
        for report in self._progress.values():
            if report.epoch == epoch:
                self._keeper.tell_control(report)

    def _plan_freeing(self, ctx: Context[RecoveryTimer]) -> None:
        if self._table.dropped.count:
            pause_s = FREE_PAUSE_IDLE_S if self._coordinator.time.is_idle else FREE_PAUSE_BUSY_S
            self._free_timer.set_after(ctx, pause_s)

    def free_dropped(self, ctx: Context[RecoveryTimer]) -> None:
        """Free one slice of the records of dropped replicas, and schedule the next."""
        self._free_timer.fired()
        self._table.free_dropped(FREED_SLICE)
        self._plan_freeing(ctx)

    def _tell_progress(self) -> None:
        """During a ring change, tell the ring keeper how many partitions this node still lacks."""
        view = self._view
        if view is None or not view.is_changing or not self.voting.confirmed:
            return
        node, boot = self._coordinator.settings.node_id, self._coordinator.settings.boot
        # The announcer's count includes replicas that have been pulled but are not yet on disk.
        unsynced = self.recovery.announcer.unsynced.bit_count()
        waits_for_disk = self.recovery.announcer.unsaved > 0 and not self.voting.unsynced
        recovering, awaits_rows = self.voting.recovering_count, bool(self.recovery.rows.awaited)
        self._forward_progress(
            TargetProgress(
                view.epoch, node, boot, unsynced, waits_for_disk, recovering, awaits_rows
            )
        )

    def on_rows(self, message: RowsArrived) -> None:
        """Report that the rows of the ordered databases no longer hold anything up."""
        self._row_waiter.on_arrived(message)
        self.recovery.announcer.note_change()
        self._tell_progress()
        self._on_change()

    def _forward_progress(self, progress: TargetProgress) -> None:
        """Send a node's progress to the ring keeper if it has changed."""
        if self._progress.get(progress.node_id) != progress:
            self._progress[progress.node_id] = progress
            self._keeper.tell_control(progress)

    def subscribe(self, message: SubscribeToPulls) -> None:
        """Tell the rebalancer which partitions to pull, now and after each change."""
        self._rebalancer = message.to
        self._tell_rebalancer()

    def _tell_rebalancer(self) -> None:
        """Send the rebalancer the full list of partitions to pull."""
        if self._rebalancer is not None and self._view is not None:
            partitions, moves, held = map(tuple, self.recovery.wanted())
            attempt, is_returning = self.recovery.attempt, bool(self.voting.returning)
            pull = PullPartitions(self._view, partitions, moves, held, attempt, is_returning)
            self._missing = {*partitions, *moves} - pull.kept
            self._rebalancer.tell_control(pull)

    # ------------------------------------------------------------------ pages and verdicts

    def merge_page(self, message: MergePage) -> None:
        """Merge a pulled page, and report the outcome to the rebalancer."""
        failure = self._dispatcher.merge_page(message.node_id, message.page, message.epoch)
        if (log := self._node.trace.keys) and not failure:
            page = message.page
            trace_records(log, "transfer", page.keys, page.records, by=message.node_id)
        # The new digests let the rebalancer skip partitions that are already equal.
        roots = () if failure else tuple(self.recovery.receiver.roots(message.partitions))
        merged = PageMerged(
            token=message.token,
            reason=failure,
            roots=roots,
            sums=tuple(self.recovery.receiver.sums(roots)),
            client_load=self.recovery.giver.client_load(),
        )
        message.reply_to.tell_control(merged)

    def look_up_roots(self, message: LookUpRoots) -> None:
        """Send the rebalancer the local digests, so that it can skip equal replicas."""
        assert self._view is not None, "nothing is pulled without a ring"
        found = tuple(self.recovery.receiver.roots(message.partitions))
        answer = RootsFound(self._view.epoch, found, tuple(self.recovery.receiver.sums(found)))
        message.reply_to.tell_control(answer)

    def judge_pulled(self, ctx: Context[RecoveryTimer], message: PartitionsPulled) -> None:
        """Decide which of the pulled replicas may vote, and tell the rebalancer."""
        if self._is_outdated(message):
            return  # the rebalancer has already been sent a new list
        pulled = [(each.partition, each.heard) for each in message.pulled]
        replicas_before = self.voting.replicas
        verdict = self.recovery.try_complete(pulled)
        if self._journal is not None and self.voting.replicas != replicas_before:
            self._journal.note_completed(ctx.now())
        self._record_verdict(ctx, verdict, message.epoch)
        answer = PartitionsJudged(
            whole=tuple(verdict.whole),
            lost=tuple(verdict.lost),
            boots=tuple(verdict.boots),
            put_off=tuple(verdict.put_off),
        )
        message.reply_to.tell_control(answer)
        self._tell_progress()
        self._on_change()

    def _is_outdated(self, message: PartitionsPulled) -> bool:
        """Whether the ring has changed or replicas have been discarded since the pull began."""
        if self._view is None:
            return True
        return message.epoch != self._view.epoch or message.attempt != self.recovery.attempt

    def _record_verdict(
        self, ctx: Context[RecoveryTimer], verdict: PullVerdict, epoch: int
    ) -> None:
        """Record a verdict on pulled replicas in the log, trace and metrics."""
        self._log_fences(ctx)
        add = self.decisions.add
        accepted = self._missing.intersection(verdict.whole)  # each source may report a partition
        self._missing -= accepted
        why = Reason.ENOUGH_SOURCES.given(epoch=epoch)
        add(ctx, Decision.PULL_ACCEPTED, peer="", amount=len(accepted), why=why)
        why = Reason.TOO_FEW_SOURCES.given(epoch=epoch)
        add(ctx, Decision.POSSIBLE_LOSS, peer="", amount=len(verdict.lost), why=why)
        has_more_to_pull = self.voting.recovering_bits or self.voting.unsynced
        if not has_more_to_pull:
            self.decisions.flush(ctx)
        self._lost.value += len(verdict.lost)

    def check_void_members(self, ctx: Context[RecoveryTimer]) -> None:
        """Ask void members to return if this node is impaired or cannot reach another member.

        While a member is void (excluded after a long absence), quorums cannot tolerate another
        failure. This node must ask, because the void member cannot detect either condition itself.
        """
        view, routes, time = self._view, self._coordinator.routes, self._coordinator.time
        assert view is not None, "a ring has set the timer"
        self._void_timer.fired()
        if view.void:
            self._void_timer.restart(ctx, VOID_CHECK_S)
        others = {each.id for each in view.members} - view.void - {routes.node_id}
        limit = self._coordinator.replicas.memory_limit
        is_impaired = (
            not all(map(routes.is_reachable, others))
            or (
                self._journal is not None and self._journal.holds_up_quorums(time.now, time.wall_ms)
            )
            or (limit is not None and limit.stays_behind(time.now))
        )
        self.recovery.announcer.set_needs_void(is_needed=bool(view.void) and is_impaired)

    def status(self) -> RecoveryStatus:
        """Return the recovery status of this node and its peers, including any possible loss."""
        voting = self.voting
        limit = self._coordinator.replicas.memory_limit
        disk = self._coordinator.replicas.disk
        return RecoveryStatus(
            recovering=voting.recovering_count,
            owned=voting.owned,
            peers=self._recovering_at_peers(),
            availability=self._availability(),
            loss=self.recovery.judge.loss,
            without_room=self.recovery.peers_without_room(),
            is_too_small=limit is not None and limit.stays_behind(self._coordinator.time.now),
            needing_void=frozenset(
                node for node, needs in self.recovery.peer_news.needs_void.items() if needs
            ),
            disk_trouble="" if disk is None else disk.trouble(),
            lacks_rows=bool(self.recovery.rows.recovering),
        )

    def _recovering_at_peers(self) -> dict[str, int]:
        """Return the number of recovering partitions that each peer last reported."""
        routes = self._coordinator.routes
        return {node: routes.recovering_of(node).bit_count() for node, _ in routes.boots()}

    def _availability(self) -> tuple[Availability, ...]:
        """Return the availability of each partition at `QUORUM`, as seen by this node."""
        if self._view is None:
            return ()
        routes = self._coordinator.routes
        recovering = {node: routes.recovering_of(node) for node, _ in routes.boots()}
        recovering[routes.node_id] = self.voting.recovering_bits
        reachable = {*routes.reachable(), routes.node_id}
        return availability_by_partition(self._view, reachable, recovering)

    # ------------------------------------------------------------------ peers

    def on_peer(
        self,
        ctx: Context[RecoveryTimer],
        batch: PeerBatch,
        message: RecoveryMessage,
        *,
        same_ring: bool,
    ) -> Sequence[ToPeer]:
        """Handle a peer's page request or recovery report, and return the answers.

        A report (`WarmBits`) lists the peer's recovering and unsynced partitions.
        """
        sender = batch.sender
        if isinstance(message, TransferRead):
            self._save_soon()  # the peer's boot must be saved before it gets a page
        attempt_before = self.recovery.attempt
        superseded_before = self.recovery.counters.copies_superseded
        answers = self._dispatcher.serve_recovery(sender, batch.boot, message, same_ring=same_ring)
        if isinstance(message, WarmBits):
            if same_ring:
                self._tell_peer_has_ring(sender)
            if self.recovery.attempt != attempt_before:  # some replicas were discarded
                if count := self.recovery.counters.copies_superseded - superseded_before:
                    self._report_superseded(ctx, sender, count)
                else:
                    self._report_too_large(ctx)
                self._pull_discarded(ctx)
            self._forward_peer_progress(batch, message)
            self._on_change()
        return answers

    def _tell_peer_has_ring(self, peer: str) -> None:
        """Tell the ring keeper that a peer has the current ring and need not be asked again."""
        view = self._view
        if view is not None and view.founded:  # the bootstrap ring is not tracked
            self._keeper.tell(FrameObserved(peer, view.epoch, view.digest))

    def _forward_peer_progress(self, batch: PeerBatch, report: WarmBits) -> None:
        """Forward a peer's ring change progress, unless a newer report has already arrived."""
        if not report.epoch:
            return  # the peer knows of no ring change
        if self.recovery.peer_news.is_latest(batch.sender, batch.boot, report):
            unsynced = int.from_bytes(report.unsynced, "little").bit_count()
            waits_for_disk = any(each.holds_up_change for each in report.disk)
            recovering = int.from_bytes(report.warming, "little").bit_count()
            node, boot = batch.sender, batch.boot
            self._forward_progress(
                TargetProgress(
                    report.epoch,
                    node,
                    boot,
                    unsynced,
                    waits_for_disk,
                    recovering,
                    report.awaits_rows,
                )
            )

    def _report_superseded(self, ctx: Context[RecoveryTimer], peer: str, count: int) -> None:
        """Log that local replicas were discarded because a peer has superseded them."""
        text = (
            f"{peer} has continued without the last writes of this node: its replicas of these "
            "partitions are pulled again, so that those writes do not come back"
        )
        why = Reason.SUPERSEDED.given(partitions=count)
        decision = StoryEntry(Decision.COPIES_SUPERSEDED, [peer], why=why)
        self._node.announce(ctx, "warning", text, decision, kind="recovery", peer=peer)

    def _report_too_large(self, ctx: Context[RecoveryTimer]) -> None:
        text = (
            "the replicas on the disk do not fit, and are quarantined; the other owners have room "
            "and keep all values: give this node their --memory-max"
        )
        why = Reason.OTHERS_HAVE_ROOM.given(limit_bytes=self.recovery.sizes.own_bytes)
        decision = StoryEntry(Decision.COPIES_TOO_LARGE, why=why)
        self._node.announce(ctx, "warning", text, decision, kind="memory")

    def _pull_discarded(self, ctx: Context[RecoveryTimer]) -> None:
        self._tell_rebalancer()
        self._tell_progress()
        self._plan_freeing(ctx)

    def settled(self, ctx: Context[RecoveryTimer]) -> None:
        """At the end of a batch, send or schedule any pending reports to peers."""
        announcer = self.recovery.announcer
        announcer.refresh()
        self._row_waiter.check(ctx)
        self._save_soon()
        due = announcer.wake_at
        if due is None:
            return
        timer_due = self._report_timer.due
        if timer_due is not None and timer_due <= due:
            return  # the timer already fires early enough
        if self._is_late:
            return  # buggify has delayed the timer
        self._is_late = self._environment.buggify("replicator_tells_warmth_late")
        if self._is_late:
            self._report_timer.set(ctx, due + BUGGIFIED_LATE_S)
        elif due <= ctx.now():
            self._send_reports(ctx)
        else:
            self._report_timer.set(ctx, due)

    def announce(self, ctx: Context[RecoveryTimer]) -> None:
        """Send the due reports to peers when the timer fires."""
        self._report_timer.fired()
        self._is_late = False
        self._send_reports(ctx)

    def _send_reports(self, ctx: Context[RecoveryTimer]) -> None:
        """Send peers the reports that are due, and set the timer for the next ones."""
        header = self._links.header()
        for node, message in self.recovery.announcer.due():
            self._links.peers.send(node, Outgoing(header, [message], urgent=True))
        wake_at = self.recovery.announcer.wake_at
        if wake_at is not None:
            self._report_timer.set_by(ctx, wake_at)
