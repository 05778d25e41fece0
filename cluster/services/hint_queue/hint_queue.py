"""The hint queue: keeps hints about writes that peers missed, and replays them later.

This actor wraps `core.hint_queue.handoff`. The replicator reports missed writes and delivers the
hints (`Deliver`). `peers` reports which peers are reachable, and the ring keeper publishes the
ring. If a hint exceeds a limit or is rejected, its partition is marked for anti-entropy
(`MarkDirty`). After a crash, the actor marks every partition for each peer that had hints. It finds
those peers in the ledger, which survives the crash.
"""

from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Reply
from cluster.core.evidence import Reason
from cluster.core.hint_queue.handoff import DELIVERY_S, HintedHandoff, HintOutput
from cluster.core.hint_queue.pace import WINDOW_MAX
from cluster.core.hint_queue.store import HintLedger, HintLimits
from cluster.core.messages.operations import NOT_REFUSED, DirectMissed, FailureCode, Origin
from cluster.core.telemetry.spans import Attribute
from cluster.services.decisions import DecisionSums, SumsDue
from cluster.services.hint_queue.metrics import HintMetrics
from cluster.services.hops import write_ids
from cluster.services.inboxes import ToHintQueue
from cluster.services.messages.anti_entropy import MarkDirty
from cluster.services.messages.describe import Describe
from cluster.services.messages.hint_queue import GetHints, HintsHeld, HintStatus, WaitDrained
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeerProgress, PeersReset, PeerUp
from cluster.services.messages.replicator import Deliver, Delivered, Missed
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext
from cluster.services.subscriptions import FollowedPeers, FollowedRing
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision

SLICE_KEYS: Final = 250
"""Maximum number of hints to queue in one step. The remaining keys go back into the mailbox."""

BUGGIFIED_LATE_S: Final = 0.5
BUGGIFIED_WINDOW: Final = 2
"""The timer delay and batch size that buggify can impose in simulations."""


@attrs.frozen
class _Tick:
    """A replay or a retry is due."""


def weigh(message: object) -> int:
    """Return the size of a message's keys and records, for the mailbox's memory limit."""
    if not isinstance(message, Missed):
        return 0
    return sum(map(len, message.keys)) + sum(map(len, message.records))


HintQueueMessage: TypeAlias = ToHintQueue | _Tick | SumsDue
_Context: TypeAlias = Context[HintQueueMessage]


