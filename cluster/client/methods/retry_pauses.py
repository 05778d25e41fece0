"""Pauses between attempts that other clients or failures can spoil, until a time limit."""

from typing import TYPE_CHECKING, Final

from cluster.client.machine.call_log import waiting_for
from cluster.client.values import Duration, check_timeout
from cluster.core.backoff import RetryDelays
from cluster.errors import (
    ClockSkew,
    ClusterError,
    Contended,
    Draining,
    InternalError,
    NotOwner,
    Overloaded,
    Timeout,
    Unavailable,
)

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver

PAUSE_FIRST_S: Final = 0.005
PAUSE_MAX_S: Final = 0.5

PASSING: Final = (
    ClockSkew,
    Draining,
    InternalError,
    NotOwner,
    Overloaded,
    Timeout,
    Unavailable,
)
"""Temporary errors: an operation that may safely run twice can be tried again."""


class Waiting:
    """The pauses of one caller between its attempts, which grow and are jittered.

    Args:
        driver: provides the clock and the randomness.
        timeout_s: seconds during which further attempts may be made.

    Raises:
        InvalidValue: the timeout is not allowed. WrongContext: trio does not run here.
    """

    def __init__(self, driver: "Driver", timeout_s: Duration) -> None:
        self._driver, self._core = driver, driver.core
        self._now, self._sleep = driver.now, driver.sleep
        self._deadline = driver.deadline(check_timeout(timeout_s))
        self._backoff = RetryDelays(PAUSE_FIRST_S, PAUSE_MAX_S, driver.rng)

    @property
    def left_s(self) -> float:
        """Seconds until the time limit; never negative."""
        return max(0.0, self._deadline - self._now())

    async def pause(self, why: ClusterError) -> None:
        """Wait before the next attempt; once the time limit has passed, raise the last error.

        The last pause ends at the time limit, so that one more attempt follows. `Unavailable` is
        raised at once while no node can be reached, and once the client is closed.
        """
        left_s = self.left_s
        is_vain = self._driver.is_closed or self._core.all_away
        if not left_s or (isinstance(why, Unavailable) and is_vain):
            raise why
        delay_s = self._backoff.next_delay()
        if isinstance(why, Overloaded):
            delay_s += why.retry_after_s
        with waiting_for("contention" if isinstance(why, Contended) else "backoff"):
            await self._sleep(min(delay_s, left_s))
