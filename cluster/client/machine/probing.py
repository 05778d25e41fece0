"""Runs the timers of the health model (`health`): checks, probes and disconnects nodes.

A node that owes no answer reveals nothing about its health. The longer it has been idle, the less
the client relies on it: it is probed before a write (`QUIET_RATIO`), then probed anyway
(`HEARTBEAT_S`), and after a pause of the whole process its connection is replaced (`ASLEEP_S`).

A *probe* is a request for the ring, which a node answers at once. It lists the members that this
client cannot reach, for the `story` timeline. This module moves no requests and changes no routes:
it tells `core` when that is needed.

A write that has been sent cannot move to another node, so it fails if its node has frozen. A write
that is *held* until a quiet node has answered a probe can still move when the node becomes late.

A busy node is also silent, and a probe costs it nearly as much as a request. If every slow answer
triggered probes, a hundred clients could saturate a cluster with probes alone. So once any node
reports that it is busy, the client suspends most probes for a while.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Final

from cluster.client.machine.health import (
    CLOSE_AFTER_S,
    STALLED_AFTER_S,
    HealthState,
    Rank,
    ResponseTimes,
)
from cluster.client.machine.heartbeat import ASLEEP_S, HEARTBEAT_S, Heartbeat, is_forgotten
from cluster.client.machine.links import BUSY_S, ClientLink, Links
from cluster.client.machine.output import Actions
from cluster.core.distance import NEAR_S, RoundTrips

BUSY_CLOSE_AFTER_S: Final = 20.0
"""Replaces `CLOSE_AFTER_S` while nodes are busy. A new connection costs a node as much as ten
requests, so it would never catch up if hundreds of clients kept reconnecting.
"""

BUSY_SILENCE_S: Final = 6.5
"""`BUSY_CLOSE_AFTER_S` stops applying this long after the last busy flag, because a firewall may
have dropped all connections.
"""

HANDSHAKE_TRIPS_MIN: Final = 2
"""Opening a connection takes at least this many round trips."""

CONFIRM_AFTER_S: Final = 2.0
"""Interval between the probes that confirm a greater distance. Idle nodes do not get them."""

FORGOTTEN: Final = f"nothing was sent for {ASLEEP_S:.0f} s: this client stalled"


class SilenceJudge:
    """Decides what each connected node's silence means, and when to check it again.

    Args:
        links: the connections.
        times: provides the usual response time.
        actions: receives the connections that have a probe to send, and the time of the next check.
        rng: the source of jitter for probes.
        close: closes a connection, with a reason.
    """

    def __init__(
        self,
        links: Links,
        times: ResponseTimes,
        actions: Actions,
        rng: random.Random,
        close: Callable[[ClientLink, str], None],
    ) -> None:
        self._links: Final = links
        self._times: Final = times
        self._actions: Final = actions
        self._close: Final = close
        self._heartbeat: Final = Heartbeat(rng)
        self._judge_at = inf
        """When to judge the nodes that owe an answer."""
        self._judged_at = -inf
        self.awaited_probe_at = -inf
        """When the latest unanswered probe was sent, even if it was lost; -inf if there is none."""

    @property
    def due_at(self) -> float:
        """When `judge` or `check_idle` has work next."""
        return min(self._judge_at, self._heartbeat.at)

    def awaited(self) -> list[ClientLink]:
        """Return the connected nodes that are late or silent."""
        return [link for link in self._links.up.values() if link.is_late]

    # ---------------------------------------------------------------- nodes that owe an answer

    def sent(self, link: ClientLink) -> None:
        """After sending a frame, schedule a check for the earliest time the node can be late."""
        late_at = link.unanswered_since + self._times.late_after_s
        if late_at < self._judge_at:
            self._judge_at = late_at
            self._actions.wake_by(late_at)

    def heard(self, link: ClientLink, now: float) -> bool:
        """End a node's silence after a frame, and return whether its health state changed."""
        has_changed = link.health is not HealthState.RESPONSIVE
        if link.has_stall_probe:  # measure the probe's round trip, not the slow request's
            link.has_stall_probe = False
            link.unanswered_since = max(link.unanswered_since, link.probed_at)
        took_s = now - link.unanswered_since
        if has_changed or took_s > self._times.quick_s or link.distance_s:
            self._times.answered(link, now)
            may_be_far = link.tells_ring and (link.distance_s or took_s >= NEAR_S)
            if may_be_far and now >= max(link.measure_at, self._links.busy_until):
                self.probe([link])
        link.unanswered_since = now if link.outstanding else inf
        return has_changed

    def judge(self, now: float, planned_at: float) -> dict[ClientLink, HealthState]:
        """Check the nodes that owe an answer, and map those needing action to their prior state.

        Args:
            now: seconds on the client's clock.
            planned_at: when this tick should have run. If that is long ago, the client itself was
                busy, and answers may lie unread in its sockets. Silence then counts only up to the
                previous check.
        """
        if now < self._judge_at:
            return {}
        was_busy = now > planned_at + self._times.late_after_s
        read_until = self._judged_at if was_busy else now
        self._judged_at = now
        self._judge_at = inf
        troubled = {}
        for link in [each for each in self._links.up.values() if each.unanswered_since < inf]:
            before = link.health
            again_at = min(self._times.advance(link, read_until), self._close_at(link))
            if again_at <= read_until:
                self._close(link, f"no answer for {CLOSE_AFTER_S:.0f} s")
            else:
                again_at = now + self._times.late_after_s if was_busy else again_at
                self._judge_at = min(self._judge_at, again_at)
            if link.health is not before or before is HealthState.TRANSFERRING or not link.is_up:
                troubled[link] = before
        return troubled

    def _close_at(self, link: ClientLink) -> float:
        """Return when to disconnect a silent node, which is later while nodes are busy."""
        reported_at = self._links.busy_until - BUSY_S
        spared_until = min(reported_at + BUSY_SILENCE_S, link.unanswered_since + BUSY_CLOSE_AFTER_S)
        return max(link.silent_since + CLOSE_AFTER_S, spared_until)

    def mark_late(self, links: Sequence[ClientLink], now: float) -> None:
        """Mark and probe the nodes that a direct round has found to be late."""
        for link in links:
            link.worsen(HealthState.LATE, self._times.late_after_s, now)
        self.probe(links)

    # ---------------------------------------------------------------- idle connections

    def plan_heartbeat(self, now: float) -> None:
        """Plan the next `check_idle` after a change of the ring or of the connected nodes."""
        # Without any connection there is no node to ask where the missing members are.
        self._heartbeat.seek(now, is_complete=not self._links.up or self._links.is_complete)
        self._actions.wake_by(self._heartbeat.at)

    def check_idle(self, now: float) -> None:
        """Probe idle nodes and ask for the addresses of missing members, if that is due."""
        if now >= self._heartbeat.at:
            self._close_forgotten(now)
            self.probe(self._heartbeat.due(list(self._links.up.values()), now))

    def close_if_forgotten(self, link: ClientLink, now: float) -> bool:
        """Close a connection that has been idle for too long, and return whether it was closed.

        This implies that the whole process was paused, so other such connections are closed too.
        """
        if not is_forgotten(link, now):
            return False
        self._close_forgotten(now)
        return True

    def _close_forgotten(self, now: float) -> None:
        """Close the connections that were idle for so long that a firewall may have cut them."""
        forgotten = [link for link in self._links.up.values() if is_forgotten(link, now)]
        for link in forgotten:
            link.was_forgotten = True  # so it is dialled again without a pause
            self._close(link, FORGOTTEN)

    # ---------------------------------------------------------------- distance

    def connected(self, link: ClientLink, now: float) -> None:
        """Estimate a node's distance from its handshake, and check it if the node seems far."""
        at_most_s = (now - link.dialled_at) / HANDSHAKE_TRIPS_MIN
        if at_most_s >= NEAR_S and link.tells_ring and now >= self._links.busy_until:
            link.distance_s = at_most_s
            link.round_trips = RoundTrips(at_most_s)
            self.probe([link])

    def probe_answered(self, link: ClientLink, now: float) -> None:
        """Sample a node's distance, and allow the next sample soon if it seems to have grown."""
        if link.measure_at < inf:  # no probe is pending, so the ring was unsolicited
            return
        took_s = now - link.probed_at
        if now >= self._links.busy_until or took_s < link.distance_s:
            link.distance_s = link.round_trips.observe(took_s)
        if link.round_trips.is_provisional and now >= self._links.busy_until:
            self.probe([link])
        has_risen = took_s >= 2 * link.distance_s + NEAR_S
        link.measure_at = now + (CONFIRM_AFTER_S if has_risen else HEARTBEAT_S)
        awaited = (each.probed_at for each in self._links.up.values() if each.measure_at == inf)
        self.awaited_probe_at = max(awaited, default=-inf)

    # ---------------------------------------------------------------- probes

    def probe(self, links: Iterable[ClientLink]) -> None:
        """Make a probe the next frame to each of these nodes."""
        for link in links:
            link.is_to_tell = True
            if not link.gathering and not link.writing:  # else the driver flushes it anyway
                link.gathering = True
                self._actions.flushes.append(link.address)
                self._actions.dirty = True

    def ask_for_signs(self, now: float) -> None:
        """Probe the late nodes before calls fail because of them.

        While nodes are busy, most late answers are on their way, and probes would add to the load.
        But answers can also be lost, so each node still gets one probe per `CLOSE_AFTER_S`.
        """
        late = self.awaited()
        if now < self._links.busy_until:
            asked_by = now - CLOSE_AFTER_S
            late = [link for link in late if max(link.unanswered_since, link.probed_at) <= asked_by]
        self.probe(late)

    def probe_others(self, now: float) -> None:
        """Probe the idle nodes that have sent nothing since the late nodes were asked.

        Their answers show whether the client is cut off from all nodes, or only from the late ones.
        An overdue probe alone does not trigger this, because the writes held for it move anyway.
        """
        late = self.awaited()
        assert late, "the silence of the others is measured from that of a late node"
        if now >= self._links.busy_until and any(link.outstanding for link in late):
            self.probe([link for link in self._links.up.values() if link.is_unheard(late)])

    def probe_before_fallback(self, links: Sequence[ClientLink]) -> None:
        """Probe stalled nodes before they count as silent and a degraded node gets their requests.

        A stalled node may only be waiting for one key's slow owner, and will then answer at once.
        """
        ranks = {link.rank for link in links}
        if Rank.DEGRADED in ranks and Rank.FIRST not in ranks:
            for link in links:
                is_stalled = link.health >= HealthState.STALLED and link.rank is not Rank.DEGRADED
                if is_stalled and not link.has_stall_probe:
                    link.has_stall_probe = True
                    self.probe([link])

    def probe_unless_heard_after(self, since: float, now: float) -> None:
        """Probe one idle node, unless any node has sent a frame after `since` or nodes are busy."""
        if now < self._links.busy_until:
            return
        links = self._links.up.values()
        if all(link.heard_at <= since for link in links):
            self.probe([link for link in links if link.unanswered_since == inf][:1])

    def hold_writes(self, link: ClientLink, now: float) -> bool:
        """Return whether writes must wait until a quiet node answers, and plan a probe if so."""
        # With one node, writes cannot move elsewhere. A node without a ring answers no probe.
        if len(self._links.up) == 1 or not link.tells_ring:
            return False
        others_stall = any(x.has_stalled(now) for x in self._links.up.values() if x is not link)
        # Until a stall probe is answered, writes must stay free to move to the degraded node.
        if (others_stall or now < self._links.busy_until) and not link.has_stall_probe:
            return False
        if link.probed_at + STALLED_AFTER_S <= now:  # An earlier one may be lost.
            link.is_to_tell = True
        return True

    def tell_unreached(self, now: float) -> None:
        """Probe responsive nodes if the unreachable members have changed since their last probe.

        Skip nodes that have sent nothing since the silent ones were asked: they may be as busy.
        """
        if now < self._links.busy_until:
            return
        unreached = self._links.unreached()
        links = self._links.up.values()
        asked_at = max((link.unanswered_since for link in links if link.silent), default=-inf)
        answering = (link for link in links if not link.is_late and link.heard_at > asked_at)
        self.probe([link for link in answering if link.told_unreached != unreached])

    def probe_sent(self, link: ClientLink, now: float) -> None:
        """Record that a probe is being sent, and start waiting for its answer."""
        assert link.is_to_tell, "only a planned probe is sent"
        link.is_to_tell = False
        link.probed_at = now
        if link.tells_ring:
            link.measure_at = inf
            self.awaited_probe_at = now
            link.unanswered_since = min(link.unanswered_since, now)
            self.sent(link)
        else:  # a node without a ring does not answer, but the probe keeps firewalls open
            link.heard_at = now
