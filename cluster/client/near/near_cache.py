"""A client's near cache, which is updated by each of the client's operations.

Every operation on keys passes through `run`. The entries for a write's keys are removed before it
is sent, and an answer updates the entries before the caller receives it. A later read therefore
never returns anything older than what any caller of this client has already seen.

| operation | when sent | when answered |
|---|---|---|
| read at QUORUM or above | | cached |
| read at ONE | | removes an older entry |
| set, delete | entry removed | cached, if it was at QUORUM or above |
| add, replace, incr, delete(expected=) | entry removed | cached: the key's current record |
| touch | | removes an older entry; any other keeps its previous expiry |
| expire | entry removed | entry removed; answers to reads in flight are not cached |
| a failed write that may have taken effect, except touch | entry removed | as for expire |

Threads read without a lock, and take it only for changes. If a change is interrupted, for example
by a signal handler that calls the cache, the next change starts with an empty store.
"""

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from math import inf
from sys import getsizeof
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias

import attrs

from cluster.client.drivers.time_check import check_time
from cluster.client.machine.near_feed import Feed
from cluster.client.machine.operation import (
    AtomicOperation,
    BatchOperation,
    DeleteOperation,
    ExpireOperation,
    ReadOperation,
    TouchOperation,
    WriteOperation,
)
from cluster.client.machine.statistics import NearStatistics
from cluster.client.near.fresh_reads import current_blocks, fresh_since
from cluster.client.near.options import Near
from cluster.client.near.outcomes import ABSENT, KEPT_DECODED, MISSED
from cluster.client.near.store import NOTHING, Asked, Ended, NearEntry, NearStore
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.clock import STAMP_BYTES, wall_ms_of
from cluster.core.storage.record import expiry_of, has_value, make, tombstone
from cluster.core.types import MS_PER_S, Level
from cluster.errors import ClusterError, Effect, InvalidValue

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver
    from cluster.client.machine.core import ClientCore


CATCH_UP_S: Final = 0.01
"""The interval between checks for invalidations, in clients without an event loop."""


class _Entries(Protocol):
    """The store methods that the outcome handlers need; see `NearStore`."""

    def saw(self, key: bytes, stamp: bytes, /) -> None: ...

    def distrust(self, key: bytes, now: float, /) -> None: ...


