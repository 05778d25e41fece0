"""A lease with the semantics of a redis-py lock. It need not expire, and is renewed on request.

Invariants: while the client is open, an attempt that does not return True leaves no lasting lock.
An extension that returns True has taken effect exactly once, and no renewal shortens it.

Example: a caller wants a lock without an expiry. `Lease` adds it for five seconds, but the request
that removes this expiry gets no answer, and neither do its retries. The caller gets the error. A
background task then deletes the lock as soon as the nodes answer, however long that takes.

The value holds a random acquisition id, the random id of the last extension, the holder's
signature (`lock_holder`), and a digest of the caller's token.
Any process that knows the token can release or extend the lock. Tokens may be
reused: a delayed request cannot affect a later acquisition, because it is conditional on the stamp
or the whole value. The extension id tells a caller whose request got no answer whether it took
effect.
"""

import hashlib
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final, Self

from cluster.client.drivers.time_check import check_time
from cluster.client.entry import Stamp
from cluster.client.machine.call_log import waiting_for
from cluster.client.machine.operation import KeepOperation
from cluster.client.methods.calls import Calls, cluster_time_s, one_call
from cluster.client.methods.error_log import warn
from cluster.client.methods.lease import RENEWAL_ANSWER_S, Lease
from cluster.client.methods.lock_holder import ACQUISITION_END, HEAD
from cluster.client.methods.retry_pauses import PASSING, PAUSE_MAX_S, Waiting
from cluster.client.values import TTL_S_MAX, encode_key, has_stamp, ttl_to_ms
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage import record as rec
from cluster.core.storage.clock import wall_ms_of
from cluster.core.types import MS_PER_S, Level
from cluster.errors import ClusterError, Contended, Effect, InvalidValue, Timeout, Unavailable

# ruff: noqa: SLF001 - the internals of `Calls` belong to this package


ATTEMPTS: Final = 4
"""The minimum attempts per request if a node is reachable. The last one avoids a failed node."""

RETRY_S_MAX: Final = 30.0
"""The maximum time for which a caller that is waiting for the lock retries after errors."""

RELEASE_WAIT_S: Final = 10.0
"""Seconds for which a caller tries to release a lock, even while no node is reachable. The
background task alone is not enough, because the process may exit right afterwards.
"""

_DIGEST_BYTES: Final = 16


