"""Decides when a node counts as late, and for how long it is asked last.

A node is *late* if it has not answered for several times as long as answers usually take. Its reads
are then sent to other nodes as well, and for a while it is asked last. Each further time in a row
this period doubles. Once the node has answered in time, it is treated like the others.

A late node *lags* once a request of several rounds could hardly end in time there. It then loses
its registers to other coordinators, too; see `coordinators`.

The usual time is learnt from all nodes together, so in a busy cluster nodes do not count as late.
No node raises it twice in a row, so a single slow node cannot make its own delay the usual one.

That learning takes many answers. If most nodes answer late together, the whole cluster has slowed
down, and there is no better node to ask. Then the time after which they became late is the usual
time at once, and they are not asked last. A node that has not answered yet may hang, so it neither
counts for this nor is excused by it.

Silence is measured from the last byte progress, so a node that transfers a large frame does not
become late. It is asked last meanwhile, since further requests would queue behind that frame.

A node is *quiet* if it has sent nothing for many times as long. It may have frozen meanwhile, so it
has to answer a probe before it gets a write; see `silence`.

A node that refuses requests is asked last, too, if the reason is its own: it drains, is overloaded,
or is cut off from other owners.
"""

import enum
from collections.abc import Collection, Iterable
from math import inf
from typing import Final

from cluster.client.machine.in_flight.refusals import RefusedKey
from cluster.client.machine.links import ClientLink
from cluster.core.backoff import ExponentialBackoff
from cluster.core.messages.operations import FailureCode
from cluster.core.replicator.replication.hedging import Percentile

SILENT_AFTER_S: Final = 1.0
"""Seconds without any answer after which a node is asked last until it answers."""

CLOSE_AFTER_S: Final = 5.0
"""Seconds without any answer after which a connection is closed and dialled again."""

LATE_RATIO: Final = 4.0
LATE_MIN_S: Final = 0.05
LATE_MAX_S: Final = 1.0
"""A node is late after `LATE_RATIO` times the time in which nine of ten answers arrive, within
these limits in seconds.
"""

QUIET_RATIO: Final = 10.0
"""A node is quiet after this many times the time after which it would be late. So probes stay rare
beside the requests of a caller that calls all the time, however slow the cluster is.
"""

LEAST_S: Final = LATE_MIN_S / LATE_RATIO
"""The usual time is never taken to be less than this, however fast answers are."""

AVOID: Final = ExponentialBackoff(1.0, 8.0)
"""For how long a late node is asked last, depending on how often in a row it was late."""

SLOWDOWN_WITHIN_S: Final = 1.0
"""Late answers mean a slowdown if most nodes became late within this many seconds."""

LAGS_AFTER_S: Final = 0.3
LAGGING_S: Final = 10.0
"""A late node lags after the first of these times without an answer, and then for the second."""

AVOID_UNAVAILABLE_S: Final = 1.0
"""Seconds for which a node is asked last after it could not reach other owners."""
AVOID_OVERLOADED_S: Final = 0.1
"""Seconds for which an overloaded node is asked last, unless it asks for more."""


class WaitDecision(enum.Enum):
    """What to do about a node that has not answered yet."""

    WAIT = enum.auto()
    HEDGE = enum.auto()
    """Send its reads to other nodes as well."""
    PASS_OVER = enum.auto()
    """Choose the coordinators of registers again, also for requests that were not sent yet."""
    BYPASS = enum.auto()
    """Let its large frame finish, but ask other nodes for what is queued behind it."""
    CLOSE = enum.auto()
    """Close the connection."""


