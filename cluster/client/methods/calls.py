"""Code shared by all cache methods: defaults, deadlines and running operations.

`Calls` and its subclasses turn arguments into operations, and outcomes into results or errors. The
driver and the core do everything in between.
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
    Key,
    ValueCodec,
    check_level,
    check_timeout,
    encode_key,
    encode_keys,
    has_stamp,
    ttl_to_ms,
)
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.claims import is_claim, token_of
from cluster.core.storage.record import ENCODING_BYTES, FIXED_EXPIRY, has_value
from cluster.core.telemetry.calls import Call
from cluster.core.types import MS_PER_S
from cluster.errors import BatchError, ClusterError, ValueTooLarge

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver
    from cluster.client.methods.arguments import CacheSettings
    from cluster.client.near.near_cache import AnyNearCache


_VERBS: Final = {kind: kind.verb for kind in AtomicKind}


class Calls:
    """Runs operations with one cache's defaults."""

    def __init__(
        self, driver: "Driver", settings: "CacheSettings", near: "AnyNearCache | None"
    ) -> None:
        self._prefix = settings.prefix
        self._driver = driver
        self._near = near
        self._runner: AnyNearCache | Driver = near or driver
        """Runs operations. A near cache forwards them to the driver and observes the outcomes."""
        self._consistency = settings.consistency
        self._read_consistency = settings.read_consistency
        self._timeout_s = settings.timeout_s
        self._values = ValueCodec(settings.serializer)

    def _encode_keys(self, keys: Iterable[Key]) -> list[bytes]:
        """Encode keys as bytes, with the client's prefix."""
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

    async def _read_record(
        self, key: Key, level: Consistency, timeout_s: Duration | None, name: str
    ) -> bytes | None:
        """Read a key's record from the nodes, as a step of the call `name`."""
        reading = self._read_operation([encode_key(key, self._prefix)], level, timeout_s)
        await self._runner.run(reading, name)
        record: bytes | None = single(reading.outcomes)
        return record

    async def _read_to_delete(
        self, key: Key, level: Consistency, timeout_s: Duration | None, name: str
    ) -> bytes | None:
        """Like `_read_record`, but cancel a running load of the key, or return what it has stored.

        A claim that replaces the one found here belongs to a load that began after this call.
        """
        record = await self._read_record(key, level, timeout_s, name)
        if is_claim(record, wall_ms=0):  # the nodes decide whether it has expired
            condition = has_stamp(token_of(record))
            _, record = await self._decide(
                key, AtomicKind.DELETE, condition=condition, timeout=timeout_s
            )
        return record

    async def _read_value(self, key: Key, timeout_s: float | None) -> bytes | None:
        """Read a key's record at QUORUM, or return None if it has no value."""
        (record,) = await self._read_values([key], timeout_s)
        return record

    async def _read_values(
        self, keys: Iterable[Key], timeout_s: float | None
    ) -> list[bytes | None]:
        """Like `_read_value`, but read several distinct keys in one operation."""
        records = await self._read_records(keys, timeout_s)
        return [each if has_value(each) else None for each in records]

    async def _read_records(
        self, keys: Iterable[Key], timeout_s: float | None
    ) -> list[bytes | None]:
        """Like `_read_values`, but also return records without a value, such as claims."""
        encoded = [encode_key(key, self._prefix) for key in keys]
        reading = self._read_operation(encoded, Consistency.QUORUM, timeout_s)
        await self._runner.run(reading, "get_entry")
        return [single([each]) for each in reading.outcomes]

    async def _run_unique(
        self, encoded: list[bytes], operation: BatchOperation, name: str
    ) -> list[Any]:
        """Run an operation on deduplicated keys, and return an outcome per item of `encoded`."""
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
        """Return the operation without its oversized values, and an error for each of them."""
        if not isinstance(operation, WriteOperation | AtomicOperation):
            return operation, {}
        limit = self._driver.core.value_bytes_max + ENCODING_BYTES
        if max(map(len, operation.bodies), default=0) <= limit:
            return operation, {}
        pairs = dict(zip(operation.keys, operation.bodies, strict=True))
        too_large = {key: self._too_large(body) for key, body in pairs.items() if len(body) > limit}
        left = {key: body for key, body in pairs.items() if key not in too_large}
        if isinstance(operation, AtomicOperation):
            conditions = zip(operation.keys, operation.conditions, strict=False)
            operation = attrs.evolve(
                operation, conditions=[x for key, x in conditions if key in left]
            )
        return attrs.evolve(operation, keys=list(left), bodies=list(left.values())), too_large

    async def _decide(
        self,
        key: Key,
        kind: AtomicKind,
        *,
        body: bytes = b"",
        condition: bytes = b"",
        ttl: Duration | None = None,
        expiry_ms: int = 0,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as in the methods of a cache
        is_retry: bool = False,
        name: str = "",
        purpose: int = 0,
    ) -> tuple[bytes, bytes | None]:
        """Run one atomic operation on one key. An absolute `expiry_ms` overrides `ttl`.

        `name` is the call's name in traces, if it differs from the kind's.

        Returns:
            The new stamp, which is empty if nothing was written, and the key's record or None. See
            `AtomicOperation`.
        """
        level, deadline = self._level_and_deadline(Consistency.LINEARIZABLE, timeout)
        bodies = [body] if body else []
        conditions = [condition] if condition else []
        ttl_ms = FIXED_EXPIRY + expiry_ms if expiry_ms else ttl_to_ms(ttl)
        keys = [encode_key(key, self._prefix)]
        operation = AtomicOperation(
            level, deadline, keys, kind, bodies, conditions, ttl_ms, purpose
        )
        operation.is_retry = is_retry
        await self._runner.run(operation, name or _VERBS[kind])
        outcome: tuple[bytes, bytes | None] = single(operation.outcomes)
        return outcome

    def _encode_value(self, value: Any) -> bytes:
        """Encode a value, and check its size."""
        return self._within_limit(self._values.encode(value))

    def _within_limit(self, body: bytes) -> bytes:
        """Return the body, or raise `ValueTooLarge` if it exceeds the nodes' limit."""
        if len(body) - ENCODING_BYTES > self._driver.core.value_bytes_max:
            raise self._too_large(body)
        return body

    def _too_large(self, body: bytes) -> ValueTooLarge:
        core = self._driver.core
        return ValueTooLarge(
            f"value is too large: {len(body) - ENCODING_BYTES:,} bytes "
            f"(maximum {core.value_bytes_max:,}, set by --value-max on node {core.limiting_node})"
        )


