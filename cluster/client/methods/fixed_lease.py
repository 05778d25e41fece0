"""A lease with the semantics of a redis-py lock: it is not renewed, and need not expire.

Invariant: while the client is open, an attempt that does not return True leaves no lasting lock.

Example: a caller wants a lock without an expiry. `Lease` adds it for five seconds, but the request
that removes this expiry gets no answer, and neither do its retries. The caller gets the error. A
background task then deletes the lock as soon as the nodes answer, however long that takes.

The value holds a random acquisition id and a digest of the caller's token. Any process that knows
the token can release or extend the lock. Tokens may be reused: a delayed request cannot affect a
later acquisition, because it is conditional on the acquisition id too.
"""

import hashlib
from collections.abc import Awaitable, Callable
from functools import partial
from math import inf
from typing import Final, Self, TypeVar

from cluster.client.drivers.time_check import check_time
from cluster.client.entry import Stamp
from cluster.client.methods.calls import Calls, cluster_time_s
from cluster.client.methods.error_log import warn
from cluster.client.methods.lease import Lease
from cluster.client.methods.retry_pauses import PASSING, PAUSE_MAX_S, Waiting
from cluster.client.values import ttl_to_ms
from cluster.core.storage import record as rec
from cluster.core.types import MS_PER_S
from cluster.errors import Unavailable

# ruff: noqa: SLF001 - the internals of `Calls` belong to this package

T = TypeVar("T")

ATTEMPTS: Final = 4
"""The minimum attempts per request if a node is reachable. The last one avoids a failed node."""

RETRY_S_MAX: Final = 30.0
"""The maximum time for which a caller that is waiting for the lock retries after errors."""

RELEASE_WAIT_S: Final = 10.0
"""Seconds for which a caller tries to release a lock, even while no node is reachable. The
background task alone is not enough, because the process may exit right afterwards.
"""

_DIGEST_BYTES: Final = 16
_HEAD: Final = bytes((rec.BYTES,)) + rec.FIXED_LEASE_PREFIX


