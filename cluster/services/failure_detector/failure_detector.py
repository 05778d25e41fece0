"""The failure detector: probes members by the links that `peers` keeps, and reports their state.

A shell around `core.failure_detector.detector`. Its messages travel on the same links as data, in
their urgent lane, so its verdict on a member holds for the path that requests take. It is never
restarted: its refutation count is part of this node's identity in this boot, so if it crashes, the
node exits.
"""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from actors import Behaviour, Context, Ref, Reply
from cluster.core.failure_detector.detector import Swim, SwimOutput
from cluster.core.failure_detector.members import MemberChange, ObservedState, SwimSettings
from cluster.core.messages.swim import Ack, Ping, SwimMessage
from cluster.core.values import NodeId
from cluster.services.decisions import record_decision
from cluster.services.failure_detector.metrics import DetectorMetrics
from cluster.services.messages.failure_detector import (
    ForgetMember,
    Leave,
    LinkTo,
    MemberVerdict,
    ProbeNow,
    SwimHeard,
)
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeersReset
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext
from cluster.wire.client_messages import FrameHeader

BUGGIFIED_LOSS_RATE: Final = 0.1
"""Part of the messages of other detectors that is lost when buggify loses some."""

BUGGIFIED_LATE_S: Final = 0.15
"""How late a node wakes up when buggify lets it seem ill."""

_LEVELS: Final = {ObservedState.ALIVE: "info", ObservedState.LEFT: "info"}
_TEXTS: Final = {
    ObservedState.ALIVE: "is alive",
    ObservedState.UNREACHABLE: "does not answer this node, but others reach it: check the network "
    "between the two",
    ObservedState.SUSPECT: "is suspected to be dead: no member reaches it",
    ObservedState.DEAD: "is dead: it did not refute the suspicion in time",
    ObservedState.LEFT: "has left: it was shut down cleanly",
}
_DECISIONS: Final = {
    ObservedState.ALIVE: "declares alive",
    ObservedState.UNREACHABLE: "hears only through others of",
    ObservedState.SUSPECT: "suspects",
    ObservedState.DEAD: "declares dead",
    ObservedState.LEFT: "notes the clean shutdown of",
}


@attrs.frozen
class _Wake:
    """A probe or a deadline is due."""


_WAKE: Final = _Wake()


