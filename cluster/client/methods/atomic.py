"""Methods that read and write a key in one atomic step: add, replace, incr, update, pop.

All of these run at level LINEARIZABLE: a concurrent operation on the key takes effect before or
after the whole step, never in between. By default they write state, which is never evicted.
"""

import inspect
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from cluster.client.entry import Consistency, Stamp
from cluster.client.machine.operation import AtomicOperation
from cluster.client.methods.awaitables import must_be_awaited
from cluster.client.methods.calls import all_or_raise, one_call
from cluster.client.methods.data import DataCache
from cluster.client.methods.retry_pauses import Waiting
from cluster.client.near.fresh_reads import FreshReads
from cluster.client.values import (
    AMOUNT_LIMIT,
    OMITTED,
    Duration,
    Key,
    amount_of,
    body_of_amount,
    check_amount,
    chosen_ttl,
    has_stamp,
    pairs_of_batch,
    purpose_for,
    ttl_to_ms,
)
from cluster.core.messages.operations import CACHED, PROTECTED, AtomicKind, Purpose
from cluster.core.storage.record import body_of, has_value, stamp_of
from cluster.errors import ClusterError, Contended, InvalidKey, InvalidValue


class AtomicCache(DataCache):
    """The methods that read and write a key in one step; see `Cache`."""

    @must_be_awaited
    async def add(
        self,
        key: Key,
        value: Any,
        ttl: Duration | None = OMITTED,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - part of the interface; no scope per call
        evictable: bool | None = None,
    ) -> Stamp | None:
        """Store a value if the key is absent. Return its stamp, or None if the key exists.

        Args:
            key: `str` or `bytes`.
            value: `bytes`, `str`, or anything that msgpack or the serializer can encode.
            ttl: seconds until the value expires, or None for no expiry.
            timeout: seconds to wait for the nodes.
            evictable: True stores cache. By default the key is state, which is never evicted.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: the value or `ttl` is invalid.
            ValueTooLarge: the value exceeds the nodes' size limit.
        """
        ttl = chosen_ttl(ttl, has_timeout=timeout is not None)
        body = self._encode_value(value)
        condition = _declaration(purpose_for(evictable, Purpose.STATE))
        stamp, _ = await self._decide(
            key, AtomicKind.ADD, body=body, condition=condition, ttl=ttl, timeout=timeout
        )
        return Stamp(stamp) if stamp else None

    @must_be_awaited
    async def replace(
        self,
        key: Key,
        value: Any,
        ttl: Duration | None = OMITTED,
        *,
        expected: Stamp = OMITTED,
        expected_value: Any = OMITTED,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        keep_ttl: bool | None = None,
        evictable: bool | None = None,
    ) -> Stamp | None:
        """Store a value if the key exists and still has the expected stamp or value.

        Args:
            key: `str` or `bytes`.
            value: `bytes`, `str`, or anything that msgpack or the serializer can encode.
            ttl: seconds until the new value expires, or None for no expiry. If it is omitted, the
                key keeps its expiry.
            expected: the stamp that the key must have, for example from `get_entry` or `set`.
            expected_value: the value that the key must have. Encoded values are compared, so dict
                order matters. Without `expected` or `expected_value`, any existing value is
                replaced.
            timeout: seconds to wait for the nodes.
            keep_ttl: True keeps the expiry in a call that has a `timeout`.
            evictable: as for `add`.

        Returns:
            The new stamp, or None if the key is absent or does not match.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: an argument is invalid, or both `expected` and `expected_value` are given.
            ValueTooLarge: the value exceeds the nodes' size limit.
        """
        condition = b"" if expected is OMITTED else has_stamp(expected)
        if expected_value is not OMITTED:
            if condition:
                raise InvalidValue("replace: give expected or expected_value, not both")
            condition = self._values.encode(expected_value)
        if keep_ttl and ttl is not OMITTED:
            raise InvalidValue("replace: give ttl or keep_ttl=True, not both")
        kind, ttl = _overwrite(ttl, keep_ttl, timeout)
        body = self._encode_value(value)
        purpose = purpose_for(evictable, Purpose.STATE)
        attempt = partial(
            self._decide, key, kind, body=body, ttl=ttl, timeout=timeout, name="replace",
            purpose=purpose,
        )  # fmt: skip
        stamp, found = await attempt(condition=condition)
        if not stamp and type(expected_value) is int and has_value(found):
            held = body_of(found)  # `incr` stores its sum without the serializer
            is_amount = -AMOUNT_LIMIT <= expected_value < AMOUNT_LIMIT
            if held != condition and is_amount and held == body_of_amount(expected_value):
                stamp, _ = await attempt(condition=held)
        return Stamp(stamp) if stamp else None

    @must_be_awaited
    async def incr(
        self,
        key: Key,
        amount: int = 1,
        ttl: Duration | None = OMITTED,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        evictable: bool | None = None,
    ) -> int:
        """Atomically increment an integer and return the result.

        A missing key counts as 0, and digits stored as a string or bytes are converted to an
        integer. After a `Timeout`, the increment may or may not have been applied.

        Args:
            key: `str` or `bytes`.
            amount: a signed 64-bit integer.
            ttl: seconds until a new key expires, if given. An existing key keeps its expiry.
            timeout: seconds to wait for the nodes.
            evictable: as for `add`.

        Raises:
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: the amount is not a 64-bit integer, or `ttl` is invalid.
            WrongValue: the value is not an integer or was stored with a serializer, or the sum
                overflows 64 bits.
        """
        body, ttl = body_of_amount(amount), chosen_ttl(ttl, has_timeout=timeout is not None)
        purpose = purpose_for(evictable, Purpose.STATE)
        _, record = await self._decide(
            key, AtomicKind.INCREMENT, body=body, ttl=ttl, timeout=timeout, purpose=purpose
        )
        return self._sum(record)

    @must_be_awaited
    async def decr(
        self,
        key: Key,
        amount: int = 1,
        ttl: Duration | None = OMITTED,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        evictable: bool | None = None,
    ) -> int:
        """Atomically decrement an integer and return the result, which may be negative.

        This is `incr` with the opposite amount, and has the same arguments and errors.
        """
        return await self.incr(
            key, -check_amount(amount), ttl, timeout=timeout, evictable=evictable
        )

    @must_be_awaited
    async def update[T](
        self,
        key: Key,
        function: Callable[[Any], T],
        ttl: Duration | None = OMITTED,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        keep_ttl: bool | None = None,
        evictable: bool | None = None,
    ) -> T:
        """Atomically apply a function to a key's value, and return the new value.

        If another client changes the key concurrently, the function is called again with the newer
        value, so it should have no side effects. If it raises, nothing is written.

        Args:
            key: `str` or `bytes`.
            function: a synchronous function from the current value (None if absent) to the new one.
            ttl: seconds until the new value expires, or None for no expiry. If it is omitted, the
                key keeps its expiry.
            timeout: seconds to keep retrying, and the timeout for each request.
            keep_ttl: True keeps an existing key's expiry even with `ttl`, which then applies only
                to a new key.
            evictable: as for `add`.

        Raises:
            Contended: other clients changed the key during every attempt. Nothing was written.
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: the value or `ttl` is invalid.
            ValueTooLarge: the new value exceeds the nodes' size limit.
        """
        waiting = Waiting(self._driver, self._timeout_s if timeout is None else timeout)
        kind_if_present, ttl = _overwrite(ttl, keep_ttl, timeout)
        purpose = purpose_for(evictable, Purpose.STATE)
        decide = partial(self._decide, key, ttl=ttl, timeout=timeout, purpose=purpose)
        with one_call(self._driver, "update"):
            while True:
                record = await self._read_record(key, Consistency.LINEARIZABLE, timeout, "update")
                if has_value(record):
                    old = self._values.decode(record)
                    kind = kind_if_present
                    condition = has_stamp(stamp_of(record))
                else:
                    old = None
                    kind, condition = AtomicKind.ADD, _declaration(purpose)
                with FreshReads():
                    value = function(old)
                if inspect.iscoroutine(value):
                    value.close()
                    raise InvalidValue("update: its function is async: pass a synchronous function")
                stamp, _ = await decide(kind, body=self._encode_value(value), condition=condition)
                if stamp:
                    return value
                await waiting.pause(_contended("update"))

    @must_be_awaited
    async def pop(
        self,
        key: Key,
        default: Any = None,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
    ) -> Any:
        """Atomically delete a key and return its value, or `default` if it is absent.

        At most one caller gets a stored value. After a `Timeout`, it may have been deleted without
        reaching anyone. Like every delete, this stops a running load from storing its result.

        Raises:
            Contended: other clients changed the key during every attempt. Nothing was deleted.
            InvalidKey: the key is not a `str` or `bytes` of 1 to 1,024 bytes.
            InvalidValue: the value cannot be decoded. Nothing was deleted.
        """
        waiting = Waiting(self._driver, self._seconds(timeout))
        with one_call(self._driver, "pop"):
            while True:
                record = await self._read_to_delete(key, Consistency.LINEARIZABLE, timeout, "pop")
                if not has_value(record):
                    return default
                value, condition = self._values.decode(record), has_stamp(stamp_of(record))
                stamp, _ = await self._decide(
                    key, AtomicKind.DELETE, condition=condition, timeout=timeout
                )
                if stamp:
                    return value
                await waiting.pause(_contended("pop"))

    # ---------------------------------------------------------------- batches

    @must_be_awaited
    async def add_many[K: (str, bytes, str | bytes)](
        self,
        items: Mapping[K, Any],
        ttl: Duration | None = OMITTED,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        evictable: bool | None = None,
    ) -> dict[K, Stamp]:
        """Store each value whose key is absent, as `add` does. Return the stamps of those stored.

        Raises:
            InvalidKey: a key is invalid or duplicated. Nothing was written.
            InvalidValue: a value or `ttl` is invalid. Nothing was written.
            BatchError: some keys failed or have unknown outcomes, or a value is too large. The
                other keys were processed normally.
        """
        keys = self._distinct(pairs_of_batch("add_many", items))
        bodies = self._values.encode_all(items.values())
        purpose = purpose_for(evictable, Purpose.STATE)
        done, errors = await self._decide_many(
            items, keys, AtomicKind.ADD, bodies, purpose, ttl, timeout
        )
        added = {key: Stamp(stamp) for key, (stamp, _) in done.items() if stamp}
        return all_or_raise("add_many", added, errors, len(keys))

    async def incr_many[K: (str, bytes, str | bytes)](
        self,
        amounts: Mapping[K, int],
        ttl: Duration | None = OMITTED,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - as above
        evictable: bool | None = None,
    ) -> dict[K, int]:
        """Increment several integers, each in its own atomic step, and return the results.

        Raises:
            InvalidKey: a key is invalid or duplicated. Nothing was changed.
            InvalidValue: an amount or `ttl` is invalid. Nothing was changed.
            BatchError: some increments failed or have unknown outcomes.
        """
        keys = self._distinct(pairs_of_batch("incr_many", amounts))
        bodies = [body_of_amount(amount) for amount in amounts.values()]
        purpose = purpose_for(evictable, Purpose.STATE)
        done, errors = await self._decide_many(
            amounts, keys, AtomicKind.INCREMENT, bodies, purpose, ttl, timeout
        )
        sums = {key: self._sum(record) for key, (_, record) in done.items()}
        return all_or_raise("incr_many", sums, errors, len(keys))

    async def _decide_many[K: (str, bytes, str | bytes)](
        self,
        items: Mapping[K, Any],
        keys: list[bytes],
        kind: AtomicKind,
        bodies: list[bytes],
        purpose: int,
        ttl: Duration | None,
        timeout_s: Duration | None,
    ) -> tuple[dict[K, tuple[bytes, bytes | None]], dict[K, ClusterError]]:
        """Run an atomic operation on each key, and return the outcomes and errors by key."""
        level, deadline = self._level_and_deadline(Consistency.LINEARIZABLE, timeout_s)
        ttl_ms = ttl_to_ms(chosen_ttl(ttl, has_timeout=timeout_s is not None))
        conditions = [_declaration(purpose)] * len(keys) if kind is AtomicKind.ADD else []
        operation = AtomicOperation(
            level, deadline, keys, kind, bodies, conditions, ttl_ms, purpose
        )
        outcomes = dict(
            zip(items, await self._run_unique(keys, operation, f"{kind.verb}_many"), strict=True)
        )
        errors = {key: each for key, each in outcomes.items() if isinstance(each, ClusterError)}
        return {key: each for key, each in outcomes.items() if key not in errors}, errors

    def _sum(self, record: bytes | None) -> int:
        assert record is not None, "a node says the sum, which is a record"
        return amount_of(record)

    def _distinct[K: (str, bytes, str | bytes)](self, items: Mapping[K, Any]) -> list[bytes]:
        """Encode keys and reject duplicates, because an atomic operation runs once per key."""
        encoded = self._encode_keys(items)
        if len(set(encoded)) != len(encoded):
            raise InvalidKey("a key appears twice, as str and as bytes: give it once")
        return encoded


def _declaration(purpose: int) -> bytes:
    """Return the condition of an `add`, which declares whether its value may be evicted."""
    return CACHED if purpose == Purpose.CACHE else PROTECTED


def _overwrite(
    ttl: Duration | None, keep_ttl: bool | None, timeout: Duration | None
) -> tuple[AtomicKind, Duration | None]:
    """Return the operation that overwrites an existing value, and the TTL for a new expiry."""
    if keep_ttl is None and ttl is OMITTED and timeout is not None:
        raise InvalidValue(
            "`timeout` limits the call and does not expire the value: pass `ttl=SECONDS` for a new "
            "expiry, or add `keep_ttl=True` to keep the current one"
        )
    is_kept = ttl is OMITTED if keep_ttl is None else keep_ttl
    return AtomicKind.UPDATE if is_kept else AtomicKind.REPLACE, None if ttl is OMITTED else ttl


def _contended(method: str) -> Contended:
    return Contended(
        f"{method}: other clients changed the key on every attempt; nothing was written: try "
        "again, or increase `timeout`"
    )
