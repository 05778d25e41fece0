"""The client as the caches of Django and Flask use it, whose callers often get no errors.

So a failed write or delete must leave no old value behind. Otherwise a user who has logged out
would be logged in again, or a session without its last change would be served until it expires. If
nodes answer, the old value is deleted at once; if not, a thread deletes it as soon as they do. A
value that was written since is not deleted.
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
from cluster.client.blocking import Cache, Consistency, Entry
from cluster.client.drivers import host
from cluster.client.drivers.background import result_of
from cluster.client.drivers.on_threads import ThreadsDriver
from cluster.client.drivers.time_check import check_time
from cluster.client.machine.node_time import AGREE_MS
from cluster.client.methods.calls import Calls, cluster_time_s
from cluster.client.methods.error_log import warn
from cluster.client.methods.loading.misses import Miss, begin_miss
from cluster.client.methods.retry_pauses import PASSING
from cluster.client.values import Duration, seconds_of
from cluster.core.storage.record import FIXED_LEASE_PREFIX, has_value
from cluster.core.types import MS_PER_S
from cluster.errors import BatchError, ClusterError, ConfigError, Effect, InvalidValue, NodeFailed

OLD_VALUES_MAX: Final = 10_000
"""Most old values that are remembered; beyond that the oldest is forgotten."""

KEPT_S: Final = 3600.0
"""Seconds for which an old value is remembered while no node answers."""

PAUSE_S: Final = 0.5
"""Seconds between two attempts to delete old values."""

LEFT_MIN_S: Final = 0.001
"""The timeout of a step whose call has no time left; clients refuse 0."""

OWN_S: Final = 0.5
"""Seconds by which a value's stamp may be older than an unanswered write and still be from that
write, since the clocks of nodes differ.
"""

APART_S: Final = 0.05
"""Seconds by which a value's stamp may be newer than a delete although it was written before, for
the same reason.
"""


def is_lock(stored: Any) -> bool:
    """Whether a stored value is that of a Django lock."""
    return type(stored) is bytes and stored.startswith(FIXED_LEASE_PREFIX)


def loaded(objects: Objects, stored: Any, default: Any) -> Any:
    """Return the object for a stored value; the default if this program cannot read it.

    This happens for instance after a new release of the program that no longer has the object's
    class.
    """
    if is_lock(stored):
        warn("a key that holds a lock was read, and counts as missing: give the lock its own name")
        return default
    try:
        return objects.loaded(stored)
    except Exception as error:
        if is_of_signal_handler(error):
            raise
        kind = type(error).__name__  # its text may hold a part of the value
        warn(f"a stored object cannot be read, and counts as missing ({kind})")
        return default


@contextmanager
def abandoned_on_error(miss: Miss) -> Iterator[None]:
    """End the claim of a key if the block that computes its value fails."""
    try:
        yield
    except Exception:
        result_of(miss.abandon())
        raise


class FrameworkStore:
    """Reads, writes and deletes for the caches of frameworks; errors are raised.

    Args:
        client: the client to use; any number of threads may share it, and it may be connected
            before a fork. Or the error of all calls, until `use` brings a client.
        timeout: for all steps of a call together.
    """

    def __init__(self, client: Cache | ClusterError, timeout: Duration) -> None:
        self._client = client
        self._timeout_s: Final = seconds_of(timeout)
        self._begun_at: Final = ContextVar[float]("begun_at")
        self._is_joined: Final = ContextVar("is_joined", default=False)
        self._process = 0
        """The process that has noted old values."""
        self._old: dict[str, float] = {}
        """Keys that may hold an old value, with the time of the failed write or delete on the
        client's clock.
        """
        self._is_removing = threading.Lock()
        """Held by the thread that deletes old values."""

    @property
    def client(self) -> Cache:
        """The client; raises why there is none."""
        if isinstance(client := self._client, ClusterError):
            raise copy.copy(client)  # else its traceback would grow with each call
        return client

    def use(self, client: Cache | ClusterError) -> None:
        """Replace the client, or the reason why there is none."""
        self._client = client
        self._start_removing()

    def begin_call(self) -> None:
        """Let the timeout of this thread's next steps begin."""
        if not self._is_joined.get():
            self._begun_at.set(host.now())

    @contextmanager
    def within(self, left_s: float) -> Iterator[None]:
        """Give all calls of a block this time together."""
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
        """Return the stored value of a key; the default if it has none or it cannot be decoded.

        With `is_deciding` the read belongs to a write, so it uses `deciding_entry`.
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
        """Return the stored values of those keys whose value exists and can be decoded."""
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
        """Read a key on which a write depends: from the nodes, not from the near cache."""
        return self.client.get_entry(key, consistency=self._deciding_level, timeout=timeout_s)

    @property
    def _deciding_level(self) -> Consistency:
        """The level of reads that belong to a write: the higher one of reads and writes."""
        calls = self._calls
        return max(calls._consistency, calls._read_consistency)  # noqa: SLF001 - of this package

    # ---------------------------------------------------------------- writing

    def set(self, key: str, stored: Any, ttl: float | None) -> None:
        """Store a value."""
        with self._removing_old_if_it_fails([key], -OWN_S):
            self.client.set(key, stored, ttl, timeout=self.left_s)

    def set_many(self, items: Mapping[str, Any], ttl: float | None) -> None:
        """Store several values in one batch."""
        with self._removing_old_if_it_fails(items, -OWN_S):
            self.client.set_many(items, ttl, timeout=self.left_s)

    def delete(self, key: str) -> bool:
        """Delete a key; returns whether it existed or may have existed."""
        with self._removing_old_if_it_fails([key], APART_S):
            try:
                was_there = self.deciding_entry(key, self.left_s / 2) is not None
            except ClusterError:
                was_there = True
            self.client.delete(key, timeout=self.left_s)
        return was_there

    def delete_many(self, keys: Iterable[str]) -> None:
        """Delete several keys in one batch."""
        keys = list(keys)
        with self._removing_old_if_it_fails(keys, APART_S):
            self.client.delete_many(keys, timeout=self.left_s)

    # ---------------------------------------------------------------- loading

    @property
    def _calls(self) -> Calls:
        return self.client._session  # noqa: SLF001 - of this package

    def begin_miss(self, key: str) -> Miss:
        """Note the state of a key whose value is about to be computed."""
        return result_of(begin_miss(self._calls, key, self.left_s))

    def value_in(self, miss: Miss, default: Any) -> Any:
        """Return the value that a key had after all, or the default as `get` does."""
        if not has_value(miss.record):
            return default
        try:
            return self._calls._values.decode(miss.record)  # noqa: SLF001 - as above
        except InvalidValue:
            return default

    def fill(self, miss: Miss, stored: Any, ttl: float | None) -> bool:
        """Store a value if its key is unchanged since the miss; returns whether it was."""
        with abandoned_on_error(miss):
            body = self._calls._encode_value(stored)  # noqa: SLF001 - as above
        return result_of(miss.store(body, ttl, self.left_s))

    # ---------------------------------------------------------------- old values

    @contextmanager
    def _removing_old_if_it_fails(self, keys: Iterable[str], margin_s: float) -> Iterator[None]:
        """Run a block that writes or deletes keys; if it fails, have their old values deleted.

        Args:
            keys: the keys that the block writes or deletes.
            margin_s: values written up to this many seconds after the block began count as old; a
                negative number means before it began.
        """
        begun_at = host.now()
        try:
            yield
        except ClusterError as error:
            failed = error.errors if isinstance(error, BatchError) else dict.fromkeys(keys, error)
            self._remember_old(failed, begun_at + margin_s)
            error.after(Effect.UNKNOWN)  # the old values are deleted, now or later
            raise
        self._forget(keys, begun_at + APART_S)

    def _forget(self, keys: Iterable[str], until: float) -> None:
        """Forget old values of these keys, as far as they were noted for a time up to `until`.

        Old values that were noted for a later time may still exist, or may even have just been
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
            at: values written until this time, on the client's clock, count as old.
        """
        if self._process != os.getpid():  # after a fork: the parent removes its own old values
            self._process, self._old, self._is_removing = os.getpid(), {}, threading.Lock()
        self._old |= dict.fromkeys(failed, at)
        refused = [key for key, error in failed.items() if not isinstance(error, PASSING)]
        if refused:  # nodes answer, but refuse the values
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
        """Delete old values as soon as nodes answer; runs in a thread of the client."""
        start = 0
        while self._old and not driver.is_closed:
            await driver.sleep(PAUSE_S)
            old = list(self._old.items())
            start %= len(old) or 1
            for key, at in (*old[start:], *old[:start]):
                if driver.now() > at + KEPT_S:
                    self._give_up(key)
                elif not self._try_to_remove(key):
                    start += 1  # the owners of the next key may answer
                    break
        self._is_removing.release()
        if not driver.is_closed:  # another old value may have been noted just now
            self._start_removing()

    def _try_to_remove(self, key: str) -> bool:
        """Delete a key's old value; returns whether that succeeded, or can never succeed."""
        self._begun_at.set(host.now())
        try:
            self._remove_old(key)
        except (*PASSING, ConfigError, NodeFailed):
            return False
        except ClusterError:  # such as Forbidden
            self._give_up(key)
        return True

    def _remove_old(self, key: str) -> None:
        """Delete the value that a key had when a write or delete failed, but no newer one.

        A stamp that is ahead of the time, as after clocks were set back, does not show when its
        value was written. That value goes, too: a miss is better than an outdated hit.
        """
        at = self._old.get(key)
        if at is None:
            return
        client, driver = self.client, self.client._driver  # noqa: SLF001 - as above
        try:
            entry = self.deciding_entry(key, self.left_s)
        except InvalidValue:
            client.delete(key, timeout=self.left_s)
        else:
            result_of(check_time(driver))
            now_s = cluster_time_s(driver)
            failed_s = now_s - (driver.now() - at)
            latest_s = now_s + AGREE_MS / MS_PER_S
            if entry and not failed_s <= entry.stamp.wall_ms / MS_PER_S <= latest_s:
                client.delete(key, expected=entry.stamp, timeout=self.left_s)
        self._old.pop(key, None)

    def _give_up(self, key: str) -> None:
        if self._old.pop(key, None) is not None:
            warn("a stale value may remain in the cache because a write or delete failed")
