"""The storage layer of the Django and Flask backends, whose callers often never see errors.

A failed write or delete must therefore not leave the old value behind. Otherwise a user who has
logged out would be logged in again, or an outdated session would be served until it expires. If
the error is permanent, the old value is deleted at once. After a temporary error, a thread
deletes it as soon as the nodes answer.

That thread deletes cached data of any age, since a miss is always allowed. It keeps Django locks,
and state whose stamp is later than the failed call. A register's stamp can be `SUCCESSOR_MAX_MS`
older than its write, so state that was written that soon after the call may be deleted too.
"""

import copy
import os
import threading
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from math import inf
from typing import Any, Final

from cluster.client._interruption import is_of_signal_handler
from cluster.client.adapters.objects import Objects
from cluster.client.blocking import Cache, Consistency, Entry, Stamp
from cluster.client.drivers import host
from cluster.client.drivers.background import result_of
from cluster.client.drivers.on_threads import ThreadsDriver
from cluster.client.methods.calls import Calls, cluster_time_s
from cluster.client.methods.error_log import warn
from cluster.client.methods.loading.misses import Miss, begin_miss
from cluster.client.methods.retry_pauses import PASSING
from cluster.client.values import Duration, seconds_of
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.protection import is_state
from cluster.core.storage.record import FIXED_LEASE_PREFIX, has_value, stamp_of, value_of
from cluster.core.types import MS_PER_S
from cluster.errors import (
    BatchError,
    ClusterError,
    ConfigError,
    Effect,
    InvalidValue,
    NodeFailed,
    Unavailable,
)

OLD_VALUES_MAX: Final = 10_000
"""The maximum number of old values to track. Beyond that, the oldest is forgotten."""

KEPT_S: Final = 3600.0
"""Seconds for which an old value is remembered while no node answers."""

PAUSE_S: Final = 0.5
"""Seconds between two attempts to delete old values."""

LEFT_MIN_S: Final = 0.001
"""The timeout of a step when its call has no time left. Clients reject a timeout of 0."""

APART_S: Final = 0.05
"""Clock skew allowance: state written before a failed call may be stamped up to this much later."""


def is_lock(stored: Any) -> bool:
    """Return whether a stored value is a Django lock."""
    return type(stored) is bytes and stored.startswith(FIXED_LEASE_PREFIX)


def loaded(objects: Objects, stored: Any, default: Any) -> Any:
    """Deserialize a stored value, or return the default if this program cannot read it.

    That happens, for example, when a new version of the program no longer has the object's class.
    """
    if stored is default:
        return default
    if is_lock(stored):
        warn("a key that holds a lock was read, and counts as missing: give the lock its own name")
        return default
    if not objects.accepts(stored):
        warn("a value that was stored without the serializer counts as missing: store it again")
        return default
    try:
        return objects.loaded(stored)
    except Exception as error:
        if is_of_signal_handler(error):
            raise
        kind = type(error).__name__  # its message may contain part of the value
        warn(f"a stored object cannot be read, and counts as missing ({kind})")
        return default


@contextmanager
def abandoned_on_error(miss: Miss) -> Iterator[None]:
    """Delete a key's claim if the block that computes its value fails."""
    try:
        yield
    except Exception:
        result_of(miss.abandon())
        raise


