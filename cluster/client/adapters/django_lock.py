"""The Django backend's lock, which behaves like the redis-py lock that django-redis returns.

The lock is a cache key that holds a random token. It is added only if absent, and extended or
deleted only if it still has that token. So a holder whose lock has expired cannot release the lock
of its successor. Unlike a `Lease`, it is never renewed: programs rely on its expiry.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from math import inf
from types import SimpleNamespace
from typing import Any, Self

import attrs

from cluster.client.adapters.runtimes import run_with
from cluster.client.blocking import Cache
from cluster.client.drivers.background import result_of
from cluster.client.methods.error_log import warn
from cluster.client.methods.lease import RELEASE_S_MAX
from cluster.client.methods.retry_pauses import PAUSE_MAX_S
from cluster.client.near.fresh_reads import FreshReads
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.record import LEASE_OWNER_BITS, body_of, lease_body
from cluster.errors import ClusterError, Effect

# ruff: noqa: SLF001 - the client's driver and session belong to this package

try:  # existing `except LockError` clauses must keep working
    from redis.exceptions import LockError, LockNotOwnedError
except ImportError:
    LockError = LockNotOwnedError = ValueError  # type: ignore[assignment,misc]  # their base class


@attrs.frozen
class _Hold:
    """One acquisition of a lock."""

    token: bytes
    reads: FreshReads


@attrs.define(eq=False)
class DjangoLock:
    """A reusable, non-reentrant lock; see `cluster.client.django.Cache.lock`."""

    _client: Callable[[], Cache]
    name: str
    timeout: float | None
    sleep: float
    blocking: bool
    blocking_timeout: float | None
    thread_local: bool
    _local: Any = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._local = threading.local() if self.thread_local else SimpleNamespace()

    def __enter__(self) -> Self:
        if not self.acquire():
            raise LockError("the lock is held by another caller")
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def acquire(
        self,
        *,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
    ) -> bool:
        """Return whether the lock was acquired. The arguments override those of the lock."""
        client = self._client()
        driver = client._driver
        sleep = self.sleep if sleep is None else sleep
        blocking = self.blocking if blocking is None else blocking
        wait_s = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        deadline = inf if wait_s is None else driver.now() + wait_s
        token = lease_body(driver.rng.getrandbits(LEASE_OWNER_BITS))
        try:
            while not self._write(AtomicKind.ADD, body=token, ttl=self.timeout or None):
                if not blocking or driver.now() + sleep > deadline:
                    return False
                result_of(driver.new_event().wait(sleep))
        except ClusterError as error:
            if error.effect is not Effect.NONE:
                driver.start_soon(self._release_later, client, token)
            raise
        self._local.hold = hold = _Hold(token, FreshReads())
        hold.reads.__enter__()
        return True

    def release(self) -> None:
        """Release the lock; raises `LockNotOwnedError` if it has expired or was deleted."""
        hold = self._hold()
        self._local.hold = None
        hold.reads.__exit__()
        try:
            was_owned = self._write(AtomicKind.DELETE, condition=hold.token)
        except ClusterError:
            self._client()._driver.start_soon(self._release_later, self._client(), hold.token)
            raise
        if not was_owned:
            raise LockNotOwnedError("the lock expired or was deleted before its release")

    def extend(self, additional_time: float, replace_ttl: bool = False) -> bool:
        """Add seconds to the lock's TTL, or replace it; raises like `release`."""
        hold = self._hold()
        if not self.timeout:
            raise LockError("a lock without a timeout cannot be extended")
        ttl = additional_time
        if not replace_ttl:
            left_s = self._client().ttl(self.name, consistency="LINEARIZABLE")
            ttl += 0 if left_s is None or left_s == inf else left_s
        if not self._write(AtomicKind.REPLACE, body=hold.token, condition=hold.token, ttl=ttl):
            raise LockNotOwnedError("the lock expired or was deleted before it was extended")
        return True

    def reacquire(self) -> bool:
        """Reset the lock's TTL to its `timeout`."""
        return self.extend(self.timeout or 0, replace_ttl=True)

    def locked(self) -> bool:
        """Whether any caller holds the lock."""
        return self._client().exists(self.name, consistency="QUORUM")

    def owned(self) -> bool:
        """Whether this caller holds the lock."""
        hold = getattr(self._local, "hold", None)
        record = run_with(self._client(), lambda cache: cache._read_value(self.name, None))
        return hold is not None and record is not None and body_of(record) == hold.token

    def _hold(self) -> _Hold:
        hold: _Hold | None = getattr(self._local, "hold", None)
        if hold is None:
            raise LockError("this caller has not acquired the lock")
        return hold

    def _write(self, kind: AtomicKind, **arguments: Any) -> bool:
        stamp, _ = run_with(self._client(), lambda it: it._decide(self.name, kind, **arguments))
        return bool(stamp)

    async def _release_later(self, client: Cache, token: bytes) -> None:
        """Delete a lock that a failed request may have left, which might never expire."""
        driver, session = client._driver, client._session
        await driver.sleep(session._timeout_s)  # until then, that request can still take effect
        deadline = driver.now() + RELEASE_S_MAX
        while driver.now() < deadline and not driver.is_closed:
            with suppress(ClusterError):
                await session._decide(self.name, AtomicKind.DELETE, condition=token)
                return
            await driver.sleep(PAUSE_MAX_S)
        warn("a lock could not be released, and may remain until it expires or is deleted")
