"""Hedged reads: decides when to ask an additional owner because the first ones are slow.

A read that waits for every owner it asked is as slow as the slowest. So once the 90th percentile of
the response time has passed, one more owner is asked, and the first answers count ("hedged
requests": Dean, Barroso, "The Tail at Scale", CACM 2013). Hedges add load, which hurts most when
all nodes are slow. A token bucket therefore limits them to 5 % of the rounds, plus a small burst.

The percentile is a running estimate. Each answer raises it by 0.9 steps if the answer was slower,
and otherwise lowers it by 0.1 steps, so it settles where one answer in ten is slower. The step is a
fraction of the estimate (after Ma, Muthukrishnan, Sandler, "Frugal Streaming for Estimating
Quantiles", 2013). This needs only one number, and adapts within a few hundred answers.

`peer_latency` decides which owner is asked.
"""

from math import ceil, inf
from typing import Final

QUANTILE: Final = 0.9
STEP: Final = 0.05
"""The step size, as a fraction of the estimate."""

DELAY_MIN_S: Final = 0.005
"""Minimum hedge delay. Earlier hedges would gain nothing, and each needs a timer."""

DELAY_FIRST_S: Final = 0.02
"""The initial delay, which persists on a node that coordinates few reads. Even with `GRID_S` added,
it is below the 50 ms after which a client considers the coordinator itself late.
"""

GRID_S: Final = 0.02
"""Hedge times are rounded up to multiples of this interval, so that a busy node wakes up for them
50 times per second instead of once every few reads.
"""

SHARE: Final = 0.05
"""Tokens earned per round. A hedge costs one token."""

TOKENS_MAX: Final = 10.0
"""Maximum burst of hedges. It is enough to cover a peer that hangs while reads are infrequent."""


class Percentile:
    """A running estimate of the 90th percentile response time; see the module docstring.

    Args:
        first_s: the initial estimate.
        min_s: the lower bound.
        max_s: the upper bound.
    """

    __slots__ = ("_max_s", "_min_s", "value_s")

    def __init__(self, first_s: float, min_s: float, max_s: float) -> None:
        self.value_s = first_s
        self._min_s = min_s
        self._max_s = max_s

    def observe(self, took_s: float) -> None:
        """Update the estimate with one response time."""
        value_s = self.value_s
        if took_s > value_s:
            value_s *= 1.0 + QUANTILE * STEP
        else:
            value_s *= 1.0 - (1.0 - QUANTILE) * STEP
        self.value_s = min(max(value_s, self._min_s), self._max_s)


class Hedging:
    """Decides when a hedge is due, and whether the budget allows it.

    Args:
        max_s: the maximum delay before a hedge, however slow the other peers are. While the budget
            lasts, a hung peer delays a read by at most this time plus `GRID_S`.
        enabled: if False, no hedge is ever due.
    """

    __slots__ = ("_enabled", "_grid_s", "_percentile", "_tokens", "answered")

    def __init__(self, max_s: float, *, enabled: bool = True) -> None:
        self._enabled = enabled
        self._percentile = Percentile(
            first_s=min(DELAY_FIRST_S, max_s), min_s=min(DELAY_MIN_S, max_s), max_s=max_s
        )
        self.answered: Final = self._percentile.observe
        """Call this with each response time, in seconds."""
        self._grid_s = min(GRID_S, max_s)
        self._tokens = TOKENS_MAX

    @property
    def delay_s(self) -> float:
        """Seconds to wait for enough answers before asking another owner."""
        return self._percentile.value_s if self._enabled else inf

    def due_at(self, now: float) -> float:
        """Return the time at which to hedge a read that starts now."""
        if not self._enabled:
            return inf
        return ceil((now + self._percentile.value_s) / self._grid_s) * self._grid_s

    def begun(self) -> None:
        """Add to the budget for a round that has asked other nodes."""
        self._tokens = min(TOKENS_MAX, self._tokens + SHARE)

    def take(self) -> bool:
        """Spend a token on a hedge. Return False if the budget is exhausted."""
        if self._tokens < 1.0:
            return False
        self._tokens -= 1.0
        return True