class FixedLease(Lease):
    """One acquisition of a lock. Only the nodes decide when it has expired.

    Args:
        calls: runs its operations.
        key: the lock's key.
        ttl_s: seconds until it expires, or `inf` for no expiry.
        body: the lock's value.
    """

    def __init__(self, calls: Calls, key: bytes, ttl_s: float, body: bytes) -> None:
        super().__init__(calls._decide, calls._driver, key, ttl_s, calls._timeout_s, body)
        self.calls: Final = calls
        self._expiry_ms = rec.NO_EXPIRY
        """The expiry that `find` has read, or the one that `extend` is writing."""
        self._added_ms: int | None = None
        """What `extend` adds to the expiry of a newer record; None if it replaces the TTL."""

    @classmethod
    def new(cls, calls: Calls, key: bytes, token: bytes, ttl_s: float) -> Self:
        """Prepare an attempt to acquire a lock."""
        acquisition = calls._driver.rng.getrandbits(rec.LEASE_OWNER_BITS)
        return cls(calls, key, ttl_s, b"%b%016x:%b" % (_HEAD, acquisition, _digest(token)))

    @staticmethod
    async def read(calls: Calls, key: bytes) -> bytes | None:
        """Return a lock's record, whoever holds it, or None if it is free."""
        return await _retried(calls, partial(calls._read_value, key, None))

    @classmethod
    async def find(
        cls, calls: Calls, key: bytes, token: bytes, *, to_release: bool = False
    ) -> Self | None:
        """Return the lock if any process holds it with this token, and None otherwise."""
        retried = _persisted if to_release else _retried
        record = await retried(calls, partial(calls._read_value, key, None))
        body = b"" if record is None else rec.body_of(record)
        if record is None or not (body.startswith(_HEAD) and body.endswith(_digest(token))):
            return None
        lease = cls(calls, key, inf, body)
        lease._last_stamp, lease._expiry_ms = rec.stamp_of(record), rec.expiry_of(record)
        lease.token, lease._ends_at = Stamp(lease._last_stamp), inf
        return lease

    async def acquire(self, wait_s: float, sleep_s: float) -> bool:
        """Try to take the lock every `sleep_s` for up to `wait_s`. Return whether it is held.

        Raises:
            ClusterError: the nodes did not answer, even after retries.
        """
        deadline = self._driver.deadline(wait_s)
        try:
            while not await _retried(self.calls, self.try_take, deadline - self._now()):
                if not wait_s or self._now() + sleep_s > deadline:
                    return False
                await self._driver.new_event().wait(sleep_s)  # this ends when the client closes
        except BaseException:
            await self.leave()
            raise
        return True

    async def release(self) -> bool:
        """Delete the lock. Return False if it had already expired or been deleted.

        Raises:
            ClusterError: the nodes did not answer. A background task keeps trying.
        """
        try:
            if not self._is_released:
                await _persisted(self.calls, partial(self._delete, self._call_timeout_s))
        finally:
            self.release_soon()
        return not self.lost

    def release_soon(self) -> None:
        """Release the lock in the background, unless a release is finished or in progress."""
        if not (self._is_released or self._has_begun_release):
            self._may_be_released = True  # if the caller retries, the lock may already be gone
            self._release_later()

    @property
    def is_abandoned(self) -> bool:
        """Whether the release was left to a background task."""
        return self._has_begun_release

    async def extend(self, seconds: float, *, is_added: bool) -> bool:
        """Change the TTL of a `find` result, once. Return False if it is gone or has none."""
        if self._expiry_ms == rec.NO_EXPIRY:
            return False
        if is_added and seconds > 0:  # the client's estimate of the nodes' time may be wrong
            self._added_ms = ttl_to_ms(seconds)
            self._expire_at(self._expiry_ms + self._added_ms)
        elif is_added:
            await check_time(self._driver)
            seconds += self._expiry_ms / MS_PER_S - cluster_time_s(self._driver)
        return await self.reset(seconds)

    async def reset(self, seconds: float) -> bool:
        """Set the TTL of a `find` result, even if it has none. Return False if it is gone."""
        if seconds <= 0:  # as in redis-py
            return True
        self._ttl_s = seconds
        return await _retried(self.calls, self._try_extend)

    async def _try_extend(self) -> bool:
        if self._added_ms and self._may_be_renewed:
            self._added_ms = 0  # a newer record may be from the failed attempt: do not add twice
        return await self._renew()

    def _note_change(self, record: bytes) -> None:
        """Build on a concurrent extension, so that adding time never shortens the lock."""
        super()._note_change(record)
        if self._added_ms is not None:
            self._expire_at(max(self._expiry_ms, rec.expiry_of(record) + self._added_ms))

    def _expire_at(self, expiry_ms: int) -> None:
        self._expiry_ms = expiry_ms
        self._decide = partial(self.calls._decide, expiry_ms=expiry_ms)

    @property
    def _is_fresh(self) -> bool:
        return self._ends_at == inf

    def _end_of(self, asked_at: float) -> float:  # noqa: ARG002 - another process may extend it
        return inf

    def _release_deadline(self) -> float:
        # Without a stamp, the lease is unconfirmed and expires soon.
        return inf if self._last_stamp else super()._release_deadline()

    async def _delete_later(self) -> None:
        await super()._delete_later()
        if self._last_stamp and not self._is_released:
            warn("a lock could not be released, and may remain until it expires or is deleted")


def _digest(token: bytes) -> bytes:
    return hashlib.blake2b(token, digest_size=_DIGEST_BYTES).hexdigest().encode()


async def _retried(calls: Calls, step: Callable[[], Awaitable[T]], wait_s: float = 0.0) -> T:
    """Run a step that is safe to repeat, and retry it after temporary errors."""
    driver, attempts, waiting = calls._driver, 0, None
    until = driver.deadline(0.0) + wait_s
    while True:
        try:
            return await step()
        except PASSING as error:
            attempts += 1
            if attempts >= ATTEMPTS and driver.now() >= until:
                raise
            waiting = waiting or Waiting(driver, RETRY_S_MAX)
            await waiting.pause(error)


async def _persisted(calls: Calls, step: Callable[[], Awaitable[T]]) -> T:
    """Like `_retried`, but keep trying for `RELEASE_WAIT_S` even if no node is reachable."""
    driver = calls._driver
    until = driver.deadline(RELEASE_WAIT_S)
    while True:
        try:
            return await _retried(calls, step, until - driver.now())
        except Unavailable:
            if driver.is_closed or driver.now() >= until:
                raise
            await driver.sleep(PAUSE_MAX_S)