class FrameworkStore:
    """Reads, writes and deletes for the framework backends. Errors are raised, not ignored.

    Args:
        client: the client, which threads may share and which may be connected before a fork.
            If it is an error, all calls raise it until `use` supplies a client.
        timeout: the total timeout for all steps of a call.
    """

    def __init__(self, client: Cache | ClusterError, timeout: Duration) -> None:
        self._client = client
        self._timeout_s: Final = seconds_of(timeout)
        self._begun_at: Final = ContextVar[float]("begun_at")
        self._is_joined: Final = ContextVar("is_joined", default=False)
        self._process = 0
        """The id of the process that `_old` belongs to."""
        self._old: dict[str, float] = {}
        """Maps keys that may hold an old value to the client time when the failed call began."""
        self._is_removing = threading.Lock()
        """Held by the thread that deletes old values."""

    @property
    def client(self) -> Cache:
        """The client. If there is none, this raises the reason."""
        if isinstance(client := self._client, ClusterError):
            raise copy.copy(client)  # a copy, or its traceback would grow with each call
        return client

    def use(self, client: Cache | ClusterError) -> None:
        """Set the client, or the error that calls raise while there is none."""
        self._client = client
        self._start_removing()

    def begin_call(self) -> None:
        """Start the timeout of a new call in this thread, unless it is inside `within`."""
        if not self._is_joined.get():
            self._begun_at.set(host.now())

    @contextmanager
    def within(self, left_s: float) -> Iterator[None]:
        """Make all calls in a block share one timeout of `left_s`."""
        self._begun_at.set(host.now() + left_s - self._timeout_s)
        before = self._is_joined.set(True)
        try:
            yield
        finally:
            self._is_joined.reset(before)

    @property
    def left_s(self) -> float:
        """The timeout for the next step of a call."""
        now = host.now()
        return max(LEFT_MIN_S, self._timeout_s - (now - self._begun_at.get(now)))

    # ---------------------------------------------------------------- reading

    def get(self, key: str, default: Any, *, is_deciding: bool = False) -> Any:
        """Return a key's stored value, or the default if it is missing or cannot be decoded.

        `is_deciding` means that a write depends on this read, so it uses `deciding_entry`.
        """
        if key in self._old:
            self._remove_old(key)
        try:
            if is_deciding:
                entry = self.deciding_entry(key, self.left_s)
                return default if entry is None else entry.value
            return self.client.get(key, default, timeout=self.left_s)
        except InvalidValue as error:
            warn("a stored value cannot be decoded, and counts as missing", error)
            return default

    def get_many(self, keys: Iterable[str]) -> dict[str, Any]:
        """Return the stored values, omitting those that are missing or cannot be decoded."""
        keys = list(keys)
        for key in sorted(self._noted(keys)):
            self._remove_old(key)
        try:
            return self.client.get_many(keys, timeout=self.left_s)
        except BatchError as error:
            others = [each for each in error.errors.values() if not isinstance(each, InvalidValue)]
            if others:
                raise
            warn("stored values cannot be decoded, and count as missing", error)
            return error.results

    def deciding_entry(self, key: str, timeout_s: float) -> Entry | None:
        """Read a key on which a write depends, bypassing the near cache."""
        return self.client.get_entry(key, consistency=self._deciding_level, timeout=timeout_s)

    def holds_state(self, key: str) -> bool:
        """Return whether a key has a value that is never evicted."""
        record = self._deciding_record(key, self.left_s, "get")
        return has_value(record) and is_state(record)

    def _deciding_record(self, key: str, timeout_s: float, name: str = "delete") -> bytes | None:
        return result_of(self._calls._read_record(key, self._deciding_level, timeout_s, name))  # noqa: SLF001 - of this package

    @property
    def _deciding_level(self) -> Consistency:
        """The level for reads that a write depends on: the higher of the read and write levels."""
        calls = self._calls
        return max(calls._consistency, calls._read_consistency)  # noqa: SLF001 - of this package

    # ---------------------------------------------------------------- writing

    def set(
        self, key: str, stored: Any, ttl: float | None, *, evictable: bool | None = None
    ) -> None:
        """Store a value. If that fails, the old value is deleted."""
        with self._removing_old_if_it_fails([key]):
            self.client.set(key, stored, ttl, timeout=self.left_s, evictable=evictable)

    def add(self, key: str, stored: Any, ttl: float | None, *, evictable: bool = False) -> bool:
        """Store a value if the key is absent, and return whether it was stored."""
        stamp = self.client.add(key, stored, ttl, timeout=self.left_s, evictable=evictable)
        return stamp is not None

    def set_many(self, items: Mapping[str, Any], ttl: float | None) -> None:
        """Store several values in one batch."""
        with self._removing_old_if_it_fails(items):
            self.client.set_many(items, ttl, timeout=self.left_s)

    def delete(self, key: str) -> bool:
        """Delete a key, and return whether this call removed its value.

        The atomic step is skipped for an absent key, because it makes later writes of the key more
        expensive. An ordinary delete then stops running loads from storing their results.
        """
        with self._removing_old_if_it_fails([key]):
            try:
                record = self._deciding_record(key, self.left_s / 2)
            except ClusterError:
                self.client.delete(key, timeout=self.left_s)  # a logout need not wait for a retry
                raise
            if has_value(record):
                return self._remove_value(key, Stamp(stamp_of(record)))
            self.client.delete(key, timeout=self.left_s)
        return False

    def _remove_value(self, key: str, seen: Stamp) -> bool:
        """Atomically delete a key's value, if it still has one. It was read with stamp `seen`."""
        try:
            step = self._calls._decide(key, AtomicKind.DELETE, timeout=self.left_s / 2)  # noqa: SLF001 - of this package
            stamp, _ = result_of(step)
        except PASSING as error:
            if error.effect is Effect.NONE and self._deciding_level is Consistency.ONE:
                self.client.delete(key, timeout=self.left_s)  # a logout needs no majority then
                raise Unavailable(
                    "delete: the value was deleted, but only a majority of the replicas can tell "
                    "which caller removed it; use delete_many if you do not need the result"
                ).after(Effect.PARTIAL) from error
            # Another node may answer. The condition spares a value that was written after the first
            # attempt took effect, and only success shows that this call removed one.
            if not (stamp := self.client.delete(key, expected=seen, timeout=self.left_s) or b""):
                raise
        if self._deciding_level is Consistency.ALL:  # the atomic step waits only for a majority
            self._deciding_record(key, self.left_s)
        return bool(stamp)

    def delete_many(self, keys: Iterable[str]) -> None:
        """Delete several keys in one batch."""
        keys = list(keys)
        with self._removing_old_if_it_fails(keys):
            self.client.delete_many(keys, timeout=self.left_s)

    # ---------------------------------------------------------------- loading

    @property
    def _calls(self) -> Calls:
        return self.client._session  # noqa: SLF001 - of this package

    def begin_miss(self, key: str) -> Miss:
        """Read or claim a key whose value is about to be computed."""
        return result_of(begin_miss(self._calls, key, self.left_s))

    def value_in(self, miss: Miss, default: Any) -> Any:
        """Return the value that `begin_miss` found, if any, or the default as `get` does."""
        if not has_value(miss.record):
            return default
        try:
            return self._calls._values.decode(miss.record)  # noqa: SLF001 - as above
        except InvalidValue:
            return default

    def fill(self, miss: Miss, stored: Any, ttl: float | None) -> bool:
        """Store a value if its key is unchanged since the miss. Return whether it was stored."""
        with abandoned_on_error(miss):
            body = self._calls._encode_value(stored)  # noqa: SLF001 - as above
        return result_of(miss.store(body, ttl, self.left_s))

    # ---------------------------------------------------------------- old values

    @contextmanager
    def _removing_old_if_it_fails(self, keys: Iterable[str]) -> Iterator[None]:
        """Run a block that writes or deletes keys. If it fails, delete their old values."""
        begun_at = host.now()
        try:
            yield
        except ClusterError as error:
            failed = error.errors if isinstance(error, BatchError) else dict.fromkeys(keys, error)
            self._remember_old(failed, begun_at)
            error.after(Effect.UNKNOWN)  # the old values are deleted, now or later
            raise
        self._forget(keys, begun_at)

    def _forget(self, keys: Iterable[str], until: float) -> None:
        """Stop tracking these keys, except those whose time in `_old` is later than `until`.

        Those belong to a later failure, whose old value may still exist or may just have been
        written.
        """
        for key in self._noted(keys):
            if self._old.get(key, inf) <= until:
                self._old.pop(key, None)

    def _noted(self, keys: Iterable[str]) -> AbstractSet[str]:
        return self._old.keys() & keys if self._old else set()

    def _remember_old(self, failed: Mapping[str, ClusterError], at: float) -> None:
        """Remember keys whose write or delete has failed, to delete their old values.

        Args:
            failed: the errors by key.
            at: when the failed call began, on the client's clock.
        """
        if self._process != os.getpid():  # after a fork: the parent removes its own old values
            self._process, self._old, self._is_removing = os.getpid(), {}, threading.Lock()
        self._old |= dict.fromkeys(failed, at)
        refused = [key for key, error in failed.items() if not isinstance(error, PASSING)]
        if refused:  # the nodes are up, but rejected the values
            with suppress(ClusterError):
                self.client.delete_many(refused, timeout=self.left_s)
                self._forget(refused, at)
        while len(self._old) > OLD_VALUES_MAX:
            self._give_up(next(iter(self._old)))
        self._start_removing()

    def _start_removing(self) -> None:
        if isinstance(client := self._client, ClusterError):
            return
        if self._old and self._is_removing.acquire(blocking=False):
            driver = client._driver  # noqa: SLF001 - its clock and its threads
            try:
                driver.start_soon(self._remove_all, driver)
            except RuntimeError:  # no more threads can be started: the next failure tries again
                self._is_removing.release()

    async def _remove_all(self, driver: ThreadsDriver) -> None:
        """Delete old values as soon as nodes answer. This runs in a background thread."""
        start = 0
        while self._old and not driver.is_closed:
            await driver.sleep(PAUSE_S)
            old = list(self._old.items())
            start %= len(old) or 1
            for key, at in (*old[start:], *old[:start]):
                if driver.now() > at + KEPT_S:
                    self._give_up(key)
                elif not self._try_to_remove(key):
                    start += 1  # start with the next key, whose owners may be reachable
                    break
        self._is_removing.release()
        if not driver.is_closed:  # another key may have been added just now
            self._start_removing()

    def _try_to_remove(self, key: str) -> bool:
        """Delete a key's old value. Return False if that should be retried later."""
        self._begun_at.set(host.now())
        try:
            self._remove_old(key)
        except (*PASSING, ConfigError, NodeFailed):
            return False
        except ClusterError:  # such as Forbidden
            self._give_up(key)
        return True

    def _remove_old(self, key: str) -> None:
        """Delete a key's value after a failed write or delete, unless it is a lock or new state."""
        at = self._old.get(key)
        if at is None:
            return
        level = self._deciding_level
        record = result_of(self._calls._read_to_delete(key, level, self.left_s, "delete"))  # noqa: SLF001 - of this package
        if has_value(record) and not is_lock(value_of(record)):
            stamp, driver = Stamp(stamp_of(record)), self.client._driver  # noqa: SLF001 - as above
            # The nodes' time is from their last answer, so a delay errs towards keeping state.
            failed_s = cluster_time_s(driver) - (driver.now() - at)
            if not is_state(record) or stamp.wall_ms / MS_PER_S <= failed_s + APART_S:
                self.client.delete(key, expected=stamp, timeout=self.left_s)
        self._forget([key], at)

    def _give_up(self, key: str) -> None:
        if self._old.pop(key, None) is not None:
            warn("a stale value may remain in the cache because a write or delete failed")
