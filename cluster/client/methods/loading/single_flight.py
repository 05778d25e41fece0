"""Single flight: of the callers in one process that miss the same key, one at a time gets it.

Any thread may call this module. A race can only cost a further call of a loader.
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
"""Seconds after which a caller that waits for a flight looks whether the value has come anyway."""


@attrs.define(eq=False)
class Loaded:
    """The value that a loader has returned, and its encoding; None: it has no faithful one."""

    value: Any
    body: bytes | None
    is_skipped: bool = False
    """Whether `store_if` has rejected it."""


@attrs.frozen
class Failed:
    """The exception that a loader has raised, with the traceback that it had then."""

    error: Exception
    trace: TracebackType | None


@attrs.define(eq=False)
class Flight:
    """One caller's attempt to get a value.

    Attributes:
        wanted: the request of that caller.
        over: set when the flight ends.
        vain_loads: loaders that the caller has waited for, and that have stored no value.
        ticket: drawn when the loader was called; 0 before that.
        overdue_at: when other callers stop waiting for the loader, on the client's clock.
        outcome: of the loader; None until it has one.
        is_stored: whether the cluster has a fresh value now.
        has_no_copy: whether the value has no faithful copy, so that waiters cannot share it.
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
    """The flights under way in one client."""

    def __init__(self, driver: "Driver") -> None:
        self._driver: Final = driver
        self._by_key: Final[dict[bytes, Flight]] = {}
        self._tickets: Final = count(1)

    def __contains__(self, key: bytes) -> bool:
        flight = self._by_key.get(key)
        return flight is not None and self._driver.now() < flight.overdue_at

    def draw_ticket(self) -> int:
        """Return a number above all earlier ones. It shows which of two things came first."""
        return next(self._tickets)

    def take(self, flight: Flight) -> Flight:
        """Begin a flight, unless its key has one that is not overdue; returns the one under way."""
        key = flight.wanted.encoded
        other = self._by_key.get(key)
        if other is not None and self._driver.now() >= other.overdue_at:
            self.end(other)
        return self._by_key.setdefault(key, flight)

    def begin_loader(self, flight: Flight) -> None:
        """Note that the loader of a flight is called now."""
        flight.ticket = self.draw_ticket()
        flight.overdue_at = self._driver.now() + flight.wanted.renewed_s

    async def wait_for(self, flight: Flight, timeout_s: float) -> bool:
        """Wait for a flight for a moment; returns whether it has ended or is overdue."""
        with waiting_for("loader"):
            is_over = await flight.over.wait(min(LOOK_EVERY_S, timeout_s))
        return is_over or self._driver.now() >= flight.overdue_at

    def end(self, flight: Flight) -> None:
        """End a flight, and wake the callers that wait for it."""
        key = flight.wanted.encoded
        if self._by_key.get(key) is flight:
            self._by_key.pop(key, None)
        flight.over.set()
