"""Connects a client to the near cache that it shares with other processes; see `shared_store`.

Twice per `age`, one reader per host starts a poll in a short-lived task or thread. It waits only if
its key has an entry that the last poll no longer covers, and then only for a majority. Other
readers never wait for the poll: they are served from the cache, or ask the nodes.
"""

import logging
import os
import weakref
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.client.drivers.background import Background
from cluster.client.drivers.time_check import check_time
from cluster.client.machine.operation import BatchOperation, PollOperation, ReadOperation
from cluster.client.machine.statistics import NearStatistics
from cluster.client.near.fresh_reads import current_blocks, fresh_since
from cluster.client.near.near_cache import BaseNearCache
from cluster.client.near.options import Near
from cluster.client.near.outcomes import ABSENT, MISSED
from cluster.client.near.shared_file import SharedFile
from cluster.client.near.shared_store import FORMAT, SharedStore
from cluster.client.near.shared_table import SharedTable, Ticket
from cluster.client.near.store import Asked
from cluster.core.ring.ring import RingView
from cluster.core.storage.record import ENCODING_MASK, FLAGS_AT, has_value, is_lease
from cluster.core.types import Level
from cluster.errors import InvalidValue, Unavailable, WrongContext

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver

POLLS_PER_AGE: Final = 2
POLL_WAIT_S_MAX: Final = 0.25
"""A reader waits for a poll for the shortest of this time, `age` and half of its timeout."""

CHECK_S: Final = 0.01
"""A client notices within this time that its file was deleted or truncated. After a file is opened,
operations wait for this long, so that other clients have stopped using the previous one.
"""
REOPEN_S: Final = 1.0
"""Seconds between attempts to create the file. Also caps the interval between ring checks."""

USED_MAX: Final = 128
"""How many of a client's latest reads its poll reports, so that nodes do not evict hot keys."""


@attrs.define
class _Request:
    """A store, and the tickets that were taken from it before an operation was sent."""

    store: SharedStore
    tickets: dict[bytes, Ticket]

    def saw(self, key: bytes, _stamp: bytes) -> None:
        self.store.invalidate(key)

    def distrust(self, key: bytes, _now: float) -> None:
        self.store.invalidate(key)


