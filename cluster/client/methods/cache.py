"""The `Cache` class that programs use.

Its methods are grouped by subject in a chain of base classes: `calls` (shared code), `data` (get,
set, delete, touch, expire) and `atomic` (add, replace, incr, update, pop). This module adds the
methods that build on those: locks, loading, watching, listing and control requests.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import cached_property, partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, NoReturn, overload

import attrs

from cluster.client.entry import Consistency, Entry
from cluster.client.machine.operation import ControlOperation, ReadOperation
from cluster.client.machine.statistics import LoadStatistics, Statistics
from cluster.client.methods.atomic import AtomicCache
from cluster.client.methods.awaitables import must_be_awaited
from cluster.client.methods.calls import one_call, single
from cluster.client.methods.lease import Lease
from cluster.client.methods.loading.load_request import Loading
from cluster.client.methods.lock import Lock, LockBlock, hold
from cluster.client.methods.lock_line import LockLine, place_key
from cluster.client.methods.retry_pauses import Waiting
from cluster.client.values import (
    OMITTED,
    ConsistencyOrName,
    Duration,
    Key,
    check_timeout,
    chosen_ttl,
    encode_key,
    encode_prefix,
    purpose_for,
    seconds_of,
)
from cluster.core.messages.operations import Purpose
from cluster.core.storage.record import LOCK_SUFFIX
from cluster.core.types import KEY_BYTES_MAX
from cluster.errors import ClusterError

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver
    from cluster.client.methods.arguments import CacheSettings
    from cluster.client.methods.listing import KeyIterator
    from cluster.client.methods.loading.loads import Loads
    from cluster.client.near.near_cache import AnyNearCache


WATCH_EVERY_S: Final = 1.0
LOCK_TTL_S: Final = 10.0

WAIT_S: Final = 30.0
"""The default `timeout` for waiting for a lock or for another caller's loader.