class HintQueue(Behaviour[HintQueueMessage]):
    """The actor that keeps hints for peers and replays them."""

    def __init__(
        self,
        node: NodeContext,
        ledger: HintLedger,
        *,
        partitions: int,
        limits: HintLimits,
    ) -> None:
        """Start without hints.

        Args:
            node: this node.
            ledger: hint counts that survive restarts of this actor.
            partitions: number of partitions in the ring.
            limits: how many hints are kept, and for how long.
        """
        small = node.environment.buggify("hint_queue_small_batches")
        window = BUGGIFIED_WINDOW if small else WINDOW_MAX
        self._hints: Final = HintedHandoff(
            node.node_id, partitions, limits, ledger, window_max=window
        )
        self._metrics: Final = HintMetrics(node.registry, self._hints, node.environment.now)
        self._node: Final = node
        self._ledger: Final = ledger
        self._decisions: Final = DecisionSums(node.trace)
        self._published: HintsHeld | None = None
        self._waiting: list[tuple[str | None, Reply[None]]] = []
        """Pending `WaitDrained` requests, each with the peer that it waits for (None for all)."""
        self._peers: Final = FollowedPeers(node.trace)
        self._ring: Final = FollowedRing()
        self._timer: Final = Timer(_Tick(), self._late_s)

    async def started(self, ctx: _Context) -> None:
        """Mark the partitions of lost hints, and ask for the current peers and ring."""
        self._hints.start()
        self._peers.subscribe(ctx, self._node)
        self._ring.subscribe(ctx, self._node)
        self.settled(ctx)

    def receive(self, ctx: _Context, message: HintQueueMessage) -> None:
        """Pass a message to the core. `settled` performs the actions that the core requests."""
        match message:
            case Missed():
                self._on_missed(ctx, message)
            case Delivered():
                self._on_delivered(ctx, message)
            case PeerUp():
                self._peers.add(message)
                self._hints.peer_up(message.node_id, ctx.now())
            case PeerProgress():
                self._hints.peer_progressed(message.node_id, ctx.now())
            case PeerDown() | PeersReset():
                for node in self._peers.remove(message):
                    self._hints.peer_down(node)
            case RingChanged():
                self._ring.use(message.view)
                self._hints.set_view(message.view)
            case Republish():
                self._published = None  # makes `settled` send `HintsHeld` again
            case GetHints():
                ctx.answer(message, self._status(ctx.now()))
            case Describe():
                ctx.answer(message, self._hints.describe(ctx.now()))
            case WaitDrained():
                self._on_wait(ctx, message)
            case _Tick():
                self._timer.fired()
            case SumsDue():
                self._decisions.on_due(ctx)
            case _:
                assert_never(message)

    def settled(self, ctx: _Context) -> None:
        """Call the core's `tick`, perform the actions that it requests, and set the timer."""
        self._hints.tick(ctx.now())
        output = self._hints.take_output()
        self._send_hints(ctx, output)
        self._publish_held()
        self._send_marks(output)
        self._record(ctx, output)
        if output.drained and self._waiting:
            self._answer_drained()
        self._timer.set(ctx, self._hints.wake_at)

    async def stopping(self, ctx: _Context) -> None:
        """Write pending decisions to the trace, so that it shows replays made during shutdown."""
        self._decisions.flush(ctx)

    # ------------------------------------------------------------------ incoming messages

    def _on_missed(self, ctx: _Context, missed: Missed) -> None:
        """Queue up to `SLICE_KEYS` hints.

        The remaining keys go to the end of the mailbox. If the mailbox is full, they are left to
        anti-entropy.
        """
        keys = missed.keys
        records = missed.records
        self._hints.on_missed(
            missed.node_id, keys[:SLICE_KEYS], records[:SLICE_KEYS], missed.partitions, ctx.now()
        )
        if len(keys) > SLICE_KEYS:
            rest = Missed(missed.node_id, keys[SLICE_KEYS:], records[SLICE_KEYS:])
            if hops := self._node.trace.hops:
                for write in write_ids(rest.records[:SLICE_KEYS]):
                    hops.carry(write, f"{rest.node_id} lacks the write")
            if not ctx.ref.tell(rest):
                self._hints.refuse(rest.node_id, rest.keys)

    def _on_delivered(self, ctx: _Context, end: Delivered) -> None:
        failure = NOT_REFUSED if end.ok else end.code
        now = ctx.now()
        node = self._hints.on_delivered(
            end.token, failure=failure, took_s=end.took_s, keys=end.keys, now=now
        )
        if self._node.spans is not None and node is not None:
            fields: dict[str, Attribute] = {"hypercache.peer": node, "hypercache.keys": end.keys}
            error = FailureCode(failure).name.lower() if failure else ""
            self._node.spans.work("HintReplay", now - end.took_s, now, fields, error)

    def _status(self, now: float) -> HintStatus:
        hints = self._hints
        targets = dict(sorted(hints.counts().items()))
        age_s = round(hints.oldest_age_s(now), ndigits=3)
        return HintStatus(hints.count, hints.size_bytes, age_s, targets)

    def _on_wait(self, ctx: _Context, message: WaitDrained) -> None:
        """Answer once no hints are left. If the message names a peer, only its hints count."""
        if self._hints.is_drained(message.node_id):
            ctx.answer(message, None)
            return
        self._waiting = [(node, reply) for node, reply in self._waiting if reply.open]
        self._waiting.append((message.node_id, ctx.answer_later(message)))

    # ------------------------------------------------------------------ output

    def _send_hints(self, ctx: _Context, output: HintOutput) -> None:
        """Ask the replicator to deliver the due hints, and send handed-over hints to peers.

        Hints are replayed from the local replica. If this node does not own a key, the key's other
        owners must therefore keep the hint.
        """
        for each in output.deliveries:
            delivery = Deliver(
                reply_to=ctx.ref,
                token=each.token,
                node_id=each.node,
                keys=each.keys,
                records=None,  # the replicator reads the current records
                origin=Origin.HINT,
                timeout_s=DELIVERY_S,
                ring=each.ring,
            )
            if not self._node.refs.replicator.tell(delivery):
                self._hints.not_begun(each.token, ctx.now())  # the replicator's mailbox is full
        for keepers, node, keys in output.handed_over:
            for keeper in keepers:
                missed = DirectMissed(keys, [node])
                self._peers.send(keeper, Outgoing(self._ring.header, [missed], urgent=True))

    def _publish_held(self) -> None:
        """Tell anti-entropy which peers have pending hints, if that has changed."""
        held = HintsHeld(frozenset(self._ledger.buckets))
        if held == self._published:
            return
        self._published = held
        refs = self._node.refs
        if refs.anti_entropy is not None:
            refs.anti_entropy.tell_control(held)

    def _record(self, ctx: _Context, output: HintOutput) -> None:
        for reason in output.counts.dropped:
            text = f"hints are dropped ({reason}): see `hints_dropped`"
            self._node.log("warning", f"{text}; comparisons of replicas will repair the difference")
        self._metrics.count(output.counts)
        add, hints = self._decisions.add, self._hints
        for node, count in output.counts.queued.items():
            add(ctx, Decision.HINTS_KEPT, node, count, why=hints.why_kept(node))
        for keepers, node, keys in output.handed_over:
            why = Reason.NOT_OWNER.given(keepers=keepers)
            add(ctx, Decision.HINTS_FORWARDED, node, len(keys), why=why)
        for node, count in output.counts.replayed.items():
            why = Reason.REACHABLE.given(left=hints.count_of(node))
            add(ctx, Decision.HINTS_REPLAYED, node, count, why=why)
        for node, count in output.counts.failed.items():
            add(ctx, Decision.REPLAY_FAILED, node, count, why=hints.why_failed(node))
        for (node, reason), count in output.counts.dropped_for.items():
            add(ctx, Decision.HINTS_DROPPED, node, count, reason, why=hints.why_dropped(reason))

    def _send_marks(self, output: HintOutput) -> None:
        """Ask anti-entropy to compare the partitions whose hints were dropped."""
        anti_entropy = self._node.refs.anti_entropy
        if anti_entropy is not None:
            for node, partitions in output.marks.items():
                anti_entropy.tell_control(MarkDirty(node, tuple(partitions)))

    def _answer_drained(self) -> None:
        waiting = self._waiting
        self._waiting = []
        for node, reply in waiting:
            if self._hints.is_drained(node):
                reply.send(None)
            elif reply.open:
                self._waiting.append((node, reply))

    def _late_s(self) -> float:
        is_late = self._node.environment.buggify("hint_queue_replays_late")
        return BUGGIFIED_LATE_S if is_late else 0.0