class _TooLargeInBatch(BatchError, ValueTooLarge):
    """Some values in a batch are too large; programs can catch either base class."""


def one_call(driver: "Driver", name: str) -> WholeCall:
    """Return a context manager that groups its operations into one call in traces."""
    started = driver.deadline(timeout_s=0.0)  # unlike `now`, this raises `WrongContext`
    return WholeCall(Call(name, started), driver.now, driver.core.calls.end)


def cluster_time_s(driver: "Driver") -> float:
    """Return the nodes' estimated Unix time in seconds. Call `check_time` first."""
    return driver.core.time.wall_ms(driver.now()) / MS_PER_S


def single(outcomes: list[Any]) -> Any:
    """Return the outcome of a single key, or raise it if it is an error."""
    outcome = outcomes[0]
    if type(outcome) is not bytes and isinstance(outcome, ClusterError):
        raise outcome
    return outcome


def stamps_of[K: (str, bytes, str | bytes)](
    method: str, keys: list[K], outcomes: list[Any], kind: type[Stamp] = Stamp
) -> dict[K, Stamp]:
    """Return each key's stamp, or raise `BatchError` if any key failed.

    The keys of one request usually have the same stamp, so they share one `Stamp` object.
    """
    distinct = set(outcomes)
    shared = {outcome: kind(outcome) for outcome in distinct if type(outcome) is bytes}
    if len(shared) == len(distinct):
        return dict(zip(keys, map(shared.__getitem__, outcomes), strict=True))
    pairs = list(zip(keys, outcomes, strict=True))
    stamps = {key: shared[outcome] for key, outcome in pairs if outcome in shared}
    errors = {key: outcome for key, outcome in pairs if outcome not in shared}
    return all_or_raise(method, stamps, errors, len(keys))


def all_or_raise[K: (str, bytes, str | bytes)](
    method: str, results: dict[K, Any], errors: dict[K, ClusterError], asked: int
) -> dict[K, Any]:
    """Return the results of a batch, or raise `BatchError` if any key failed."""
    if errors:
        first = next(iter(errors.values()))
        has_too_large = any(isinstance(error, ValueTooLarge) for error in errors.values())
        raise (_TooLargeInBatch if has_too_large else BatchError)(
            f"{method}: {len(errors)} of {asked} keys failed, see `errors`; first error: {first}",
            results,
            errors,
        ).with_chain(max(error.chain for error in errors.values()))
    return results
