"""Lists and deletes keys by prefix, for `Cache.keys` and `Cache.clear`.

The pages come from `control.key_listing`. Owners are queried sequentially, which needs no tasks and
therefore works for threads too. The duration grows with the number of keys in the cluster, but
other operations are not slowed down.
"""

from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NoReturn

from cluster.client.control.key_listing import (
    AskOwner,
    Control,
    KeyListing,
    Place,
    place_of,
)
from cluster.client.entry import Consistency
from cluster.client.machine.links import FIRST_DIAL
from cluster.client.machine.operation import ReadOperation
from cluster.client.methods.retry_pauses import PASSING, Waiting
from cluster.client.values import Key, encode_prefix
from cluster.core.globs import ALL_KEYS, escaped, matcher, mistake_in, portable
from cluster.core.key_limits import LONG_PAGE_KEYS_MAX
from cluster.core.reserved_keys import REDIS_PREFIX, cuts_a_name
from cluster.core.storage.record import has_value
from cluster.errors import (
    BatchError,
    ClusterError,
    Effect,
    Forbidden,
    InvalidKey,
    Unauthorized,
    Unavailable,
)

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver

CHECKED_AT_ONCE: Final = 16
"""The number of keys per existence check. It is small because the check fetches the values."""


def check_clearable(prefix: bytes, instead: str) -> None:
    """Check that clearing a prefix cannot delete the keys of a neighbouring namespace.

    Args:
        prefix: the full prefix, including the client's. It is empty for all keys.
        instead: how to delete by any prefix deliberately, for the error message.

    Raises:
        InvalidKey: the prefix does not end in a separator, or spans several Redis databases.
    """
    if cuts_a_name(prefix):
        reason = "longer names that begin with it. End it with a separator such as ':'"
    elif prefix == REDIS_PREFIX:
        reason = "Redis databases 1 to 15 and scripts. Name one database, as in 'redis-db2:'"
    else:
        return
    raise InvalidKey(
        f"cannot clear the prefix {prefix.decode(errors='backslashreplace')!r}: it also matches "
        f"{reason}, or delete all matching keys with {instead}"
    )


