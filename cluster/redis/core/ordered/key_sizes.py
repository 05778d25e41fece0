"""Measures the keys of an ordered database, in short steps that may read different commits.

Members differ too much in size for a sample, and they lie apart from their keys, in the order of
their collections' ids. So the first pass adds up the members of each id, and the second one reads
the keys. Each pass reads its pages in order.
"""

from collections import Counter
from typing import Final

from cluster.redis.core.ordered.snapshots import Loading, Snapshot

COLLECTIONS_MAX: Final = 10_000
"""The sizes of at least so many of the largest collections are kept. Others count as empty."""


class SizeSearch:
    """One walk through a database. A step that raises has no effect, and can be repeated."""

    def __init__(self) -> None:
        self._member_bytes = Counter[int]()
        self._member_cursor: bytes | None = b""
        self._key_cursor: bytes | None = b""

    @property
    def is_finished(self) -> bool:
        """Whether all keys were returned."""
        return self._key_cursor is None

    def step(self, snapshot: Snapshot) -> Loading[list[tuple[int, bytes]]]:
        """Return the next pairs of size and key; none during the first pass."""
        if self._member_cursor is None:
            assert self._key_cursor is not None, "the search is finished"
            sizes, self._key_cursor = yield from snapshot.sizes(
                self._key_cursor, self._member_bytes
            )
            return sizes
        if len(self._member_bytes) > 2 * COLLECTIONS_MAX:
            self._member_bytes = Counter(dict(self._member_bytes.most_common(COLLECTIONS_MAX)))
        more, self._member_cursor = yield from snapshot.member_bytes(self._member_cursor)
        self._member_bytes.update(more)
        return []
