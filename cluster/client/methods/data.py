"""Methods to get, set, delete, touch and expire keys, one at a time or in batches."""

from collections.abc import Iterable, Mapping
from math import inf
from typing import Any, Final, NoReturn, overload

from cluster.client.drivers.time_check import check_time
from cluster.client.entry import Consistency, Entry, Stamp
from cluster.client.machine.operation import (
    DeleteOperation,
    ExpireOperation,
    ReadOperation,
    TouchOperation,
    WriteOperation,
)
from cluster.client.methods.awaitables import must_be_awaited
from cluster.client.methods.calls import (
    Calls,
    all_or_raise,
    cluster_time_s,
    one_call,
    single,
    stamps_of,
)
from cluster.client.near.outcomes import ABSENT, MISSED
from cluster.client.values import (
    OMITTED,
    ConsistencyOrName,
    Duration,
    Key,
    chosen_ttl,
    encode_key,
    expires_at,
    has_stamp,
    keys_of_batch,
    pairs_of_batch,
    purpose_for,
    ttl_to_ms,
)
from cluster.core.messages.operations import AtomicKind, Purpose
from cluster.core.storage.record import ENCODING_MASK, FLAGS_AT, has_value, stamp_of
from cluster.errors import ClusterError, InvalidValue

TTL_S_MIN: Final = 0.001
"""The minimum that `ttl` returns for an existing key, so that the result is truthy."""


def _has_no_truth_value(_result: object) -> NoReturn:
    raise TypeError(
        "the result of an unconditional delete does not show whether the key existed: use "
        "`pop(key)`, which returns the value to exactly one caller"
    )


class _DeleteStamp(Stamp):
    """The result of an unconditional `delete`."""

    __slots__ = ()
    __bool__ = _has_no_truth_value

    def __reduce__(self) -> tuple[type[Stamp], tuple[bytes]]:
        return Stamp, (bytes(self),)  # pickles outlive private names


class _DeleteStamps[K](dict[K, Stamp]):
    """The result of `delete_many`."""

    __bool__ = _has_no_truth_value


def _declare(
    write: WriteOperation, evictable: bool | None, consistency: ConsistencyOrName | None
) -> None:
    """Set the purpose of a write. Only a register can be state, so that needs LINEARIZABLE."""
    write.purpose = purpose_for(evictable, Purpose.UNCHANGED)
    if write.purpose == Purpose.STATE:
        if consistency is not None and write.level is not Consistency.LINEARIZABLE:
            raise InvalidValue("evictable=False is always LINEARIZABLE: omit consistency")
        write.level = Consistency.LINEARIZABLE


