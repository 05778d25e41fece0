"""Backoff between attempts that fail because of contention or temporary errors."""

import random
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

OVERLOADED_FIRST_S: Final = 0.25
OVERLOADED_MAX_S: Final = 4.0
"""Backoff limits after `Overloaded`. The client has already tried other nodes as far as its retry
budget allows, and quick retries here would bypass that budget.
"""

PASSING: Final = (
    ClockSkew,
    Draining,
    InternalError,
    NotOwner,
    Overloaded,
    Timeout,
    Unavailable,
)
"""Temporary errors, after which an idempotent operation can be retried."""


class AttemptDelays:
    """Growing, jittered delays after failed attempts."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._usual = RetryDelays(PAUSE_FIRST_S, PAUSE_MAX_S, rng)
        self._overloaded: RetryDelays | None = None

    def after(self, why: ClusterError) -> float:
        """Return the seconds to wait after an attempt that has failed with this error."""
        if not isinstance(why, Overloaded):
            return self._usual.next_delay()
        if self._overloaded is None:
            self._overloaded = RetryDelays(OVERLOADED_FIRST_S, OVERLOADED_MAX_S, self._rng)
        return why.retry_after_s + self._overloaded.next_delay()


class Waiting:
    """One caller's backoff between attempts, up to a deadline.

    Args:
        driver: provides the clock and randomness.
        timeout_s: seconds during which further attempts may be made.

    Raises:
        InvalidValue: the timeout is invalid.
        WrongContext: the client is used outside its event loop.
    """

    def __init__(self, driver: "Driver", timeout_s: Duration) -> None:
        self._driver, self._core = driver, driver.core
        self._now, self._sleep = driver.now, driver.sleep
        self._deadline = driver.deadline(check_timeout(timeout_s))
        self._delays = AttemptDelays(driver.rng)

    @property
    def left_s(self) -> float:
        """Seconds until the deadline, or 0 if it has passed."""
        return max(0.0, self._deadline - self._now())

    async def pause(self, why: ClusterError, delay_s: float | None = None) -> None:
        """Wait before the next attempt, or raise the last error if the deadline has passed.

        The last pause ends at the deadline, so that one more attempt follows. `Unavailable` is
        raised immediately if no node is reachable or the client is closed.

        Args:
            why: the error of the last attempt.
            delay_s: seconds to wait. By default, `AttemptDelays` decides.
        """
        left_s = self.left_s
        is_cut_off = self._driver.is_closed or self._core.all_away
        if not left_s or (isinstance(why, Unavailable) and is_cut_off):
            raise why
        if delay_s is None:
            delay_s = self._delays.after(why)
        with waiting_for("contention" if isinstance(why, Contended) else "backoff"):
            await self._sleep(min(delay_s, left_s))
