"""Limits a client's retries, so that they do not add to the load of a busy cluster.

Delayed retries after a refusal, background retries, hedged reads, and hand-overs from the direct
path because of late or overloaded owners share one budget, which grows with each successful
request. This caps them at a fixed share of the useful traffic, as the retry budgets of Finagle and
gRPC do ("Metastable Failures in the Wild", OSDI 2022, describes what happens without one). The
budget also grows slowly with time, so that a client with few requests can still retry.
"""

from typing import Final

RETRY_SHARE: Final = 0.1
"""Retries that one successful request adds to the budget."""
RETRY_FLOOR_PER_S: Final = 2.0
"""Retries that one second adds to the budget."""
RETRIES_SAVED_MAX: Final = 100.0
RETRIES_AT_START: Final = 10.0


class RetryBudget:
    """A token bucket for retries.

    The code that completes requests increments `successes`.

    Args:
        now: seconds on the client's clock.
        per_s: retries added per second.
        saved_max: the bucket's capacity.
    """

    __slots__ = (
        "_counted", "_per_s", "_refilled_at", "_saved_max", "_tokens", "refused", "successes",
        "taken",
    )  # fmt: skip

    def __init__(
        self, now: float, per_s: float = RETRY_FLOOR_PER_S, saved_max: float = RETRIES_SAVED_MAX
    ) -> None:
        self._per_s: Final = per_s
        self._saved_max: Final = saved_max
        self.successes = 0
        self.taken = 0
        self.refused = 0
        """Number of retries that were denied because the budget was empty."""
        self._tokens = RETRIES_AT_START
        self._counted = 0
        self._refilled_at = now

    def fill(self) -> None:
        """Refill the budget to its maximum."""
        self._tokens = self._saved_max

    def take(self, now: float) -> bool:
        """Take one retry from the budget. Return False if none is left."""
        earned = (self.successes - self._counted) * RETRY_SHARE
        earned += (now - self._refilled_at) * self._per_s
        self._tokens = min(self._saved_max, self._tokens + earned)
        self._counted, self._refilled_at = self.successes, now
        if self._tokens < 1.0:
            self.refused += 1
            return False
        self._tokens -= 1.0
        self.taken += 1
        return True
