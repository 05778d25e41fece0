"""The Django backend's lock: the interface of redis-py's `Lock`, on top of a `FixedLease`."""

import os
import threading
from collections.abc import Callable
from math import inf
from typing import Literal, Self, TypeAlias

import attrs

from cluster.client.blocking import Cache
from cluster.client.drivers.background import result_of
from cluster.client.methods.cache import LOCK_TTL_S
from cluster.client.methods.error_log import warn
from cluster.client.methods.fixed_lease import FixedLease
from cluster.client.near.fresh_reads import FreshReads
from cluster.client.values import encode_key, seconds_of, ttl_to_ms
from cluster.errors import InvalidValue

# ruff: noqa: SLF001 - the client's driver and session belong to this package

try:  # existing `except LockError` clauses must keep working
    from redis.exceptions import LockError, LockNotOwnedError
except ImportError:
    LockError = LockNotOwnedError = ValueError  # type: ignore[assignment,misc]  # their base class

Token: TypeAlias = bytes | str | float


@attrs.frozen
class _Hold:
    """An acquisition that was made through this lock object."""

    token: bytes
    lease: FixedLease
    reads: FreshReads

    def end(self) -> None:
        """Stop the work that this process does for the holder."""
        self.lease.stop_renewing()
        self.reads.__exit__()


class _Local:
    """The state of a lock object. Programs may set `token` to take over another holder's lock."""

    token: Token | None = None
    hold: _Hold | None = None
    entered_by: int | None = None
    """The id of the process that last entered the lock's `with` block."""


class _ThreadLocal(_Local, threading.local):
    """Per-thread lock state."""


