"""Measures the keys of an ordered database, in short steps that may read different commits.

Members differ too much in size for a sample, and they lie apart from their keys, in the order of
their collections' ids. So the first pass adds up the members of each id, and the second one reads
the keys.
"""

from collections import Counter
from typing import Final

from cluster.redis.core.ordered.inspecting import Query
from cluster.redis.topics.reading import OrderedTopics

COLLECTIONS_MAX: Final = 10_000
"""The sizes of at least so many of the largest collections are kept. Others count as empty."""


class SizeSearch:
    """One walk through a database. A step that raises has no effect, and can be repeated."""

    def __init__(self, reader: OrderedTopics, database: int) -> None:
        self._reader: Final = reader
        self._database: Final = database
        self._member_bytes = Counter[int]()
        self._member_cursor: bytes | None = b""
        self._key_cursor: bytes | None = b""

    @property
    def is_finished(self) -> bool:
        """Whether all keys were returned."""
        return self._key_cursor is None

    async def step(self, timeout_s: float) -> list[tuple[int, bytes]]:
        """Return the next pairs of size and key; none during the first pass."""
        if self._member_cursor is None:
            query = Query.SIZES.command(self._key_cursor)
            keys, self._key_cursor = await self._reader.inspect(self._database, query, timeout_s)
            return [(len(key) + size + self._member_bytes[id_], key) for key, size, id_ in keys]
        if len(self._member_bytes) > 2 * COLLECTIONS_MAX:
            self._member_bytes = Counter(dict(self._member_bytes.most_common(COLLECTIONS_MAX)))
        query = Query.MEMBER_BYTES.command(self._member_cursor)
        more, self._member_cursor = await self._reader.inspect(self._database, query, timeout_s)
        self._member_bytes.update(more)
        return []
