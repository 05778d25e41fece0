"""A client of HyperCache that records its operations; see `chaos.clients.recorder`."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import ExitStack
from math import inf
from typing import Any, Final

from chaos.clients.recorder import ATOMIC, RecordedCall, Recorder, RecordingClient, text_of
from chaos.errors import ScenarioError
from chaos.history.operations import Action
from chaos.history.violation import RATE_LIMITS, Violation
from cluster.client import Cache, Entry, Stamp
from cluster.client.limiting import RateLimit
from cluster.client.machine.operation import AtomicOperation
from cluster.client.near.near_cache import NearCache
from cluster.client.near.shared_cache import SharedCache
from cluster.client.values import Key
from cluster.core.messages.operations import CACHED, AtomicKind
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.record import has_value
from cluster.errors import ClusterError, Contended


class Client(RecordingClient):
    """A session that records its operations. Errors reach the caller after they are recorded.

    Calls without a level or timeout use those of the client.
    """

    def __init__(
        self,
        name: str,
        cache: Cache,
        recorder: Recorder,
        *,
        level: str,
        timeout_s: float,
        near_s: float = 0.0,
        host: str = "",
    ) -> None:
        """Record the operations on a connected cache.

        Args:
            name: the client's name in the history.
            cache: the connected cache; without a near cache, `level` is its `read_consistency`.
            recorder: takes the operations.
            level: the default level.
            timeout_s: the default timeout in seconds.
            near_s: lease or `age` of the near cache in seconds; 0: it has none.
            host: the name of the near cache, if it is shared.
        """
        super().__init__(name, recorder, level, timeout_s, host)
        self.cache: Final = cache
        self._near_s: Final = near_s
        self._seen: dict[str, tuple[str, Stamp]] = {}
        """For each key the last value that this client has read or written, and its stamp."""
        self._filling: Final = set[str]()
        """Keys whose last fill is in flight or has an unknown outcome."""

    def _how_to_read(self, call: RecordedCall) -> dict[str, Any]:
        """Return the arguments of a read; they leave the default level to `read_consistency`."""
        if self._near_s or call.level.name != self._level:
            return call.how
        return {"timeout": call.timeout_s}

    def _stored_key(self, key: str) -> bytes:
        return self.cache._prefix + key.encode()  # noqa: SLF001 - for calls that bypass the API

    def _last_chain(self) -> int:
        return self.cache.last_chain

    # ------------------------------------------------------------------ one key

    def _near_version(self, key: str, value: str) -> bytes:
        """Return the version of a value that was read; empty if the near cache no longer holds it.

        The client's API does not return it, so it is taken from the cache's memory. Another read
        may have replaced the value there meanwhile.
        """
        near, stored = self.cache._near, self._stored_key(key)  # noqa: SLF001 - see above
        if isinstance(near, SharedCache):
            return self._shared_version(near, stored, value)
        entry = near._store.entries.get(stored) if isinstance(near, NearCache) else None  # noqa: SLF001
        if entry is None:
            return b""
        record = entry.record
        held = entry.value if record is None else self.cache._values.decode(record)  # noqa: SLF001
        return entry.stamp if text_of(held) == value else b""

    def _shared_version(self, near: SharedCache, key: bytes, value: str) -> bytes:
        store, view = near._store, near._view  # noqa: SLF001 - as in `_near_version`
        if store is None or view is None:
            return b""
        record, _ = store.get(key, view, -inf, -inf) or (b"", 0.0)
        if not record or not has_value(record):
            return b""
        held = self.cache._values.decode(record)  # noqa: SLF001
        return record[:STAMP_BYTES] if text_of(held) == value else b""

    async def get(
        self, key: str, *, level: str = "", timeout_s: float = 0.0, final: bool = False
    ) -> str | None:
        """Read a key; None if it is absent."""
        if near_s := self._near_s_at(level):
            with self._calls(
                Action.GET, [key], level, timeout_s, final=final, near_s=near_s
            ) as call:
                found = text_of(await self.cache.get(key, **call.how))
                held = b"" if found is None else self._near_version(key, found)
                call.ok(key, value=found, stamp=str(Stamp(held)) if held else "")
            return found
        with self._calls(Action.GET, [key], level, timeout_s, final=final) as call:
            return self._record_read(
                call, key, await self.cache.get_entry(key, **self._how_to_read(call))
            )

    async def next_state(self, key: str, states: AsyncIterator[Entry | None]) -> Entry | None:
        """Wait for the next state of `cache.watch(key)`, and record it as a read."""
        with self._calls(Action.GET, [key], "QUORUM") as call:
            self._record_read(call, key, entry := await anext(states))
        return entry

    def _record_read(self, call: RecordedCall, key: str, entry: Entry | None) -> str | None:
        if entry is None:
            call.ok(key)
            return None
        value = text_of(entry.value) or ""
        self._seen[key] = (value, entry.stamp)
        call.ok(key, value=value, stamp=str(entry.stamp))
        return value

    async def set(
        self, key: str, value: str, ttl_s: float | None = None, *, level: str = "",
        timeout_s: float = 0.0, evictable: bool | None = None,
    ) -> None:  # fmt: skip
        """Write a key. Use each value only once in a run."""
        level = level or (ATOMIC if evictable is False else "")
        asked = {"ttl_s": ttl_s, "evictable": evictable}
        with self._calls(Action.SET, [key], level, timeout_s, values=[value], **asked) as call:
            stamp = await self.cache.set(
                key, _stored(value), ttl_s, **call.how, evictable=evictable
            )
            self._seen[key] = (value, stamp)
            call.ok(key, stamp=str(stamp))

    async def delete(self, key: str, *, level: str = "", timeout_s: float = 0.0) -> None:
        """Delete a key, whether or not it exists."""
        with self._calls(Action.DELETE, [key], level, timeout_s) as call:
            stamp = await self.cache.delete(key, **call.how)
            call.ok(key, stamp=str(stamp))

    async def touch(
        self, key: str, ttl_s: float, *, level: str = "", timeout_s: float = 0.0
    ) -> bool:
        """Extend a key's TTL to at least `ttl_s`; return False if it is absent."""
        with self._calls(Action.TOUCH, [key], level, timeout_s, ttl_s=ttl_s) as call:
            found = await self.cache.touch(key, ttl_s, **call.how)
            call.ok(key, found=found)
        return found

    async def expire(
        self, key: str, ttl_s: float | None, *, level: str = "", timeout_s: float = 0.0
    ) -> bool:
        """Set a key's TTL, or remove it with None; return False if the key is absent."""
        with self._calls(Action.EXPIRE, [key], level, timeout_s, ttl_s=ttl_s) as call:
            found = await self.cache.expire(key, ttl_s, **call.how)
            call.ok(key, found=found)
        return found

    async def fill(self, key: str, value: str) -> None:
        """Write a key if it is absent, as a restore does; recorded as an `add` at QUORUM.

        Unlike adds, concurrent fills can both succeed. So a key is skipped if this client's
        previous fill of it may still take effect.
        """
        if key in self._filling:
            return
        with self._calls(Action.ADD, [key], "QUORUM", values=[value]) as call:
            cache = self.cache
            level, deadline = cache._level_and_deadline(call.level, call.timeout_s)  # noqa: SLF001 - no public call
            body = cache._encode_value(_stored(value))  # noqa: SLF001
            fill = AtomicOperation(
                level, deadline, [self._stored_key(key)], AtomicKind.ADD, [body], [CACHED]
            )
            self._filling.add(key)
            await cache._runner.run(fill, "add")  # noqa: SLF001
            (outcome,) = fill.outcomes
            if not isinstance(outcome, ClusterError) or outcome.executed is False:
                self._filling.remove(key)
            if isinstance(outcome, ClusterError):
                raise outcome
            self._record_conditional(call, key, value, Stamp(outcome[0]) if outcome[0] else None)

    # ------------------------------------------------------------------ one key, in one step

    async def add(
        self, key: str, value: str, ttl_s: float | None = None, *, timeout_s: float = 0.0,
        evictable: bool | None = None,
    ) -> bool:  # fmt: skip
        """Write a key if it is absent; return False if it exists."""
        asked = {"ttl_s": ttl_s, "evictable": evictable}
        with self._calls(Action.ADD, [key], ATOMIC, timeout_s, values=[value], **asked) as call:
            stamp = await self.cache.add(
                key, _stored(value), ttl_s, timeout=call.timeout_s, evictable=evictable
            )
            return self._record_conditional(call, key, value, stamp)

    async def replace(
        self, key: str, value: str, ttl_s: float | None = None, *, expected: str | None = None,
        timeout_s: float = 0.0,
    ) -> bool:  # fmt: skip
        """Write a key if it holds the expected value (None: any); return False if it does not.

        The comparison uses the stamp if this client last saw the expected value, and the value
        itself otherwise.
        """
        condition: dict[str, Any] = {}
        asked = {"expected": expected, "ttl_s": ttl_s}
        if expected is not None:
            seen, stamp = self._seen.get(key, (None, None))
            if seen == expected:
                condition = {"expected": stamp}
                asked["expected_stamp"] = str(stamp)
            else:
                condition = {"expected_value": _stored(expected)}
        with self._calls(Action.REPLACE, [key], ATOMIC, timeout_s, values=[value], **asked) as call:
            stamp = await self.cache.replace(
                key, _stored(value), ttl_s, **condition, timeout=call.timeout_s
            )
            return self._record_conditional(call, key, value, stamp)

    async def delete_seen(self, key: str, *, timeout_s: float = 0.0) -> bool:
        """Delete a key if it still holds the last value this client saw."""
        if key not in self._seen:
            raise ScenarioError(f"{self.name} has seen no value of {key!r} that it could delete")
        expected, seen = self._seen[key]
        asked = {"expected": expected, "expected_stamp": str(seen)}
        with self._calls(Action.DELETE, [key], ATOMIC, timeout_s, **asked) as call:
            stamp = await self.cache.delete(key, expected=seen, timeout=call.timeout_s)
            return self._record_conditional(call, key, None, stamp)

    async def pop(self, key: str) -> None:
        """Take a key's value. The history gets a read, and a delete that says what it found."""
        with self._calls(Action.GET, [key], ATOMIC) as read:
            with self._calls(Action.DELETE, [key], ATOMIC) as delete:
                value = text_of(await self.cache.pop(key, timeout=delete.timeout_s))
                delete.ok(key, existed=value is not None)
            read.ok(key, value=value)

    async def incr(
        self, key: str, amount: int = 1, ttl_s: float | None = None, *, timeout_s: float = 0.0
    ) -> int:
        """Increment a key that is absent or was set from `new_number`, and return the result.

        The TTL applies only to a new key.
        """
        with self._calls(Action.INCR, [key], ATOMIC, timeout_s, amount=amount, ttl_s=ttl_s) as call:
            total = await self.cache.incr(key, amount, ttl_s, timeout=call.timeout_s)
            call.ok(key, value=str(total))
        return total

    async def update(self, key: str, new_value: Callable[[], str], ttl_s: float) -> None:
        """Write a key using `update` with `keep_ttl`; the TTL applies only to a new key.

        Each attempt writes a new value and is recorded as a separate operation.
        """
        attempts: list[RecordedCall] = []

        def attempt(found: Any) -> str | int:
            if attempts:
                attempts[-1].failed(key, Contended("the key has changed since it was read"))
            value = new_value()
            action = Action.ADD if found is None else Action.REPLACE
            expiry: dict[str, Any] = {"ttl_s": ttl_s} if found is None else {"keep_ttl": True}
            recording = self._calls(
                action, [key], ATOMIC, values=[value], expected=text_of(found), **expiry
            )
            attempts.append(stack.enter_context(recording))
            return _stored(value)

        with ExitStack() as stack:
            await self.cache.update(key, attempt, ttl_s, keep_ttl=True, timeout=self._timeout_s)
            attempts[-1].ok(key, applied=True)

    async def hit(self, name: str, limit: int, per_s: float) -> bool:
        """Count a hit of a `RateLimit`, and return whether it is allowed.

        The history gets an increment that begins a window of `per_s`. A refused hit does not return
        its count, so the limit uses a cache that records the count.
        """
        noting = _NotingCache(self.cache)
        limited = RateLimit(noting, name, limit, per_s, strict=True, timeout=self._timeout_s)
        key = limited._key_of("-").decode()  # noqa: SLF001 - the history needs it
        with self._calls(Action.INCR, [key], ATOMIC, amount=1, ttl_s=per_s) as call:
            hit = await limited.hit()
            count = noting.count
            call.ok(key, value=str(count))
        if hit.is_allowed != (count <= limit) or hit.left != max(0, limit - count):
            text = f"{self.name} got {hit} for hit {count} of a window that allows {limit}."
            self._recorder.wrong.append(Violation(RATE_LIMITS, text, key, self._recorder.now_s()))
        return hit.is_allowed

    def seen(self, key: str) -> str | None:
        """Return the last value that a single-key call of this client saw, or None."""
        return self._seen.get(key, (None,))[0]

    def _record_conditional(
        self, call: RecordedCall, key: str, value: str | None, stamp: Stamp | None
    ) -> bool:
        """Record a conditional write; return whether it was applied, which a stamp shows."""
        if stamp is None:
            call.ok(key, applied=False)
            return False
        if value is not None:
            self._seen[key] = (value, stamp)
        call.ok(key, applied=True, stamp=str(stamp))
        return True

    # ------------------------------------------------------------------ several keys

    async def get_many(
        self, keys: Sequence[str], *, level: str = "", timeout_s: float = 0.0, final: bool = False
    ) -> dict[str, str]:
        """Read several keys and return the values of those that exist."""
        keys = list(dict.fromkeys(keys))
        batch = self._recorder.next_batch()
        near_s = self._near_s_at(level)
        with self._calls(
            Action.GET, keys, level, timeout_s, final=final, batch=batch, near_s=near_s
        ) as call:
            found: dict[str, str] = await self.cache.get_many(keys, **self._how_to_read(call))
            for key in keys:
                call.ok(key, value=text_of(found.get(key)))
        return found

    async def set_many(
        self, items: Mapping[str, str], ttl_s: float | None = None, *, level: str = "",
        timeout_s: float = 0.0,
    ) -> None:  # fmt: skip
        """Write several keys: many operations in one message, but no transaction."""
        batch = self._recorder.next_batch()
        with self._calls(
            Action.SET,
            list(items),
            level,
            timeout_s,
            values=list(items.values()),
            ttl_s=ttl_s,
            batch=batch,
        ) as call:
            stored = {key: _stored(value) for key, value in items.items()}
            stamps = await self.cache.set_many(stored, ttl_s, **call.how)
            for key, stamp in stamps.items():
                call.ok(key, stamp=str(stamp))

    async def delete_many(
        self, keys: Sequence[str], *, level: str = "", timeout_s: float = 0.0
    ) -> None:
        """Delete several keys."""
        keys = list(dict.fromkeys(keys))
        batch = self._recorder.next_batch()
        with self._calls(Action.DELETE, keys, level, timeout_s, batch=batch) as call:
            stamps = await self.cache.delete_many(keys, **call.how)
            for key, stamp in stamps.items():
                call.ok(key, stamp=str(stamp))

    def _near_s_at(self, level: str) -> float:
        """Return how old the answer to a read at this level may be."""
        return 0.0 if (level or self._level) == ATOMIC else self._near_s


class _NotingCache(Cache):
    """Shares the session of another cache, and notes the sum of its own last increment."""

    def __init__(self, cache: Cache) -> None:
        vars(self).update(vars(cache))
        self.count = 0

    async def _decide(self, key: Key, kind: AtomicKind, **how: Any) -> tuple[bytes, bytes | None]:
        stamp, record = await super()._decide(key, kind, **how)
        if kind is AtomicKind.INCREMENT:
            self.count = self._sum(record)
        return stamp, record


def _stored(value: str) -> str | int:
    """Return what to store for a value of the history: an int for a number, so that incr works."""
    is_number = value.isdecimal() and str(int(value)) == value
    return int(value) if is_number else value
