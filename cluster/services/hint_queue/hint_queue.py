"""The hint queue: keeps hints about writes that peers missed, and replays them later.

A shell around `core.hint_queue.handoff`. The replicator reports missed writes, and also delivers
the hints (`Deliver`). `peers` reports which peers are reachable, and the ring keeper reports the
owners. Partitions whose hints it could not keep are marked for comparison (`MarkDirty`). After a
crash it marks all partitions for which it had hints; it knows them from the ledger, which outlives
an incarnation.
"""

from collections.abc import Callable
from typing import Any, Final

import attrs

from actors import Behaviour, Context, Reply
from cluster.core.hint_queue.handoff import DELIVERY_S, HintedHandoff, HintOutput
from cluster.core.hint_queue.pace import WINDOW_MAX
from cluster.core.hint_queue.store import HintLedger, HintLimits
from cluster.core.messages.operations import DirectMissed, FailureCode, Origin
from cluster.core.telemetry.spans import Attribute
from cluster.services.decisions import DecisionSums, SumsDue
from cluster.services.hint_queue.metrics import HintMetrics
from cluster.services.messages.anti_entropy import MarkDirty
from cluster.services.messages.hint_queue import GetHints, HintsHeld, HintStatus, WaitDrained
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp, SendTo
from cluster.services.messages.replicator import Deliver, Delivered, Missed, UncertainWrites
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext

SLICE_KEYS: Final = 250
"""Hints queued in one step; the rest waits for its turn."""

BUGGIFIED_LATE_S: Final = 0.5
BUGGIFIED_WINDOW: Final = 2
"""How late hints are replayed, and how few at once, when buggify chooses so."""


@attrs.frozen
class _Tick:
    """A replay or a retry is due."""


_TICK: Final = _Tick()


def weigh(message: Any) -> int:
    """Return how many bytes a message holds while it waits for the hint queue."""
    if not isinstance(message, Missed):
        return 0
    return sum(map(len, message.keys)) + sum(map(len, message.records))