class KeyIterator(AsyncIterator[Any]):
    """Yields matching keys without the client's prefix. Failed or cancelled steps lose no keys.

    Args:
        driver: reads keys, and provides the clock.
        control: sends a control request, as `Cache.control` does.
        timeout_s: the timeout for each request, and for retrying a failed page.
        front: the client's prefix.
        prefix: the prefix to list, which follows `front`.
        match: a Redis pattern that keys must match.
        with_claims: whether to include keys that are being loaded, as `delete` requires.

    Raises:
        InvalidKey: `prefix` or `match` is invalid.
    """

    def __init__(
        self,
        driver: "Driver",
        control: Control,
        timeout_s: float,
        front: bytes,
        prefix: Key,
        match: Key,
        *,
        with_claims: bool = False,
    ) -> None:
        if isinstance(prefix, str) and "*" in prefix:
            raise InvalidKey(
                "a prefix is not a pattern: leave out the * or use keys(match=...), or pass the "
                "prefix as bytes if keys contain a *"
            )
        pattern = encode_prefix(match, "a pattern")
        if mistake := mistake_in(pattern):
            raise InvalidKey(mistake)
        if pattern != ALL_KEYS:
            pattern = escaped(front) + pattern
        sent = portable(pattern)
        self._matches = None if sent == pattern else matcher(pattern)
        """Tests the listed keys, unless the nodes apply the exact pattern."""
        self._driver, self._timeout_s, self._front = driver, timeout_s, front
        self._as_text = isinstance(prefix, str)
        poll = InTurn(partial(_away, driver))
        asking = partial(control, timeout=timeout_s)
        self.full_prefix = front + encode_prefix(prefix)
        read = self._read if with_claims else None
        self._listing = KeyListing(asking, poll, self.full_prefix, sent, read_for_clear=read)
        self._cursor: str | None = ""
        """Where the next page begins. Empty at the start, and None after the last page."""
        self._ahead: dict[bytes, tuple[Place, bool]] = {}
        """Maps keys that later pages may repeat to (last possible position, already found)."""
        self._found = deque[bytes]()

    def __bool__(self) -> NoReturn:
        raise TypeError("a listing has no truth value: iterate over it with `async for`")

    async def __anext__(self) -> Key:
        while not self._found:
            if self._cursor is None:
                raise StopAsyncIteration
            await self._turn_page(self._cursor)
        key = self._found.popleft()
        try:
            return key.decode() if self._as_text else key
        except UnicodeDecodeError:
            raise InvalidKey('a key is not UTF-8: ask for bytes, as in keys(b"")') from None

    async def _turn_page(self, cursor: str) -> None:
        """Fetch the next page of keys.

        A key exists if enough owners list it. Otherwise it may have been deleted, so it is read.
        That read is deferred while later pages can still list the key, because the other owners may
        simply not have reached it yet.
        """
        page = await self._with_retries(partial(self._listing.page, cursor))
        ahead, found = dict(self._ahead), list[bytes]()
        counts = Counter(key for keys in page.lists for key in keys)
        for keys, end in zip(page.lists, page.ends, strict=True):
            for key in filter(self._matches, keys):
                until, was_found = ahead.get(key, (end, False))
                is_sure = counts[key] >= page.witnesses
                ahead[key] = min(until, end), was_found or is_sure
                if is_sure and not was_found:
                    found.append(key)
        after = place_of(page.after)
        doubtful = []
        for key, (until, was_found) in list(ahead.items()):
            if until <= after:  # no further page can list it
                del ahead[key]
                if not was_found:
                    doubtful.append(key)
        for at in range(0, len(doubtful), CHECKED_AT_ONCE):
            some = doubtful[at : at + CHECKED_AT_ONCE]
            found += await self._with_retries(partial(self._existing, some))
        self._cursor, self._ahead = page.after, ahead
        self._found.extend(self._without_prefix(found))

    async def _existing(self, keys: list[bytes]) -> list[bytes]:
        return [key async for key, record in self._read(keys) if has_value(record)]

    async def _read(self, keys: Sequence[bytes]) -> AsyncIterator[tuple[bytes, Any]]:
        for at in range(0, len(keys), CHECKED_AT_ONCE):
            some, deadline = keys[at : at + CHECKED_AT_ONCE], self._driver.deadline(self._timeout_s)
            reading = ReadOperation(Consistency.QUORUM, deadline, [*some])
            await self._driver.run(reading)
            for key, record in zip(some, reading.outcomes, strict=True):
                if isinstance(record, ClusterError):
                    raise record
                yield key, record

    async def _with_retries(self, step: Callable[[], Awaitable[Any]]) -> Any:
        """Retry a failed step, so that a brief fault does not abort a long listing."""
        waiting = Waiting(self._driver, self._timeout_s)
        while True:
            try:
                return await step()
            except PASSING as error:
                await waiting.pause(error)

    def _without_prefix(self, keys: list[bytes]) -> list[bytes]:
        """Strip the client's prefix from keys, and drop a key that is only the prefix."""
        return [key[len(self._front) :] for key in keys if key != self._front]

    async def delete(self, delete_many: Callable[[list[bytes]], Awaitable[Any]]) -> None:
        """Delete the keys instead of returning them, including those that only one owner lists.

        An error's `effect` covers all deletes so far.

        Raises:
            Unavailable: the reachable keys were deleted, but others may remain.
        """
        effect = Effect.NONE

        async def delete_page(keys: list[bytes]) -> None:
            nonlocal effect
            try:
                await delete_many(keys)
            except ClusterError as error:
                effect = max(effect, _effect_of(error))
                raise
            if keys:
                effect = Effect.PARTIAL

        try:
            await self._delete_pages(delete_page)
        except ClusterError as error:
            error.after(effect)
            raise

    async def _delete_pages(self, delete_many: Callable[[list[bytes]], Awaitable[None]]) -> None:
        """Delete as many keys as possible, and then raise the first failure, if any."""
        failure = ""
        while self._cursor is not None:
            keys: list[bytes] = []
            try:
                page = await self._listing.page(self._cursor, LONG_PAGE_KEYS_MAX, allows_gap=True)
                self._cursor = page.after
                failure = failure or page.gap
                keys = self._without_prefix([*filter(self._matches, page.keys)])
                await delete_many(keys)
            except PASSING as error:
                failure = failure or str(error)
                break
            except BatchError as error:
                for each in error.errors.values():
                    if isinstance(each, Unauthorized | Forbidden):
                        raise each from None
                failure = failure or str(error)
                if len(error.errors) == len(keys):
                    break  # nothing could be deleted, so further pages would only waste time
        if failure:
            raise Unavailable(f"keys may be left, clear again later: {failure}")


def _effect_of(error: ClusterError) -> Effect:
    """Return the effect of a failed batch, which is NONE if every key was rejected."""
    if isinstance(error, BatchError) and not error.results:
        return Effect(max(each.effect for each in error.errors.values()))
    return error.effect


class InTurn:
    """A `Poll` that queries owners sequentially.

    Owners that are unreachable or have failed before are queried only if needed, since each may
    take a full timeout.

    Args:
        away: returns the nodes that are known to be unresponsive.
    """

    def __init__(self, away: Callable[[], set[str]] = set) -> None:
        self._away: Final = away
        self._failed: Final = set[str]()

    async def __call__(
        self, owners: Sequence[str], spared: int, ask: AskOwner
    ) -> tuple[list[str], dict[str, ClusterError]]:
        """Return the owners that answered, and the errors of those that failed.

        `spared` is the number of owners whose answers may be missing.
        """
        answered, errors = list[str](), dict[str, ClusterError]()
        doubtful = self._failed | self._away()
        for owner in sorted(owners, key=doubtful.__contains__):
            if owner in doubtful and len(answered) >= len(owners) - spared:
                break
            try:
                await ask(owner)
                answered.append(owner)
            except ClusterError as error:
                errors[owner] = error
        self._failed.update(errors)
        return answered, errors


def _away(driver: "Driver") -> set[str]:
    """Return the nodes that are unreachable, have just disconnected, or are silent."""
    links = driver.statistics().links
    dead = {link.address for link in links if link.silent or link.reason not in ("", FIRST_DIAL)}
    return {node for node, addresses in driver.core.members.items() if dead.issuperset(addresses)}
