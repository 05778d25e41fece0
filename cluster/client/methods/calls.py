"""The code that all methods of a cache share: defaults, deadlines, and running an operation.

This class and its subclasses turn arguments into operations, and outcomes into results or errors.
The driver and the core do everything in between.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.client.entry import Consistency, Stamp
from cluster.client.machine.call_log import WholeCall
from cluster.client.machine.operation import (
    AtomicOperation,
    BatchOperation,
    ReadOperation,
    WriteOperation,
)
from cluster.client.values import (
    ConsistencyOrName,
    Duration,
    K,
    Key,
    ValueCodec,
    check_level,
    check_timeout,
    encode_key,
    encode_keys,
    ttl_to_ms,
)
from cluster.core.messages.operations import NO_TTL, AtomicKind
from cluster.core.storage.record import ENCODING_BYTES, has_value
from cluster.core.telemetry.calls import Call
from cluster.core.types import MS_PER_S
from cluster.errors import BatchError, ClusterError, ValueTooLarge

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver
    from cluster.client.methods.arguments import CacheSettings
    from cluster.client.near.near_cache import AnyNearCache


_VERBS: Final = {kind: kind.verb for kind in AtomicKind}


class Calls:
    """Runs the operations of callers with the defaults of one cache."""

    def __init__(
        self, driver: "Driver", settings: "CacheSettings", near: "AnyNearCache | None"
    ) -> None:
        self._prefix = settings.prefix
        self._driver = driver
        self._near = near
        self._runner: AnyNearCache | Driver = near or driver
        """Runs operations. A near cache passes them to the driver, and sees their outcomes."""
        self._consistency = settings.consistency
        self._read_consistency = settings.read_consistency
        self._timeout_s = settings.timeout_s
        self._values = ValueCodec(settings.serializer)

    def _encode_keys(self, keys: Iterable[Key]) -> list[bytes]:
        """Return keys as the nodes know them."""
        if self._prefix:
            return [encode_key(key, self._prefix) for key in keys]
        return encode_keys(keys)

    def _level_and_deadline(
        self, consistency: ConsistencyOrName | None, timeout_s: Duration | None
    ) -> tuple[Consistency, float]:
        """Return the consistency level and the deadline of one call."""
        level = self._consistency if consistency is None else check_level(consistency)
        wait_s = self._timeout_s if timeout_s is None else check_timeout(timeout_s)
        return level, self._driver.deadline(wait_s)

    def _near_for(
        self, consistency: ConsistencyOrName | None, timeout_s: Duration | None
    ) -> "AnyNearCache | None":
        """Return the near cache, if there is one and a read at this level may use it."""
        level = self._read_consistency if consistency is None else check_level(consistency)
        if timeout_s is not None:
            check_timeout(timeout_s)
        return None if level is Consistency.LINEARIZABLE else self._near

    def _seconds(self, timeout: Duration | None) -> float:
        """Return the timeout of one call."""
        return self._timeout_s if timeout is None else check_timeout(timeout)

    def _read_operation(
        self, keys: list[bytes], consistency: ConsistencyOrName | None, timeout_s: Duration | None
    ) -> ReadOperation:
        level = self._read_consistency if consistency is None else check_level(consistency)
        wait_s = self._timeout_s if timeout_s is None else check_timeout(timeout_s)
        return ReadOperation(level, self._driver.deadline(wait_s), keys)

    async def _read_value(self, key: Key, timeout_s: float | None) -> bytes | None:
        """Return the record of a key at QUORUM; None if it has no value."""
        (record,) = await self._read_values([key], timeout_s)
        return record

    async def _read_values(
        self, keys: Iterable[Key], timeout_s: float | None
    ) -> list[bytes | None]:
        """Like `_read_value`, for several different keys in one operation."""
        records = await self._read_records(keys, timeout_s)
        return [each if has_value(each) else None for each in records]

    async def _read_records(
        self, keys: Iterable[Key], timeout_s: float | None
    ) -> list[bytes | None]:
        """Like `_read_values`, but also returns records without a value, such as claims."""
        encoded = [encode_key(key, self._prefix) for key in keys]
        reading = self._read_operation(encoded, Consistency.QUORUM, timeout_s)
        await self._runner.run(reading, "get_entry")
        return [single([each]) for each in reading.outcomes]

    async def _run_unique(
        self, encoded: list[bytes], operation: BatchOperation, name: str
    ) -> list[Any]:
        """Run an operation with each key once; returns an outcome for each key of the caller."""
        if not encoded:
            await self._driver.sleep(0)
            return []
        operation, too_large = self._without_too_large(operation)
        if operation.keys:
            await self._runner.run(operation, name)
        if len(operation.keys) == len(encoded):
            return operation.outcomes
        by_key = dict(zip(operation.keys, operation.outcomes, strict=True)) | too_large
        return [by_key[key] for key in encoded]

    def _without_too_large(
        self, operation: BatchOperation
    ) -> tuple[BatchOperation, dict[bytes, Any]]:
        """Remove values that are too large for the nodes; returns an error for each, too."""
        if not isinstance(operation, WriteOperation | AtomicOperation):
            return operation, {}
        limit = self._driver.core.value_bytes_max + ENCODING_BYTES
        if max(map(len, operation.bodies), default=0) <= limit:
            return operation, {}
        pairs = dict(zip(operation.keys, operation.bodies, strict=True))
        too_large = {key: self._too_large(body) for key, body in pairs.items() if len(body) > limit}
        left = {key: body for key, body in pairs.items() if key not in too_large}
        return attrs.evolve(operation, keys=list(left), bodies=list(left.values())), too_large

    async def _decide(
        self,
        key: Key,
        kind: AtomicKind,
        *,
        body: bytes = b"",
        condition: bytes = b"",
        ttl: Duration | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as in the methods of a cache
        is_retry: bool = False,
    ) -> tuple[bytes, bytes | None]:
        """Run one atomic operation on one key.

        Returns:
            The new stamp, which is empty if nothing was written, and a record of the key or None;
            see `AtomicOperation`.
        """
        level, deadline = self._level_and_deadline(Consistency.LINEARIZABLE, timeout)
        bodies = [body] if body else []
        conditions = [condition] if condition else []
        ttl_ms = NO_TTL if ttl is None else ttl_to_ms(ttl)
        operation = AtomicOperation(
            level, deadline, [encode_key(key, self._prefix)], kind, bodies, conditions, ttl_ms
        )
        operation.is_retry = is_retry
        await self._runner.run(operation, _VERBS[kind])
        outcome: tuple[bytes, bytes | None] = single(operation.outcomes)
        return outcome

    def _encode_value(self, value: Any) -> bytes:
        """Encode a value, and check its size."""
        return self._within_limit(self._values.encode(value))

    def _within_limit(self, body: bytes) -> bytes:
        """Return a body, unless it is too large for the nodes."""
        if len(body) - ENCODING_BYTES > self._driver.core.value_bytes_max:
            raise self._too_large(body)
        return body

    def _too_large(self, body: bytes) -> ValueTooLarge:
        return ValueTooLarge(
            f"a value has {len(body) - ENCODING_BYTES} bytes; "
            f"the nodes store at most {self._driver.core.value_bytes_max}"
        )


class _TooLargeInBatch(BatchError, ValueTooLarge):
    """Some values of a batch are too large; programs can catch either base class."""


def one_call(driver: "Driver", name: str) -> WholeCall:
    """Return a block whose operations are one call in traces."""
    started = driver.deadline(timeout_s=0.0)  # unlike `now`, this raises `WrongContext`
    return WholeCall(Call(name, started), driver.now, driver.core.calls.end)


def cluster_time_s(driver: "Driver") -> float:
    """Return the time of the nodes in seconds since the epoch, after `check_time`."""
    return driver.core.time.wall_ms(driver.now()) / MS_PER_S


def single(outcomes: list[Any]) -> Any:
    """Return the outcome of a single key, or raise it if it is an error."""
    outcome = outcomes[0]
    if type(outcome) is not bytes and isinstance(outcome, ClusterError):
        raise outcome
    return outcome


def stamps_of(method: str, keys: list[K], outcomes: list[Any]) -> dict[K, Stamp]:
    """Return the stamp of every key; raise `BatchError` if a key failed.

    Nearly always the keys of one request share one stamp, so few `Stamp` objects are made.
    """
    distinct = set(outcomes)
    shared = {outcome: Stamp(outcome) for outcome in distinct if type(outcome) is bytes}
    if len(shared) == len(distinct):
        return dict(zip(keys, map(shared.__getitem__, outcomes), strict=True))
    pairs = list(zip(keys, outcomes, strict=True))
    stamps = {key: shared[outcome] for key, outcome in pairs if outcome in shared}
    errors = {key: outcome for key, outcome in pairs if outcome not in shared}
    return all_or_raise(method, stamps, errors, len(keys))


def all_or_raise(
    method: str, results: dict[K, Any], errors: dict[K, ClusterError], asked: int
) -> dict[K, Any]:
    """Return the results of a batch; raise `BatchError` if a key failed."""
    if errors:
        first = next(iter(errors.values()))
        has_too_large = any(isinstance(error, ValueTooLarge) for error in errors.values())
        raise (_TooLargeInBatch if has_too_large else BatchError)(
            f"{method}: {len(errors)} of {asked} keys failed, see `errors`; the first: {first}",
            results,
            errors,
        ).with_chain(max(error.chain for error in errors.values()))
    return results
