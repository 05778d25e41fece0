"""Lifeguard: makes the failure detector account for its own slowness before suspecting others.

Dadgar, Phillips, Currey, "Lifeguard: Local Health Awareness for More Accurate Failure Detection"
(DSN 2018). Most false suspicions are raised by nodes that are slow themselves. This module has
three parts:

* `LocalHealth` (section IV.A): a score of how unhealthy this node seems to be. A higher score
  lengthens probe timeouts. The score rises when the helpers of a failed probe do not answer either,
  when this node has to refute a suspicion, and when its event loop is late.
* `Suspicion` (IV.B): the fewer members confirm a suspicion, the longer the suspect has to refute
  it.
* `OwnTime`: time during which this node was stalled does not count towards timeouts. The paper has
  no such clock; it relies on the score alone.

The buddy system (IV.C), which notifies a suspect first, is in `sending`.
"""

import math
from typing import Final

import attrs

SCORE_MAX: Final = 8
"""The highest score. Timeouts are multiplied by the score plus one."""

TOLERATED_S: Final = 0.02
"""A timer that is late by less than this counts as on time."""

_ON_TIME: Final = 0.0
ROUNDING_S: Final = 1e-6

LATE_S: Final = 0.1
"""A node whose timers are at least this late counts as unhealthy."""

PAUSE_S: Final = 0.5
"""A timer this late indicates a stall, after which the node briefly suspects no member."""

CONFIRMATIONS: Final = 2
"""Number of additional accusers that reduces a suspicion to its minimum duration."""

SUSPICION_FACTOR: Final = 4.0
SUSPICION_FACTOR_MAX: Final = 6.0
"""Duration of an unconfirmed suspicion, as a multiple of the minimum duration."""


class LocalHealth:
    """The health score of this node, from 0 (healthy) to `SCORE_MAX`."""

    def __init__(self) -> None:
        self.score = 0

    @property
    def timeout_factor(self) -> int:
        """The factor by which to multiply timeouts."""
        return self.score + 1

    def worsen(self) -> None:
        """Raise the score after a failure that this node itself may have caused."""
        self.score = min(SCORE_MAX, self.score + 1)

    def improve(self) -> None:
        """Lower the score after a successful probe."""
        self.score = max(0, self.score - 1)


class OwnTime:
    """A clock that stops while this node is stalled.

    The node declares its next wake-up time with `sleep_until`. If it wakes up late, the delay is
    subtracted from the clock.
    """

    def __init__(self) -> None:
        self._lost_s = 0.0
        self._own = -math.inf
        self._due = math.inf
        self._own_due = math.inf

    def read(self, now: float) -> tuple[float, float]:
        """Return the time on this clock, and how late the node is (0 if on time), in seconds."""
        late_s = now - self._due
        if abs(late_s) < ROUNDING_S:
            # Floating-point rounding can make a timer fire slightly early. Treat it as on time.
            self._own = max(self._own, self._own_due)
            return self._own, _ON_TIME
        if late_s > TOLERATED_S:
            self._lost_s += late_s
            self._own = max(self._own, self._own_due)
            return self._own, late_s
        self._own = max(self._own, now - self._lost_s)
        return self._own, _ON_TIME

    def peek(self, now: float) -> float:
        """Return the time on this clock, without accounting for a stall."""
        return max(self._own, min(now, self._due) - self._lost_s)

    def sleep_until(self, wake_at: float) -> float:
        """Record the next wake-up time, given on this clock, and convert it to the real clock."""
        self._own_due = max(wake_at, self._own)
        self._due = self._own_due + self._lost_s
        return self._due


@attrs.define
class Suspicion:
    """A suspicion that a member is dead, and the deadline for refuting it.

    Attributes:
        began: when this node first learned of the suspicion.
        shortest_s: the minimum duration. It applies if enough members confirm the suspicion, or if
            the cluster is too small to provide that many confirmations.
        members: the cluster size.
        accusers: the accusing members, in order. Only as many are kept as can shorten the
            suspicion.
    """

    began: float
    shortest_s: float
    members: int
    accusers: dict[str, None] = attrs.field(factory=dict)

    def confirm(self, accuser: str) -> bool:
        """Add an accuser, and return whether that is new information worth gossiping."""
        if accuser in self.accusers or len(self.accusers) > CONFIRMATIONS:
            return False
        self.accusers[accuser] = None
        return True

    @property
    def ends_at(self) -> float:
        """When the member will be declared dead, unless it refutes the suspicion first.

        As in the paper, the timeout falls logarithmically, so the first confirmation counts most.
        """
        if self.members - 2 < CONFIRMATIONS:  # excluding the suspect and its first accuser
            return self.began + self.shortest_s
        agreeing = max(0, len(self.accusers) - 1)
        share = math.log(agreeing + 1) / math.log(CONFIRMATIONS + 1)
        longest_s = self.shortest_s * SUSPICION_FACTOR_MAX
        wanted_s = longest_s - (longest_s - self.shortest_s) * share
        return self.began + max(self.shortest_s, wanted_s)


def shortest_suspicion_s(members: int, probe_interval_s: float) -> float:
    """Return the shortest time, in seconds, that a suspicion lasts in a cluster of this size."""
    return SUSPICION_FACTOR * max(1.0, math.log10(max(1, members))) * probe_interval_s
