"""Reloads stale values in the background, a few at a time.

A program that reads many stale values triggers many reloads at once. Each may need a database query
and, without an event loop, a thread, so concurrency is limited and the rest are queued. The most
recently requested value is reloaded first, since it is the most likely to be read again.

Each reload runs in its own task or thread, in the context of the caller that supplied the loader.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import attrs

from cluster.client.methods.loading.caller_context import CallerContext
from cluster.client.methods.loading.single_flight import Flight

AT_ONCE: Final = 8
"""The maximum number of concurrent reloads per client."""

WAITING_MAX: Final = 1_000
"""The maximum queue length. A request beyond it is dropped, and the next reader repeats it."""

PAUSE_S: Final = 1.0
"""The pause after a reload that stored no new value, since the source may be unreachable."""


@attrs.frozen
class _Wanted:
    """A queued reload."""

    flight: Flight
    context: CallerContext = attrs.Factory(CallerContext)


class Refreshes:
    """One client's queue of stale values to reload.

    Args:
        start_soon: starts a background task or thread.
        now: returns the client's clock, in seconds.
        load: loads a flight's value. It must not raise an `Exception`.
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
        """Keys that are being reloaded, so that a hanging loader occupies only one slot."""
        self._places = [None] * AT_ONCE
        """One item per free slot. List operations are atomic, so threads need no lock."""

    def ask(self, flight: Flight) -> bool:
        """Request a reload, and return whether the request was accepted.

        It is rejected if the value is already queued or being reloaded, if its last reload failed
        less than `PAUSE_S` ago, or if the queue is full. A `strict` request ignores the pause,
        because its caller wants to see every error.

        Raises:
            RuntimeError: no task or thread can be started, for example because the process has
                reached its thread limit.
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
        """Start queued reloads while there are free slots.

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
        """Take a free slot, and return whether there was one."""
        try:
            self._places.pop()
        except IndexError:
            return False
        return True

    def _next(self) -> _Wanted | None:
        """Pop the most recent request, or return None if the queue is empty."""
        try:
            _, newest = self._waiting.popitem()
        except KeyError:
            return None
        return newest

    def _pause_reloads(self, key: bytes, pause_s: float) -> None:
        """Pause a key's reloads for `pause_s` seconds, or end the pause if that is 0."""
        if pause_s:
            if len(self._paused_until) >= WAITING_MAX:
                self._paused_until.clear()
            self._paused_until[key] = self._now() + pause_s
        else:
            self._paused_until.pop(key, None)

    async def _reload(self, flight: Flight) -> None:
        """Reload one value, and then give its slot to the next request."""
        self._running.add(flight.wanted.encoded)
        try:
            await self._load(flight)
            self._pause_reloads(flight.wanted.encoded, 0.0 if flight.is_stored else PAUSE_S)
        finally:
            self._running.discard(flight.wanted.encoded)
            self._places.append(None)
        with suppress(RuntimeError):  # the next reader retries, and counts any failure
            self._start_next()
