"""Commands about all keys of a database: SCAN, KEYS, DBSIZE, FLUSHDB.

A database is a prefix of keys. Database 0 has none, so that it holds the keys that all other
clients of the cluster use; the keys of the others are hidden there, as are those of scripts.

The cursor of SCAN is the number of the next partition, so its pages have whole partitions of those
of `key_listing`.
"""

import base64
import random
from collections import Counter, deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing
from functools import partial
from itertools import chain, filterfalse
from typing import Any, Final, TypeAlias

import attrs
import trio

from actors import Askable
from cluster.client.control.key_listing import KeyListing
from cluster.client.control.owner_poll import HEDGE_S, OwnerPoll
from cluster.core.globs import fixed_prefix
from cluster.core.identity.identity import Identity
from cluster.core.key_limits import LISTED_KEYS_MAX, LONG_PAGE_KEYS_MAX
from cluster.core.reserved_keys import (
    PREFIX,
    SCRIPT_KEY,
    SCRIPT_PREFIX,
    of_first_database,
)
from cluster.core.storage import record as rec
from cluster.errors import ClusterError
from cluster.gateway.bodies import state_of
from cluster.gateway.own_client import ClientStore
from cluster.gateway.topics import KEYS_ASKS_MAX
from cluster.redis.core.commands.cell import cell_of
from cluster.redis.core.commands.expiry import type_
from cluster.redis.core.commands.patterns import glob
from cluster.redis.port.records.key_counts import OwnerCounts
from cluster.redis.port.records.local_requests import LocalCall
from cluster.redis.port.records.store import RecordStore
from cluster.services.inboxes import ToReplicator
from cluster.services.messages.replicator import AwaitSaved, RecordPage, ScanKeys
from cluster.services.saved_listings import await_saved, partition_in, partitions_between

DATABASES: Final = 16
PAGE_KEYS_MIN: Final = 100
PAGE_KEYS_MAX: Final = 40_000
FIXED_BYTES_MAX: Final = 256
"""Owners look for so much of the fixed beginning of a pattern, but never for reserved keys."""
MATCHED_AT_ONCE: Final = 200
"""Keys that are compared with a pattern before other tasks run."""
DELETES_MAX: Final = 4
"""Most requests of FLUSHDB that are under way, each with `LISTED_AT_ONCE` keys."""
LISTED_AT_ONCE: Final = 500
"""Keys of a list that are handled before other tasks run."""

READ_AT_ONCE_BYTES: Final = 16 * 1024
"""Bytes of records whose type is found out before other tasks run."""


def prefix_of(database: int) -> bytes:
    """The prefix of the keys of a database."""
    return b"redis-db%d:" % database if database else b""


def script_key(name: str) -> bytes:
    """The key that holds the script with this SHA-1."""
    return SCRIPT_PREFIX + name.encode("latin-1")


@attrs.frozen
class ScanResult:
    """Some keys of a database, without its prefix.

    `after` is the next partition, 0 after the last one.
    """

    keys: list[bytes]
    after: int


Chosen: TypeAlias = Callable[[Sequence[bytes]], Sequence[bytes]]
OnDeleted: TypeAlias = Callable[[Sequence[bytes], Sequence[object]], None]
"""Takes keys, and the stamp or error of each one's delete."""
ScanOwn: TypeAlias = Callable[[Askable[ToReplicator, Any]], Awaitable[Any]]
"""Asks this node's replicator about its records. Raises `ClusterError`."""


