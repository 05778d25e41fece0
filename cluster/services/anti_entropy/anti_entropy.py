"""Anti-entropy: compares this node's replicas with those of other owners, and repairs differences.

`core.anti_entropy.schedule` decides when to compare with each peer, and
`core.anti_entropy.repair_session` runs one comparison, called a *session*. This actor requests
digests from the local and remote replicators. The local replicator merges records that are newer at
the peer, and delivers those that are newer here. Both nodes then learn which partitions were equal,
which allows them to purge tombstones.

A *mark* requests an early comparison of a partition in which a peer may have missed a write. A
*root* is the digest of a whole partition. Once two nodes have found their replicas equal, each only
*checks* its own sum of the shared roots, and postpones the next session while the sum is unchanged.

A crash of this actor aborts its sessions and loses its marks. That only delays repairs, because
comparisons cover unmarked partitions too.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias, assert_never

import attrs

from actors import AskError, Behaviour, Context
from cluster.core.anti_entropy.comparison import Limits, SessionResult
from cluster.core.anti_entropy.differences import PurgeAges
from cluster.core.anti_entropy.digest_queries import Action, Geometry, is_plausible
from cluster.core.anti_entropy.repair_session import RepairSession
from cluster.core.anti_entropy.schedule import RepairSchedule
from cluster.core.evidence import Reason
from cluster.core.messages.digests import Compared, Question, shared_with_all
from cluster.core.ring.ring import RingView
from cluster.core.storage.merkle import root_sum
from cluster.core.telemetry.spans import Attribute
from cluster.core.types import COUNTER_BITS, MS_PER_S
from cluster.services.anti_entropy.forced_syncs import UNREACHABLE, ForcedSync, ForcedSyncs
from cluster.services.anti_entropy.metrics import AntiEntropyMetrics
from cluster.services.anti_entropy.repair_actions import RepairActions
from cluster.services.decisions import DecisionSums, SumsDue
from cluster.services.hops import NO_SUBJECT, REPAIR
from cluster.services.inboxes import ToAntiEntropy
from cluster.services.messages.anti_entropy import (
    Burst,
    DigestHeard,
    MarkDirty,
    SyncNow,
    SyncRow,
)
from cluster.services.messages.describe import Describe
from cluster.services.messages.hint_queue import HintsHeld
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeerProgress, PeersReset, PeerUp
from cluster.services.messages.replicator import (
    ComparedEqual,
    Delivered,
    GetRootSums,
    Missed,
    UncertainWrites,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext
from cluster.services.subscriptions import FollowedPeers, FollowedRing
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision

CHECK_TIMEOUT_S: Final = 1.0
"""Timeout for getting root sums from the replicator. Sessions are blocked during that wait."""

BUGGIFIED_LIMITS: Final = Limits(partitions=16, leaves=16, keys=8, bytes=1024)


@attrs.frozen
class AntiEntropyOptions:
    """The settings of the anti-entropy actor."""

    interval_s: float
    ages: PurgeAges
    marks_missed: bool
    """Whether to mark the partitions of writes that a peer missed. Used when hints are disabled."""


@attrs.frozen
class _Wake:
    """The timer message: a session, a check or a reply to `SyncNow` is due."""


@attrs.define(eq=False)
class _RunningSession:
    session: RepairSession
    marked: list[int]
    """The partitions that were marked when the session began."""
    syncs: list[ForcedSync]
    """The sync requests that arrived before the session began, and so get its result."""
    their_ms: int = 0
    """The latest known reading of the peer's clock, updated with each of its replies."""


AntiEntropyMessage: TypeAlias = ToAntiEntropy | _Wake | SumsDue
_Context: TypeAlias = Context[AntiEntropyMessage]


