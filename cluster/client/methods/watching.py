"""Follows the state of one key, for `Cache.watch`.

Each state comes from a QUORUM read that began after the previous read ended, so states never go
backwards. Invalidations (`machine.near_feed`) only make the next read happen sooner.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from math import inf
from typing import Final

import attrs

from cluster.client.drivers.base import Driver
from cluster.client.drivers.time_check import check_time
from cluster.client.entry import Entry
from cluster.client.machine.near_feed import Feed, WatchedKey
from cluster.client.machine.operation import ReadOperation
from cluster.client.methods.calls import cluster_time_s, single
from cluster.client.methods.retry_pauses import PASSING
from cluster.client.near.near_cache import AnyNearCache
from cluster.client.values import expires_at
from cluster.core.storage import record as rec
from cluster.core.storage.record import has_value
from cluster.errors import ClusterError, Timeout

PAUSE_S: Final = 0.025
"""The minimum interval between reads, and the interval at which threads poll for invalidations."""


@attrs.define(eq=False, repr=False)
class KeyWatch(AsyncIterator[Entry | None]):
    """Iterates over a key's states without a task. A failed or cancelled step loses nothing."""

    _driver: Driver
    _near: AnyNearCache | None
    _key: bytes
    _read: Callable[[float, bytes], Awaitable[ReadOperation]]
    """Reads the key. The arguments are a deadline and `ReadOperation.known`."""
    _entry_of: Callable[[ReadOperation], Entry | None]
    _on_failure: Callable[[ClusterError], None]
    _every_s: float
    _timeout_s: float
    _watched: WatchedKey | None = None
    _shown: bytes | None = None
    """The version last yielded: empty if the key was absent, and None before the first."""
    _known: bytes = b""
    """The last record read, if it had a value. Nodes do not resend it while it is unchanged."""
    _marker: bytes = b""
    """The last record without a value."""
    _read_began_at: float = -inf
    _due_at: float = -inf
    _retry_s: float = PAUSE_S

    async def __anext__(self) -> Entry | None:
        """Keep reading the key until its state differs from the last one yielded."""
        driver = self._driver
        deadline = driver.deadline(self._timeout_s)
        while True:
            await self._wait(deadline)
            if driver.now() >= deadline:
                raise Timeout(f"watch: no new state was read within {self._timeout_s:g} s")
            self._read_began_at = self._due_at = driver.now()
            watched = self._follow()
            try:
                reading = await self._read(deadline, self._known)
                record = single(reading.outcomes)
            except PASSING as error:
                if driver.is_closed:
                    raise StopAsyncIteration from None
                if driver.now() < deadline:
                    self._on_failure(error)
                self._plan(is_behind=True)
                continue
            await check_time(driver, deadline)
            self._known = record if has_value(record) else b""
            # An owner may report a write before a majority has it.
            self._plan(is_behind=watched.stamp > (record or b""))
            if (version := self._version_of(record)) != self._shown:
                self._shown = version
                return self._entry_of(reading) if version else None

    def _follow(self) -> WatchedKey:
        """Subscribe to the key's changes in the current session's feed."""
        core = self._driver.core
        feed = Feed()
        if self._near is not None:
            self._near.join()
        core.feed = core.feed or feed
        watched = self._watched = self._watched or WatchedKey(self._key)
        if watched.event is None or watched.event.is_set():
            watched.event = self._driver.new_event()
            self._retry_s = PAUSE_S
        core.feed.watch(watched)
        return watched

    def _plan(self, *, is_behind: bool) -> None:
        """Schedule the next read, with backoff while reads fail or lag behind an invalidation."""
        self._retry_s = min(2 * self._retry_s, self._every_s) if is_behind else PAUSE_S
        self._due_at = self._read_began_at + (self._retry_s if is_behind else self._every_s)

    def _version_of(self, record: bytes | None) -> bytes:
        """Return the version to yield, or b"" if absent. Also schedule a read at its expiry."""
        if not has_value(record):
            self._marker = record or self._marker
            return b""
        if end_s := expires_at(record):
            if rec.stamp_of(record) < self._marker and expires_at(self._marker) == end_s:
                return b""  # another node's clock has already expired it
            left_s = end_s - cluster_time_s(self._driver)
            self._due_at = min(self._due_at, self._driver.now() + left_s)
        return rec.version(record)

    async def _wait(self, deadline: float) -> None:
        """Wait until the next read is due."""
        if self._watched is None:
            return
        driver = self._driver
        event = self._watched.event
        until = min(self._due_at, deadline)
        catch_up = getattr(driver, "catch_up", None)  # between calls, no thread polls the sockets
        await driver.sleep(max(0.0, min(self._read_began_at + PAUSE_S, deadline) - driver.now()))
        while not (event.is_set() or driver.is_closed) and (left_s := until - driver.now()) > 0:
            if catch_up is None:
                await event.wait(left_s)
                return
            await driver.sleep(min(PAUSE_S, left_s))
            catch_up()