class StoredKeys:
    """Lists the keys of the cluster.

    Args:
        store: the cluster.
        node_id: of this node.
        scan_own: scans its keys.
        partitions: of the ring.
    """

    def __init__(
        self, store: ClientStore, node_id: str, scan_own: ScanOwn, partitions: int
    ) -> None:
        self._node_id: Final = node_id
        self._scan_own: Final = scan_own
        self._store = store
        self._partitions: Final = partitions
        self._poll: Final = OwnerPoll(first=node_id)
        self._poll_all: Final = OwnerPoll(patience_s=HEDGE_S)
        """For deleting, where an owner that is not asked would cost a search for tombstones."""

    async def _page(
        self, prefix: bytes, chosen: Chosen, start: int, count: int, *, is_exact: bool = True
    ) -> ScanResult:
        """Return a page of the keys with a prefix that `chosen` selects; they keep the prefix.

        The page has whole partitions from `start` on, with about `count` keys. With `is_exact`, a
        key that too few owners list is read, to see whether it exists. Without it, as for deleting,
        all such keys are included, and so are unreserved keys whose values are being loaded.
        """
        if not 0 <= start < self._partitions:
            return ScanResult([], 0)
        read = None if is_exact or prefix.startswith(PREFIX) else self._store.look_at
        poll = self._poll_all if read else self._poll
        listing = KeyListing(self._ask, poll, prefix, read_for_clear=read)
        pages = [await listing.page(f"{start:x}.", max(count, PAGE_KEYS_MIN))]
        while (cursor := pages[-1].after) and (
            pages[-1].partition == start or len(pages) < count // LONG_PAGE_KEYS_MAX
        ):
            pages.append(await listing.page(cursor, max(count, LISTED_KEYS_MAX)))
        sure = list[bytes]()
        unsure = list[bytes]()
        after = pages[-1].partition
        for page in pages:
            await trio.lowlevel.checkpoint()
            lists, needed = page.up_to((0, after, b"")), page.witnesses
            enough_owners_agree = needed <= len(lists) == lists.count(lists[0])
            if enough_owners_agree:
                sure += chosen(lists[0])
            else:
                counts = Counter(chain(*lists)).items()
                sure += chosen([key for key, owners in counts if owners >= needed])
                unsure += chosen([key for key, owners in counts if owners < needed])
        if is_exact:
            unsure = await self._existing(unsure)
        return ScanResult(sure + unsure, after % self._partitions)

    async def _ask(self, topic: str, node: str | None = None, **arguments: Any) -> Any:
        """Ask a node a control topic; the keys of this one need no frame."""
        if topic != "keys" or node != self._node_id:
            return await self._store.ask(topic, node, **arguments)
        prefix = base64.b64decode(arguments.get("prefix_b64", ""))
        kinds = arguments.get("claims", False), arguments.get("deleted", False)
        keys = list[bytes]()
        cursor = arguments["cursor"]
        pages = list[RecordPage]()
        while cursor and len(keys) != arguments["limit"] and len(pages) < KEYS_ASKS_MAX:
            room = arguments["limit"] - len(keys)
            pages.append(await self._scan_own(ScanKeys(cursor, room, prefix, b"", *kinds)))
            keys += pages[-1].keys
            cursor = pages[-1].cursor
            if partition_in(cursor) > arguments.get("until", self._partitions):
                break
        covered = partitions_between(arguments["cursor"], cursor, self._partitions)
        listed = AwaitSaved((prefix,), covered)
        await await_saved(self._scan_own, pages, listed, self._store.timeout_s)
        return {"keys": keys, "cursor": cursor or None, **state_of(pages)}

    async def _existing(self, keys: Sequence[bytes]) -> list[bytes]:
        """Read keys; returns those that exist."""
        existing = list[bytes]()
        async for key, record in self._store.look_at(keys):
            if record is not None and record[rec.FLAGS_AT] & rec.ENCODING_MASK:
                existing.append(key)
        return existing

    def stored(self, prefix: bytes = b"") -> AsyncGenerator[list[bytes]]:
        """All keys of the cluster with a prefix, whatever their database, page by page."""
        return _all_pages(partial(self._page, prefix, list, is_exact=not prefix.startswith(PREFIX)))