@attrs.define(eq=False, slots=False)
class DjangoLock:
    """A reusable, non-reentrant lock; see `cluster.client.django.Cache.lock`."""

    _client: Callable[[], Cache]
    name: str
    timeout: float | None
    sleep: float
    blocking: bool
    blocking_timeout: float | None
    thread_local: bool
    raise_on_release_error: bool = True
    local: _Local = attrs.field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self.local = _ThreadLocal() if self.thread_local else _Local()

    def __enter__(self) -> Self:
        if not self.acquire():
            raise self._error(LockError, "the lock is held by another caller")
        self.local.entered_by = os.getpid()
        return self

    def __exit__(self, *_: object) -> None:
        hold = self.local.hold
        try:
            if self.local.entered_by in (None, os.getpid()):  # a forked child releases nothing
                self.release()
        except LockError:
            if self.raise_on_release_error:
                raise
            warn("a lock was no longer held at the end of its block")
        finally:
            if hold is not None:  # even if the block has replaced `local.token`
                hold.end()

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: Token | None = None,
    ) -> bool:
        """Acquire the lock, and return whether that succeeded.

        `sleep`, `blocking` and `blocking_timeout` override the lock's settings. Any process that
        knows the `token` can release or extend the lock, so a lock with a `token` outlives this
        process. With neither a `token` nor a `timeout`, it is renewed until this process ends.
        """
        blocking = self.blocking if blocking is None else blocking
        wait_s = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        wait_s = inf if wait_s is None else seconds_of(wait_s)
        sleep_s = seconds_of(self.sleep if sleep is None else sleep)
        is_renewed = token is None and not self.timeout
        if token is None:
            token = self._client()._driver.rng.randbytes(16).hex()
        token = _encoded(token)
        if not self._take(token, wait_s if blocking else 0, sleep_s, is_renewed=is_renewed):
            return False
        self.local.token = token
        return True

    def do_acquire(self, token: Token) -> bool:
        """Try once to acquire the lock, without setting `local.token`."""
        return self._take(_encoded(token), wait_s=0, sleep_s=0, is_renewed=False)

    def release(self) -> None:
        """Release the lock, or raise `LockNotOwnedError` if it has expired or was deleted."""
        token = self._token()
        was_owned = self._release(_encoded(token))
        if self.local.token is token:  # without `thread_local`, another thread may hold it now
            self.local.token = None
        self._check(was_owned)

    def do_release(self, expected_token: Token) -> None:
        """Release the lock if it is held with this token, or raise like `release`."""
        self._check(self._release(_encoded(expected_token)))

    def extend(self, additional_time: float, replace_ttl: bool = False) -> Literal[True]:
        """Add seconds to the lock's TTL, or replace it. Errors are the same as for `release`."""
        self._timeout_to_extend()
        return self.do_extend(additional_time, replace_ttl)

    def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        """Like `extend`, but without checking this object's `timeout`."""
        lease, seconds = self._find(_encoded(self._token())), seconds_of(additional_time)
        self._check(
            lease is not None and result_of(lease.extend(seconds, is_added=not replace_ttl))
        )
        return True

    def reacquire(self) -> Literal[True]:
        """Reset the lock's TTL to its `timeout`, even if it was acquired without one."""
        seconds, lease = self._timeout_to_extend(), self._find(_encoded(self._token()))
        self._check(lease is not None and result_of(lease.reset(seconds)))
        return True

    do_reacquire = reacquire

    def locked(self) -> bool:
        """Whether any caller holds the lock."""
        return (
            result_of(FixedLease.read(self._client()._session, encode_key(self.name))) is not None
        )

    def owned(self) -> bool:
        """Whether the lock is held with this caller's token."""
        token = self.local.token
        return token is not None and self._find(_encoded(token)) is not None

    def _timeout_to_extend(self) -> float:
        """Return `timeout` in seconds. Raise if there is none, or if this caller has no token."""
        self._token()
        if not self.timeout:
            raise self._error(LockError, "a lock without a timeout cannot be extended")
        return seconds_of(self.timeout)

    def _take(self, token: bytes, wait_s: float, sleep_s: float, *, is_renewed: bool) -> bool:
        ttl_s = seconds_of(self.timeout) if self.timeout else LOCK_TTL_S if is_renewed else inf
        ttl_to_ms(self.timeout or None, "a lock's timeout")
        lease = FixedLease.new(self._client()._session, encode_key(self.name), token, ttl_s)
        if not result_of(lease.acquire(wait_s, sleep_s, is_renewed=is_renewed)):
            return False
        self.local.hold = hold = _Hold(token, lease, FreshReads())
        hold.reads.__enter__()
        return True

    def _release(self, token: bytes) -> bool:
        hold, own = self.local.hold, None
        if hold is not None and hold.token == token:
            hold.reads.__exit__()
            if hold.lease.calls is self._client()._session:  # otherwise this process was forked
                own = hold.lease
        try:
            # The lock may have changed hands, and another process may hold it with this token.
            is_abandoned = own is not None and own.is_abandoned
            lease = own if is_abandoned else self._find(token, to_release=True)
            was_owned = lease is not None and result_of(lease.release())
        except BaseException:
            if own is not None:
                own.release_soon()
            raise
        if own is not None:
            own.stop_renewing()
            if self.local.hold is hold:
                self.local.hold = None
        return was_owned

    def _find(self, token: bytes, *, to_release: bool = False) -> FixedLease | None:
        calls, key = self._client()._session, encode_key(self.name)
        return result_of(FixedLease.find(calls, key, token, to_release=to_release))

    def _token(self) -> Token:
        if (token := self.local.token) is None:
            raise self._error(LockError, "this caller has not acquired the lock")
        return token

    def _check(self, is_owned: bool) -> None:
        if not is_owned:
            text = (
                "the lock is not held with this token: it has expired, or was released or deleted. "
                "If it must outlive its process or an outage, give it a `timeout`"
            )
            raise self._error(LockNotOwnedError, text)

    def _error(self, kind: type[Exception], text: str) -> Exception:
        error = kind(text)
        vars(error)["lock_name"] = self.name  # older releases of redis-py lack the argument
        return error


def _encoded(token: Token) -> bytes:
    """Encode a token as redis-py does."""
    if isinstance(token, bytes | bytearray | memoryview):
        return bytes(token)
    if isinstance(token, str):
        return token.encode()
    if type(token) not in (int, float):
        raise InvalidValue(f"a lock's token must be a string, bytes or a number, not {token!r:.80}")
    return repr(token).encode()