class FixedLease(Lease):
    """One acquisition of a lock. Only the nodes decide when it has expired.

    Args:
        calls: runs its operations.
        key: the lock's key.
        ttl_s: seconds until it expires, or `inf` for no expiry.
        body: the lock's value.
    """

    def __init__(self, calls: Calls, key: bytes, ttl_s: float, body: bytes) -> None:
        super().__init__(self._keep_extension, calls._driver, key, ttl_s, calls._timeout_s, body)
        self.calls: Final = calls
        self._over: Final = calls._driver.new_event()
        self._expiry_ms = rec.NO_EXPIRY
        """The expiry of the last record that this client has read."""
        self._is_extended = False
        """Whether the lock may last longer than a renewal would make it."""
        self._kept: KeepLease | None = None

    @classmethod
    def new(cls, calls: Calls, key: bytes, token: bytes, ttl_s: float) -> Self:
        """Prepare an attempt to acquire a lock."""
        # The value has its final size from the start, so that a full node accepts extensions.
        fields = _new_id(calls), _new_id(calls), calls._driver.signature(), _digest(token)
        return cls(calls, key, ttl_s, HEAD + b":".join(fields))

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
        if record is None or not (body.startswith(HEAD) and body.endswith(_digest(token))):
            return None
        lease = cls(calls, key, inf, body)
        lease._last_stamp, lease._expiry_ms = rec.stamp_of(record), rec.expiry_of(record)
        lease.token, lease._ends_at = Stamp(lease._last_stamp), inf
        return lease

    async def acquire(self, wait_s: float, sleep_s: float, *, is_renewed: bool = False) -> bool:
        """Try to take the lock every `sleep_s` for up to `wait_s`. Return whether it is held.

        With `is_renewed`, a background task renews it until it is gone, or until `stop_renewing`.
        Nodes do so too while that task cannot run. They are asked first, because another thread may
        stall the process as soon as the lock is taken.

        Raises:
            ClusterError: the nodes did not answer, even after retries.
        """
        deadline = self._driver.deadline(wait_s)
        if is_renewed:
            key = encode_key(self.key, self.calls._prefix)
            self._kept = KeepLease(key, self._body[:ACQUISITION_END], ttl_to_ms(self._ttl_s))
        try:
            await self._tell_nodes(is_wanted=True)
            is_held = await _retried(self.calls, self.try_take, deadline - self._now())
            if not (is_held or (wait_s and await self._wait_until(deadline, sleep_s))):
                await self._tell_nodes(is_wanted=False)
                return False
            if is_renewed:
                self._driver.start_soon(self._keep_renewed)
        except BaseException:
            self.stop_renewing()
            try:
                await self.leave()
            finally:
                await self._tell_nodes(is_wanted=False)
            raise
        return True

    async def _wait_until(self, deadline: float, sleep_s: float) -> bool:
        """Keep trying to take the lock, as one call. The nodes learn of its timeout by that."""
        with suppress(Contended), one_call(self._driver, "lock"):
            while self._now() + sleep_s <= deadline:
                with waiting_for("contention"):
                    await self._driver.new_event().wait(sleep_s)  # this ends when the client closes
                await self._tell_nodes(is_wanted=True)
                if await _retried(self.calls, self.try_take, deadline - self._now()):
                    return True
            raise self.timeout_error()
        return False

    async def _keep_renewed(self) -> None:
        await self._renew_until(self._over, inf)
        await self._tell_nodes(is_wanted=False)

    async def _tell_nodes(self, *, is_wanted: bool) -> None:
        """Start or stop asking the nodes to keep the lock while this client is connected."""
        if self._kept is not None:
            until = self._now() + self._call_timeout_s
            with suppress(ClusterError):  # the client is closed, and with it its connections
                await self._driver.run(KeepOperation(Level.ONE, until, [], self._kept, is_wanted))

    def stop_renewing(self) -> None:
        """Let the lock expire, unless it is released first."""
        if not self.is_inherited:  # a thread of the parent may have held the event's lock
            self._over.set()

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
        self.stop_renewing()
        if not (self._is_released or self._has_begun_release):
            self._may_be_released = True  # if the caller retries, the lock may already be gone
            self._release_later()

    @property
    def is_abandoned(self) -> bool:
        """Whether the release was left to a background task."""
        return self._has_begun_release

    async def extend(self, seconds: float, *, is_added: bool) -> bool:
        """Change the TTL of a `find` result, once. Return False if it is gone or has none."""
        return self._expiry_ms != rec.NO_EXPIRY and await self.reset(seconds, is_added=is_added)

    async def reset(self, seconds: float, *, is_added: bool = False) -> bool:
        """Set the TTL of a `find` result, or add to it. Return False if it is gone.

        Raises:
            InvalidValue: the new TTL would exceed `TTL_S_MAX`.
            ClusterError: the nodes did not answer, or the outcome is unknown.
        """
        rest = self._body[ACQUISITION_END + 1 :].partition(b":")[2]
        body = b"%b:%b:%b" % (self._body[:ACQUISITION_END], _new_id(self.calls), rest)
        while True:
            if is_added and self._expiry_ms == rec.NO_EXPIRY:
                return False
            if seconds <= 0:
                await check_time(self._driver)
            left_s = self._expiry_ms / MS_PER_S - cluster_time_s(self._driver) if is_added else 0
            if seconds <= 0 and left_s + seconds <= 0:  # as in redis-py
                return True
            if not left_s + seconds <= TTL_S_MAX:
                raise InvalidValue(
                    f"cannot extend a lock by {seconds!r} s: its TTL must not exceed {TTL_S_MAX} s"
                )
            # Add to the stored expiry, because the estimate of the nodes' time may be wrong.
            added_ms = round(seconds * MS_PER_S)
            end = {"expiry_ms": self._expiry_ms + added_ms} if is_added else {"ttl": seconds}
            stamp, record = await _retried(self.calls, partial(self._try_extend, body, end))
            if stamp or record is None or not self._is_own(record):
                return bool(stamp)
            if rec.body_of(record) == body:  # an attempt succeeded without an answer
                return True
            if self._in_doubt and rec.body_of(record) != self._body:
                raise Timeout(
                    "the lock may or may not have been extended, because a request got no answer "
                    "and another caller has extended it since: check its TTL, or extend it again"
                )
            self._in_doubt = False  # the stamp that the attempts required is gone
            self._note_change(record)

    async def _try_extend(self, body: bytes, end: dict[str, Any]) -> tuple[bytes, bytes | None]:
        """Write an extension if the stamp is unchanged. This is safe to repeat."""
        condition = has_stamp(self._last_stamp)
        try:
            return await self.calls._decide(
                self.key, AtomicKind.REPLACE, body=body, condition=condition, **end
            )
        except ClusterError as error:
            self._in_doubt |= error.effect is not Effect.NONE
            if self._in_doubt:
                error.after(Effect.UNKNOWN)
            raise

    async def _renew(self, limit_s: float = inf) -> bool:
        if self.token is not None:
            await self._tell_nodes(is_wanted=True)  # an interrupt may have replaced the session
            limit_s = max(RENEWAL_ANSWER_S, 2 * self._latency_s)  # leave time to try other nodes
            if self._is_extended:
                # The write with this old stamp fails, and its answer carries the nodes' time.
                self._last_stamp = self.token
        return await super()._renew(limit_s)

    async def _keep_extension(
        self, key: bytes, kind: AtomicKind, **options: Any
    ) -> tuple[bytes, bytes | None]:
        """Run an operation of `Lease`, but never let a renewal shorten an extension."""
        if self._is_extended and kind is AtomicKind.REPLACE and options["ttl"]:
            await check_time(self._driver)
            renewed_ms = round((cluster_time_s(self._driver) + options["ttl"]) * MS_PER_S)
            options["expiry_ms"] = max(self._expiry_ms, renewed_ms)
        return await self.calls._decide(key, kind, **options)

    def _note_change(self, record: bytes) -> None:
        body, self._expiry_ms = rec.body_of(record), rec.expiry_of(record)
        # `touch` changes only the expiry.
        is_longer = (self._expiry_ms - wall_ms_of(record)) / MS_PER_S > self._ttl_s
        self._is_extended |= is_longer or body != self._body
        super()._note_change(record)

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


def _new_id(calls: Calls) -> bytes:
    return b"%016x" % calls._driver.rng.getrandbits(rec.LEASE_OWNER_BITS)


def _digest(token: bytes) -> bytes:
    return hashlib.blake2b(token, digest_size=_DIGEST_BYTES).hexdigest().encode()


async def _retried[T](calls: Calls, step: Callable[[], Awaitable[T]], wait_s: float = 0.0) -> T:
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


async def _persisted[T](calls: Calls, step: Callable[[], Awaitable[T]]) -> T:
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