class FailureDetector(Behaviour[Any]):
    """The actor that probes members, and reports their state; see the module."""

    def __init__(self, node: NodeContext, settings: SwimSettings) -> None:
        """Start without members. It passes clock readings of other nodes to the node's clock."""
        self._node: Final = node
        self._settings: Final = settings
        self._metrics: Final = DetectorMetrics(node.registry)
        self._swim: Swim | None = None
        self._links: dict[NodeId, Ref[Any]] = {}
        self._header = FrameHeader(0, 0, 0)
        self._verdicts: dict[NodeId, MemberChange] = {}
        self._armed_for = -1.0
        self._leaving: list[Reply[None]] = []

    async def started(self, ctx: Context[Any]) -> None:
        """Start the core without members, and set the first timer."""
        now = ctx.now()
        self._swim = Swim(self._node.node_id, self._node.boot, self._settings, ctx.rng, now=now)
        self._metrics.follow(self._swim)
        self._node.actor("ring_keeper").tell_control(Republish(ctx.ref))
        self._do(ctx, self._swim.begin(now))

    def receive(self, ctx: Context[Any], message: Any) -> None:
        """Pass a message to the core, and carry out its output."""
        swim = self._swim
        assert swim is not None, "made when the actor started"
        if isinstance(message, SwimHeard):
            self._on_heard(ctx, swim, message)
        elif isinstance(message, _Wake):
            self._armed_for = -1.0
            self._do(ctx, swim.wake(ctx.now()))
        else:
            self._on_event(ctx, swim, message)

    def _on_event(self, ctx: Context[Any], swim: Swim, message: Any) -> None:
        if isinstance(message, LinkTo):
            self._on_link(ctx, swim, message)
        elif isinstance(message, ForgetMember):
            self._links.pop(message.node_id, None)
            self._verdicts.pop(message.node_id, None)
            self._do(ctx, swim.forget(message.node_id, ctx.now()))
        elif isinstance(message, ProbeNow):
            self._do(ctx, swim.probe_now(message.node_id, ctx.now()))
        elif isinstance(message, RingChanged):
            self._header = FrameHeader(0, message.view.epoch, message.view.digest)
            self._node.environment.set_members(each.id for each in message.view.members)
        elif isinstance(message, PeersReset):
            for node in list(self._links):
                self._unlink(ctx, swim, node)
        elif isinstance(message, Republish):
            for verdict in self._verdicts.values():
                message.to.tell_control(_told(verdict), cause=ctx.message_id)
        elif isinstance(message, Leave):
            self._leaving.append(ctx.take_reply())
            self._do(ctx, swim.leave(ctx.now()))

    def _on_heard(self, ctx: Context[Any], swim: Swim, heard: SwimHeard) -> None:
        now, wall_ms = ctx.now(), self._node.environment.wall_ms()
        for message in heard.messages:
            if self._node.environment.buggify("detector_loses_messages", BUGGIFIED_LOSS_RATE):
                continue
            if isinstance(message, Ack):
                self._node.environment.answered(heard.sender, message.seq, message.wall_ms)
            self._do(ctx, swim.on_message(heard.sender, heard.boot, message, now, wall_ms))

    def _on_link(self, ctx: Context[Any], swim: Swim, message: LinkTo) -> None:
        self._do(ctx, swim.introduce(message.node_id, message.boot, ctx.now()))
        if message.link is not None:
            self._links[message.node_id] = message.link
            self._do(ctx, swim.linked(message.node_id, message.link_boot, ctx.now()))
        elif message.node_id in self._links:
            self._unlink(ctx, swim, message.node_id)

    def _unlink(self, ctx: Context[Any], swim: Swim, node: NodeId) -> None:
        del self._links[node]
        self._do(ctx, swim.unlinked(node, ctx.now()))

    # ------------------------------------------------------------------ what the core says

    def _do(self, ctx: Context[Any], output: SwimOutput) -> None:
        self._send(output.sends)
        for verdict in output.verdicts:
            self._tell(ctx, verdict)
        for took_s in output.probe_times_s:
            self._metrics.probe_times.observe(took_s)
        if output.has_left and self._leaving:
            waiting, self._leaving = self._leaving, []
            for reply in waiting:
                reply.send(None)
        if output.wake_at != self._armed_for:
            if output.wake_at > self._armed_for:
                # Moving the timer would leave a needless wake-up at its old time, once a second.
                ctx.cancel_timer("wake")
            self._armed_for = output.wake_at
            late = self._node.environment.buggify("detector_wakes_late")
            late_s = BUGGIFIED_LATE_S if late else 0.0
            ctx.set_timer("wake", output.wake_at - ctx.now() + late_s, _WAKE)

    def _send(self, sends: Sequence[tuple[NodeId, SwimMessage]]) -> None:
        """Send each member its messages as one batch. Drop them if there is no link to it."""
        by_node: dict[NodeId, list[SwimMessage]] = {}
        for node, message in sends:
            by_node.setdefault(node, []).append(self._with_clock(node, message))
        for node, messages in by_node.items():
            link = self._links.get(node)
            if link is not None:
                link.hand_over(Outgoing(self._header, messages, urgent=True, heartbeat=True))

    def _with_clock(self, node: NodeId, message: SwimMessage) -> SwimMessage:
        """Add this machine's clock to an answer, and note when a ping leaves."""
        if isinstance(message, Ack):
            return attrs.evolve(message, wall_ms=self._node.environment.machine_ms())
        if isinstance(message, Ping):
            self._node.environment.asked(node, message.seq)
        return message

    def _tell(self, ctx: Context[Any], verdict: MemberChange) -> None:
        node, standing = verdict.node_id, verdict.observed_state
        before = self._verdicts.get(node)
        self._verdicts[node] = verdict
        self._node.actor("peers").tell_control(_told(verdict), cause=ctx.message_id)
        self._metrics.changed(standing)
        if before is None and standing is ObservedState.ALIVE:
            return  # this is its start, which `peers` reports
        text = f"{node} {_TEXTS[standing]}"
        self._node.log(_LEVELS.get(standing, "warning"), text, peer=node)
        self._node.happened("member", node, text)
        record_decision(self._node.trace, ctx, _DECISIONS[standing], [node])


def _told(verdict: MemberChange) -> MemberVerdict:
    return MemberVerdict(
        verdict.node_id, verdict.boot, verdict.observed_state.value, verdict.counter
    )