class HintQueue(Behaviour[Any]):
    """The actor that keeps hints for peers, and replays them; see the module."""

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
            node: the node whose queue it is.
            ledger: the partitions for which an earlier incarnation held hints; it outlives this
                one, too.
            partitions: number of partitions of the ring.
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
        self._told: HintsHeld | None = None
        self._waiting: list[tuple[str | None, Reply[None]]] = []
        self._armed_for: float | None = None
        self._handlers: Final[dict[type, Callable[[Context[Any], Any], None]]] = {
            Missed: self._on_missed,
            Delivered: self._on_delivered,
            PeerUp: lambda ctx, message: self._hints.peer_up(
                message.node_id, ctx.now(), keeps_hints=message.keeps_hints
            ),
            PeerDown: lambda _, message: self._hints.peer_down(message.node_id),
            PeersReset: lambda _ctx, _message: self._hints.peers_reset(),
            RingChanged: lambda _, message: self._hints.set_view(message.view),
            UncertainWrites: lambda _ctx, _message: None,  # this concerns anti-entropy only
            Republish: self._on_republish,
            GetHints: self._on_get,
            WaitDrained: self._on_wait,
            _Tick: self._on_tick,
            SumsDue: self._decisions.on_due,
        }

    async def started(self, ctx: Context[Any]) -> None:
        """Mark the partitions of lost hints, and ask for the current peers and ring."""
        self._hints.start()
        for source in ("peers", "ring_keeper"):
            self._node.actor(source).tell_control(Republish(ctx.ref))
        self._do(ctx)

    def receive(self, ctx: Context[Any], message: Any) -> None:
        """Pass a message to the core; its output leaves in `settled`."""
        self._handlers[type(message)](ctx, message)

    def settled(self, ctx: Context[Any]) -> None:
        """Do the work that is due, and send the output of the last batch of mail."""
        self._do(ctx)

    def _on_tick(self, _ctx: Context[Any], _message: _Tick) -> None:
        self._armed_for = None  # `settled` does the work that is due

    # ------------------------------------------------------------------ mail

    def _on_missed(self, ctx: Context[Any], missed: Missed) -> None:
        """Queue a slice of the hints.

        The rest goes to the end of the mailbox or, if that is full, is left to comparison.
        """
        keys, records = missed.keys, missed.records
        now = ctx.now()
        first = (missed.node_id, keys[:SLICE_KEYS], records[:SLICE_KEYS], missed.partitions)
        self._hints.on_missed(*first, now)
        if len(keys) > SLICE_KEYS:
            rest = Missed(missed.node_id, keys[SLICE_KEYS:], records[SLICE_KEYS:])
            if not ctx.tell(ctx.ref, rest):
                self._hints.refuse(rest.node_id, rest.keys)

    def _on_delivered(self, ctx: Context[Any], end: Delivered) -> None:
        failure = 0 if end.ok else end.code
        now = ctx.now()
        node = self._hints.on_delivered(
            end.token, failure=failure, took_s=end.took_s, keys=end.keys, now=now
        )
        if self._node.spans is not None and node is not None:
            told_of: dict[str, Attribute] = {"hypercache.peer": node, "hypercache.keys": end.keys}
            error = FailureCode(failure).name.lower() if failure else ""
            self._node.spans.work("HintReplay", now - end.took_s, now, told_of, error)

    def _on_republish(self, _ctx: Context[Any], _: Republish) -> None:
        self._told = None  # `settled` publishes

    def _on_get(self, ctx: Context[Any], _: GetHints) -> None:
        hints = self._hints
        targets = dict(sorted(hints.counts().items()))
        age_s = round(hints.oldest_age_s(ctx.now()), 3)
        ctx.reply(HintStatus(hints.count, hints.size_bytes, age_s, targets))

    def _on_wait(self, ctx: Context[Any], message: WaitDrained) -> None:
        if self._hints.is_drained(message.node_id):
            ctx.reply(None)
            return
        self._waiting = [each for each in self._waiting if each[1].open]
        self._waiting.append((message.node_id, ctx.take_reply()))

    # ------------------------------------------------------------------ what follows

    def _do(self, ctx: Context[Any]) -> None:
        self._hints.tick(ctx.now())
        output = self._hints.take_output()
        for each in output.deliveries:
            delivery = Deliver(
                ctx.ref,
                each.token,
                each.node,
                each.keys,
                None,
                Origin.HINT,
                DELIVERY_S,
                each.ring,
            )
            if not ctx.tell(self._node.actor("replicator"), delivery):
                self._hints.not_begun(each.token, ctx.now())
        for keepers, node, keys in output.handed_over:
            for keeper in keepers:
                missed = DirectMissed(keys, [node])
                self._node.actor("peers").tell(SendTo(keeper, missed))
        held = HintsHeld(frozenset(self._ledger.buckets), self._ledger.bitmap)
        if held != self._told:
            self._told = held
            for subscriber in self._node.present("replicator", "anti_entropy"):
                subscriber.tell_control(held)
        self._tell_marks(output)
        for reason in output.counts.dropped:
            text = f"hints are dropped ({reason}): see `hints_dropped`"
            self._node.log("warning", f"{text}; comparisons of copies will repair the difference")
        self._metrics.count(output.counts)
        self._record(ctx, output)
        if output.drained and self._waiting:
            self._answer_drained()
        self._arm(ctx)

    def _record(self, ctx: Context[Any], output: HintOutput) -> None:
        add = self._decisions.add
        for node, count in output.counts.queued.items():
            add(ctx, "keeps hints for", node, count)
        for _, node, keys in output.handed_over:
            add(ctx, "passes to other owners the hints for", node, len(keys))
        for node, count in output.counts.replayed.items():
            add(ctx, "replays hints to", node, count)
        for node, count in output.counts.failed.items():
            add(ctx, "fails to deliver batches of hints to", node, count)
        for (node, reason), count in output.counts.dropped_for.items():
            add(ctx, f"drops hints ({reason}){' for' if node else ''}", node, count)

    async def stopping(self, ctx: Context[Any]) -> None:
        """Record the last replays, which are a part of a clean shutdown."""
        self._decisions.flush(ctx)

    def _tell_marks(self, output: HintOutput) -> None:
        for comparer in self._node.present("anti_entropy"):
            for node, partitions in output.marks.items():
                comparer.tell_control(MarkDirty(node, tuple(partitions)))

    def _answer_drained(self) -> None:
        waiting, self._waiting = self._waiting, []
        for node, reply in waiting:
            if self._hints.is_drained(node):
                reply.send(None)
            elif reply.open:
                self._waiting.append((node, reply))

    def _arm(self, ctx: Context[Any]) -> None:
        wanted = self._hints.wake_at
        if wanted == self._armed_for:
            return
        self._armed_for = wanted
        if wanted is None:
            ctx.cancel_timer("tick")
            return
        late = self._node.environment.buggify("hint_queue_replays_late")
        late_s = BUGGIFIED_LATE_S if late else 0.0
        ctx.set_timer("tick", max(0.0, wanted - ctx.now()) + late_s, _TICK)
