"""The rebalancer: pulls the replicas that this node is missing.

These are replicas lost in a restart, and replicas that a ring change assigns to this node. This
actor wraps `core.rebalancer`. It requests pages from other owners and passes each page to the
replicator. It waits for each merge before asking that source again, so that client requests run
between pages. It reports fully pulled partitions to the replicator, which decides whether they may
vote. The replicator tracks what is missing, so this actor can fetch that list again after a crash.

*Moves* are the partitions pulled for a ring change. *Roots* are the digests of the local replicas,
which let a source skip data that this node already has.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context
from cluster.core.backoff import ExponentialBackoff
from cluster.core.evidence import Reason, ms
from cluster.core.messages.transfer import RelayedRead, TransferRead
from cluster.core.rebalancer.pace import MovePace
from cluster.core.rebalancer.pulls import SOURCES_MAX, Pulls
from cluster.core.rebalancer.wanted import Pulled
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.services.decisions import DecisionSums, StoryEntry, SumsDue, record_decision
from cluster.services.inboxes import ToRebalancer
from cluster.services.messages.describe import Describe
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeerProgress, PeersReset, PeerUp
from cluster.services.messages.rebalancer import (
    LookUpRoots,
    MergePage,
    PageMerged,
    PartitionsJudged,
    PartitionsPulled,
    PullPartitions,
    RootsFound,
    SubscribeToPulls,
    TransferHeard,
)
from cluster.services.node_context import NodeContext
from cluster.services.rebalancer.metrics import RebalancerMetrics
from cluster.services.subscriptions import FollowedPeers, FollowedRing
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision

BUGGIFIED_PAGE_BYTES: Final = 64
"""The page size when buggify forces very short pages."""

JUDGED_AT_ONCE: Final = 128
"""Maximum number of partitions for the replicator to judge in one step of about 4 ms."""

NAMED_MAX: Final = 5
"""Maximum number of partitions listed in a log line."""

TELL_LOSS: Final = ExponentialBackoff(5.0, 300.0)
"""How long to collect possible data losses into one log line while pulls are in progress."""


@attrs.frozen
class RebalancerOptions:
    """The rebalancer's options.

    Attributes:
        page_bytes: maximum size of a page.
        value_max: the value of `--value-max`.
        sources_max: maximum number of owners to ask concurrently.
        bytes_per_s: rate limit for the pulls of a ring change; 0 means no limit. These pulls also
            slow down while clients are active. None disables both kinds of throttling.
        moves: whether to pull partitions for the target ring.
    """

    page_bytes: int
    value_max: int
    sources_max: int = SOURCES_MAX
    bytes_per_s: int | None = 0
    moves: bool = True


@attrs.frozen
class _Wake:
    """A request or a retry is due."""


@attrs.frozen
class _TellLoss:
    """Time to log the possible data losses collected so far."""


RebalancerMessage: TypeAlias = ToRebalancer | _Wake | _TellLoss | SumsDue
_Context: TypeAlias = Context[RebalancerMessage]


class Rebalancer(Behaviour[RebalancerMessage]):
    """The actor that pulls the replicas that this node is missing."""

    def __init__(self, node: NodeContext, options: RebalancerOptions) -> None:
        is_short = node.environment.buggify("rebalancer_short_pages")
        self._node: Final = node
        self._pulls_moves: Final = options.moves
        self._pulls: Final = Pulls(
            node.node_id,
            node.new_id,
            page_bytes=BUGGIFIED_PAGE_BYTES if is_short else options.page_bytes,
            value_max=options.value_max,
            sources_max=options.sources_max,
            pace=MovePace(options.bytes_per_s or 0, yields=options.bytes_per_s is not None),
            has_journal=node.refs.journal is not None,
        )
        self._attempt = 0
        """Increases when the replicator discards replicas, which invalidates earlier pulls."""
        self._peers: Final = FollowedPeers(node.trace)
        self._ring: Final = FollowedRing()
        """The ring from the last `PullPartitions`, which always matches the partitions to pull."""
        self._timer: Final = Timer(_Wake())
        self._loss_timer: Final = Timer(_TellLoss())
        self._merging: dict[int, str] = {}
        """The source of each page that the replicator is merging, by token."""
        self._lost: list[int] = []
        """Partitions with a possible data loss that has not been logged yet."""
        self._loss_lines = 0
        """Number of log lines about losses since all replicas were last complete."""
        self._merge_warnings: Final = LogThrottle()
        self._decisions: Final = DecisionSums(node.trace)
        self._completed: Final[set[int]] = set()
        self._began_at = 0.0
        """The partitions that were completed since pulling last began, and when that was."""
        self._keys_before = 0
        """The core's cumulative count of pulled records when pulling last began."""
        self._metrics: Final = RebalancerMetrics(node.registry, self._pulls, self._left_s)

    async def started(self, ctx: _Context) -> None:
        """Ask which peers are reachable, and which partitions to pull."""
        self._peers.subscribe(ctx, self._node)
        self._node.refs.replicator.tell_control(SubscribeToPulls(ctx.ref))

    def receive(self, ctx: _Context, message: RebalancerMessage) -> None:
        """Pass a message to the core. `settled` sends the resulting requests."""
        match message:
            case PullPartitions():
                self._on_pull_partitions(ctx, message)
            case TransferHeard():
                self._on_heard(ctx, message)
            case PageMerged():
                self._on_merged(ctx, message)
            case RootsFound():
                self._on_roots(ctx, message)
            case PartitionsJudged():
                self._on_judged(ctx, message)
            case PeerUp():
                self._peers.add(message)
                self._pulls.peer_up(message.node_id, message.boot, ctx.now())
            case PeerProgress():
                self._pulls.peer_progressed(message.node_id, ctx.now())
            case PeerDown() | PeersReset():
                for node in self._peers.remove(message):
                    self._pulls.peer_down(node)
            case Describe():
                ctx.answer(message, self._pulls.describe(ctx.now()))
            case _Wake():
                self._timer.fired()
            case _TellLoss():
                self._log_losses(ctx)
            case SumsDue():
                self._decisions.on_due(ctx)
            case _:
                assert_never(message)

    def settled(self, ctx: _Context) -> None:
        """Send the requests that are due now, and schedule a wake-up for the next ones."""
        now = ctx.now()
        for node, request in self._pulls.requests(now):
            self._send_request(node, request)
        self._submit_for_verdict(ctx, self._pulls.to_report_again(now))
        if to_look_up := self._pulls.to_look_up(now):
            look_up = LookUpRoots(ctx.ref, tuple(to_look_up))
            self._node.refs.replicator.tell_control(look_up)
        self._timer.set(ctx, self._pulls.wake_at)

    async def stopping(self, ctx: _Context) -> None:
        """Flush the pending decisions to the trace."""
        self._decisions.flush(ctx)

    # ------------------------------------------------------------------ partitions to pull

    def _on_pull_partitions(self, ctx: _Context, message: PullPartitions) -> None:
        view = message.view
        left_before = self._pulls.unpulled
        is_new_attempt = message.attempt != self._attempt
        is_new_ring = view.epoch != self._ring.header.epoch
        self._attempt = message.attempt
        if is_new_attempt or is_new_ring:
            self._merging.clear()  # pulling starts over, so earlier pages no longer count
        if is_new_ring and message.moves and not self._pulls_moves:
            self._warn_of_refused_moves(ctx, len(message.moves), view.epoch)
        self._ring.use(view)
        moves = message.moves if self._pulls_moves else ()
        without_sources = self._pulls.set_wanted(
            view,
            message.partitions,
            moves,
            message.held,
            ctx.now(),
            from_start=is_new_attempt,
            is_returning=message.is_returning,
        )
        if not left_before:
            self._completed.clear()
            self._began_at = ctx.now()
            self._keys_before = self._pulls.counters.keys
        self._record_start(ctx, message, self._pulls.unpulled - left_before)
        self._submit_for_verdict(ctx, without_sources)  # there is no owner to pull these from

    def _record_start(self, ctx: _Context, message: PullPartitions, new: frozenset[int]) -> None:
        """Trace the `new` partitions by purpose, so that the gained ones add up to the plan."""
        for decision, reason, partitions in (
            (Decision.PULL_STARTED, Reason.RECOVERING, message.partitions),
            (Decision.PULL_STARTED, Reason.GAINED, set(message.moves) - message.kept),
            (Decision.CHECK_STARTED, Reason.OWNERS_CHANGE, message.kept),
        ):
            if count := len(new.intersection(partitions)):
                why = reason.given(epoch=message.view.epoch)
                record_decision(self._node.trace, ctx, decision, amount=count, why=why)

    def _warn_of_refused_moves(self, ctx: _Context, count: int, epoch: int) -> None:
        text = (
            f"{count} partitions should move here, but --no-rebalance is "
            "set: the ring change waits until this node is restarted without it"
        )
        why = Reason.OWNERS_CHANGE.given(epoch=epoch)
        decision = StoryEntry(Decision.PULL_REFUSED, amount=count, why=why)
        self._node.announce(ctx, "warning", text, decision, kind="ring")

    def _submit_for_verdict(self, ctx: _Context, pulled: Sequence[Pulled]) -> None:
        """Report pulled partitions to the replicator, which answers with `PartitionsJudged`."""
        for start in range(0, len(pulled), JUDGED_AT_ONCE):
            # Use the control lane, because a lost report would leave its partitions recovering.
            some = tuple(pulled[start : start + JUDGED_AT_ONCE])
            message = PartitionsPulled(ctx.ref, some, self._ring.header.epoch, self._attempt)
            self._node.refs.replicator.tell_control(message)

    def _on_judged(self, ctx: _Context, message: PartitionsJudged) -> None:
        """Handle the replicator's verdict on pulled partitions.

        Partitions in `whole` are complete, those in `lost` may have lost writes, and those in
        `put_off` must be reported again later. If `boots` shows that a source has restarted, the
        partitions that are still incomplete are pulled from it again.
        """
        left_before = self._pulls.unpulled_count
        self._completed.update(self._pulls.unpulled.intersection(message.whole))
        self._pulls.stop_pulling(message.whole)
        self._pulls.put_off(message.put_off, ctx.now())
        for node, boot in message.boots:
            self._pulls.learn_boot(node, boot)
        if message.lost and not self._lost:  # the first losses since the last log line
            self._loss_timer.restart(ctx, TELL_LOSS.pause_s(self._loss_lines))
        self._lost += message.lost
        if self._pulls.unpulled_count:
            return
        self._log_losses(ctx)
        self._loss_lines = 0
        if left_before:  # this verdict completed the last partitions
            self._report_complete(ctx)

    def _report_complete(self, ctx: _Context) -> None:
        took_s = ctx.now() - self._began_at
        self._metrics.seconds.observe(took_s)
        keys = self._pulls.counters.keys - self._keys_before
        total = len(self._completed)
        text = f"{total} partitions are complete after {took_s:.3f} s; {keys} records pulled"
        self._decisions.flush(ctx)
        why = Reason.PULLED.given(partitions=total, records=keys, took_ms=ms(took_s))
        decision = StoryEntry(Decision.PULL_FINISHED, why=why)
        self._node.announce(ctx, "info", text, decision, kind="warm")
        if self._node.spans is not None:
            attributes = {"hypercache.partitions": total, "hypercache.records": keys}
            self._node.spans.work("Rebalance", self._began_at, ctx.now(), attributes)

    def _log_losses(self, ctx: _Context) -> None:
        """Log possible losses in one line, since over a thousand partitions may be affected."""
        lost = self._lost
        self._lost = []
        if not lost:
            return
        self._loss_lines += 1
        some = ", ".join(map(str, lost[:NAMED_MAX]))
        if len(lost) > NAMED_MAX:
            some += " ..."
        text = (
            f"possible loss of data in {len(lost)} partitions ({some}): too many of their "
            "owners restarted at the same time; this node has merged what the others had left"
        )
        # No decision is traced here, because the replicator recorded one with its verdict.
        self._node.announce(ctx, "error", text, kind="loss")

    def _left_s(self) -> float:
        """Estimate the seconds left from the average pace so far; 0 until a partition completes."""
        left = self._pulls.unpulled_count
        done = len(self._completed)
        took_s = self._node.environment.now() - self._began_at
        return took_s * left / done if done > 0 else 0.0

    # ------------------------------------------------------------------ pages

    def _send_request(self, source: str, request: TransferRead) -> None:
        header = self._ring.header
        relay = self._pulls.relay_of(source)
        if relay is None:
            self._peers.send(source, Outgoing(header, [request]))
        else:
            read = RelayedRead(
                puller=self._node.node_id,
                boot=self._node.boot,
                epoch=header.epoch,
                digest=header.digest,
                source=source,
                request=request,
                journal_ends=list(self._node.journal_ends),
                journal_position=list(self._node.journal_position),
            )
            self._peers.send(relay, Outgoing(header, [read]))

    def _on_heard(self, ctx: _Context, message: TransferHeard) -> None:
        page = self._pulls.on_reply(message.sender, message.reply, ctx.now())
        if page is None:
            return
        why = Reason.SOURCE.given(epoch=self._ring.header.epoch)
        self._decisions.add(ctx, Decision.RECORDS_PULLED, message.sender, len(page.keys), why=why)
        token = self._node.new_id()
        self._merging[token] = message.sender
        merge = MergePage(
            reply_to=ctx.ref,
            token=token,
            node_id=message.sender,
            page=page,
            partitions=self._pulls.roots_wanted(message.sender),
            epoch=self._ring.header.epoch,
        )
        if not self._node.refs.replicator.tell(merge):
            # The replicator's mailbox is full. Report a failed merge, so the page is pulled again.
            del self._merging[token]
            self._pulls.merged(message.sender, ctx.now(), ok=False)

    def _on_roots(self, ctx: _Context, message: RootsFound) -> None:
        if message.epoch == self._ring.header.epoch:
            self._pulls.looked_up(ctx.now())
            self._pulls.learn_roots(message.roots, message.sums)

    def _on_merged(self, ctx: _Context, message: PageMerged) -> None:
        """Tell the core whether a page was merged, and submit partitions that may be complete."""
        node = self._merging.pop(message.token, None)
        if node is None:
            return  # the merge was requested before pulling started over or this actor crashed
        if message.reason:
            repeats = self._merge_warnings.suffix(node, ctx.now())
            if repeats is not None:
                text = f"a page of {node} could not be merged: {message.reason}{repeats}"
                self._node.log("warning", text, peer=node)
            why = Reason.FAILED.given(message=message.reason)
            self._decisions.add(ctx, Decision.MERGE_FAILED, node, amount=1, why=why)
        self._pulls.learn_roots(message.roots, message.sums)
        pulled = self._pulls.merged(
            node, ctx.now(), ok=not message.reason, load=message.client_load
        )
        self._submit_for_verdict(ctx, pulled)
