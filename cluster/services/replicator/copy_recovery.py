"""Recovers copies: the part of the replicator's shell around `core.replicator.recovery.recovery`.

The rebalancer requests merges of pages, and verdicts on pulled partitions. Other nodes request
pages, and report which of their copies are recovering. Reports to peers are sent when they are due.
The ring keeper is told how many partitions each node still lacks for the target ring. The records
of dropped copies are removed in slices. The journal is asked to save whatever peers wait for.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, TypeAlias

from actors import Context, Ref
from cluster.core.journal.ledger import CEILING_MS, JournalLedger
from cluster.core.journal.saved_state import SavedState
from cluster.core.messages.transfer import TransferRead, WarmBits
from cluster.core.owners.availability import partitions_without_quorum
from cluster.core.replicator.dispatch import Dispatcher
from cluster.core.replicator.recovery.loaded_copies import MAJORITY_WAIT_S
from cluster.core.ring.ring import RingView
from cluster.core.values import COUNTER_BITS
from cluster.services.decisions import DecisionSums, SumsDue, record_decision
from cluster.services.messages.journal import SaveNow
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
from cluster.services.replicator.mail import PeerMail
from cluster.services.timer import Timer

BUGGIFIED_LATE_S: Final = 0.3
"""How late reports to peers are when buggify delays them."""


FREED_SLICE: Final = 500
"""Records of dropped copies that are removed between two messages: less than 1 ms of work."""

LET_GO_PAUSE_S: Final = 0.001
LET_GO_REST_S: Final = 0.01
"""Pause after such a slice while there are no client requests, and while there are some."""


_COUNTERS: Final = {
    "copies_dropped": (
        "copies_dropped",
        "Partitions whose copy was dropped because other nodes own them.",
    ),
    "copies_without_all_owners": (
        "copies_without_all_owners",
        "Copies that got their votes from a majority of disks, while other owners were absent.",
    ),
    "copies_superseded": (
        "copies_superseded",
        "Copies that were discarded and pulled again, since other owners had gone on without them.",
    ),
}


class _News:
    """Reports to peers are due."""


class _FreeDropped:
    """Time to remove some records of dropped copies."""


class _WaitOver:
    """The other owners have had their time to start."""


RecoveryTimer: TypeAlias = _News | _FreeDropped | _WaitOver | SumsDue


class CopyRecovery:
    """Recovers the copies of one node; see the module."""

    def __init__(
        self,
        node: NodeContext,
        dispatcher: Dispatcher,
        mail: PeerMail,
        *,
        on_change: Callable[[], None],
        journal: JournalLedger | None = None,
    ) -> None:
        """Start without a ring.

        Args:
            node: the node whose copies these are.
            dispatcher: has the cores of the node.
            mail: sends messages to peers.
            on_change: called when the partitions that may vote have changed, here or at a peer.
            journal: saves the states of the copies; None: there is none.
        """
        self._journal: Final = journal
        coordinator = dispatcher.coordinator
        self._dispatcher: Final = dispatcher
        self.voting: Final = dispatcher.voting
        self.recovery: Final = dispatcher.recovery
        self._node: Final = node
        self._coordinator: Final = coordinator
        self._environment: Final = node.environment
        self._mail: Final = mail
        self._on_change: Final = on_change
        node.registry.gauge(
            "hypercache_dist_partitions_recovering",
            "Partitions of this node without a vote, because their copies are being recovered; "
            "all, while it has no ring.",
        ).follow(lambda: self.voting.recovering_count)
        node.registry.gauge(
            "hypercache_dist_partitions_unsynced",
            "Partitions that this node will own after the ring change, and has not pulled yet.",
        ).follow(lambda: self.voting.unsynced_count)
        node.registry.gauge(
            "hypercache_dist_partitions_without_quorum",
            "Partitions whose keys cannot be read or written at QUORUM now, as this node sees it.",
        ).follow(self._without_quorum)
        node.registry.follow(self.recovery.counters, _COUNTERS)
        self._lost: Final = node.registry.counter(
            "hypercache_dist_possible_data_loss_total",
            "Partitions of this node that vote again although writes may be lost: too many "
            "owners had restarted at once.",
        ).labels()
        node.registry.gauge(
            "hypercache_dist_possible_data_loss_from_timestamp_seconds",
            "Writes from before this time are not lost; 0: there is no loss, or it has no bound.",
        ).follow(lambda: self.recovery.judge.loss.from_ms / 1000 if self.recovery.judge.loss else 0)
        node.registry.gauge(
            "hypercache_dist_possible_data_loss_until_timestamp_seconds",
            "Writes up to this time may be lost; 0: there is no loss, or it was acknowledged.",
        ).follow(
            lambda: self.recovery.judge.loss.until_ms / 1000 if self.recovery.judge.loss else 0
        )
        self._is_waiting = False
        """Whether the wait for the other owners has begun."""
        self._saved = SavedState()
        """The state of the journal that peers and ring keeper were told of."""
        self._to_save: object = None
        """The state for which the journal was last asked to save now."""
        if journal is not None and not journal.is_strict:
            journal.next_ceiling = self._next_ceiling
            coordinator.copies.ceiling = journal.saved.ceiling
        self._view: RingView | None = None
        self._keeper: Final = node.refs.ring_keeper
        self._progress: Final[dict[str, TargetProgress]] = {}
        """The last report of each node about how many partitions it lacks for a target ring."""
        self._table: Final = coordinator.copies.table
        self._free_timer: Final = Timer(_FreeDropped())
        self._news_timer: Final = Timer(_News())
        self._puller: Ref[PullPartitions] | None = None
        self._is_late = False
        """Whether buggify is delaying reports to peers, once."""
        self.decisions: Final = DecisionSums(node.trace)

    # ------------------------------------------------------------------ the disk

    @property
    def is_clock_trusted(self) -> bool:
        """Whether values may expire for good, and the ceiling may rise, by the wall clock.

        The clock of a machine that has just started may be wrong. It is compared with those of the
        other members when they connect, which is before copies are pulled from them.
        """
        if self._journal is None or self._environment.is_learned():
            return True
        if self._view is None or self._environment.why_unsure():
            return False
        return len(self._view.members) == 1 or not self.voting.recovering_bits

    def _next_ceiling(self) -> int:
        if not self.is_clock_trusted:
            return 0
        clock = self._coordinator.clock
        return clock.read(self._environment.wall_ms()) + (CEILING_MS << COUNTER_BITS)

    def on_saved(self) -> None:
        """Pass on what the journal has saved, if that is more than records."""
        journal = self._journal
        assert journal is not None, "else nothing is saved"
        if self._coordinator.copies.ceiling is not None:
            self._coordinator.copies.ceiling = journal.saved.ceiling
        if journal.saved.state != self._saved:
            self._saved = journal.saved.state
            self.recovery.on_saved()
            self._tell_progress()
            self._on_change()

    def _save_soon(self) -> None:
        """Ask the journal for a turn if the ring, boots or complete copies are news to it."""
        journal, disk, voting = self._journal, self.recovery.disk, self.voting
        if journal is None or disk is None:
            return
        state = (
            *(journal.ring, journal.known_boots.changes, self.recovery.attempt, disk.unsaved_votes),
            *(not voting.recovering_bits, not voting.unsynced, disk.copies.saved().supersedes()),
        )
        if state != self._to_save:
            self._to_save = state
            assert self._node.refs.journal is not None, "it saves the ledger"
            self._node.refs.journal.tell_control(SaveNow())

    def end_wait_for_owners(self) -> None:
        """Note that the other owners have had their time to start."""
        assert self.recovery.disk is not None, "only such nodes wait"
        self.recovery.disk.copies.has_waited = True

    def _log_fences(self, ctx: Context[RecoveryTimer]) -> None:
        disk = self.recovery.disk
        while disk is not None and disk.fenced:
            node = disk.fenced.pop()
            text = (
                f"{node} has not started again with the others: a majority of the owners goes on "
                "without it, and it pulls its copies from them when it returns"
            )
            self._node.log("warning", text, peer=node)
            self._node.happened("loss", node, text)
            record_decision(self._node.trace, ctx, "goes on without the disk of", [node])

    # ------------------------------------------------------------------ the ring

    def enter_ring(
        self,
        ctx: Context[RecoveryTimer],
        view: RingView,
        founding: Mapping[str, int],
        *,
        confirmed: bool,
    ) -> None:
        """Work by this ring; for `confirmed`, see `RingChanged`."""
        dropped_before = self.recovery.counters.copies_dropped
        self.recovery.enter_ring(view, founding, confirmed=confirmed)
        if dropped := self.recovery.counters.copies_dropped - dropped_before:
            what = "drops partitions that it no longer owns"
            record_decision(self._node.trace, ctx, what, amount=dropped)
        self._view = view
        if confirmed and self._journal is not None and not self._is_waiting:
            self._is_waiting = True
            ctx.set_timer("wait for owners", MAJORITY_WAIT_S, _WaitOver())
        self._tell_puller(ctx)
        for said in self._progress.values():
            if said.epoch == view.epoch:
                self._keeper.tell_control(said)
        self._tell_progress()
        self._plan_freeing(ctx)

    def _plan_freeing(self, ctx: Context[RecoveryTimer]) -> None:
        if self._table.dropped.count:
            pause_s = LET_GO_PAUSE_S if self._coordinator.time.is_idle else LET_GO_REST_S
            self._free_timer.set_after(ctx, pause_s)

    def free_dropped(self, ctx: Context[RecoveryTimer]) -> None:
        """Remove one slice of the records of dropped copies, and plan the next one."""
        self._free_timer.fired()
        self._table.free_dropped(FREED_SLICE)
        self._plan_freeing(ctx)

    def _tell_progress(self) -> None:
        """Tell the ring keeper how many target partitions this node lacks, if any are planned."""
        view, settings = self._view, self._coordinator.settings
        if view is not None and view.is_changing and self.voting.confirmed:
            to_go = self.recovery.announcer.unsynced.bit_count()
            is_saving = bool(to_go) and not self.voting.unsynced
            self._note(
                TargetProgress(view.epoch, settings.node_id, settings.boot, to_go, is_saving)
            )

    def _note(self, said: TargetProgress) -> None:
        if self._progress.get(said.node_id) != said:
            self._progress[said.node_id] = said
            self._keeper.tell_control(said)

    def subscribe(self, ctx: Context[RecoveryTimer], message: SubscribeToPulls) -> None:
        """Tell the rebalancer which partitions to pull, now and after each change."""
        self._puller = message.to
        self._tell_puller(ctx)

    def _tell_puller(self, ctx: Context[RecoveryTimer]) -> None:
        if self._puller is not None and self._view is not None:
            partitions, moves, held = map(tuple, self.recovery.wanted())
            pull = PullPartitions(self._view, partitions, moves, held, self.recovery.attempt)
            self._puller.tell_control(pull, cause=ctx.message_id)

    # ------------------------------------------------------------------ pages and verdicts

    def merge_page(self, ctx: Context[RecoveryTimer], message: MergePage) -> None:
        """Merge a page that the rebalancer has pulled, and tell it the outcome."""
        reason = self._dispatcher.merge_page(message.node_id, message.page, message.epoch)
        roots = () if reason else tuple(self.recovery.receiver.roots(message.partitions))
        sums = tuple(self.recovery.receiver.sums(roots))
        message.reply_to.tell_control(
            PageMerged(message.token, reason, roots, sums, self._coordinator.time.is_idle),
            cause=ctx.message_id,
        )

    def look_up_roots(self, ctx: Context[RecoveryTimer], message: LookUpRoots) -> None:
        """Tell the rebalancer the digests of local copies, so that equal ones are not sent."""
        assert self._view is not None, "nothing is pulled without a ring"
        found = tuple(self.recovery.receiver.roots(message.partitions))
        answer = RootsFound(self._view.epoch, found, tuple(self.recovery.receiver.sums(found)))
        message.reply_to.tell_control(answer, cause=ctx.message_id)

    def judge_pulled(self, ctx: Context[RecoveryTimer], message: PartitionsPulled) -> None:
        """Decide which of the pulled copies may vote, and tell the rebalancer."""
        if self._view is None or (message.epoch, message.attempt) != (
            self._view.epoch,
            self.recovery.attempt,
        ):
            return  # the rebalancer has been told which partitions to pull now
        pulled = [(each.partition, each.heard) for each in message.pulled]
        before = self.voting.copies
        done = self.recovery.try_complete(pulled)
        if self._journal is not None and self.voting.copies != before:
            self._journal.complete_at = ctx.now()
        self._log_fences(ctx)
        self.decisions.add(ctx, "accepts pulled partitions as complete", "", len(done.whole))
        self.decisions.add(ctx, "may have lost writes in partitions", "", len(done.lost))
        if not (self.voting.recovering_bits or self.voting.unsynced):
            self.decisions.flush(ctx)
        self._lost.value += len(done.lost)
        answer = PartitionsJudged(
            tuple(done.whole), tuple(done.lost), tuple(done.boots), tuple(done.put_off)
        )
        message.reply_to.tell_control(answer, cause=ctx.message_id)
        self._tell_progress()
        self._on_change()

    def status(self) -> RecoveryStatus:
        """Return how many partitions are recovering, here and at peers."""
        voting = self.voting
        return RecoveryStatus(
            voting.recovering_count,
            voting.owned,
            self._peers(),
            self._without_quorum(),
            self.recovery.judge.loss,
        )

    def _peers(self) -> dict[str, int]:
        """Return how many partitions each peer still recovers, as last reported."""
        routes = self._coordinator.routes
        return {node: routes.warming_of(node).bit_count() for node, _ in routes.boots()}

    def _without_quorum(self) -> int:
        """Count the partitions whose keys cannot be used at `QUORUM` now, as this node sees it."""
        if self._view is None:
            return 0
        routes = self._coordinator.routes
        warming = {**self._peers(), routes.node_id: self.voting.recovering_count}
        recovering = {node for node, partitions in warming.items() if partitions}
        reachable = {*routes.reachable(), routes.node_id}
        return partitions_without_quorum(self._view, reachable, recovering)

    # ------------------------------------------------------------------ peers

    def on_peer(
        self,
        ctx: Context[RecoveryTimer],
        batch: PeerBatch,
        message: RecoveryMessage,
        *,
        same_ring: bool,
    ) -> list[Any]:
        """Handle a message of a peer. Returns the answers."""
        recovery, sender, boot = self.recovery, batch.sender, batch.boot
        if isinstance(message, TransferRead):
            self._save_soon()  # pages are given only after that
        attempt = recovery.attempt
        answers = self._dispatcher.serve_recovery(sender, boot, message, same_ring=same_ring)
        if isinstance(message, WarmBits):
            if same_ring and self._view is not None and self._view.founded:
                ctx.tell(self._keeper, FrameObserved(sender, self._view.epoch, self._view.digest))
            if recovery.attempt != attempt:
                self._on_discarded(ctx, sender)
            if message.epoch and recovery.peer_news.is_latest(sender, boot, message):
                left = int.from_bytes(message.unsynced, "little").bit_count()
                is_saving = any(each.holds_up_change for each in message.disk)
                self._note(TargetProgress(message.epoch, sender, boot, left, is_saving))
            self._on_change()
        return answers

    def _on_discarded(self, ctx: Context[RecoveryTimer], peer: str) -> None:
        text = (
            f"{peer} has gone on without the last writes of this node: its copies of these "
            "partitions are pulled again, so that those writes do not come back"
        )
        self._node.log("warning", text, peer=peer)
        record_decision(self._node.trace, ctx, "discards copies in favour of those of", [peer])
        self._tell_puller(ctx)
        self._tell_progress()
        self._plan_freeing(ctx)

    def settled(self, ctx: Context[RecoveryTimer]) -> None:
        """Send new reports to peers, now or when they are due; called if there are any."""
        recovery = self.recovery
        recovery.announcer.refresh()
        self._save_soon()
        wake_at = recovery.announcer.wake_at
        set_for = self._news_timer.due
        if wake_at is None or (set_for is not None and set_for <= wake_at):
            return
        if self._is_late:
            return
        late = self._environment.buggify("replicator_tells_warmth_late")
        if wake_at <= ctx.now() and not late:
            self._tell(ctx)
        else:
            self._is_late = late
            self._news_timer.set(ctx, wake_at + (BUGGIFIED_LATE_S if late else 0.0))

    def announce(self, ctx: Context[RecoveryTimer]) -> None:
        """Send the reports to peers for which the timer was set."""
        self._news_timer.fired()
        self._is_late = False
        self._tell(ctx)

    def _tell(self, ctx: Context[RecoveryTimer]) -> None:
        header = self._mail.header()
        for node, message in self.recovery.announcer.due():
            self._mail.send(node, Outgoing(header, [message], urgent=True))
        wake_at = self.recovery.announcer.wake_at
        if wake_at is not None:
            self._news_timer.set_by(ctx, wake_at)
