"""Single flight: when several callers in a process miss the same key, one at a time fetches it.

Any thread may call this module. At worst, a race causes an extra loader call.
"""

from itertools import count
from math import inf
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.client.machine.call_log import waiting_for
from cluster.client.methods.loading.load_request import Loading

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver, OneShotEvent

LOOK_EVERY_S: Final = 1.0
"""The interval at which a caller waiting for a flight checks whether the value has been stored."""


@attrs.define(eq=False)
class Loaded:
    """A loader's result and its encoding. `body` is None if it cannot be encoded faithfully."""

    value: Any
    body: bytes | None
    is_skipped: bool = False
    """Whether `store_if` has rejected it."""


@attrs.frozen
class Failed:
    """A loader's exception, with its original traceback."""

    error: Exception
    trace: TracebackType | None


@attrs.define(eq=False)
class Flight:
    """One caller's attempt to get a value.

    Attributes:
        wanted: the caller's request.
        over: set when the flight ends.
        vain_loads: how many loaders the caller has waited for that stored no value.
        ticket: the sequence number drawn when the loader was called, or 0 until then.
        overdue_at: when other callers stop waiting for the loader, on the client's clock.
        outcome: the loader's outcome, or None until it finishes.
        is_stored: whether the cluster has a fresh value now.
        has_no_copy: whether the value cannot be copied faithfully, so that waiters cannot share it.
    """

    wanted: Loading
    over: "OneShotEvent"
    vain_loads: int = 0
    ticket: int = 0
    overdue_at: float = inf
    outcome: Loaded | Failed | None = None
    is_stored: bool = False
    has_no_copy: bool = False


class SingleFlight:
    """One client's flights in progress."""

    def __init__(self, driver: "Driver") -> None:
        self._driver: Final = driver
        self._by_key: Final[dict[bytes, Flight]] = {}
        self._tickets: Final = count(1)

    def __contains__(self, key: bytes) -> bool:
        flight = self._by_key.get(key)
        return flight is not None and self._driver.now() < flight.overdue_at

    def draw_ticket(self) -> int:
        """Return the next sequence number, which is used to order calls and loader starts."""
        return next(self._tickets)

    def take(self, flight: Flight) -> Flight:
        """Register a flight unless its key has one that is not overdue. Return the active one."""
        key = flight.wanted.encoded
        other = self._by_key.get(key)
        if other is not None and self._driver.now() >= other.overdue_at:
            self.end(other)
        return self._by_key.setdefault(key, flight)

    def begin_loader(self, flight: Flight) -> None:
        """Record that a flight's loader is starting."""
        flight.ticket = self.draw_ticket()
        flight.overdue_at = self._driver.now() + flight.wanted.renewed_s

    async def wait_for(self, flight: Flight, timeout_s: float) -> bool:
        """Wait briefly for a flight, and return whether it has ended or is overdue."""
        with waiting_for("loader"):
            is_over = await flight.over.wait(min(LOOK_EVERY_S, timeout_s))
        return is_over or self._driver.now() >= flight.overdue_at

    def end(self, flight: Flight) -> None:
        """End a flight, and wake the callers that wait for it."""
        key = flight.wanted.encoded
        if self._by_key.get(key) is flight:
            self._by_key.pop(key, None)
        flight.over.set()