class SlowNodes:
    """Learns how long answers usually take, and decides which nodes are late."""

    def __init__(self) -> None:
        self._usual = _new_usual_time()
        self.quick_s = LEAST_S
        """Answers that take no longer need not be reported to `answered`."""
        self.late_after_s = LATE_MIN_S
        """Seconds without an answer after which a node is late."""
        self.quiet_after_s = QUIET_RATIO * LATE_MIN_S
        """Seconds without a frame after which a node is quiet."""
        self._slowed_at = -inf
        """When a slowdown of the whole cluster was last noticed."""
        self._raised_by: ClientLink | None = None
        """The node whose answer has last raised the usual time."""

    def answered(self, link: ClientLink, now: float) -> None:
        """Note that a node has answered.

        This can be left out for fast answers of nodes that were not late.
        """
        silence_s = now - max(link.unanswered_since, link.progress_at)
        if silence_s < self.late_after_s:
            link.times_late = 0
        link.lag_s = max(link.lag_s, silence_s)
        link.is_late = link.is_overdue = False
        if silence_s > self.quick_s:
            self._learn(link, silence_s)

    def _learn(self, link: ClientLink, took_s: float) -> None:
        """Adjust the usual time to an answer, unless its node would raise it twice in a row."""
        if took_s > self._usual.value_s:
            if link is self._raised_by:
                return
            self._raised_by = link
        self._usual.observe(took_s)
        self._follow_usual_time()

    def note_loss(self, link: ClientLink, now: float) -> None:
        """Learn the usual time anew, as a node has lost a frame: silences were taken for delays."""
        link.unanswered_since = now
        self._usual = _new_usual_time()
        self._follow_usual_time()

    def notice_slowdown(self, links: Collection[ClientLink], now: float) -> None:
        """After a late answer, excuse the nodes that became late together with most others.

        Args:
            links: to all connected nodes.
            now: seconds on the client's clock.
        """
        since = max(now - SLOWDOWN_WITHIN_S, self._slowed_at)  # so each slowdown counts once
        answered_late = sum(link.late_at > since and not link.is_awaited for link in links)
        if 2 * answered_late > len(links):
            self._slowed_at = now
            self._usual.raise_to(self.late_after_s)
            self._follow_usual_time()
        for link in links:
            if self._was_late_by_slowdown(link) and not link.is_awaited:
                link.excuse_lateness()

    def _was_late_by_slowdown(self, link: ClientLink) -> bool:
        """Whether a node last became late during the latest slowdown of the cluster."""
        return self._slowed_at - SLOWDOWN_WITHIN_S < link.late_at <= self._slowed_at

    def _follow_usual_time(self) -> None:
        """Derive from the usual time which answers are quick, and which are late."""
        usual_s = self._usual.value_s
        self.late_after_s = LATE_RATIO * usual_s
        self.quiet_after_s = QUIET_RATIO * self.late_after_s
        self.quick_s = LEAST_S if usual_s <= LEAST_S else 0.0  # the usual time gets no lower

    def judge(self, link: ClientLink, now: float, *, was_busy: bool) -> tuple[WaitDecision, float]:
        """Decide what to do about a node that has not answered, and when to check again.

        Args:
            link: to the node; it is updated.
            now: seconds on the client's clock.
            was_busy: whether this client was too busy to read answers. Then the node does not count
                as late yet, and its connection is closed only at the next check: the answers
                may have arrived, and a node that has stopped since cannot repeat them.
        """
        if not link.is_transferring(now):
            return self._judge_silence(link, now, was_busy=was_busy)
        if now < link.unanswered_since + self.late_after_s:
            return WaitDecision.WAIT, link.unanswered_since + self.late_after_s
        link.late_until = max(link.late_until, now + 2 * self.late_after_s)  # past the next check
        return WaitDecision.BYPASS, now + self.late_after_s

    def _judge_silence(
        self, link: ClientLink, now: float, *, was_busy: bool
    ) -> tuple[WaitDecision, float]:
        since, late_after_s = max(link.unanswered_since, link.progress_at), self.late_after_s
        if since + CLOSE_AFTER_S <= now:
            if was_busy and not link.is_overdue:
                link.is_overdue = True
                return WaitDecision.WAIT, now + late_after_s
            return WaitDecision.CLOSE, inf
        if since + SILENT_AFTER_S <= now:
            was_silent = link.silent
            link.silent = True
            decision = WaitDecision.WAIT if was_silent else WaitDecision.HEDGE
            return decision, since + CLOSE_AFTER_S
        if link.is_late and link.lagging_until > since + LAGGING_S:  # by this very silence
            return WaitDecision.WAIT, since + SILENT_AFTER_S
        if was_busy:
            return WaitDecision.WAIT, max(since, now) + late_after_s
        if since + late_after_s > now:
            return WaitDecision.WAIT, since + late_after_s
        was_late = link.is_late
        if not was_late:
            self.mark_late(link, now)
        if since + LAGS_AFTER_S > now:
            decision = WaitDecision.WAIT if was_late else WaitDecision.HEDGE
            return decision, since + LAGS_AFTER_S
        link.lag_s = max(link.lag_at(now), now - since)
        link.lagging_until = now + LAGGING_S
        decision = WaitDecision.PASS_OVER if was_late else WaitDecision.HEDGE
        return decision, since + SILENT_AFTER_S

    def mark_late(self, link: ClientLink, now: float) -> None:
        """Mark a node as late, so that other nodes are asked first for a while."""
        link.is_late = True
        link.late_at = now
        link.late_until = max(link.late_until, now + AVOID.pause_s(link.times_late))
        link.times_late += 1


def _new_usual_time() -> Percentile:
    return Percentile(LEAST_S, LEAST_S, LATE_MAX_S / LATE_RATIO)


def refusing_until(link: ClientLink, refusals: Iterable[RefusedKey], now: float) -> float:
    """Return until when a node that refused requests is asked last, on the client's clock."""
    until = link.refusing_until
    for refusal in refusals:
        if refusal.code is FailureCode.DRAINING:
            until = inf
        elif refusal.code is FailureCode.UNAVAILABLE:
            until = max(until, now + AVOID_UNAVAILABLE_S)
        elif refusal.code is FailureCode.OVERLOADED and not refusal.left_out:
            until = max(until, now + max(AVOID_OVERLOADED_S, refusal.retry_after_s))
    return until
