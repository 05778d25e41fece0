"""Counts the hits of a rate limit, so that a flood on one key sends few requests.

Every hit gets a position in its window, and is allowed if that is within the limit. Concurrent
hits share one increment: if three of them raise the counter from 4 to 7, their positions are 5, 6
and 7. The increment is atomic, so no other process gets the same positions.

If the increment fails, positions continue from what this client knows, and never restart at 0. The
next increment in the window adds those hits, unless they may have been counted already.
`StoreFull` is raised instead, because it can last, and the clients who are limited can cause it.
"""

import copy
import threading
from collections import OrderedDict
from functools import partial
from math import inf
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

import attrs

from cluster.client.adapters.hit_queue import QUEUED_S_MAX, HitQueue
from cluster.client.drivers.base import OneShotEvent
from cluster.client.drivers.time_check import check_time
from cluster.client.methods.cache import Cache
from cluster.client.methods.calls import cluster_time_s
from cluster.client.methods.error_log import warn
from cluster.client.methods.retry_pauses import PASSING, AttemptDelays
from cluster.client.values import amount_of, body_of_amount
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.record import expiry_of
from cluster.core.types import MS_PER_S
from cluster.errors import ClusterError, Effect, Overloaded, Unavailable

COUNTERS_MAX: Final = 10_000
"""Maximum number of counters that a client remembers, unless more are in use."""

REFUSALS_COUNTED: Final = 10
RECHECK_S: Final = 1.0
"""After `REFUSALS_COUNTED` consecutive refusals, hits are refused locally. One per `RECHECK_S` is
still sent, to notice a deleted counter.
"""

QUEUED_SHARE: Final = 0.1
"""The fraction of its timeout for which a batch waits for the previous one."""

STALL_S: Final = 10.0
"""Seconds beyond the timeout after which a batch is abandoned, because its sender is stuck."""


class Rule(NamedTuple):
    """The settings of a `RateLimit`."""

    limit: int
    per_s: float
    timeout_s: float
    strict: bool


@attrs.define(eq=False)
class _Batch:
    """Hits that share one increment. The first of them sends it."""

    done: OneShotEvent
    cost: int = 0
    start: int | ClusterError | None = None
    """The position before its first hit, or the error. None while pending, or if abandoned."""


