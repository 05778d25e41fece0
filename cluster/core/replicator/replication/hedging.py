"""Hedged reads: when to ask one more owner because those that were asked take long.

A read that waits for all the owners it has asked is as slow as the slowest. So one more owner is
asked after the time in which nine of ten rounds are answered, and the first answers count ("hedged
requests": Dean, Barroso, "The Tail at Scale", CACM 2013). A hedge is extra work, and comes at the
worst of times if everything is slow. Therefore it is paid from a bucket that every round fills by a
twentieth: hedges are never more than 5 % of the rounds, except for a few at once.

The time is a running estimate that moves by a step at every answer: up by nine tenths of the step
if the answer took longer, down by one tenth if not. So it rests where one of ten answers takes
longer. The step is a share of the estimate (after Ma, Muthukrishnan, Sandler, "Frugal Streaming for
Estimating Quantiles", 2013). Only one number is kept, and it forgets earlier conditions within some
hundred answers.

`peer_latency` decides which owner is asked.
"""

from math import ceil, inf
from typing import Final

QUANTILE: Final = 0.9
STEP: Final = 0.05
"""The step, as a share of the estimate."""

DELAY_MIN_S: Final = 0.005
"""Answers that are quicker than this gain nothing from a hedge, and each needs a timer."""

DELAY_FIRST_S: Final = 0.02
"""The delay before any answer was timed. A node that coordinates few reads keeps it for long. With
`GRID_S` it is below the 50 ms after which a client takes the coordinator itself for late."""

GRID_S: Final = 0.02
"""Hedges fall due at multiples of this: a node that reads all the time wakes 50 times a second for
them, instead of once for every few reads."""

SHARE: Final = 0.05
"""Hedges for each round: a twentieth of the messages to owners may be hedges."""

TOKENS_MAX: Final = 10.0
"""Most hedges at once: enough for a peer that has just hung while there were few reads."""


class Percentile:
    """A running estimate of the time within which nine of ten answers arrive; see the module.

    Args:
        first_s: the estimate at first.
        min_s: lowest estimate.
        max_s: highest estimate.
    """

    __slots__ = ("_max_s", "_min_s", "value_s")

    def __init__(self, first_s: float, min_s: float, max_s: float) -> None:
        self.value_s = first_s
        """The estimate."""
        self._min_s = min_s
        self._max_s = max_s

    def observe(self, took_s: float) -> None:
        """Adjust the estimate to an answer that took this long."""
        value_s = self.value_s
        if took_s > value_s:
            value_s *= 1.0 + QUANTILE * STEP
        else:
            value_s *= 1.0 - (1.0 - QUANTILE) * STEP
        self.value_s = min(max(value_s, self._min_s), self._max_s)


class Hedging:
    """When a hedge is due, and whether the budget allows it.

    Args:
        max_s: the longest delay before a hedge, however slow the other peers are. It is what a peer
            that hangs costs, plus up to `GRID_S`.
        enabled: False: no hedge is ever due.
    """

    __slots__ = ("_enabled", "_grid_s", "_percentile", "_tokens", "answered")

    def __init__(self, max_s: float, *, enabled: bool = True) -> None:
        self._enabled = enabled
        self._percentile = Percentile(
            first_s=min(DELAY_FIRST_S, max_s), min_s=min(DELAY_MIN_S, max_s), max_s=max_s
        )
        self.answered: Final = self._percentile.observe
        """To be called with the seconds that an answer took."""
        self._grid_s = min(GRID_S, max_s)
        self._tokens = TOKENS_MAX

    @property
    def delay_s(self) -> float:
        """After how many seconds without enough answers one more owner is to be asked."""
        return self._percentile.value_s if self._enabled else inf

    def due_at(self, now: float) -> float:
        """When to ask one more owner if there are too few answers by then."""
        if not self._enabled:
            return inf
        return ceil((now + self._percentile.value_s) / self._grid_s) * self._grid_s

    def begun(self) -> None:
        """Count a round that has asked other nodes, which adds to the budget."""
        self._tokens = min(TOKENS_MAX, self._tokens + SHARE)

    def take(self) -> bool:
        """Pay for a hedge; False: there were too many lately."""
        if self._tokens < 1.0:
            return False
        self._tokens -= 1.0
        return True
