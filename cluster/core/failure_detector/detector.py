"""The failure detector: SWIM with Lifeguard, as a state machine driven by messages and time.

Das, Gupta, Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership
Protocol" (DSN 2002); Dadgar et al., "Lifeguard" (DSN 2018). One member is probed per interval, in
round-robin order. If it does not answer and other members cannot reach it either, it becomes
`suspect`, and gossip spreads this to all members. Unless it refutes the suspicion in time, it is
declared `dead`. Only the member itself can refute being `suspect` or `dead`.

Differences from the papers:

* A poor health score lengthens timeouts but not the probe interval, so an unhealthy node notices
  its recovery just as quickly. Pings are repeated within a probe.
* The accuser probes a suspect in every interval, and some members that hear of the suspicion probe
  it too. A confirmation or refutation therefore follows quickly.
* A node that is in touch with an accused member lets it refute the accusation before avoiding it.
* A member that only other nodes can reach is `unreachable` on this node. This is not gossiped,
  since the member is alive. A connection that is cut in one direction shows up this way.
* One connected member that is dead or has left is also probed per interval, in round-robin order
  and indefinitely, so that a network partition of any length heals. A new connection triggers an
  immediate probe.
* A member is suspected only if, in its current boot, it has sent a SWIM message or announced that
  it runs a failure detector.
* A probe that may be queued behind a large message cannot fail while that message makes progress.
* After a stall, the node briefly stops suspecting other members.
* A node that is pinged shortly before its next probe starts that probe immediately. This
  synchronizes the nodes, so that an idle process wakes up once per interval instead of three times.

This module does no I/O: the caller reports connections and passes in the time.
"""

import random
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from cluster.core.evidence import Evidence
from cluster.core.failure_detector.lifeguard import LATE_S, PAUSE_S, OwnTime
from cluster.core.failure_detector.members import (
    KnownMember,
    MemberChange,
    Members,
    SwimCounters,
    SwimSettings,
)
from cluster.core.failure_detector.prober import Prober
from cluster.core.failure_detector.probes import IndirectProbes
from cluster.core.failure_detector.sending import Sender
from cluster.core.messages.swim import (
    Ack,
    IndirectAck,
    Nack,
    Ping,
    PingRequest,
    StateDigest,
    StateList,
    SwimMessage,
    precedence,
)
from cluster.core.snapshot import StateSnapshot, StateTable
from cluster.core.types import BootId, NodeId

SYNC_INTERVAL_S: Final = 30.0
GOSSIP_INTERVAL_S: Final = 0.2
EARLY: Final = 0.5
"""Fraction of a probe interval by which an incoming ping may bring the next probe forward. At 0.5,
any two nodes can synchronize. Above 0.5, they would keep triggering each other's probes."""
QUIET_INTERVALS: Final = 2.0
"""Number of intervals after a stall during which the node suspects no member."""

LEAVE_TIMEOUT_S: Final = 0.5
NEWS_MAX: Final = 64
"""Maximum number of gossip updates per message. A `StateList` may carry one update per member."""
OTHER_PEERS_MAX: Final = 127
"""Cap on `Ack.other_peers`, so that the field takes one byte in a cluster of any size."""


@attrs.frozen
class SwimOutput:
    """The actions that follow from an event.

    Attributes:
        sends: the messages to send, each with its recipient.
        verdicts: changes to the observed state of members, in order.
        probe_times_s: the round trips that were just measured, each with its member.
        late: the members that have just answered late; see `Prober.late`.
        queued: members whose probe was delayed by a large message.
        overdue: connected members whose probe has just passed its first timeout.
        reached_indirectly: members whose probe has just failed, although a helper reached them.
        is_degraded: see `degradation`.
        distant: see `Prober.distant`.
        has_left: whether each connected member has acknowledged this node's departure or timed out.
        wake_at: when to call `wake`, on the caller's clock.
    """

    sends: Sequence[tuple[NodeId, SwimMessage]]
    verdicts: Sequence[MemberChange]
    probe_times_s: Sequence[tuple[NodeId, float]]
    late: Sequence[NodeId]
    queued: Sequence[NodeId]
    overdue: Sequence[NodeId]
    reached_indirectly: Sequence[NodeId]
    is_degraded: bool
    distant: frozenset[NodeId]
    has_left: bool
    wake_at: float