It exceeds the default lease TTLs, so that a dead holder's lease expires in time.
"""

RELAY_PAUSE_S: Final = 0.2
"""Seconds between attempts to relay a control request to a member that is down."""


class Cache(AtomicCache):
    """A client created by `connect`, which any number of tasks can share.

    The `consistency` and `timeout` arguments override the defaults from `connect`. Atomic methods
    are always LINEARIZABLE. Durations are seconds or a `timedelta`. A call that stores a value and
    has a `timeout` also needs a `ttl`, which may be None.

    Every method can also raise `Unavailable` (nothing was done), `Timeout` (the outcome is
    unknown), `Overloaded`, `ClockSkew`, `Draining` and `InternalError`. A partially successful
    batch raises `BatchError` with results and errors by key.
    """

    def __init__(
        self, driver: "Driver", settings: "CacheSettings", near: "AnyNearCache | None"
    ) -> None:
        super().__init__(driver, settings, near)
        self._failed_watch_reads = 0
        self._load_statistics = LoadStatistics()

    @cached_property
    def _loads(self) -> "Loads":
        from cluster.client.methods.loading.loads import Loads  # noqa: PLC0415 - many programs do without

        made = Loads(self, self._load_statistics)
        first: Loads = vars(self).setdefault("_loads", made)  # several threads may get here
        return first

    def __reduce__(self) -> NoReturn:
        """Prevent pickling, for example as an argument for another process."""
        raise TypeError("a client cannot be sent to another process: connect in each process")

    def __contains__(self, key: Key) -> NoReturn:
        """Reject `key in cache`, because `in` cannot be awaited."""
        raise TypeError("`in` cannot be awaited: write `await cache.exists(key)`")

    # ---------------------------------------------------------------- locks, loading, watching

    def lock(
        self, name: Key, ttl: Duration = LOCK_TTL_S, *, timeout: Duration = WAIT_S
    ) -> LockBlock:
        """Return a cluster-wide lock for use in an `async with` block.

        The lock is renewed while the block runs, and expires after `ttl` if the process dies. If no
        node responds for `ttl`, or the lock's key is deleted, the block is cancelled and `LockLost`
        is raised.

        A paused process can resume after its lock has expired, so the protected resource should
        reject any `Lock.token` lower than the highest it has seen.

        The lock is not reentrant, and waiters acquire it roughly in arrival order. It is stored as
        `<name>:lock`, and the next waiter as `<name>:lock:next:lock`.

        Args:
            name: any key. A value stored under the same key is not affected.
            ttl: seconds until a dead holder's lock expires, at least 1.
            timeout: seconds to wait for the lock.

        Raises:
            Contended: other clients held the lock until the timeout.
            LockLost: the lock was lost before the block ended.
            InvalidKey: the name is not a valid key.
            InvalidValue: `ttl` or `timeout` is invalid.
        """
        key = encode_key(name) + LOCK_SUFFIX
        new_waiting = partial(Waiting, self._driver, check_timeout(timeout))
        place = place_key(key, KEY_BYTES_MAX - len(self._prefix))

        def new_block() -> AbstractAsyncContextManager[Lock]:
            lease = self._lease(key, seconds_of(ttl))
            line = LockLine(self._decide, self._read_value, self._driver, place)
            return hold(name, lease, line, new_waiting, self._driver)

        return LockBlock(new_block)

    @must_be_awaited
    async def get_or_load[T](
        self,
        key: Key,
        loader: Callable[[], Awaitable[T]],
        ttl: Duration | None = OMITTED,
        stale: Duration = 0.0,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - part of the interface
        strict: bool = False,
        evictable: bool | None = None,
    ) -> T:
        """Return a key's value, or call `loader` and store its result if the key is missing.

        One caller in the cluster loads while the others wait. Its result is stored only if the key
        was not written or deleted meanwhile, and if it would be read back unchanged. If the cluster
        is down, the caller still gets the loader's result.

        Args:
            key: `str` or `bytes`.
            loader: an async function without arguments. `timeout` does not limit it.
            ttl: seconds for which the value is fresh, or None for no expiry.
            stale: seconds after `ttl` during which the old value is served while it is refreshed in
                the background. The caller that triggers the refresh waits up to a second, then also
                gets the old value. Use the same `stale` for all callers of a key.
            timeout: seconds to wait for another caller's load (default: 30).
            strict: whether to raise cluster errors instead of falling back to the loader.
            evictable: as for `set`.

        Raises:
            Contended: other callers were still loading the value at the timeout.
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: `loader`, `ttl`, `stale` or `timeout` is invalid.
        """
        ttl = chosen_ttl(ttl, has_timeout=timeout is not None)
        wait_s = WAIT_S if timeout is None else check_timeout(timeout)
        purpose = purpose_for(evictable, Purpose.UNCHANGED)
        wanted = Loading(key, loader, ttl, stale, strict, wait_s, purpose=purpose)
        value: T = await self._loads.get(wanted)
        return value

    def _lease(self, key: bytes, ttl_s: float) -> Lease:
        encode_key(key, self._prefix)  # fail early if the key is too long
        return Lease(self._decide, self._driver, key, ttl_s, self._timeout_s, is_signed=True)

    def watch(
        self, key: Key, *, every: Duration = WATCH_EVERY_S, timeout: Duration | None = None
    ) -> AsyncIterator[Entry | None]:
        """Iterate over a key's current `Entry` and later ones, yielding None when it is absent.

        It can skip states but never goes backwards. It reads at QUORUM, waits through outages, and
        ends when the client closes. Use it from one task or thread at a time.

        Args:
            key: `str` or `bytes`.
            every: polling interval in seconds, in case no change is reported.
            timeout: seconds to wait for each new state, or None for no limit.

        Raises:
            Timeout: no new state arrived within `timeout`. The iterator remains usable.
            InvalidValue: a duration is invalid, or a value cannot be decoded.
        """
        from cluster.client.methods.error_log import warn  # noqa: PLC0415 - as below
        from cluster.client.methods.watching import KeyWatch  # noqa: PLC0415 - most programs do without

        async def read(deadline: float, known: bytes) -> ReadOperation:
            operation = self._read_operation([encoded], Consistency.QUORUM, None)
            operation.deadline = min(operation.deadline, deadline)
            operation.known = known
            await self._runner.run(operation, "watch")
            return operation

        def failed(error: ClusterError) -> None:
            self._failed_watch_reads += 1
            warn("watch: a read failed and will be retried", error)

        encoded = encode_key(key, self._prefix)
        every_s = check_timeout(every, "every")
        timeout_s = inf if timeout is None else check_timeout(timeout)
        return KeyWatch(
            self._driver, self._near, encoded, read, self._entry_of, failed, every_s, timeout_s
        )

    # ---------------------------------------------------------------- all keys with a prefix

    @overload
    def keys(
        self, prefix: str = "", *, match: Key = "*", timeout: Duration | None = None
    ) -> AsyncIterator[str]: ...

    @overload
    def keys(
        self, prefix: bytes, *, match: Key = "*", timeout: Duration | None = None
    ) -> AsyncIterator[bytes]: ...

    def keys(
        self, prefix: Key = "", *, match: Key = "*", timeout: Duration | None = None
    ) -> AsyncIterator[Key]:
        """Iterate over keys with `async for`, fetching one page at a time.

        Keys that exist throughout the listing are yielded exactly once, in arbitrary order.
        Previously deleted keys never appear, and concurrently changed keys may or may not.

        Args:
            prefix: a literal key prefix. A `str` that contains `*` is rejected. Pass `bytes` to
                receive keys as bytes.
            match: a Redis pattern for the whole key, with `*`, `?` (one byte), `[a-z]`, `[^a-z]`
                and backslash escapes. Shell spellings such as `[!a]` are rejected. An empty
                pattern matches no key.
            timeout: seconds for each request.

        Raises:
            InvalidKey: `prefix` or `match` is invalid, or `prefix` is a `str` and a key is not
                UTF-8.
            Unavailable: too few nodes responded to guarantee a complete listing.
        """
        return self._listed(prefix, match, timeout)

    async def clear(
        self,
        prefix: Key,
        *,
        match: Key = "*",
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> None:
        """Delete all keys with a prefix, except held locks. `""` matches all this client's keys.

        With `match`, only keys that also match this pattern are deleted, as listed by `keys`. This
        is not atomic, so concurrent writes may survive. `timeout` applies to each request.

        Raises:
            InvalidKey: `match` is invalid, or the client's prefix and `prefix` together do not end
                in a separator such as `:`, so they would also match a longer name. Nothing was
                deleted.
            Forbidden: the client lacks the `read` or `write` scope.
            Unavailable: the reachable keys were deleted, but others may remain.
        """
        from cluster.client.methods.listing import check_clearable  # noqa: PLC0415 - most programs do without

        where = "" if prefix else " on a client without a prefix"
        check_clearable(self._prefix + encode_prefix(prefix), f'clear("", match="PREFIX*"){where}')
        level, _ = self._level_and_deadline(consistency, timeout)
        delete_many = partial(self.delete_many, consistency=level, timeout=timeout)
        await self._clear(prefix, match, timeout, delete_many)

    async def _clear(
        self,
        prefix: Key,
        match: Key,
        timeout: Duration | None,  # noqa: ASYNC109 - as above
        delete_many: Callable[[list[bytes]], Awaitable[object]],
    ) -> None:
        whole, count = one_call(self._driver, "clear"), 0

        async def delete_counted(keys: list[bytes]) -> None:
            nonlocal count
            try:
                await delete_many(keys)
            finally:
                whole.call.key_count = count = count + len(keys)

        with whole:
            listing = self._listed(prefix, match, timeout, with_claims=True)
            await listing.delete(delete_counted)
        if self._near is not None:
            self._near.note_clear(listing.full_prefix)

    def _listed(
        self, prefix: Key, match: Key, timeout: Duration | None, *, with_claims: bool = False
    ) -> "KeyIterator":
        from cluster.client.methods.listing import KeyIterator  # noqa: PLC0415 - most programs do without

        timeout_s = self._timeout_s if timeout is None else check_timeout(timeout)
        return KeyIterator(
            self._driver,
            self.control,
            timeout_s,
            self._prefix,
            prefix,
            match,
            with_claims=with_claims,
        )

    # ---------------------------------------------------------------- the cluster

    async def control(
        self,
        topic: str,
        /,
        *,
        node: str | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        **arguments: str | float | bool,
    ) -> Any:
        """Send a control request to a node. This is intended for tools.

        Args:
            topic: `status`, `members`, `ring`, `stats`, ...
            node: the node's id or address, or None for any node.
            timeout: seconds to wait for the answer.
            arguments: the topic's arguments.

        Raises:
            InvalidValue: the topic is unknown or an argument is invalid.
        """
        _, deadline = self._level_and_deadline(None, timeout)
        while True:
            operation = ControlOperation(
                Consistency.ONE, deadline, [b"control"], topic, arguments, node
            )
            await self._driver.run(operation)
            has_time = self._driver.now() + 2 * RELAY_PAUSE_S < deadline
            if not (operation.awaits_member and has_time):
                return single(operation.outcomes)
            await self._driver.sleep(RELAY_PAUSE_S)

    @property
    def last_chain(self) -> int:
        """The trace id of the last completed call, or 0.

        It is meant for callers that make one call at a time. Reading it makes the client report
        that call to a node, as it does with slow and failed ones.
        """
        return self._driver.core.calls.last_chain()

    def statistics(self) -> Statistics:
        """Return the client's counters and the state of every connection."""
        loads = attrs.evolve(self._load_statistics)
        near = None if self._near is None else self._near.statistics()
        found = self._driver.statistics()
        failed = self._failed_watch_reads
        return attrs.evolve(found, loads=loads, near=near, failed_watch_reads=failed)
