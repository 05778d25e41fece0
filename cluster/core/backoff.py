"""Exponential backoff: how long to wait before the next attempt.

This module only computes delays. Callers use deadlines and retry budgets to decide when to give up.
"""

import math
import random

import attrs

_DOUBLINGS_MAX = 64
"""Caps the exponent, so that a large failure count cannot overflow a float."""


@attrs.frozen
class ExponentialBackoff:
    """A delay that starts at `first_s` seconds and doubles with each failure, up to `max_s`."""

    first_s: float
    max_s: float

    def __attrs_post_init__(self) -> None:
        if not 0.0 < self.first_s <= self.max_s < math.inf:
            raise ValueError(f"{self}: needs 0 < first_s <= max_s < inf")

    def pause_s(self, failures: int) -> float:
        """Return the delay in seconds after a failure. `failures` counts only earlier failures."""
        return min(math.ldexp(self.first_s, min(failures, _DOUBLINGS_MAX)), self.max_s)


class RetryDelays:
    """Retry delays with exponential backoff and full jitter.

    Each delay is drawn uniformly between 0 and the backoff delay. This spreads out clients that
    failed together better than a small jitter would (Brooker, "Exponential Backoff And Jitter", AWS
    Architecture Blog, 2015).
    """

    def __init__(self, first_s: float, max_s: float, rng: random.Random) -> None:
        """Set the limits.

        Args:
            first_s: upper bound of the first delay, in seconds. Must be positive.
            max_s: upper bound of all delays, in seconds. Must be finite.
            rng: source of the jitter.
        """
        self._backoff = ExponentialBackoff(first_s, max_s)
        self._rng = rng
        self.failures = 0
        """Number of failures since the last success."""

    def next_delay(self) -> float:
        """Record a failure, and return a random delay in seconds before the next attempt."""
        delay_s = self._rng.uniform(0.0, self._backoff.pause_s(self.failures))
        self.failures += 1
        return delay_s

    def reset(self) -> None:
        """Reset the backoff after a success."""
        self.failures = 0