class Swim:
    """One node's failure detector. Each `SwimOutput` lists actions for the caller to perform."""

    def __init__(
        self,
        node_id: NodeId,
        boot: BootId,
        settings: SwimSettings,
        rng: random.Random,
        *,
        now: float,
    ) -> None:
        """Schedule the first probe at a random moment of the first interval."""
        self.members: Final = Members(node_id, boot, settings, rng)
        self._settings: Final = settings
        self._sender: Final = Sender(self.members, rng)
        self._prober: Final = Prober(self.members, self._sender, settings, rng)
        self._indirect_probes: Final = IndirectProbes()
        self._clock: Final = OwnTime()
        self._next_probe = now + rng.random() * settings.probe_interval_s
        self._next_sync = now + rng.random() * SYNC_INTERVAL_S
        self._next_gossip = now
        self._quiet_until = now
        self._leave_pings: dict[int, float] | None = None
        """Deadlines of unanswered leave pings, by sequence number; None until this node leaves."""
        self._handlers: Final[dict[type, Callable[[KnownMember, Any, float, int], None]]] = {
            Ping: self._on_ping,
            Ack: self._on_ack,
            PingRequest: self._on_request,
            IndirectAck: self._prober.on_indirect_ack,
            Nack: self._on_nack,
            StateDigest: self._on_digest,
            StateList: self._on_list,
        }

    @property
    def counters(self) -> SwimCounters:
        """Event counts since startup."""
        return self.members.counters

    def describe(self, now: float) -> StateSnapshot:
        """Describe the members, beginning with those that are not in touch."""
        own_now, health = self._clock.peek(now), self.members.health
        known = sorted(self.members.known.values(), key=lambda x: (x.in_touch, x.node_id))
        facts = {
            "next_probe_in_s": max(0.0, self._next_probe - own_now),
            "probe_timeout_s": self._settings.probe_timeout_s * health.timeout_factor,
            "health_score": health.score,
            "redirects_clients": self._prober.degradation.holds_at(own_now),
        }
        rows = (self._prober.describe(each, own_now) for each in known)
        return StateSnapshot.of(facts, members=StateTable.of(rows, len(known)))

    def health_evidence(self, now: float) -> Evidence:
        """Return the evidence for `is_degraded` in the last output."""
        return self._prober.degradation.evidence(self._clock.peek(now))

    # ------------------------------------------------------------------ events

    def begin(self, now: float) -> SwimOutput:
        """Return the initial output, which says when to call `wake` first."""
        return self._output(self._time(now))

    def introduce(
        self, node_id: NodeId, boot: BootId, now: float, *, runs_detector: bool = False
    ) -> SwimOutput:
        """Add a member or record its later boot. `runs_detector` means that it answers probes."""
        own_now = self._time(now)
        member = self.members.introduce(node_id, boot)
        if member is not None and runs_detector:
            member.announced = boot
        return self._output(own_now)

    def linked(self, node_id: NodeId, boot: BootId, now: float) -> SwimOutput:
        """Record a connection to the given boot of a member, and probe the member."""
        own_now = self._time(now)
        self.members.introduce(node_id, boot)
        member = self.members.met(node_id, boot)
        if member is not None:
            member.linked = True
            if not self.members.leaving:
                self._prober.reconnected(member, own_now)
                self._sender.digest_to(node_id)
        return self._output(own_now)

    def unlinked(self, node_id: NodeId, now: float) -> SwimOutput:
        """Note that the connection to a member is down, and start an indirect probe immediately."""
        own_now = self._time(now)
        member = self.members.known.get(node_id)
        if member is not None and member.linked:
            member.linked = False
            if not self.members.leaving:
                self._prober.probe(member, own_now)
        return self._output(own_now)

    def forget(self, node_id: NodeId, now: float) -> SwimOutput:
        """Remove a member."""
        own_now = self._time(now)
        self._prober.forget(node_id)
        self.members.forget(node_id)
        return self._output(own_now)

    def probe_now(self, node_id: NodeId, now: float) -> SwimOutput:
        """Probe a member now, because another actor suspects that it is unresponsive."""
        own_now = self._time(now)
        member = self.members.known.get(node_id)
        if member is not None and not self.members.leaving:
            self._prober.on_request(member, own_now)
        return self._output(own_now)

    def progressed(self, node_id: NodeId) -> None:
        """Note that a large message to or from a member is making progress."""
        self._prober.progressed(node_id)

    def leave(self, now: float) -> SwimOutput:
        """Tell the connected members that this node is leaving.

        `has_left` is set once each of these members has acknowledged the departure or timed out.
        """
        own_now = self._time(now)
        if self._leave_pings is None:
            self.members.leave()
            self._leave_pings = {}
            for member in self.members.known.values():
                if member.linked and not member.gone:
                    seq = self._sender.next_seq()
                    self._leave_pings[seq] = own_now + LEAVE_TIMEOUT_S
                    self._sender.ping(member, seq)
        return self._output(own_now)

    def wake(self, now: float) -> SwimOutput:
        """Handle the deadlines that have passed. Call this at the `wake_at` of the last output."""
        own_now = self._time(now)
        for indirect in self._indirect_probes.due_nacks(own_now):
            self._sender.send(indirect.requester, Nack(indirect.their_seq))
        if self._leave_pings is not None:
            self._leave_pings = {seq: at for seq, at in self._leave_pings.items() if at > own_now}
        else:
            self._run(own_now)
        return self._output(own_now)

    def on_message(
        self, sender: NodeId, boot: BootId, message: Any, now: float, wall_ms: int
    ) -> SwimOutput:
        """Process a message from a member.

        Args:
            sender: the member, from the handshake of its connection.
            boot: the sender's boot, from the same handshake.
            message: a `SwimMessage` whose field types have been validated.
            now: the current time in seconds.
            wall_ms: the wall clock time, used to reject boot ids from the future.
        """
        own_now = self._time(now)
        self.counters.messages_received += 1
        news = getattr(message, "news", ())
        if len(news) > NEWS_MAX:
            self.counters.news_refused += 1
            return self._output(own_now)
        member = self.members.met(sender, boot, getattr(message, "counter", None))
        if member is not None:
            for each in news:
                self.members.hear(each, sender, own_now, wall_ms)
            handler = self._handlers.get(type(message))
            if handler is not None:
                handler(member, message, own_now, wall_ms)
            if not self.members.leaving:
                self._prober.probe_suspects(own_now)
        return self._output(own_now)

    # ------------------------------------------------------------------ messages

    def _on_ping(self, sender: KnownMember, ping: Ping, own_now: float, _wall_ms: int) -> None:
        """Answer a ping, and begin this node's next probe interval early if it is nearly due."""
        news = self._sender.news_for(sender)
        is_degraded = self._prober.degradation.holds_at(own_now)
        others = sum(each.in_touch for each in self.members.known.values() if each is not sender)
        others = min(others, OTHER_PEERS_MAX)
        ack = Ack(ping.seq, self.members.counter, news, is_degraded=is_degraded, other_peers=others)
        self._sender.send(sender.node_id, ack)
        early_s = EARLY * self._settings.probe_interval_s
        if own_now >= self._next_probe - early_s and not self.members.leaving:
            self._begin_interval(own_now)

    def _on_ack(self, member: KnownMember, ack: Ack, own_now: float, _wall_ms: int) -> None:
        """Handle the ack of a leave ping, a direct probe or an indirect probe."""
        if self._leave_pings is not None:  # this node is leaving
            self._leave_pings.pop(ack.seq, None)
            return
        member.is_degraded = ack.is_degraded
        self._prober.degradation.reported_peers = ack.other_peers + 1
        indirect = self._indirect_probes.done(ack.seq, member.node_id)
        if indirect is None:
            self._prober.on_ack(member, ack, own_now)
        else:
            relayed_ack = IndirectAck(indirect.their_seq, member.node_id, member.boot, ack.counter)
            self._sender.send(indirect.requester, relayed_ack)

    def _on_request(
        self, requester: KnownMember, request: PingRequest, own_now: float, _wall_ms: int
    ) -> None:
        """Start an indirect probe on behalf of a member that cannot reach the target."""
        target = self.members.known.get(request.target)
        if target is None or not target.linked:
            self._sender.send(requester.node_id, Nack(request.seq))
            return
        seq = self._sender.next_seq()
        requester_id, timeout_s = requester.node_id, self._settings.probe_timeout_s
        if self._indirect_probes.take(
            seq, requester_id, request.seq, request.target, own_now, timeout_s
        ):
            self._sender.ping(target, seq)
        else:
            self.counters.news_refused += 1

    def _on_nack(self, helper: KnownMember, nack: Nack, _own_now: float, _wall_ms: int) -> None:
        self._prober.on_nack(helper, nack.seq)

    def _on_digest(
        self, sender: KnownMember, message: StateDigest, own_now: float, _wall_ms: int
    ) -> None:
        # Each new connection triggers a digest, so an unresponsive sender may have reconnected.
        if not (sender.answers or self.members.leaving):
            self._prober.reconnected(sender, own_now)
        if message.digest != self.members.digest():
            states = StateList(self.members.all_news(), answer=True)
            self._sender.send(sender.node_id, states)

    def _on_list(
        self, sender: KnownMember, message: StateList, own_now: float, wall_ms: int
    ) -> None:
        """Merge the sender's view and, if requested, reply with the updates that the view lacks."""
        if len(message.members) > self._settings.members_max + 1:  # plus one for the sender
            self.counters.news_refused += 1
            return
        theirs = {}
        for news in message.members:
            theirs[news.node_id] = precedence(news)
            self.members.hear(news, sender.node_id, own_now, wall_ms)
        if message.answer:
            lacking = [
                news
                for news in self.members.all_news()
                if news.node_id not in theirs or precedence(news) > theirs[news.node_id]
            ]
            if lacking:
                self._sender.send(sender.node_id, StateList(lacking, answer=False))

    # ------------------------------------------------------------------ timers

    def _time(self, now: float) -> float:
        """Convert `now` to `OwnTime`. If this node woke up late, worsen its health score."""
        own_now, late_s = self._clock.read(now)
        if late_s >= LATE_S:
            self.members.health.worsen()
        if late_s >= PAUSE_S:
            self._quiet_until = own_now + QUIET_INTERVALS * self._settings.probe_interval_s
        return own_now

    def _run(self, own_now: float) -> None:
        members = self.members
        quiet = own_now < self._quiet_until
        self._prober.run(own_now, quiet=quiet)
        if own_now >= self._next_probe:
            self._begin_interval(own_now)
        for member in members.suspects.values():
            if member.trusted_until is not None and member.trusted_until <= own_now:
                members.distrust(member)
        if not quiet:
            for member in [each for each in members.suspects.values() if _ends_at(each) <= own_now]:
                members.declare_dead(member, own_now)
        if members.gossip_queue and own_now >= self._next_gossip:
            self._next_gossip = own_now + GOSSIP_INTERVAL_S
            self._sender.gossip()

    def _begin_interval(self, own_now: float) -> None:
        """Probe the members that are due, and periodically compare views with a random member."""
        self._next_probe = own_now + self._settings.probe_interval_s
        self._prober.begin_interval(own_now)
        if own_now >= self._next_sync:
            self._next_sync = own_now + SYNC_INTERVAL_S
            for node in self._sender.others(1):
                self._sender.digest_to(node)

    def _wake_at(self, own_now: float) -> float:
        """Return the next deadline, in `OwnTime`."""
        if self._leave_pings is not None:
            return min((*self._leave_pings.values(), own_now + SYNC_INTERVAL_S))
        times = [self._next_probe]
        if self.members.gossip_queue:
            times.append(self._next_gossip)
        times += [
            due for due in (self._prober.wake_at, self._indirect_probes.wake_at) if due is not None
        ]
        suspects = self.members.suspects.values()
        times += [max(_ends_at(each), self._quiet_until) for each in suspects]
        times += [each.trusted_until for each in suspects if each.trusted_until is not None]
        return min(times)

    def _output(self, own_now: float) -> SwimOutput:
        """Return and clear everything collected since the last output."""
        wake_at = self._clock.sleep_until(self._wake_at(own_now))
        verdicts = tuple(self.members.verdicts.values())
        self.members.verdicts = {}
        times, self._prober.times_s = self._prober.times_s, []
        late, self._prober.late = self._prober.late, []
        queued, self._prober.queued = self._prober.queued, []
        overdue, self._prober.overdue = self._prober.overdue, []
        reached_indirectly, self._prober.reached_indirectly = self._prober.reached_indirectly, []
        has_left = self._leave_pings is not None and not self._leave_pings
        is_degraded = self._prober.degradation.holds_at(own_now)
        distant = self._prober.distant
        sends = self._sender.take()
        return SwimOutput(
            sends,
            verdicts,
            times,
            late,
            queued,
            overdue,
            reached_indirectly,
            is_degraded,
            distant,
            has_left,
            wake_at,
        )


def _ends_at(member: KnownMember) -> float:
    """Return when a suspect will be declared dead, unless it refutes the suspicion first."""
    assert member.suspicion is not None, "every suspect has one"
    return member.suspicion.ends_at