class DataCache(Calls):
    """The methods that either read or write a key, at any consistency level; see `Cache`."""

    # ---------------------------------------------------------------- one key

    @must_be_awaited
    async def get(
        self,
        key: Key,
        default: Any = None,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - part of the interface; no scope per call
    ) -> Any:
        """Return the value of a key, or `default` if it is absent, deleted or expired.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: the value cannot be decoded.
        """
        encoded = encode_key(key, self._prefix)
        if self._near is not None and (near := self._near_for(consistency, timeout)):
            if near.is_upkeep_due(encoded):
                timeout = await near.upkeep(self._seconds(timeout))
            held = near.get(encoded)
            if held is not MISSED:
                return default if held is ABSENT else held
        operation = self._read_operation([encoded], consistency, timeout)
        await self._runner.run(operation, "get")
        record = single(operation.outcomes)
        return self._values.decode(record) if has_value(record) else default

    @must_be_awaited
    async def get_entry(
        self,
        key: Key,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> Entry | None:
        """Return a key's value, stamp, expiry and read details, or None if it is absent.

        This always queries the nodes, bypassing the near cache.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: the value cannot be decoded.
        """
        operation = self._read_operation([encode_key(key, self._prefix)], consistency, timeout)
        await self._runner.run(operation, "get_entry")
        return self._entry_of(operation)

    def _entry_of(self, operation: ReadOperation) -> Entry | None:
        record = single(operation.outcomes)
        if not has_value(record):
            return None
        return Entry(
            value=self._values.decode(record),
            stamp=Stamp(stamp_of(record)),
            expires_at=expires_at(record),
            level=operation.level,
            asked=operation.asked,
            answered=operation.answered,
            epoch=operation.epoch,
        )

    @must_be_awaited
    async def exists(
        self,
        key: Key,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> bool:
        """Return whether a key exists. This fetches the value but does not decode it.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
        """
        operation = self._read_operation([encode_key(key, self._prefix)], consistency, timeout)
        await self._runner.run(operation, "exists")
        return has_value(single(operation.outcomes))

    @must_be_awaited
    async def ttl(
        self,
        key: Key,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> float | None:
        """Return a key's TTL in seconds, `math.inf` if it has none, or None if it is absent.

        This always queries the nodes, and uses their clock.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
        """
        operation = self._read_operation([encode_key(key, self._prefix)], consistency, timeout)
        await self._runner.run(operation, "ttl")
        record = single(operation.outcomes)
        if not has_value(record):
            return None
        end = expires_at(record)
        if end is None:
            return inf
        await check_time(self._driver, operation.deadline)
        return max(TTL_S_MIN, end - cluster_time_s(self._driver))

    async def set(
        self,
        key: Key,
        value: Any,
        ttl: Duration | None = OMITTED,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        evictable: bool | None = None,
    ) -> Stamp:
        """Store a value, and return its stamp.

        Args:
            key: `str` or `bytes`.
            value: `bytes`, `str`, or anything that msgpack or the serializer can encode.
            ttl: seconds until the value expires, or None for no expiry.
            consistency: how many replicas to wait for. Defaults to the client's level.
            timeout: seconds to wait for the nodes.
            evictable: True stores cache. False stores state, which is never evicted, at level
                LINEARIZABLE. By default a new key is cache, and state remains state.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: the value or `ttl` is invalid.
            ValueTooLarge: the value exceeds the nodes' size limit.
        """
        ttl_ms = ttl_to_ms(chosen_ttl(ttl, has_timeout=timeout is not None))
        body = self._encode_value(value)
        level, deadline = self._level_and_deadline(consistency, timeout)
        operation = WriteOperation(level, deadline, [encode_key(key, self._prefix)], [body], ttl_ms)
        if evictable is not None:
            _declare(operation, evictable, consistency)
        await self._runner.run(operation, "set")
        return Stamp(single(operation.outcomes))

    @overload
    async def delete(
        self,
        key: Key,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> Stamp: ...

    @overload
    async def delete(
        self,
        key: Key,
        *,
        expected: Stamp,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> Stamp | None: ...

    @must_be_awaited
    async def delete(
        self,
        key: Key,
        *,
        expected: Stamp = OMITTED,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> Stamp | None:
        """Delete a key, whether or not it exists, and return the tombstone's stamp.

        Testing that stamp's truth raises `TypeError`; use `pop` to learn whether the key existed.
        With `expected`, atomically delete the key only if it exists and still has that stamp, and
        return None otherwise.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: `expected` is not a stamp, or is combined with `consistency`.
        """
        if expected is OMITTED:
            level, deadline = self._level_and_deadline(consistency, timeout)
            operation = DeleteOperation(level, deadline, [encode_key(key, self._prefix)])
            await self._runner.run(operation, "delete")
            return _DeleteStamp(single(operation.outcomes))
        if consistency is not None:
            raise InvalidValue("delete with `expected` is always LINEARIZABLE: omit consistency")
        condition = has_stamp(expected)
        with one_call(self._driver, "delete"):
            stamp, found = await self._decide(
                key, AtomicKind.DELETE, condition=condition, timeout=timeout
            )
            if not stamp and not has_value(found):
                await self._read_to_delete(key, Consistency.LINEARIZABLE, timeout, "delete")
        return Stamp(stamp) if stamp else None

    @must_be_awaited
    async def touch(
        self,
        key: Key,
        ttl: Duration,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> bool:
        """Extend a key's TTL to at least `ttl` seconds. Return False if it is absent.

        This never shortens a TTL, adds one to a persistent key, or overwrites a newer value.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: `ttl` is invalid.
        """
        if ttl is None:
            raise InvalidValue(
                "touch needs a ttl in seconds; to remove the expiry, call expire with None"
            )
        level, deadline = self._level_and_deadline(consistency, timeout)
        operation = TouchOperation(level, deadline, [encode_key(key, self._prefix)], ttl_to_ms(ttl))
        await self._runner.run(operation, "touch")
        return bool(single(operation.outcomes))

    @must_be_awaited
    async def expire(
        self,
        key: Key,
        ttl: Duration | None,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> bool:
        """Set a key to expire `ttl` seconds from now. Return False if it is absent.

        This can shorten or extend the TTL, and gives the key a new stamp. It never overwrites a
        newer value.

        Args:
            key: `str` or `bytes`.
            ttl: seconds until the key expires, or None for no expiry.
            consistency: how many replicas to wait for. Defaults to the client's level.
            timeout: seconds to wait for the nodes.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: `ttl` is invalid.
        """
        level, deadline = self._level_and_deadline(consistency, timeout)
        operation = ExpireOperation(
            level, deadline, [encode_key(key, self._prefix)], ttl_to_ms(ttl)
        )
        await self._runner.run(operation, "expire")
        return bool(single(operation.outcomes))

    # ---------------------------------------------------------------- batches

    @must_be_awaited
    async def get_many[K: (str, bytes, str | bytes)](
        self,
        keys: Iterable[K],
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> dict[K, Any]:
        """Return the values of several keys in the order given, omitting missing keys.

        Raises:
            InvalidKey: a key is invalid, or `keys` is a single key. Nothing was read.
            BatchError: some keys could not be read.
        """
        asked = keys_of_batch("get_many", keys)
        encoded = self._encode_keys(asked)
        if self._near is None:
            found, errors = await self._read_many(asked, encoded, consistency, timeout)
        else:
            found, errors = await self._read_what_misses(asked, encoded, consistency, timeout)
        return all_or_raise("get_many", found, errors, len(asked))

    async def _read_many[K: (str, bytes, str | bytes)](
        self,
        asked: list[K],
        encoded: list[bytes],
        consistency: ConsistencyOrName | None,
        timeout_s: Duration | None,
    ) -> tuple[dict[K, Any], dict[K, ClusterError]]:
        """Read several keys from the nodes, and return the values and the errors."""
        operation = self._read_operation(list(dict.fromkeys(encoded)), consistency, timeout_s)
        outcomes = await self._run_unique(encoded, operation, "get_many")
        found: dict[K, Any] = {}
        errors: dict[K, ClusterError] = {}
        decode = self._values.decode
        for key, record in zip(asked, outcomes, strict=True):
            if type(record) is not bytes:
                if record is not None:
                    errors[key] = record
            elif record[FLAGS_AT] & ENCODING_MASK:  # `has_value`, inlined for speed
                try:
                    found[key] = decode(record)
                except InvalidValue as error:
                    errors[key] = error
        return found, errors

    async def _read_what_misses[K: (str, bytes, str | bytes)](
        self,
        asked: list[K],
        encoded: list[bytes],
        consistency: ConsistencyOrName | None,
        timeout_s: Duration | None,
    ) -> tuple[dict[K, Any], dict[K, ClusterError]]:
        """Read several keys, querying the nodes only for those missing from the near cache."""
        near = self._near_for(consistency, timeout_s)
        if near is None:
            return await self._read_many(asked, encoded, consistency, timeout_s)
        if encoded and near.is_upkeep_due(encoded[0]):
            timeout_s = await near.upkeep(self._seconds(timeout_s))
        cached = list(map(near.get, encoded))
        missed_keys = {key for key, value in zip(encoded, cached, strict=True) if value is MISSED}
        missed_positions = [at for at, key in enumerate(encoded) if key in missed_keys]
        for at in missed_positions:  # "a" and b"a" are the same key, so they must agree
            cached[at] = MISSED
        if missed_positions or not cached:  # even an empty batch must yield to other tasks
            found, errors = await self._read_many(
                [asked[at] for at in missed_positions],
                [encoded[at] for at in missed_positions],
                consistency,
                timeout_s,
            )
        else:
            found, errors = {}, {}
        values = dict(zip(asked, cached, strict=True)) | found
        return {
            key: value
            for key, value in values.items()
            if value is not MISSED and value is not ABSENT
        }, errors

    async def set_many[K: (str, bytes, str | bytes)](
        self,
        items: Mapping[K, Any],
        ttl: Duration | None = OMITTED,
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        evictable: bool | None = None,
    ) -> dict[K, Stamp]:
        """Store several values as `set` does, in no particular order, and return their stamps.

        A `str` and its UTF-8 bytes are the same key. If both are given, the last one is written and
        both receive its stamp.

        Raises:
            InvalidKey: a key is invalid. Nothing was written.
            InvalidValue: a value or `ttl` is invalid. Nothing was written.
            BatchError: some keys could not be written, for example because a value is too large.
        """
        ttl_ms = ttl_to_ms(chosen_ttl(ttl, has_timeout=timeout is not None))
        keys = list(pairs_of_batch("set_many", items))
        encoded = self._encode_keys(keys)
        unique = dict(zip(encoded, items.values(), strict=True))
        bodies = self._values.encode_all(unique.values())
        level, deadline = self._level_and_deadline(consistency, timeout)
        operation = WriteOperation(level, deadline, list(unique), bodies, ttl_ms)
        _declare(operation, evictable, consistency)
        outcomes = await self._run_unique(encoded, operation, "set_many")
        return stamps_of("set_many", keys, outcomes)

    @must_be_awaited
    async def delete_many[K: (str, bytes, str | bytes)](
        self,
        keys: Iterable[K],
        *,
        consistency: ConsistencyOrName | None = None,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> dict[K, Stamp]:
        """Delete several keys, whether or not they exist, and return the tombstones' stamps.

        As with `delete`, testing the result's truth raises `TypeError`.

        Raises:
            InvalidKey: a key is invalid, or `keys` is a single key. Nothing was deleted.
            BatchError: some keys could not be deleted.
        """
        asked = keys_of_batch("delete_many", keys)
        encoded = self._encode_keys(asked)
        level, deadline = self._level_and_deadline(consistency, timeout)
        operation = DeleteOperation(level, deadline, list(dict.fromkeys(encoded)))
        outcomes = await self._run_unique(encoded, operation, "delete_many")
        return _DeleteStamps(stamps_of("delete_many", asked, outcomes, _DeleteStamp))
