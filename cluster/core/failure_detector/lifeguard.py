"""Lifeguard: a failure detector that doubts its own health before it suspects others.

Dadgar, Phillips, Currey, "Lifeguard: Local Health Awareness for More Accurate Failure Detection"
(DSN 2018). Most false suspicions are raised by nodes that are slow themselves. There are three
parts:

* `LocalHealth` (section IV.A): a score of how unhealthy this node seems to be. The higher it is,
  the longer the node waits for others. It rises when helpers do not answer either, when this node
  has to refute a suspicion, and when its event loop is late.
* `Suspicion` (IV.B): the fewer members confirm a suspicion, the longer the suspect has to refute
  it.
* `OwnTime`: time in which this node did not run does not count as time in which others failed to
  answer. The paper has no such clock; it relies on the score alone.

The buddy system (IV.C), which tells a suspect first, is in `sending`, where gossip is chosen.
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
"""A node whose timers are at least this late was paused: it listens before it suspects others."""

CONFIRMATIONS: Final = 2
"""Further accusers that make a suspicion as short as it can be."""

SUSPICION_FACTOR: Final = 4.0
SUSPICION_FACTOR_MAX: Final = 6.0
"""How many times longer than the shortest a suspicion lasts if no other member confirms it."""


class LocalHealth:
    """The health score of this node, from 0 (healthy) to `SCORE_MAX`."""

    def __init__(self) -> None:
        self.score = 0

    @property
    def timeout_factor(self) -> int:
        """The factor by which to multiply timeouts."""
        return self.score + 1

    def worsen(self) -> None:
        """Raise the score: something went wrong that this node itself may have caused."""
        self.score = min(SCORE_MAX, self.score + 1)

    def improve(self) -> None:
        """Lower the score: a member has answered in time."""
        self.score = max(0, self.score - 1)


class OwnTime:
    """A clock that stands still while this node does not run.

    The node sets the time until which it will sleep (`sleep_until`). If it wakes up later, the
    difference is subtracted.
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
            # A timer set by a difference of floats may fire slightly early: that is on time.
            self._own = max(self._own, self._own_due)
            return self._own, _ON_TIME
        if late_s > TOLERATED_S:
            self._lost_s += late_s
            self._own = max(self._own, self._own_due)
            return self._own, late_s
        self._own = max(self._own, now - self._lost_s)
        return self._own, _ON_TIME

    def sleep_until(self, wake_at: float) -> float:
        """Set when to wake up, on this clock, and return that time on the real clock."""
        self._own_due = max(wake_at, self._own)
        self._due = self._own_due + self._lost_s
        return self._due


@attrs.define
class Suspicion:
    """A suspicion of one member, which has some time to refute it.

    Attributes:
        began: when this node first learned of the suspicion.
        shortest_s: how long it lasts if enough members confirm it, or if there are too few to do
            so.
        members: how many members there are.
        accusers: the members that accuse, in order. Their number is bounded; further ones would
            change nothing.
    """

    began: float
    shortest_s: float
    members: int
    accusers: dict[str, None] = attrs.field(factory=dict)

    def confirm(self, accuser: str) -> bool:
        """Add an accuser. Returns whether this is new and worth passing on."""
        if accuser in self.accusers or len(self.accusers) > CONFIRMATIONS:
            return False
        self.accusers[accuser] = None
        return True

    @property
    def ends_at(self) -> float:
        """When the member is declared dead unless it refutes.

        The logarithm in the number of accusers is the paper's: the first confirmation counts most.
        """
        if self.members - 2 < CONFIRMATIONS:  # besides the accused and its first accuser
            return self.began + self.shortest_s
        agreeing = max(0, len(self.accusers) - 1)
        share = math.log(agreeing + 1) / math.log(CONFIRMATIONS + 1)
        longest_s = self.shortest_s * SUSPICION_FACTOR_MAX
        wanted_s = longest_s - (longest_s - self.shortest_s) * share
        return self.began + max(self.shortest_s, wanted_s)


def shortest_suspicion_s(members: int, probe_interval_s: float) -> float:
    """Return the shortest time, in seconds, that a suspicion lasts in a cluster of this size."""
    return SUSPICION_FACTOR * max(1.0, math.log10(max(1, members))) * probe_interval_s
