"""Reloads stale values in the background, a few at a time.

A program that reads many stale values wants all of them reloaded at once. Each reload may be a
database query and, without an event loop, a thread. So only a few run at a time, and the others
wait here. The value that was requested last is reloaded next, since it is the most likely to be
read again.

Each reload has a task or thread of its own, with the context of the caller that gave its loader.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import attrs

from cluster.client.methods.loading.caller_context import CallerContext
from cluster.client.methods.loading.single_flight import Flight

AT_ONCE: Final = 8
"""Stale values that one client reloads at the same time."""

WAITING_MAX: Final = 1_000
"""Stale values that may wait for a reload; any further one is requested again by its next
reader.
"""

PAUSE_S: Final = 1.0
"""Seconds without a reload after one that brought no new value: the source may be unreachable."""


@attrs.frozen
class _Wanted:
    """A stale value that waits for its reload."""

    flight: Flight
    context: CallerContext = attrs.Factory(CallerContext)


class Refreshes:
    """The stale values of one client that wait for a reload.

    Args:
        start_soon: starts a task, or a thread, of the client.
        now: returns the seconds on the client's clock.
        load: loads the value of a flight; raises no `Exception`.
    """

    def __init__(
        self,
        start_soon: Callable[..., None],
        now: Callable[[], float],
        load: Callable[[Flight], Awaitable[None]],
    ) -> None:
        self._start_soon = start_soon
        self._now = now
        self._load = load
        self._paused_until: dict[bytes, float] = {}
        self._waiting: dict[bytes, _Wanted] = {}
        self._running = set[bytes]()
        """Keys that have a place, so that a loader that hangs takes no further ones."""
        self._places = [None] * AT_ONCE
        """One item for each further task that may start. Threads take and return items
        atomically.
        """

    def ask(self, flight: Flight) -> bool:
        """Request a reload of a value; returns whether it was accepted.

        It is not if the value is under way, if its last reload failed less than `PAUSE_S` ago, or
        if too many values wait.

        Requests with `strict` are accepted even shortly after a failure, since their callers want
        every error.

        Raises:
            RuntimeError: no task or thread can be started for the reload, for instance because the
                process has reached its limit of threads.
        """
        loading = flight.wanted
        is_paused = (
            self._now() < self._paused_until.get(loading.encoded, 0.0) and not loading.strict
        )
        if is_paused or loading.encoded in self._running or len(self._waiting) >= WAITING_MAX:
            return False
        wanted = _Wanted(flight)
        if self._waiting.setdefault(loading.encoded, wanted) is not wanted:
            return False
        self._start_next()
        return True

    def _start_next(self) -> None:
        """Start waiting reloads while there are places for them.

        Raises:
            RuntimeError: a reload cannot be started, and is dropped.
        """
        while self._waiting and self._reserve_place():
            wanted = self._next()
            if wanted is None:  # another thread was faster
                self._places.append(None)
                continue
            try:
                wanted.context.start(self._start_soon, partial(self._reload, wanted.flight))
            except BaseException:
                self._places.append(None)
                raise

    def _reserve_place(self) -> bool:
        """Reserve a place for one more task; returns whether there was one."""
        try:
            self._places.pop()
        except IndexError:
            return False
        return True

    def _next(self) -> _Wanted | None:
        """Take the value that was requested last; None if no value waits."""
        try:
            _, newest = self._waiting.popitem()
        except KeyError:
            return None
        return newest

    def _pause_reloads(self, key: bytes, pause_s: float) -> None:
        """Pause the reloads of a key for some seconds; 0 ends its pause."""
        if pause_s:
            if len(self._paused_until) >= WAITING_MAX:
                self._paused_until.clear()
            self._paused_until[key] = self._now() + pause_s
        else:
            self._paused_until.pop(key, None)

    async def _reload(self, flight: Flight) -> None:
        """Reload one value, and pass the place on."""
        self._running.add(flight.wanted.encoded)
        try:
            await self._load(flight)
            self._pause_reloads(flight.wanted.encoded, 0.0 if flight.is_stored else PAUSE_S)
        finally:
            self._running.discard(flight.wanted.encoded)
            self._places.append(None)
        with suppress(RuntimeError):  # the next reader of that value asks again, and counts this
            self._start_next()