class HitCounter:
    """One client's view of one counter. Thread-safe; times are on the client's clock."""

    def __init__(self, key: bytes, rule: Rule, queue: HitQueue) -> None:
        self._queue: Final = queue
        self._key: Final = key
        self._rule: Final = rule
        self._lock: Final = threading.RLock()
        self._open: _Batch | None = None
        self._sending: OneShotEvent | None = None
        self.pending = 0
        """The total cost of the hits that are waiting for a position."""
        self.ends_at = -inf
        self._counted = 0
        self._unsent = 0
        """The cost of the hits that the cluster has certainly not counted."""
        self._in_doubt = 0
        """The cost of the hits that it may have counted, but that are not part of `_counted`."""
        self._refusals = 0
        self._recheck_at = -inf

    async def position(self, cache: Cache, cost: int) -> int:
        """Count a hit, and return its position in the window."""
        driver = cache._driver  # noqa: SLF001 - same package
        while not self._is_refused(driver.deadline(timeout_s=0.0)):
            with self._lock:
                batch = self._open = self._open or _Batch(driver.new_event())
                offset = batch.cost = batch.cost + cost
                self.pending += cost
            try:
                if offset == cost:
                    await self._send_in_turn(cache, batch, cost)
                elif not await batch.done.wait(self._rule.timeout_s + STALL_S):
                    self._finish(batch)
            finally:
                if offset == cost:
                    self._finish(batch)
            if isinstance(batch.start, ClusterError):
                raise copy.copy(batch.start)
            if batch.start is not None:  # otherwise the sender was cancelled: join the next batch
                position = batch.start + offset
                self._refusals = self._refusals + 1 if position > self._rule.limit else 0
                return position
        await driver.sleep(0)  # a retry loop must not starve other tasks
        return self._rule.limit + cost

    def forget(self) -> None:
        """End the window as this client knows it, because the counter was deleted."""
        with self._lock:
            self.ends_at = -inf

    def _is_refused(self, now: float) -> bool:
        """Return whether to refuse a hit locally. If not, postpone the next recheck."""
        with self._lock:
            if now >= self.ends_at:
                self._counted = self._unsent = self._in_doubt = self._refusals = 0
            if self._refusals >= REFUSALS_COUNTED and now < self._recheck_at:
                return True
            self._recheck_at = now + RECHECK_S
            return False

    async def _send_in_turn(self, cache: Cache, batch: _Batch, own_cost: int) -> None:
        driver = cache._driver  # noqa: SLF001 - same package
        turn = driver.new_event()
        try:
            self._queue.enter(turn)
            await driver.sleep(0)  # let a burst of tasks join before the timeout starts
            # A strict hit does not wait its turn: a timeout raises, so it never passes uncounted.
            if self._rule.strict or turn.is_set() or await turn.wait(QUEUED_S_MAX):
                await self._send(cache, batch, own_cost)
            else:
                self._finish(batch, self._rule.limit)
                warn("a hit was refused, since the cluster cannot count so many hits in time")
        finally:
            self._queue.leave(turn)

    async def _send(self, cache: Cache, batch: _Batch, own_cost: int) -> None:
        driver, timeout_s = cache._driver, self._rule.timeout_s  # noqa: SLF001 - same package
        if (previous := self._sending) is not None:
            await previous.wait(timeout_s * QUEUED_SHARE)
            timeout_s *= 1 - QUEUED_SHARE
        with self._lock:
            self._open, self._sending = None, batch.done
        count = partial(self._count, cache, batch, timeout_s)
        if batch.cost == own_cost:
            await count()
        else:  # shielded from cancellation, or the other hits would be counted twice
            await driver.finish(count, timeout_s + STALL_S)

    def _finish(self, batch: _Batch, start: int | ClusterError | None = None) -> None:
        with self._lock:
            if self._open is batch:
                self._open = None
            if self._sending is batch.done:
                self._sending = None
            if not batch.done.is_set():
                self.pending -= batch.cost
                batch.start = start
                batch.done.set()

    async def _count(self, cache: Cache, batch: _Batch, timeout_s: float) -> None:
        driver = cache._driver  # noqa: SLF001 - same package
        deadline = driver.deadline(timeout_s)
        earlier = self._take_unsent(driver.now())
        try:
            record = await self._increment(cache, earlier + batch.cost, timeout_s)
        except ClusterError as error:
            if self._rule.strict or not isinstance(error, PASSING):
                self._finish(batch, error)
            else:
                self._queue.record(has_failed=True)
                is_outage = driver.core.all_away or isinstance(error, Unavailable)
                unsent = earlier + batch.cost if error.effect is Effect.NONE else 0
                self._count_locally(batch, driver.now(), unsent, is_outage=is_outage)
                warn("a hit was not counted in the cluster, only in this process", error)
            return
        self._queue.record(has_failed=False)
        total = amount_of(record)
        if total + self._unsent + self._in_doubt > self._rule.limit:
            # A refused hit's wait is computed from the cluster's clock.
            await check_time(driver, deadline)
        with self._lock:
            # Increments that have timed out may have been applied after all.
            applied = max(earlier, total - batch.cost - self._counted)
            self._in_doubt = max(0, self._in_doubt - applied)
            self._counted = total
            self.ends_at = driver.now() + expiry_of(record) / MS_PER_S - cluster_time_s(driver)
            self._finish(batch, total - batch.cost + self._unsent + self._in_doubt)

    def _take_unsent(self, now: float) -> int:
        """Return the cost of this window's earlier hits, which the next increment is to add."""
        with self._lock:
            if now >= self.ends_at:
                self._unsent = self._in_doubt = 0
            earlier, self._unsent = min(self._unsent, self._rule.limit), 0  # more changes nothing
            self._in_doubt += earlier
            return earlier

    async def _increment(self, cache: Cache, amount: int, timeout_s: float) -> bytes:
        """Increment the counter, retrying on overload. Return its record, with sum and expiry."""
        driver = cache._driver  # noqa: SLF001 - same package
        deadline, delays = driver.deadline(timeout_s), AttemptDelays(driver.rng)
        body, left_s = body_of_amount(amount), self.ends_at - driver.now()
        # A window that began during an outage must not begin again.
        ttl = left_s if self._in_doubt and left_s > 0 else self._rule.per_s
        while True:
            try:
                _, record = await cache._decide(  # noqa: SLF001 - same package
                    self._key, AtomicKind.INCREMENT, body=body, ttl=ttl, timeout=timeout_s
                )
            except Overloaded as error:
                delay_s = delays.after(error)
                timeout_s = deadline - driver.now() - delay_s
                if timeout_s <= 0:
                    raise
                await driver.sleep(delay_s)
            else:
                assert record is not None, "an increment returns its record"
                return record

    def _count_locally(self, batch: _Batch, now: float, unsent: int, *, is_outage: bool) -> None:
        """Count a failed batch. `unsent` is the increment's amount if it had no effect, or 0."""
        with self._lock:
            if now >= self.ends_at:
                self._counted = self._unsent = self._in_doubt = 0
                self.ends_at = now + self._rule.per_s
            start = self._counted + self._unsent + self._in_doubt
            # The burst itself may have caused the failure, and may be hitting other processes too.
            if not is_outage and start + self.pending > self._rule.limit:
                start = self._rule.limit
            self._in_doubt += batch.cost
            unsent = min(unsent, self._in_doubt)  # the earlier hits may be from a past window
            self._unsent, self._in_doubt = self._unsent + unsent, self._in_doubt - unsent
            self._finish(batch, start)


class _Counters:
    """The counters of one client, least recently used first."""

    def __init__(self) -> None:
        self._lock: Final = threading.RLock()
        self._counters: Final[OrderedDict[tuple[bytes, Rule], HitCounter]] = OrderedDict()
        self._queue: Final = HitQueue()

    def get(self, key: bytes, rule: Rule) -> HitCounter:
        counters = self._counters
        with self._lock:
            counter = counters.pop((key, rule), None) or HitCounter(key, rule, self._queue)
            while len(counters) >= COUNTERS_MAX and not next(iter(counters.values())).pending:
                counters.popitem(last=False)
            counters[key, rule] = counter
        return counter


_by_client: Final[WeakKeyDictionary[Cache, _Counters]] = WeakKeyDictionary()


def counter_of(cache: Cache, key: bytes, rule: Rule) -> HitCounter:
    """Return a counter. The client owns it, as a `RateLimit` may live for only one request."""
    counters = _by_client.get(cache) or _by_client.setdefault(cache, _Counters())
    return counters.get(key, rule)