class BaseNearCache[S: _Entries](ABC):
    """The base of private and shared near caches, which applies operation outcomes to entries.

    Args:
        near: the options.
        driver: runs the operations.
        decode: returns the value of a record.
        now: returns seconds on a clock that also counts system sleep.
        rest_every: yield to other tasks after this many hits. It is 0 without an event loop.
    """

    def __init__(
        self,
        near: Near,
        driver: "Driver",
        decode: Callable[[bytes], Any],
        now: Callable[[], float],
        rest_every: int,
    ) -> None:
        self._near = near
        self.is_shared: Final = bool(near.shared)
        self._driver = driver
        self._decode = decode
        self._now = now
        self._rest_every = rest_every
        self._rest_at = 0
        """The hit count at which to yield to other tasks next."""
        self._hits = self._misses = 0
        self._age_s = self._oldest_s = 0.0
        self._rules: Final[dict[type, Callable[[S, Any, Asked], None]]] = {
            ReadOperation: self._after_read,
            WriteOperation: self._after_write,
            DeleteOperation: self._after_delete,
            TouchOperation: self._after_touch,
            ExpireOperation: self._after_expire,
            AtomicOperation: self._after_atomic,
        }

    @abstractmethod
    def is_upkeep_due(self, key: bytes) -> bool:
        """Whether the caller must await `upkeep` before reading this key."""

    async def upkeep(self, timeout_s: float) -> float:
        """Let other tasks run, and return what is left of the caller's timeout."""
        await self._driver.sleep(0)
        return timeout_s

    @abstractmethod
    def get(
        self, key: bytes, fresh_s: float = 0.0, decode: Callable[[bytes], Any] | None = None
    ) -> Any:
        """Return a key's value, `ABSENT`, or `MISSED` if the nodes must be queried.

        Args:
            key: the key.
            fresh_s: seconds that must remain until the key expires.
            decode: returns the value of a record. Defaults to the client's decoder.

        Raises:
            WrongContext: the client does not work in this thread, process or event loop.
        """

    @abstractmethod
    async def run(self, operation: BatchOperation, name: str = "") -> None:
        """Run an operation like `Driver.run`, and update the entries for its keys."""

    @abstractmethod
    def note_clear(self, prefix: bytes, /) -> None:
        """Stop serving keys that a `clear` skipped because another client had deleted them."""

    def join(self) -> None:  # noqa: B027 - optional
        """Subscribe to the session's invalidations, if this cache uses them."""

    def close(self) -> None:  # noqa: B027 - optional
        """Release any resources outside this process."""

    def statistics(self) -> NearStatistics:
        """Return the current counters."""
        hits = self._hits
        return NearStatistics(
            hits=hits,
            misses=self._misses,
            age_mean_s=self._age_s / hits if hits else 0.0,
            age_max_s=self._oldest_s,
        )

    def _after_read(self, store: S, operation: ReadOperation, asked: Asked) -> None:
        answers = zip(operation.keys, operation.outcomes, strict=True)
        # Handle absent keys last, or they would keep the batch's other keys out of the store.
        for key, record in sorted(answers, key=lambda answer: answer[1] is None):
            if record is not None and type(record) is not bytes:  # an error
                continue
            if operation.level is Level.ONE:
                store.saw(key, b"" if record is None else record[:STAMP_BYTES])
            else:
                self._keep(store, key, record, asked)

    def _after_write(self, store: S, operation: WriteOperation, asked: Asked) -> None:
        for key, body, stamp in zip(
            operation.keys, operation.bodies, operation.outcomes, strict=True
        ):
            if type(stamp) is not bytes:
                self._failed(store, key, stamp)
            elif operation.level is Level.ONE:
                store.saw(key, stamp)
            else:
                self._keep_own(store, key, stamp, body, operation.ttl_ms, asked)

    def _after_delete(self, store: S, operation: DeleteOperation, asked: Asked) -> None:
        for key, stamp in zip(operation.keys, operation.outcomes, strict=True):
            if type(stamp) is not bytes:
                self._failed(store, key, stamp)
            elif operation.level is Level.ONE:
                store.saw(key, stamp)
            else:
                self._keep(store, key, tombstone(stamp), asked)

    def _after_touch(self, store: S, operation: TouchOperation, _asked: Asked) -> None:
        for key, stamp in zip(operation.keys, operation.outcomes, strict=True):
            if type(stamp) is bytes:
                store.saw(key, stamp)

    def _after_expire(self, store: S, operation: ExpireOperation, _asked: Asked) -> None:
        for key, outcome in zip(operation.keys, operation.outcomes, strict=True):
            self._failed(store, key, outcome)  # the new expiry is unknown

    def _after_atomic(self, store: S, operation: AtomicOperation, asked: Asked) -> None:
        """Cache the state that each key has after an atomic operation."""
        for index, (key, outcome) in enumerate(
            zip(operation.keys, operation.outcomes, strict=True)
        ):
            if type(outcome) is not tuple:
                self._failed(store, key, outcome)
                continue
            stamp, record = outcome
            if record is not None or not stamp:  # the answer gives the state, and None means absent
                self._keep(store, key, record, asked)
            elif operation.kind is AtomicKind.DELETE:
                self._keep(store, key, tombstone(stamp), asked)
            else:
                body = operation.bodies[index]
                self._keep_own(store, key, stamp, body, operation.ttl_ms, asked)

    # ---------------------------------------------------------------- single keys

    def _keep_own(
        self, store: S, key: bytes, stamp: bytes, body: bytes, ttl_ms: int, asked: Asked
    ) -> None:
        """Cache a value that this client has written.

        Its TTL started no earlier than when the write was sent.
        """
        expiry_ms = (wall_ms_of(stamp)) + ttl_ms if ttl_ms else 0
        life_s = ttl_ms / MS_PER_S if ttl_ms else inf
        self._keep(store, key, make(stamp, body, expiry_ms), asked, life_s)

    @abstractmethod
    def _keep(
        self,
        store: S,
        key: bytes,
        record: bytes | None,
        asked: Asked,
        life_s: float | None = None,
        /,
    ) -> None:
        """Cache a quorum answer, at most until the key expires."""

    def _life_s(self, record: bytes | None) -> float:
        """Return the remaining lifetime in seconds of a record that was just read."""
        if not has_value(record) or not (expiry_ms := expiry_of(record)):
            return inf
        # The nodes' time is read after the request was sent, so the result errs on the short side.
        return (expiry_ms - self._driver.core.time.wall_ms(self._driver.now())) / MS_PER_S

    def _failed(self, store: S, key: bytes, outcome: Any) -> None:
        """Remove the entry of a key after a failed write, unless it certainly had no effect."""
        if not isinstance(outcome, ClusterError) or outcome.effect is not Effect.NONE:
            store.distrust(key, self._now())


