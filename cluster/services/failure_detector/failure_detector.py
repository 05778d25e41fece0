"""The failure detector: probes members over the links of `peers`, and reports their state.

This actor wraps `core.failure_detector.detector`. Its messages use the urgent lane of the links
that carry data, so its verdicts apply to the path that requests take. The actor is never restarted,
because its refutation count is part of the node's identity in this boot. If the actor crashes, the
node exits.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Ref, Reply
from cluster.core.evidence import Reason
from cluster.core.failure_detector.detector import Swim, SwimOutput
from cluster.core.failure_detector.members import MemberChange, ObservedState, SwimSettings
from cluster.core.messages.swim import Ack, Ping, SwimMessage
from cluster.core.types import NodeId
from cluster.services.decisions import StoryEntry, record_decision
from cluster.services.failure_detector.metrics import DetectorMetrics
from cluster.services.inboxes import ToFailureDetector
from cluster.services.messages.describe import Describe
from cluster.services.messages.failure_detector import (
    DegradedAlone,
    ForgetMember,
    IsDegraded,
    Leave,
    LinkTo,
    MemberVerdict,
    ProbeNow,
    SwimHeard,
)
from cluster.services.messages.front_door import ShakinessChanged
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerProgress, PeersReset, ReplyOverdue
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext
from cluster.services.subscriptions import FollowedRing
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision

BUGGIFIED_LOSS_RATE: Final = 0.1
"""Fraction of incoming SWIM messages to drop when buggify simulates message loss."""

BUGGIFIED_LATE_S: Final = 0.15
"""Timer delay when buggify simulates a slow node."""

_DEGRADED_INTERVALS: Final = 2
"""Probe intervals for which `DegradedAlone` is valid. It is repeated at least once in each."""
_DEGRADED: Final = "most peers answer this node late or not at all: clients prefer other nodes"
_NOT_DEGRADED: Final = "peers answer this node in time again"
_HEALTH_DECISIONS: Final = {
    True: Decision.REDIRECT_STARTED,
    False: Decision.REDIRECT_ENDED,
}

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
    ObservedState.ALIVE: Decision.PEER_ALIVE,
    ObservedState.UNREACHABLE: Decision.PEER_INDIRECT,
    ObservedState.SUSPECT: Decision.PEER_SUSPECT,
    ObservedState.DEAD: Decision.PEER_DEAD,
    ObservedState.LEFT: Decision.PEER_STOPPED,
}


@attrs.frozen
class _Wake:
    """A probe or a deadline is due."""


FailureDetectorMessage: TypeAlias = ToFailureDetector | _Wake
_Context: TypeAlias = Context[FailureDetectorMessage]


class FailureDetector(Behaviour[FailureDetectorMessage]):
    """The actor that probes members and reports their state."""

    def __init__(self, node: NodeContext, settings: SwimSettings) -> None:
        self._node: Final = node
        self._settings: Final = settings
        self._metrics: Final = DetectorMetrics(node.registry, node.environment.now, node.trace)
        self._swim: Swim
        """Created in `started`, because it needs the actor's clock and random number generator."""
        self._links: Final[dict[NodeId, Ref[Outgoing]]] = {}
        """The link to each member. Links come from `LinkTo` rather than `PeerUp`, because `PeerUp`
        depends on this actor's own verdicts."""
        self._ring: Final = FollowedRing()
        self._timer: Final = Timer(_Wake(), self._late_s)
        self._wake_at: float | None = None
        """The `wake_at` of the core's last output."""
        self._verdicts: Final[dict[NodeId, MemberChange]] = {}
        self._unannounced: Final[set[NodeId]] = set()
        """Unreachable members for which no probe has shown a broken link yet. A member that resumes
        after a pause is also unreachable, from its refutation until its next answer."""
        self._heard_in: Final[dict[NodeId, int]] = {}
        """Each member's last boot from which a message has arrived."""
        self._is_degraded = False
        self._distant = frozenset[NodeId]()
        """The values of `is_degraded` and `distant` that were last sent to the front door."""
        self._leaving: Final[list[Reply[None]]] = []

    async def started(self, ctx: _Context) -> None:
        """Start the core without members, and ask for the ring."""
        now = ctx.now()
        self._swim = Swim(self._node.node_id, self._node.boot, self._settings, ctx.rng, now=now)
        self._metrics.follow(self._swim)
        self._ring.subscribe(ctx, self._node)
        self._carry_out(ctx, self._swim.begin(now))
        self.settled(ctx)

    def receive(self, ctx: _Context, message: FailureDetectorMessage) -> None:
        """Pass a message to the core, and perform the actions that the core requests."""
        match message:
            case SwimHeard():
                self._on_heard(ctx, message)
            case LinkTo():
                self._on_link(ctx, message)
            case ForgetMember():
                self._on_forget(ctx, message.node_id)
            case ProbeNow():
                self._carry_out(ctx, self._swim.probe_now(message.node_id, ctx.now()))
            case PeerProgress():
                self._swim.progressed(message.node_id)
            case PeersReset():
                for node in list(self._links):
                    self._unlink(ctx, node)
            case RingChanged():
                self._ring.use(message.view)
                self._node.environment.set_members(each.id for each in message.view.members)
            case Republish():
                for verdict in self._verdicts.values():
                    message.to.tell_control(_as_message(verdict))
            case IsDegraded():
                is_excused = message.unless_common and self._swim.members.are_most_degraded()
                ctx.answer(message, self._is_degraded and not is_excused)
            case Describe():
                ctx.answer(message, self._swim.describe(ctx.now()))
            case Leave():
                self._leaving.append(ctx.answer_later(message))
                self._carry_out(ctx, self._swim.leave(ctx.now()))
            case _Wake():
                self._timer.fired()
                self._carry_out(ctx, self._swim.wake(ctx.now()))
                self._report_if_degraded_alone()
            case _:
                assert_never(message)

    def settled(self, ctx: _Context) -> None:
        """Schedule a wake-up for the next probe or deadline."""
        self._timer.set(ctx, self._wake_at)

    # ------------------------------------------------------------------ incoming messages

    def _on_heard(self, ctx: _Context, heard: SwimHeard) -> None:
        now = ctx.now()
        wall_ms = self._node.environment.wall_ms()
        for message in heard.messages:
            if self._node.environment.buggify("detector_loses_messages", BUGGIFIED_LOSS_RATE):
                continue
            if isinstance(message, Ack):
                # Each ping and its ack also measure the clock offset between the two nodes.
                self._node.environment.answered(heard.sender, message.seq, message.wall_ms)
                self._metrics.one_way_probes.events.forget(heard.sender)
            elif isinstance(message, Ping) and self._is_out_of_reach(heard.sender):
                self._metrics.one_way_probes.add(heard.sender)
            output = self._swim.on_message(heard.sender, heard.boot, message, now, wall_ms)
            self._carry_out(ctx, output)
        if heard.sender in self._verdicts:
            self._heard_in[heard.sender] = heard.boot

    def _is_out_of_reach(self, node: NodeId) -> bool:
        verdict = self._verdicts.get(node)
        return verdict is not None and verdict.observed_state is not ObservedState.ALIVE

    def _on_link(self, ctx: _Context, message: LinkTo) -> None:
        """Tell the core the boot of a member, and whether there is a link to it."""
        output = self._swim.introduce(
            message.node_id, message.boot, ctx.now(), runs_detector=message.runs_detector
        )
        self._carry_out(ctx, output)
        if message.link is not None:
            self._links[message.node_id] = message.link
            self._carry_out(ctx, self._swim.linked(message.node_id, message.link_boot, ctx.now()))
        elif message.node_id in self._links:
            self._unlink(ctx, message.node_id)

    def _on_forget(self, ctx: _Context, node: NodeId) -> None:
        self._links.pop(node, None)
        self._verdicts.pop(node, None)
        self._unannounced.discard(node)
        self._heard_in.pop(node, None)
        self._metrics.forget(node)
        self._carry_out(ctx, self._swim.forget(node, ctx.now()))

    def _unlink(self, ctx: _Context, node: NodeId) -> None:
        del self._links[node]
        self._carry_out(ctx, self._swim.unlinked(node, ctx.now()))

    # ------------------------------------------------------------------ output

    def _carry_out(self, ctx: _Context, output: SwimOutput) -> None:
        self._send(output.sends)
        for verdict in output.verdicts:
            self._report_verdict(ctx, verdict)
        for node in output.reached_indirectly:
            if node in self._unannounced:
                self._announce(ctx, node, ObservedState.UNREACHABLE)
        self._metrics.count_probes(output)
        for node in output.overdue:
            self._node.refs.peers.tell(ReplyOverdue(node))
        if output.is_degraded != self._is_degraded or output.distant != self._distant:
            self._report_health(ctx, output)
        if output.has_left:
            for reply in self._leaving:
                reply.send(None)
            self._leaving.clear()
        self._wake_at = output.wake_at

    def _late_s(self) -> float:
        is_late = self._node.environment.buggify("detector_wakes_late")
        return BUGGIFIED_LATE_S if is_late else 0.0

    def _send(self, sends: Sequence[tuple[NodeId, SwimMessage]]) -> None:
        """Send the messages in one batch per member, skipping members without a link."""
        by_node: dict[NodeId, list[SwimMessage]] = {}
        for node, message in sends:
            by_node.setdefault(node, []).append(self._with_clock(node, message))
        for node, messages in by_node.items():
            link = self._links.get(node)
            if link is not None:
                link.hand_over(Outgoing(self._ring.header, messages, urgent=True, heartbeat=True))

    def _with_clock(self, node: NodeId, message: SwimMessage) -> SwimMessage:
        """Timestamp an ack, or record when a ping is sent, to measure the clock offset."""
        if isinstance(message, Ack):
            return attrs.evolve(message, wall_ms=self._node.environment.machine_ms())
        if isinstance(message, Ping):
            self._node.environment.asked(node, message.seq)
        return message

    def _report_if_degraded_alone(self) -> None:
        if self._is_degraded and not self._swim.members.are_most_degraded():
            valid_s = _DEGRADED_INTERVALS * self._settings.probe_interval_s
            self._node.refs.ordered.tell(DegradedAlone(valid_s))

    def _report_health(self, ctx: _Context, output: SwimOutput) -> None:
        if output.is_degraded != self._is_degraded:
            self._node.log("info", _DEGRADED if output.is_degraded else _NOT_DEGRADED)
            decision, why = (
                _HEALTH_DECISIONS[output.is_degraded],
                self._swim.health_evidence(ctx.now()),
            )
            record_decision(self._node.trace, ctx, decision, why=why)
        self._is_degraded, self._distant = output.is_degraded, output.distant
        news = ShakinessChanged(output.is_degraded, output.distant)
        self._node.refs.front_door.tell_control(news)

    def _report_verdict(self, ctx: _Context, verdict: MemberChange) -> None:
        """Send a member's new state to `peers`, and record it in the metrics, log and trace."""
        node = verdict.node_id
        state = verdict.observed_state
        before = self._verdicts.get(node)
        self._verdicts[node] = verdict
        self._node.refs.peers.tell_control(_as_message(verdict))
        self._metrics.changed(state)
        # Count a crash only if the previous boot sent messages. A node whose boot is rejected in
        # the handshake restarts itself, but cannot announce that it is leaving.
        if (
            before is not None
            and self._heard_in.get(node) == before.boot
            and _has_crashed(before, verdict)
        ):
            self._metrics.crashes.add(node)
            why = Reason.NO_FAREWELL.given(old_boot=f"{before.boot:016x}")
            record_decision(self._node.trace, ctx, Decision.PEER_RESTARTED, [node], why=why)
        if state is ObservedState.UNREACHABLE:
            self._unannounced.add(node)
        elif before is not None or state is not ObservedState.ALIVE:  # `peers` logs a new member
            self._announce(ctx, node, state)

    def _announce(self, ctx: _Context, node: NodeId, state: ObservedState) -> None:
        self._unannounced.discard(node)
        text = f"{node} {_TEXTS[state]}"
        level = _LEVELS.get(state, "warning")
        decision = StoryEntry(
            _DECISIONS[state], [node], why=self._swim.members.known[node].evidence
        )
        self._node.announce(ctx, level, text, decision, kind="member", peer=node)


def _has_crashed(before: MemberChange, after: MemberChange) -> bool:
    """Return whether a member has restarted without announcing that it was leaving."""
    return after.boot != before.boot and before.observed_state is not ObservedState.LEFT


def _as_message(verdict: MemberChange) -> MemberVerdict:
    return MemberVerdict(
        verdict.node_id, verdict.boot, verdict.observed_state.value, verdict.counter
    )