class Keyspace(StoredKeys):
    """The keys of all databases; `rng` chooses those of RANDOMKEY."""

    _store: RecordStore

    def __init__(
        self,
        store: RecordStore,
        node_id: str,
        scan_own: ScanOwn,
        partitions: int,
        rng: random.Random,
    ) -> None:
        super().__init__(store, node_id, scan_own, partitions)
        self._rng: Final = rng
        self._counts: Final = OwnerCounts(self._ask, self._poll, partitions)

    async def page(
        self, database: int, identity: Identity, start: int, count: int, pattern: bytes = b"*"
    ) -> ScanResult:
        """Return the keys of some partitions, from the one numbered `start` on.

        Args:
            database: 0 to 15.
            identity: sees only the keys that it may use.
            start: 0 for the first page, then `after` of the page before.
            count: about how many keys are wanted.
            pattern: keys that do not match it may be left out.

        Raises:
            ClusterError: too few nodes answer.
        """
        prefix = prefix_of(database)
        fixed = prefix + fixed_prefix(pattern[:FIXED_BYTES_MAX]).partition(PREFIX[:1])[0]
        page = await self._page(fixed, lambda keys: _seen(keys, prefix, identity), start, count)
        return ScanResult([key[len(prefix) :] for key in page.keys], page.after) if prefix else page

    def pages(
        self, database: int, identity: Identity, start: int = 0, pattern: bytes = b"*"
    ) -> AsyncGenerator[list[bytes]]:
        """All keys from a partition on, page by page."""
        return _all_pages(partial(self.page, database, identity, pattern=pattern), start)

    async def count(self, database: int, identity: Identity) -> int:
        """Count the keys of a database that an identity may use; raises `ClusterError`."""
        prefixes = identity.within(prefix_of(database))
        ordinary = [each for each in prefixes if not each.startswith(PREFIX)]
        return sum([await self._count_below(each, database) for each in ordinary])

    async def _count_below(self, prefix: bytes, database: int) -> int:
        """Add the numbers on which owners agree, and list the keys of all other partitions."""
        agreed = await self._counts.agreed(prefix, is_first_database=not database)
        chosen: Chosen = list if database else of_first_database
        keys_for_one_partition = max(agreed.values(), default=LISTED_KEYS_MAX) + 1
        page_keys = keys_for_one_partition
        total = 0
        partition = 0
        while partition < self._partitions:
            if partition in agreed:
                total += agreed[partition]
                partition += 1
                page_keys = keys_for_one_partition
            else:
                page = await self._page(prefix, chosen, partition, min(page_keys, PAGE_KEYS_MAX))
                total += len(page.keys)
                partition = page.after or self._partitions
                page_keys *= 2
        return total

    async def any_key(self, database: int, identity: Identity) -> bytes | None:
        """One of the keys; None if there is none."""
        start = self._rng.randrange(self._partitions)
        for first in (start, 0):
            async with aclosing(self.pages(database, identity, first)) as pages:
                async for keys in pages:
                    if keys:
                        return self._rng.choice(keys)
        return None

    async def of_type(self, database: int, keys: Sequence[bytes], kind: bytes) -> list[bytes]:
        """Those of these keys that hold a value of a type, as TYPE names it."""
        prefix, found, read_bytes = prefix_of(database), list[bytes](), 0
        async for key, record in self._store.look_at([prefix + key for key in keys]):
            read_bytes += len(record or b"")
            if read_bytes > READ_AT_ONCE_BYTES:
                read_bytes = 0
                await trio.lowlevel.checkpoint()
            if str(type_(cell_of(record, 0, 0), ())).encode() == kind:
                found.append(key[len(prefix) :])
        return found

    async def flush(self, database: int | None, identity: Identity, on_deleted: OnDeleted) -> None:
        """Delete the keys of a database, or of all, that an identity may use."""
        prefix = prefix_of(database or 0)

        def chosen(keys: Sequence[bytes]) -> Sequence[bytes]:
            is_all = database is None
            return (
                [*filterfalse(SCRIPT_KEY.match, keys)] if is_all else _seen(keys, prefix, identity)
            )

        for each in identity.within(prefix):
            await self._delete_all(each, chosen, on_deleted)

    async def flush_scripts(self) -> None:
        """Delete the scripts that are stored in the cluster."""
        await self._delete_all(SCRIPT_PREFIX, lambda keys: [*filter(SCRIPT_KEY.match, keys)])

    async def _delete_all(
        self, prefix: bytes, chosen: Chosen, on_deleted: OnDeleted = lambda *_: None
    ) -> None:
        """Delete keys; the next ones are looked up while the owners work on those before."""
        under_way = deque[LocalCall]()
        async for keys in _all_pages(partial(self._page, prefix, chosen, is_exact=False)):
            for some in slices(keys):
                if len(under_way) == DELETES_MAX:
                    await self._deleted(under_way.popleft(), on_deleted)
                under_way.append(self._store.begin_delete(some))
        while under_way:
            await self._deleted(under_way.popleft(), on_deleted)

    async def _deleted(self, begun: LocalCall, on_deleted: OnDeleted) -> None:
        outcomes = await self._store.finish(begun)
        on_deleted(begun.keys, outcomes)
        for outcome in outcomes:
            if isinstance(outcome, ClusterError):
                raise outcome


async def _all_pages(
    page_at: Callable[[int, int], Awaitable[ScanResult]], start: int = 0
) -> AsyncGenerator[list[bytes]]:
    """Yield all keys in short lists. Pages begin small, since many callers want only a few."""
    count = LISTED_KEYS_MAX
    while True:
        page = await page_at(start, count)
        for at in range(0, len(page.keys) or 1, LISTED_KEYS_MAX):
            await trio.lowlevel.checkpoint()
            yield page.keys[at : at + LISTED_KEYS_MAX]
        if not page.after:
            return
        start, count = page.after, min(2 * count, PAGE_KEYS_MAX)


def slices[T](keys: Sequence[T]) -> Iterator[Sequence[T]]:
    """Parts of a list that are short enough to be handled without a pause."""
    return (keys[at : at + LISTED_AT_ONCE] for at in range(0, len(keys), LISTED_AT_ONCE))


def _seen(keys: Sequence[bytes], prefix: bytes, identity: Identity) -> Sequence[bytes]:
    """Those of these keys that belong to the database with this prefix, and to an identity."""
    if not prefix:
        keys = of_first_database(keys)
    if identity.key_prefixes:
        keys = [key for key in keys if key.startswith(identity.key_prefixes)]
    return keys


async def matching(keys: Sequence[bytes], pattern: bytes) -> list[bytes]:
    """The keys that match a pattern, without blocking other tasks."""
    if pattern == b"*":
        return list(keys)
    matches = glob(pattern)
    found: list[bytes] = []
    for at in range(0, len(keys), MATCHED_AT_ONCE):
        found += filter(matches, keys[at : at + MATCHED_AT_ONCE])
        await trio.lowlevel.checkpoint()
    return found