class SharedCache(BaseNearCache[_Request]):
    """One client of a shared near cache; `identity` selects the file."""

    def __init__(
        self,
        near: Near,
        driver: "Driver",
        decode: Callable[[bytes], Any],
        now: Callable[[], float],
        rest_every: int,
        identity: bytes,
    ) -> None:
        super().__init__(near, driver, decode, now, rest_every)
        self._identity: Final = b"%d %b" % (FORMAT, identity)
        self._absent_s: Final = inf if near.absent is None else near.absent
        self._has_warned = False
        self._file: SharedFile | None = None
        self._file_check_at = self._usable_at = -inf
        self._store = self._open()
        self._view: RingView | None = None
        """The ring view, or None while no entry may be served."""
        self._check_at = -inf
        """When to check whether a poll is due."""
        self._due_key = b""
        """The key of the read that calls `upkeep` next. A race only affects whether it waits."""
        self._used: Final = deque[bytes](maxlen=USED_MAX)
        self._threads = None if rest_every else Background()
        """Runs polls without an event loop. Unlike the driver's, these threads end before a
        fork.
        """
        self._polls = self._failed_polls = 0
        self._cleared = 0, -inf
        """The id of the last `clear` on this host, and when this client noticed it."""
        _caches.add(self)

    def _open(self) -> SharedStore | None:
        memory, rng = self._near.shared, self._driver.rng
        if isinstance(memory, bool | str):
            try:
                memory = self._file = SharedFile(self._identity, self._near.bytes)
            except (OSError, OverflowError) as error:
                self._file = None
                self._warn(f"its file cannot be created ({error})")
                return None
            self._usable_at = self._now() + CHECK_S
        return SharedStore(SharedTable(memory, rng), rng)

    def _current_store(self) -> SharedStore | None:
        """Return the store, reopening the file first if it was deleted."""
        file, now = self._file, self._now()
        if now >= self._file_check_at and not self._driver.is_closed:
            if self._store is None or (file is not None and not file.is_current()):
                self._store = self._open()  # the old file closes with its last reference
            self._file_check_at = now + (REOPEN_S if self._store is None else CHECK_S)
        return self._store

    def join_polls(self) -> None:
        """Wait for the threads that poll, since they keep the file open."""
        if self._threads is not None:
            self._threads.end()

    def close(self) -> None:
        """Release the file and its mapping. A client that is still open maps it again on demand."""
        self.join_polls()
        file, self._file, self._store = self._file, None, None
        self._file_check_at = -inf
        if file is not None:
            file.close()

    def note_clear(self, _prefix: bytes, /) -> None:
        """See `BaseNearCache.note_clear`. The next poll confirms the entries that remain."""
        if (store := self._current_store()) is not None:
            store.note_clear()

    def _warn(self, reason: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            logging.getLogger("cluster.client").warning(
                "The shared near cache is not used because %s. Reads go to the nodes.", reason
            )

    # ---------------------------------------------------------------- reads

    def is_upkeep_due(self, key: bytes) -> bool:
        """Whether a poll may be due, or other tasks should run."""
        if self._now() >= self._check_at:
            self._used.append(key)  # so that the poll asks for its confirmation
            self._due_key = key
            return True
        return self._rest_every > 0 and self._hits >= self._rest_at

    async def upkeep(self, timeout_s: float) -> float:
        """Poll if no other client has done so recently; see `BaseNearCache.upkeep`."""
        self._driver.deadline(0.0)  # raises `WrongContext`
        self._rest_at = self._hits + self._rest_every - 1
        key = self._due_key
        await self._driver.sleep(0)
        now = self._now()
        if now < self._check_at:
            return timeout_s
        every_s = self._near.age / POLLS_PER_AGE
        self._check_at = now + min(every_s, REOPEN_S)
        store = self._current_store()
        view = self._view = self._usable_view()
        if store is None or view is None or self._driver.core.all_away:
            return timeout_s
        if due_in_s := store.claim_poll(now, every_s):
            self._check_at = now + due_in_s
            return timeout_s
        wait_s, remainder = min(self._near.age, POLL_WAIT_S_MAX, timeout_s / 2), None
        if store.needs_poll(key, view, self._since(store, now), now):
            remainder = await self._poll(store, view, wait_s)

        async def finish() -> None:
            with suppress(Unavailable, WrongContext):  # the client was closed or forked meanwhile
                apply_others = remainder or await self._poll(store, view, wait_s)
                await apply_others()

        try:
            (self._threads or self._driver).start_soon(finish)
        except RuntimeError:  # the process cannot start a thread
            await finish()
        return max(timeout_s - (self._now() - now), timeout_s / 2)

    def _usable_view(self) -> RingView | None:
        core, view = self._driver.core, self._view
        if core.home is None:
            return None
        ring = core.home.ring  # `core.view` may only be computed under the driver's lock
        return view if view is not None and view.digest == ring.digest else RingView.of(ring)

    async def _poll(
        self, store: SharedStore, view: RingView, wait_s: float
    ) -> Callable[[], Awaitable[None]]:
        """Poll until a majority has replied. Return a function that applies the other replies."""
        plan = store.plan(view, list(self._used.copy()), self._now())
        self._used.clear()
        deadline = self._driver.deadline(wait_s)
        sets = {frozenset(owners) for both in view.owner_sets for owners in both}
        operation = PollOperation(Level.QUORUM, deadline, [b"poll"], plan.polls, wait_s, sets)
        pending, replies = set(plan.polls), operation.replies

        def apply() -> None:
            new = {node: reply for node, reply in replies.copy().items() if node in pending}
            if new and store.apply(plan, new):
                pending.difference_update(new)

        async def apply_others() -> None:
            if len(replies) < len(plan.polls):
                await self._driver.run(attrs.evolve(operation, continues=operation))
            apply()
            self._failed_polls += bool(pending) or any(each.has_more for each in replies.values())

        self._polls += 1
        await self._driver.run(operation)
        apply()
        return apply_others

    def _since(self, store: SharedStore, now: float) -> float:
        """Return the time after which an entry must have been current to be served."""
        known_clear, cleared_at = self._cleared
        if (last_clear := store.last_clear()) != known_clear:
            cleared_at = self._now()
            self._cleared = last_clear, cleared_at
        return max(now - self._near.age, cleared_at)

    def get(
        self, key: bytes, fresh_s: float = 0.0, decode: Callable[[bytes], Any] | None = None
    ) -> Any:
        """See `BaseNearCache.get`."""
        if self._rest_every:
            self._driver.deadline(0.0)  # raises `WrongContext` outside the client's event loop
        view, now = self._view, self._now()
        store = self._store if now < self._file_check_at else self._current_store()
        found = None
        if store is not None and view is not None and not self._driver.is_closed:
            since = self._since(store, now)
            if current_blocks():
                since = max(since, fresh_since(self, now))
            found = store.get(key, view, since, now + fresh_s, now - self._absent_s)
        if found is None:
            self._misses += 1
            return MISSED
        record, current_at = found
        self._used.append(key)
        self._hits += 1
        age_s = now - current_at
        self._age_s += age_s
        if age_s > self._oldest_s:  # noqa: PLR1730 - a call of max takes longer
            self._oldest_s = age_s
        if not record or not record[FLAGS_AT] & ENCODING_MASK:
            return ABSENT
        try:
            return (decode or self._decode)(record)
        except InvalidValue:  # let the read from the nodes raise the error
            return MISSED

    def statistics(self) -> NearStatistics:
        """Return the counters of this client."""
        return attrs.evolve(
            super().statistics(), polls=self._polls, failed_polls=self._failed_polls
        )

    # ---------------------------------------------------------------- operations

    async def run(self, operation: BatchOperation, name: str = "") -> None:
        """See `BaseNearCache.run`. Entries are still served while a write is in flight."""
        if operation.level is Level.ONE:  # a single replica may be behind or ahead of the cache
            operation.level = Level.QUORUM
        store = self._current_store()
        await self._wait_until_usable()
        tickets = {} if store is None else {key: store.ticket(key) for key in operation.keys}
        asked = Asked(self._now())
        try:
            await self._driver.run(operation, name)
            if type(operation) is ReadOperation:
                await check_time(self._driver, operation.deadline)
        finally:
            current = self._current_store()
            if store is not None and current is store:
                self._rules[type(operation)](_Request(store, tickets), operation, asked)
            else:  # the file was replaced or closed meanwhile
                for each in filter(None, (store, current)):
                    for key in operation.keys:
                        each.invalidate(key)
        await self._wait_until_usable()

    async def _wait_until_usable(self) -> None:
        if (left_s := self._usable_at - self._now()) > 0:
            await self._driver.sleep(left_s)

    def _keep(
        self,
        request: _Request,
        key: bytes,
        record: bytes | None,
        asked: Asked,
        life_s: float | None = None,
        /,
    ) -> None:
        if has_value(record) and is_lease(record):  # readers of a lock need its current holder
            life_s = -inf
        elif life_s is None:
            life_s = self._life_s(record)
        request.store.note(key, record or b"", request.tickets[key], asked.at, asked.at + life_s)


_caches: Final = weakref.WeakSet[SharedCache]()


def _join_polls() -> None:
    for cache in list(_caches):
        cache.join_polls()


def _close_inherited_files() -> None:
    """Close the parent's descriptors in a forked child.

    They would keep the locks of a killed parent alive. Closing them later is unsafe, because a
    daemon may have reused their numbers by then.
    """
    for cache in list(_caches):
        cache._threads = None  # noqa: SLF001 - a thread of the parent may hold their lock
        cache.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_join_polls, after_in_child=_close_inherited_files)
