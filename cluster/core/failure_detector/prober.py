"""Chooses which members to probe, and evaluates the results.

In each interval, the node probes the next member in round-robin order, some members that failed
their last probe, and one member that is dead or has left. `probes` describes the steps of a probe,
and `members` describes the effects of a suspicion.
"""

import random
from typing import Final

from cluster.core.distance import RoundTrips
from cluster.core.evidence import Field
from cluster.core.failure_detector.degradation import Degradation
from cluster.core.failure_detector.members import KnownMember, Members, SwimSettings
from cluster.core.failure_detector.probes import MemberProbe, Probes
from cluster.core.failure_detector.sending import Sender
from cluster.core.messages.swim import Ack, IndirectAck, MemberState, PingRequest, SwimUpdate
from cluster.core.types import BootId, NodeId

HELPERS: Final = 3

WATCHED_MAX: Final = 3
"""Maximum number of unresponsive members to probe per interval, besides the regular probe."""

SUSPECT_PROBERS: Final = 8
"""Approximate number of nodes that probe a suspect after hearing of the suspicion."""

REPROBE_AFTER_S: Final = 0.2
"""A member that answered within this time is not probed again on request."""


class Prober:
    """Runs one node's probes. Times are in `OwnTime`."""

    def __init__(
        self, members: Members, sender: Sender, settings: SwimSettings, rng: random.Random
    ) -> None:
        self._members: Final = members
        self._sender: Final = sender
        self._settings: Final = settings
        self._rng: Final = rng
        self._probes: Final = Probes()
        self._answered_at: dict[NodeId, float] = {}
        self._answered_in: dict[NodeId, BootId] = {}
        self._regular_index = 0
        self._gone_index = 0
        self._watched_index = 0
        self.times_s: list[tuple[NodeId, float]] = []
        """The round trips measured since the last output."""
        self.late: list[NodeId] = []
        """The members that answered only a repeated ping, unless an outage, connection
        setup or a large message explains the delay."""
        self.queued: list[NodeId] = []
        """Members whose probe was delayed by a large message."""
        self.overdue: list[NodeId] = []
        """Connected members whose probe has passed its first timeout since the last output."""
        self.reached_indirectly: list[NodeId] = []
        """Members whose probe has failed since the last output, although a helper reached them."""
        self.degradation: Final = Degradation(members, self._probes)
        self._round_trips: dict[NodeId, RoundTrips] = {}
        self._far: frozenset[NodeId] = frozenset()
        """The members that are not near this node; see `core.distance`."""

    @property
    def distant(self) -> frozenset[NodeId]:
        """The members far from this node, or just this node if at least half the cluster is far."""
        is_central = 2 * len(self._far.difference(self._members.gone)) < self._members.count
        return self._far if is_central else frozenset([self._members.node_id])

    @property
    def wake_at(self) -> float | None:
        """The next deadline of any probe; None if no probe is in progress."""
        return self._probes.wake_at

    def describe(self, member: KnownMember, own_now: float) -> dict[str, Field]:
        """Return a member's row in the detector's snapshot."""
        answered_at, probe = self._answered_at.get(member.node_id), self._probes.of(member.node_id)
        return {
            "member": member.node_id,
            "state": member.observed_state.value,
            "connected": member.linked,
            "last_answer_s": None if answered_at is None else own_now - answered_at,
            "probe_ends_in_s": max(0.0, probe.ends_at - own_now) if probe else None,
            "dead_in_s": max(0.0, member.suspicion.ends_at - own_now) if member.suspicion else None,
            "why": member.evidence.text if member.evidence else None,
        }

    # ------------------------------------------------------------------ choosing members

    def begin_interval(self, own_now: float) -> None:
        """Probe the members that are due in this interval."""
        # Dead peers without a connection are not probed, so renew their evidence here.
        if self.degradation.holds_at(own_now):
            self.degradation.review(own_now)
        for member in [*self._regular(), *self._watched(), *self._next_dead()]:
            self.probe(member, own_now)

    def _regular(self) -> list[KnownMember]:
        """Pick the next member in round-robin order, or random members if `sample` is set."""
        known, order = self._members.known, self._members.order
        if self._settings.sample:
            there = [node for node in order if not known[node].gone]
            picked = self._rng.sample(there, min(self._settings.sample, len(there)))
            return [known[node] for node in picked]
        for _ in order:
            self._regular_index = (self._regular_index + 1) % len(order)
            member = known[order[self._regular_index]]
            if not member.gone and self._probes.of(member.node_id) is None:
                return [member]
        return []

    def _watched(self) -> list[KnownMember]:
        """Return the unresponsive members to probe again, rotating if there are too many."""
        silent = [
            each
            for each in self._members.known.values()
            if not (each.answers or each.gone) and self._probes.of(each.node_id) is None
        ]
        if len(silent) > WATCHED_MAX:
            self._watched_index += WATCHED_MAX
            begin = self._watched_index % len(silent)
            silent = [*silent[begin:], *silent[:begin]][:WATCHED_MAX]
        return silent

    def _next_dead(self) -> list[KnownMember]:
        """Pick one connected member that is dead or has left, in round-robin order.

        Such members are probed indefinitely, in case they are alive after all.
        """
        dead = [each for each in self._members.gone.values() if each.linked]
        if not dead:
            return []
        self._gone_index += 1
        return [dead[self._gone_index % len(dead)]]

    def on_request(self, member: KnownMember, own_now: float) -> None:
        """Probe a member now, unless it answered less than `REPROBE_AFTER_S` ago."""
        if own_now - self._answered_at.get(member.node_id, -REPROBE_AFTER_S) >= REPROBE_AFTER_S:
            self.probe(member, own_now)

    def reconnected(self, member: KnownMember, own_now: float) -> None:
        """Ping a member now, because the old connection may have lost earlier pings or acks."""
        under_way = self._probes.of(member.node_id)
        if under_way is not None:
            under_way.spans_connections = True
        if under_way is not None and under_way.boot == member.boot and not member.answers:
            under_way.next_ping = own_now
            self._continue(under_way, own_now)
        else:
            self.probe(member, own_now)

    def progressed(self, node_id: NodeId) -> None:
        """Note that a member's current probe may be queued behind a large message."""
        if (probe := self._probes.of(node_id)) is not None:
            probe.is_behind_transfer = True

    def forget(self, node_id: NodeId) -> None:
        """Drop all state about a member that was removed."""
        self._answered_at.pop(node_id, None)
        self._answered_in.pop(node_id, None)
        self.degradation.forget(node_id)
        self._round_trips.pop(node_id, None)
        self._far -= {node_id}
        under_way = self._probes.of(node_id)
        if under_way is not None:
            self._probes.end(under_way)

    def probe_suspects(self, own_now: float) -> None:
        """Probe each newly accused member with probability `SUSPECT_PROBERS` / cluster size.

        A member that is still trusted gets a ping in any case, so that it can refute in time.
        """
        accused, self._members.accused = self._members.accused, []
        for node in accused:
            member = self._members.known[node]
            if member.trusted_until is not None:
                self._sender.ping(member, self._sender.next_seq())
            if self._rng.random() * self._members.count < SUSPECT_PROBERS:
                self.probe(member, own_now)

    def probe(self, member: KnownMember, own_now: float) -> None:
        """Start a probe, unless one is already in progress for the member's current boot.

        A member that is dead or has left is probed only if there is a connection to it.
        """
        under_way = self._probes.of(member.node_id)
        if under_way is not None and under_way.boot != member.boot:
            self._probes.end(under_way)
        elif under_way is not None:
            return
        if member.gone and not member.linked:
            return
        timeout_s = self._settings.probe_timeout_s * self._members.health.timeout_factor
        seq = self._sender.next_seq()
        probe = self._probes.begin(seq, member.node_id, member.boot, own_now, timeout_s)
        probe.counter = member.counter
        if not member.linked:
            probe.ask_at = own_now
        self._continue(probe, own_now)

    # ------------------------------------------------------------------ running probes

    def run(self, own_now: float, *, quiet: bool) -> None:
        """Continue or end the probes that are due.

        Args:
            own_now: the current time in `OwnTime`.
            quiet: whether to ignore failures, since this node itself may be the cause.
        """
        for probe in self._probes.due(own_now):
            if probe.ends_at <= own_now:
                self._probes.end(probe)
                self._judge(probe, own_now, quiet=quiet)
            else:
                self._continue(probe, own_now)

    def _continue(self, probe: MemberProbe, own_now: float) -> None:
        """Send the next ping and the requests to helpers, if they are due."""
        member = self._members.known[probe.target]
        if probe.next_ping <= own_now:
            probe.pinged(own_now)
            if member.linked:
                self._sender.ping(member, probe.seq)
        if not probe.asked and probe.ask_at <= own_now:
            probe.asked = True
            if member.linked:
                self.overdue.append(member.node_id)
            if not member.gone:
                self._ask_others(probe, member)

    def _ask_others(self, probe: MemberProbe, member: KnownMember) -> None:
        for node in self._sender.others(HELPERS, member.node_id):
            probe.helpers[node] = False
            news = self._sender.news_for(self._members.known[node])
            request = PingRequest(probe.seq, member.node_id, self._members.counter, news)
            self._sender.send(node, request)

    def _judge(self, probe: MemberProbe, own_now: float, *, quiet: bool) -> None:
        """Decide whether the member, this node or the connection caused a probe to fail."""
        members = self._members
        member = members.known[probe.target]
        if quiet or member.boot != probe.boot:
            members.counters.probes_void += 1
            return
        if probe.is_behind_transfer:
            self.queued.append(member.node_id)
        has_refuted = member.counter > probe.counter
        if has_refuted or probe.is_behind_transfer:  # the member is alive, so probe it again
            members.counters.probes_void += 1
            self.probe(member, own_now)
            return
        members.counters.probes_failed += 1
        if not all(probe.helpers.values()):  # a helper was silent, too
            members.health.worsen()
        evidence = probe.evidence(is_linked=member.linked)
        if probe.reached_by:
            members.counters.probes_indirect += 1
            members.unanswered(member, evidence)
            self.reached_indirectly.append(member.node_id)
        elif member.can_refute:
            members.declare_suspect(member, own_now, evidence)
        self.degradation.review(own_now)

    # ------------------------------------------------------------------ answers

    def on_ack(self, member: KnownMember, ack: Ack, own_now: float) -> None:
        """End the probe that a member has answered, if the probe is still in progress."""
        probe = self._probes.get(ack.seq)
        if probe is None or probe.target != member.node_id:
            return
        self._probes.end(probe)
        self._answered_at[member.node_id] = own_now
        if not probe.spans_connections:
            self._note_round_trip(member.node_id, own_now - probe.began)
        if probe.was_repeated_by(own_now):
            if probe.is_behind_transfer:
                self.queued.append(member.node_id)
            else:
                self._note_late(member, own_now)
        self._answered_in[member.node_id] = member.boot
        self._members.counters.probes_answered += 1
        self._members.health.improve()
        self._members.answered(member, own_now - probe.began)

    def _note_round_trip(self, node_id: NodeId, took_s: float) -> None:
        if self._round_trips.setdefault(node_id, RoundTrips()).observe(took_s):
            self._far |= {node_id}
        else:
            self._far -= {node_id}
        self.times_s.append((node_id, took_s))

    def _note_late(self, member: KnownMember, own_now: float) -> None:
        """Record a late answer, unless an outage explains it."""
        if not member.answers or self._answered_in.get(member.node_id) != member.boot:
            return  # the delay was caused by an outage or by connection setup
        self.late.append(member.node_id)
        self.degradation.note_late(member.node_id, own_now)

    def on_indirect_ack(
        self, helper: KnownMember, ack: IndirectAck, own_now: float, wall_ms: int
    ) -> None:
        """Note that a helper has reached the probed member, which is therefore alive."""
        probe = self._probes.get(ack.seq)
        if probe is None or probe.target != ack.target or helper.node_id not in probe.helpers:
            return
        probe.helpers[helper.node_id] = True
        probe.reached_by += (helper.node_id,)
        news = SwimUpdate(ack.target, ack.boot, ack.target_counter, MemberState.ALIVE)
        self._members.hear(news, helper.node_id, own_now, wall_ms)

    def on_nack(self, helper: KnownMember, seq: int) -> None:
        """Note that a helper received the request but has not reached the member either."""
        probe = self._probes.get(seq)
        if probe is not None and helper.node_id in probe.helpers:
            probe.helpers[helper.node_id] = True