AnyNearCache: TypeAlias = BaseNearCache[Any]


class NearCache(BaseNearCache[NearStore]):
    """The private near cache of one client.

    Args:
        catch_up: handles pending node messages, for clients that otherwise do so only during
            operations. It is None if an event loop handles them.
    """

    def __init__(
        self,
        near: Near,
        driver: "Driver",
        decode: Callable[[bytes], Any],
        now: Callable[[], float],
        rest_every: int,
        catch_up: Callable[[], None] | None = None,
    ) -> None:
        super().__init__(near, driver, decode, now, rest_every)
        self._catch_up = catch_up or _nothing
        self._catch_up_at = -inf if catch_up and near.follow else inf
        self._lock = threading.RLock()
        self._is_changing = False
        """Whether the store is being changed, or a change was interrupted."""
        self._ended = Ended()
        self._core: ClientCore | None = None
        """The core whose feed delivers the invalidations."""
        self._store = self._new_store(-inf)
        self._renewed = 0

    # ---------------------------------------------------------------- reading

    def is_upkeep_due(self, key: bytes) -> bool:
        """Return whether to yield to other tasks before serving this key.

        If so, the count of hits until the next yield starts again.
        """
        every = self._rest_every
        if not every or self._hits < self._rest_at or key not in self._store.entries:
            return False
        self._rest_at = self._hits + every if every > 1 else 0
        return True

    def get(
        self, key: bytes, fresh_s: float = 0.0, decode: Callable[[bytes], Any] | None = None
    ) -> Any:
        """See `BaseNearCache.get`."""
        now = self._now()
        if now >= self._catch_up_at:
            self._catch_up_at = now + CATCH_UP_S
            self._catch_up()
            self.join()
        entries = self._store.entries
        entry = entries.get(key)
        if (current_blocks() and _predates(entry, fresh_since(self, now))) or entry is None:
            self._misses += 1
            return MISSED
        self._driver.deadline(0.0)  # raises `WrongContext`
        if now >= entry.renew_at or self._driver.is_closed or now + fresh_s >= entry.over_at:
            return self._missed(entry, now)
        try:
            entries.move_to_end(key)
        except KeyError:  # just removed, by another thread or an invalidation
            self._misses += 1
            return MISSED
        self._hits += 1
        age_s = now - entry.asked_at
        self._age_s += age_s
        if age_s > self._oldest_s:  # noqa: PLR1730 - a call of max takes longer
            self._oldest_s = age_s
        record = entry.record
        if record is None:  # an earlier hit has decoded it
            return entry.value
        if record is NOTHING:
            return ABSENT
        try:
            value = (decode or self._decode)(record)
        except InvalidValue:  # let the read from the nodes raise the error
            return MISSED
        if type(value) in KEPT_DECODED and getsizeof(value) <= entry.size:
            entry.value = value
            entry.record = None  # set last, since other threads read without a lock
        return value

    def _missed(self, entry: NearEntry, now: float) -> Any:
        """Send this caller to the nodes, while others keep getting hits until the lease ends."""
        if now < entry.ends_at:
            entry.renew_at = entry.ends_at
            self._renewed += 1
        self._misses += 1
        return MISSED

    def statistics(self) -> NearStatistics:
        """Return the current counters."""
        store, ended = self._store, self._ended
        return attrs.evolve(
            super().statistics(),
            renewed=self._renewed,
            ended_by_lease=ended.by_lease,
            ended_by_write=ended.by_write,
            ended_by_push=ended.by_push,
            ended_for_room=ended.for_room,
            entries=len(store.entries),
            bytes=store.bytes,
        )

    # ---------------------------------------------------------------- operations

    async def run(self, operation: BatchOperation, name: str = "") -> None:
        """Run an operation, and update the entries of its keys; see `Driver.run`."""
        self.join()
        kind, session = type(operation), self._driver.core.session
        asked = Asked(self._now(), self._store.sequence, session.ages)
        if kind not in _HARMLESS:
            self._change(NearStore.end, operation.keys)
        try:
            await self._driver.run(operation, name)
            if kind is ReadOperation:
                await check_time(self._driver, operation.deadline)
        finally:
            self._change(self._rules[kind], operation, asked)

    def note_clear(self, prefix: bytes, /) -> None:
        """See `BaseNearCache.note_clear`."""
        self._change(NearStore.cleared, prefix, self._now())

    # ---------------------------------------------------------------- invalidations

    def join(self) -> None:
        """Attach a feed to the current session, which changes after a thread is interrupted."""
        if self._core is self._driver.core:
            return
        with self._lock:
            core = self._driver.core
            if self._core is core:  # another thread was faster
                return
            if self._core is not None:  # the old session's reads get no more invalidations
                self._store = self._new_store(self._now())
            if self._near.follow:
                core.feed = Feed(self._changed, self._may_have_changed, self._partitions)
            self._core = core

    def _changed(self, changes: bytes) -> int:
        return self._change(NearStore.changed, changes, self._now())

    def _may_have_changed(self, partitions: set[int], count: int) -> None:
        self._change(NearStore.missed, partitions, count, self._now())

    def _partitions(self, count: int) -> set[int]:
        return self._change(NearStore.partitions, count)

    # ---------------------------------------------------------------- changing the store

    def _change[R](self, what: Callable[..., R], *arguments: Any) -> R:
        """Call `what(store, *arguments)` under the lock."""
        with self._lock:
            if self._is_changing:  # interrupted: the state is unknown
                self._store = self._new_store(self._now())
            self._is_changing = True
            result = what(self._store, *arguments)
            self._is_changing = False
        return result

    def _new_store(self, since: float) -> NearStore:
        near = self._near
        return NearStore(
            near.lease, near.absent_s, near.entries, near.bytes, since=since, ended=self._ended
        )

    def _keep(
        self,
        store: NearStore,
        key: bytes,
        record: bytes | None,
        asked: Asked,
        life_s: float | None = None,
    ) -> None:
        session = self._driver.core.session
        store.keep(
            key,
            record,
            asked,
            life_s=self._life_s(record) if life_s is None else life_s,
            is_newest=not session.is_older(session.mark_of(key), record),
            has_forgotten=session.ages > asked.ages + 1,
            chance=self._driver.rng.random(),
        )


def _predates(entry: NearEntry | None, since: float) -> bool:
    return entry is not None and entry.asked_at <= since


def _nothing() -> None:
    """Do nothing, because node messages are handled elsewhere."""


_HARMLESS: Final = frozenset((ReadOperation, TouchOperation))
"""Operations that change no value."""
