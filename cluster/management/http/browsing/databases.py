"""Finds the keys of Redis databases, and their records: a database is a prefix of stored keys.

Database 0 has no prefix, so it holds the keys of all other clients. How a database is stored is
known only here, and for ordered ones in `ordered`.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

import trio

from cluster.client import Consistency
from cluster.client.machine.operation import ReadOperation
from cluster.client.values import encode_key
from cluster.core.globs import ALL_KEYS, escaped, matcher
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.reserved_keys import DATABASES as ORDERED
from cluster.core.reserved_keys import database_of
from cluster.core.storage.record import has_value
from cluster.errors import ClusterError
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import text_or_b64
from cluster.management.control.record_topics import KEYS_AT_ONCE
from cluster.management.http.batch_endpoints import BatchEndpoints
from cluster.management.http.browsing.ordered import BrowsedOrdered
from cluster.management.http.data_endpoints import DataEndpoints
from cluster.management.http.key_patterns import checked_pattern
from cluster.redis.port.keyspace import prefix_of

PAGE_KEYS_MAX: Final = 3 * LISTED_KEYS_MAX
"""Most keys of a page. In a large cluster the owners together list more than one of them may."""

_ORDERED_CURSOR: Final = re.compile(rf"ordered-({'|'.join(map(str, ORDERED))})-(.*)")
_PATTERN: Final = re.compile(rb"[*?\[]")


class BrowsedDatabases:
    """The databases of a cluster, for one node's console.

    Args:
        batches: lists the stored keys.
        data: has the client of the cluster.
        ordered: lists the keys of ordered databases.
        timeout_s: for each read.
    """

    count: Final = ORDERED.stop

    def __init__(
        self,
        batches: BatchEndpoints,
        data: DataEndpoints,
        ordered: BrowsedOrdered,
        timeout_s: float,
    ) -> None:
        self._ordered: Final = ordered
        self._batches: Final = batches
        self._data: Final = data
        self._timeout_s: Final = timeout_s

    async def page(self, database: int | None, search: bytes, given: Arguments) -> dict[str, Any]:
        """A page of the keys of a database, or of all: by database, and without its prefix.

        Args:
            database: its number; None for all.
            search: the beginning of the keys, or a glob.
            given: has the cursor, and the identity that asks.
        """
        is_glob = bool(_PATTERN.search(search))
        glob = checked_pattern(search) if is_glob else escaped(search) + b"*"
        if ordered := _ORDERED_CURSOR.fullmatch(given.text("cursor")):
            cursor_database, position = ordered.groups()
            return await self._ordered_page(int(cursor_database), position, glob, given, database)
        if database is not None and database in ORDERED:
            return await self._ordered_page(database, "", glob, given, database)
        if database is None:
            prefix = b""
            match = b"*" + glob if search else ALL_KEYS
        elif is_glob:
            prefix = prefix_of(database)
            match = prefix + glob
        else:
            prefix = prefix_of(database) + search
            match = ALL_KEYS
        page = await self._batches.page(given, prefix, match, LISTED_KEYS_MAX, PAGE_KEYS_MAX)
        matches = matcher(glob)
        found = dict[str, list[Any]]()
        for at, key in enumerate(page.keys):
            if is_glob and at % KEYS_AT_ONCE == 0:
                await trio.lowlevel.checkpoint()
            number = database_of(key)
            if number is not None and database in (None, number):
                name = key.removeprefix(prefix_of(number))
                if matches(name):
                    found.setdefault(str(number), []).append(text_or_b64(name))
        cursor = page.cursor
        if cursor is None and database is None:  # the ordered databases follow
            cursor = await self._ordered_after(0)
        return {"keys": found, "cursor": cursor, "done": page.done, "databases": self.count}

    async def _ordered_page(
        self, number: int, start: str, glob: bytes, given: Arguments, asked_database: int | None
    ) -> dict[str, Any]:
        """A page of the ordered database `number`. If `asked_database` is None, others follow."""
        keys, after = await self._ordered.page(number, glob, start, given.asker)
        cursor = after and f"ordered-{number}-{after.hex()}"
        done = 1.0
        if after is None and asked_database is None:
            cursor = await self._ordered_after(number)
        elif after is not None and asked_database is not None:
            done = int.from_bytes(after) / (1 << 8 * len(after))  # it is the digest of a key
        found = {str(number): keys} if keys else {}
        return {"keys": found, "cursor": cursor, "done": done, "databases": self.count}

    async def _ordered_after(self, number: int) -> str | None:
        """The cursor at the start of the next used ordered database; None if there is none."""
        following = await self._ordered.next_used(number)
        return None if following is None else f"ordered-{following}-"

    def stored_key(self, database: int, name: bytes) -> bytes:
        """The key under which the cluster stores a key of a database. Raises `InvalidKey`."""
        return encode_key(prefix_of(database) + name)

    async def records(self, keys: Sequence[bytes]) -> list[bytes | ClusterError | None]:
        """The record of each of these distinct stored keys; None if it has no value."""
        driver = (await self._data.cache())._driver  # noqa: SLF001 - values hide type and expiry
        reading = ReadOperation(Consistency.QUORUM, driver.deadline(self._timeout_s), list(keys))
        await driver.run(reading)
        return [
            each if isinstance(each, ClusterError) or has_value(each) else None
            for each in reading.outcomes
        ]