class AntiEntropy(Behaviour[AntiEntropyMessage]):
    """The actor that compares replicas with other owners and repairs them."""

    def __init__(self, node: NodeContext, options: AntiEntropyOptions) -> None:
        self._node: Final = node
        self._options: Final = options
        self._hints = HintsHeld()
        environment = node.environment
        self._schedule: Final = RepairSchedule(
            node.node_id,
            options.interval_s,
            environment.random("anti-entropy"),
            lambda peer: peer in self._hints.nodes,
            patient=not options.marks_missed,
        )
        self._metrics: Final = AntiEntropyMetrics(
            node.registry, lambda: self._schedule.longest_gap_s(environment.now())
        )
        self._repair_actions: Final = RepairActions(node, self._send, self._metrics.refused.add)
        self._peers: Final = FollowedPeers(node.trace)
        self._ring: Final = FollowedRing()
        self._timer: Final = Timer(_Wake())
        self._shared: dict[str, Geometry] = {}
        self._running: dict[str, _RunningSession] = {}
        self._syncs: Final = ForcedSyncs()
        self._decisions: Final = DecisionSums(node.trace)
        self._in_doubt: Final[set[str]] = set()
        """Peers that were lost, differed or failed a session since they were last found equal."""
        self._limits = Limits()
        if environment.buggify("repair_does_little"):
            self._limits = BUGGIFIED_LIMITS

    async def started(self, ctx: _Context) -> None:
        """Request the current peers, ring and hint status from the other actors."""
        refs = self._node.refs
        self._peers.subscribe(ctx, self._node)
        self._ring.subscribe(ctx, self._node)
        if refs.hint_queue is not None:
            refs.hint_queue.tell_control(Republish(ctx.ref))

    async def receive(self, ctx: _Context, message: AntiEntropyMessage) -> None:
        """Pass a message to the schedule or a session. This may wait for the local replicator."""
        match message:
            case DigestHeard():
                await self._on_heard(ctx, message)
            case Delivered():
                await self._on_delivered(ctx, message)
            case HintsHeld():
                self._hints = message
            case MarkDirty():
                self._mark(ctx, message.node_id, message.partitions, Reason.HINTS_LOST)
            case Missed():
                self._on_missed(ctx, message)
            case UncertainWrites():
                self._on_uncertain(ctx, message)
            case Burst():
                self._schedule.in_burst = message.goes_on
            case PeerUp():
                self._stop(ctx, message.node_id, "lost", f"{message.node_id} has a new connection")
                self._peers.add(message)
                self._schedule.peer_up(message.node_id, message.boot, ctx.now())
            case PeerProgress():
                self._schedule.progressed(message.node_id, ctx.now())
                if running := self._running.get(message.node_id):
                    running.session.progressed(ctx.now())
            case PeerDown() | PeersReset():
                for node in self._peers.remove(message):
                    self._on_lost(ctx, node)
            case RingChanged():
                self._on_ring(ctx, message.view)
            case Describe():
                ctx.answer(message, self._schedule.describe(ctx.now()))
            case SyncNow():
                self._on_sync(ctx, message)
            case _Wake():
                self._timer.fired()
                await self._tick(ctx)
            case SumsDue():
                self._decisions.on_due(ctx)
            case _:
                assert_never(message)

    async def settled(self, ctx: _Context) -> None:
        """Run the checks and sessions that are due, answer sync requests, and set the timer."""
        if to_check := self._schedule.begin_check(ctx.now()):
            sums = await self._root_sums(to_check)
            self._schedule.checked(to_check, sums)
        now = ctx.now()
        for node, marked in self._schedule.begin(now):
            await self._begin(ctx, node, marked)
        self._syncs.answer_due(now)
        self._timer.set(ctx, self._wake_at())

    async def stopping(self, ctx: _Context) -> None:
        """Write the pending decisions to the trace."""
        self._decisions.flush(ctx)

    # ------------------------------------------------------------------ time

    async def _tick(self, ctx: _Context) -> None:
        """Advance each session that is due: end its pause, resend its requests or time it out.

        Only the timer calls this, so that one message never triggers two slices of work.
        """
        now = ctx.now()
        for node, running in list(self._running.items()):
            if running.session.wake_at <= now:
                await self._carry_out(ctx, node, running.session.tick(now))

    async def _root_sums(self, nodes: Sequence[str]) -> dict[str, int]:
        """Return the local root sum for each peer, omitting peers that need a full comparison."""
        shared = {node: each.shared for node in nodes if (each := self._geometry(node))}
        try:
            replicator = self._node.refs.replicator
            return await replicator.ask(GetRootSums(shared), timeout_s=CHECK_TIMEOUT_S)
        except AskError:
            return {}  # these peers get full sessions instead, which report the problem

    def _wake_at(self) -> float | None:
        times = [each.session.wake_at for each in self._running.values()]
        others = self._syncs.wake_at, self._schedule.wake_at, self._schedule.check_at
        times += [each for each in others if each]
        return min(times, default=None)

    # ------------------------------------------------------------------ sessions

    async def _begin(self, ctx: _Context, node: str, marked: list[int]) -> None:
        """Start a session with a peer. It repairs the `marked` partitions first."""
        geometry = self._geometry(node)
        boot = self._schedule.boot_of(node)
        if geometry is None or not geometry.shared or boot is None:
            # There is nothing to compare, which counts as a session without differences.
            self._schedule.ended(node, marked=(), now=ctx.now(), outcome="clean", root=root_sum(()))
            self._report(SyncRow(node, "clean"), self._syncs.waiting_for(node))
            return
        session = RepairSession(
            node,
            boot,
            geometry,
            self._node.new_id,
            now=ctx.now(),
            wall_ms=self._node.environment.wall_ms(),
            ages=self._options.ages,
            first=marked,
            limits=self._limits,
            yields=self._node.node_id > node,
        )
        self._running[node] = _RunningSession(session, marked, self._syncs.waiting_for(node))
        await self._carry_out(ctx, node, session.start())

    async def _carry_out(self, ctx: _Context, node: str, actions: list[Action]) -> None:
        """Perform the actions that a session requests, and process its result if it has ended."""
        session = self._running[node].session
        if hops := self._node.trace.hops:
            hops.work(session.id, f"comparison with {node}", ctx.path)
        await self._repair_actions.do(ctx, session, actions)
        if session.has_ended:
            self._ended(ctx, node)

    async def _on_heard(self, ctx: _Context, heard: DigestHeard) -> None:
        """Handle a peer's reply, or its report of a comparison."""
        if isinstance(heard.message, Compared):
            self._on_compared(ctx, heard)
            return
        running = self._running.get(heard.sender)
        if running is not None:
            running.their_ms = _sent_at_ms(heard)
            actions = running.session.on_peer(heard.message, ctx.now())
            await self._carry_out(ctx, heard.sender, actions)

    async def _on_delivered(self, ctx: _Context, done: Delivered) -> None:
        node = self._repair_actions.whose(done.token)
        running = self._running.get(node)
        if running is not None:
            await self._repair_actions.delivered(ctx, running.session, done)
            await self._carry_out(ctx, node, actions=[])  # the session may have ended

    def _ended(self, ctx: _Context, node: str) -> None:
        """Count and report a finished session, and schedule the next one."""
        running = self._running.pop(node)
        result = running.session.result
        self._metrics.ended(result)
        self._trace_result(ctx, node, running)
        # Checks of the root sum may replace sessions only if the peer uses the same interval.
        has_same_interval = result.their_interval_ms == round(self._options.interval_s * MS_PER_S)
        root = result.root if has_same_interval else None
        self._schedule.ended(node, running.marked, ctx.now(), result.outcome, root)
        if result.compared and result.equal:
            self._announce_equal(node, running, root)
        self._log_result(node, result)
        self._emit_span(ctx, node, result)
        row = SyncRow(
            node=node,
            outcome=result.outcome,
            reason=result.reason,
            divergent=result.divergent,
            pulled=result.pulled,
            pushed=result.pushed,
            took_s=round(result.took_s, ndigits=3),
        )
        self._report(row, running.syncs)

    def _announce_equal(self, node: str, running: _RunningSession, root: int | None) -> None:
        """Tell the local replicator and the peer which partitions a session has found equal."""
        session = running.session
        result = session.result
        report = Compared(
            at_ms=result.at_ms,
            partitions=result.equal,
            except_leaves=result.except_leaves,
            lacking_leaves=result.lacking_leaves,
            root=root,
            purges_early=result.purges_early,
            flushes=session.their_flushes,
        )
        self._tell_equal(node, session.boot, report, at_ms=report.at_ms, their_ms=running.their_ms)
        self._send(node, attrs.evolve(report, flushes=session.own_flushes))

    def _log_result(self, node: str, result: SessionResult) -> None:
        """Log a session that had records to repair or ended early."""
        if result.outcome in {"repaired", "partial", "full"}:  # full: a node is out of memory
            moved = f"{result.pulled} records from it, {result.pushed} to it"
            if result.reason:
                moved += f"; {result.reason}"
            self._node.log("info", f"compared with {node}: {result.outcome}, {moved}", peer=node)
        elif not result.compared:
            text = f"comparing with {node} ended early: {result.reason}"
            self._node.log("info", text, peer=node)

    def _emit_span(self, ctx: _Context, node: str, result: SessionResult) -> None:
        """Emit the span of a session that ends now, if this node exports spans."""
        if self._node.spans is None:
            return
        now = ctx.now()
        attributes: dict[str, Attribute] = {
            "hypercache.peer": node,
            "hypercache.outcome": result.outcome,
            "hypercache.divergent": result.divergent,
            "hypercache.pulled": result.pulled,
            "hypercache.pushed": result.pushed,
        }
        self._node.spans.work("MerkleSync", now - result.took_s, now, attributes)

    def _trace_result(self, ctx: _Context, node: str, running: _RunningSession) -> None:
        """Trace a session's result, except for a routine session that found the replicas equal."""
        result = running.session.result
        add = self._decisions.add
        if result.outcome in {"clean", "settled"}:  # no differences, or they went away
            if running.marked or running.syncs or node in self._in_doubt:
                why = (Reason.SYNC_REQUESTED if running.syncs else Reason.IN_DOUBT).given()
                if running.marked:
                    why = Reason.MARKED.given(marked=len(running.marked))
                add(ctx, Decision.SYNC_EQUAL, node, len(result.equal), why=why)
            self._in_doubt.discard(node)
            return
        self._in_doubt.add(node)
        if (hops := self._node.trace.hops) and (result.pulled or result.pushed):
            hops.lead(NO_SUBJECT, running.session.id, REPAIR, node)
        why = Reason.KEYS_DIFFERED.given(divergent=result.divergent)
        add(ctx, Decision.SYNC_PULLED, node, result.pulled, why=why)
        add(ctx, Decision.SYNC_PUSHED, node, result.pushed, why=why)
        if result.outcome != "repaired":
            why = Reason.FAILED.given(message=result.reason) if result.reason else why
            add(ctx, Decision.SYNC_ABORTED, node, amount=1, subject=result.outcome, why=why)

    def _on_compared(self, ctx: _Context, heard: DigestHeard) -> None:
        """Handle a peer's report of the partitions that its session found equal."""
        sender = heard.sender
        report = heard.message
        assert isinstance(report, Compared), "all else is an answer"
        geometry = self._geometry(sender)
        shared = frozenset(() if geometry is None else geometry.shared)
        wall_ms = self._node.environment.wall_ms()
        if not is_plausible(report, shared, wall_ms, self._options.ages.offset_ms):
            self._metrics.refused.value += 1
            return
        # The root sum is usable only if it covers exactly the partitions shared in this ring.
        root = report.root if shared == frozenset(report.partitions) else None
        self._schedule.compared_by_peer(sender, ctx.now(), root)
        at_ms = min(report.at_ms, wall_ms)  # the peer's clock may be ahead
        frame_ms = _sent_at_ms(heard)
        their_ms = max(report.at_ms, frame_ms)
        self._tell_equal(sender, heard.boot, report, at_ms=at_ms, their_ms=their_ms)

    def _tell_equal(
        self, node: str, boot: int, report: Compared, *, at_ms: int, their_ms: int
    ) -> None:
        """Tell the replicator which replicas matched a peer's, so that it may purge tombstones.

        `at_ms` is a time before the comparison began, and `their_ms` the latest known reading of
        the peer's clock.
        """
        equal = ComparedEqual(
            node_id=node,
            at_ms=at_ms,
            partitions=report.partitions,
            except_leaves=report.except_leaves,
            boot=boot,
            lacking_leaves=report.lacking_leaves,
            told_ms=their_ms,
            purges_early=report.purges_early,
            flushes=report.flushes,
        )
        self._node.refs.replicator.tell(equal)

    def _stop(self, ctx: _Context, node: str, outcome: str, reason: str) -> None:
        running = self._running.get(node)
        if running is not None:
            running.session.end(outcome, reason)
            self._ended(ctx, node)

    def _send(self, node: str, message: Question | Compared) -> None:
        if self._ring.view is not None:
            self._peers.send(node, Outgoing(self._ring.header, [message]))

    # ------------------------------------------------------------------ peers and ring

    def _on_lost(self, ctx: _Context, node: str) -> None:
        """End all work with a peer that is no longer reachable."""
        self._schedule.peer_down(node)
        if (geometry := self._geometry(node)) and geometry.shared:
            self._in_doubt.add(node)
        self._stop(ctx, node, "lost", f"{node} cannot be reached any more")
        self._report(SyncRow(node, UNREACHABLE), self._syncs.waiting_for(node))

    def _on_ring(self, ctx: _Context, view: RingView) -> None:
        """Switch to a new ring.

        If the owners have changed, all sessions are stopped, because the shared partitions may
        differ now.
        """
        before = self._ring.view
        self._ring.use(view)
        if before is not None and before.digest == view.digest:
            return  # only the address of a member has changed
        self._schedule.keep(each.id for each in view.everyone())
        self._shared.clear()
        for node in list(self._running):
            self._stop(ctx, node, "stopped", "the ring has changed")
        self._in_doubt.intersection_update(each.id for each in view.everyone())

    def _geometry(self, node: str) -> Geometry | None:
        """Return the partitions shared with a peer, or None if there is no ring yet."""
        view = self._ring.view
        if view is None:
            return None
        if not self._shared:  # computed for all peers at once, and kept until the ring changes
            shared = shared_with_all(self._node.node_id, view.rows)
            self._shared = {
                each: Geometry(some, view.shift, view.digest) for each, some in shared.items()
            }
        return self._shared.get(node) or Geometry(shared=(), shift=view.shift)

    # ------------------------------------------------------------------ marks

    def _on_missed(self, ctx: _Context, message: Missed) -> None:
        view = self._ring.view
        if self._options.marks_missed and view is not None:
            partitions = dict.fromkeys(view.partition_of(key) for key in message.keys)
            self._mark(ctx, message.node_id, (*message.partitions, *partitions), Reason.NO_HINTS)

    def _on_uncertain(self, ctx: _Context, message: UncertainWrites) -> None:
        """Mark the partitions for all peers, reachable or not, as any owner may lack the writes."""
        members = () if self._ring.view is None else self._ring.view.everyone()
        for member in members:
            if member.id != self._node.node_id:
                self._mark(ctx, member.id, message.partitions, Reason.UNCERTAIN_WRITES)

    def _mark(self, ctx: _Context, node: str, partitions: Sequence[int], reason: Reason) -> None:
        """Mark partitions for comparison with `node`, skipping any that the two do not share."""
        geometry = self._geometry(node)
        if geometry is not None:
            shared = frozenset(geometry.shared)
            before = self._schedule.marks
            wanted = [each for each in partitions if each in shared]
            self._schedule.mark(node, wanted, ctx.now())
            added = self._schedule.marks - before
            self._metrics.marked.value += added
            self._decisions.add(ctx, Decision.SYNC_MARKED, node, added, why=reason.given())

    # ------------------------------------------------------------------ forced comparisons

    def _on_sync(self, ctx: _Context, message: SyncNow) -> None:
        """Force comparisons with all reachable peers, and reply when they end or after `wait_s`."""
        now = ctx.now()
        view = self._ring.view
        members = [] if view is None else [each.id for each in view.everyone()]
        peers = [each for each in members if each != self._node.node_id]
        reached = []
        away = []
        for node in peers:
            is_reachable = self._schedule.force(node, now)
            if is_reachable:
                reached.append(node)
            else:
                away.append(node)
        self._syncs.add(ctx.answer_later(message), now + message.wait_s, reached, away)

    def _report(self, row: SyncRow, syncs: Sequence[ForcedSync]) -> None:
        """Pass a result to these sync requests.

        Requests that arrived after the session began need a new session, which is forced here.
        """
        self._syncs.report(row, syncs)
        if self._syncs.waiting_for(row.node):
            self._schedule.force(row.node, self._node.environment.now())


def _sent_at_ms(heard: DigestHeard) -> int:
    """Return the wall clock part of the latest hybrid clock reading received from the peer."""
    return heard.clock >> COUNTER_BITS
