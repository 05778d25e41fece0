"""A B-tree whose pages never change: a change writes new pages, up to a new root.

The id of a page is never used for another one. So any copy of a page is right, wherever and
whenever it was read.
"""

from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate, pairwise, repeat
from operator import add
from typing import Final, TypeAlias

from cluster.core.types import CoreError
from cluster.redis.core.ordered.packing import SIZE_BYTES, packed_pieces
from cluster.redis.core.ordered.pages import (
    PACKED_ROWS_MIN,
    Columns,
    PackedColumn,
    TreePage,
    columns_in,
    leaf_of,
)

PageId: TypeAlias = bytes
Row: TypeAlias = tuple[bytes, bytes]

EMPTY: Final[PageId] = b""
"""The root of a tree without rows."""
SPLICED_SHARE: Final = 4
"""A leaf is spliced, not rebuilt, if it has at least so many rows for each change. It is rebuilt
anyway if it overflows, or if it shrinks to this share of a page, so that it can be merged."""
UNPACKED_SHARE: Final = 4
"""A leaf is unpacked, not searched, if it has fewer than so many rows for each wanted key."""
SPARE_SHARE: Final = 8
"""Leaves that are rebuilt together keep this share free, or the next batch would overflow all."""
COUNTS_MAX: Final = 200_000
"""Most pages of which the number of rows is remembered."""


class MissingPagesError(CoreError):
    """Raised if a page has to be loaded first.

    Attributes:
        ids: that page, and then its missing neighbours, the nearest first.
        others: further pages that will be needed, as far as the caller has found out.
    """

    def __init__(self, ids: Sequence[PageId], others: Sequence[PageId] = ()) -> None:
        super().__init__("a page is not loaded")
        self.ids: Final = ids
        self.others = others


class PageCache:
    """The pages that are loaded, and the ways to read a tree of them.

    All methods that take a root raise `MissingPagesError`.

    Attributes:
        memory_bytes: of all pages.
    """

    def __init__(self) -> None:
        self._pages: Final = OrderedDict[PageId, TreePage]()
        """The least recently used first."""
        self.memory_bytes = 0
        self._counts: Final[dict[PageId, int]] = {}
        """The rows below pages that `skip` has passed, also if those are no longer loaded."""

    def load(self, page_id: PageId, data: bytes) -> None:
        """Add a page as it is stored; raises `UnpackError` if it is none."""
        self.add(page_id, data, *columns_in(data))

    def add(
        self, page_id: PageId, data: bytes, keys: Sequence[bytes], values: Sequence[bytes]
    ) -> None:
        """Add a page whose keys and values are known."""
        self.drop(page_id)
        page = self._pages[page_id] = TreePage(data[0], keys, values, len(data))
        self.memory_bytes += page.memory_bytes

    def drop(self, page_id: PageId) -> None:
        """Forget a page, if it is loaded."""
        self._counts.pop(page_id, None)
        if page := self._pages.pop(page_id, None):
            self.memory_bytes -= page.memory_bytes

    def trim(self, bytes_max: int) -> None:
        """Forget the least recently used pages, until the rest takes at most this memory."""
        if len(self._counts) > COUNTS_MAX:
            self._counts.clear()
        while self.memory_bytes > bytes_max:
            self.memory_bytes -= self._pages.popitem(last=False)[1].memory_bytes

    def page(self, page_id: PageId, siblings: Sequence[PageId] = ()) -> TreePage:
        """Return a page, given all children of its parent."""
        page = self._pages.get(page_id)
        if page is not None:
            self._pages.move_to_end(page_id)
            return page
        if not siblings:
            raise MissingPagesError([page_id])
        at = siblings.index(page_id)
        nearest = sorted(range(len(siblings)), key=lambda other: abs(other - at))
        raise MissingPagesError(self._missing([siblings[other] for other in nearest]))

    def _missing(self, ids: Sequence[PageId]) -> list[PageId]:
        return [each for each in ids if each not in self._pages]

    def _all(self, ids: Sequence[PageId]) -> list[TreePage]:
        if missing := self._missing(ids):
            raise MissingPagesError(missing)
        return [self._pages[each] for each in ids]

    def get(self, root: PageId, key: bytes) -> bytes | None:
        """The value of a key; None if it is absent."""
        if root == EMPTY:
            return None
        page = self.page(root)
        while page.height:
            page = self.page(page.values[(bisect_right(page.keys, key) or 1) - 1], page.values)
        return page.get(key)

    def get_many(self, root: PageId, keys: Sequence[bytes]) -> list[bytes | None]:
        """The values of some sorted keys. Each page is looked up once."""
        if root == EMPTY:
            return [None] * len(keys)
        values = list[bytes | None]()
        self._collect(self.page(root), keys, values)
        return values

    def _collect(self, page: TreePage, keys: Sequence[bytes], values: list[bytes | None]) -> None:
        if page.height:
            for at, some in _by_child(page, keys):
                self._collect(self.page(page.values[at], page.values), some, values)
        elif len(keys) > 1 and UNPACKED_SHARE * len(keys) > len(page.keys):
            values += map(dict(zip(page.keys, page.values, strict=True)).get, keys)
        else:
            values += map(page.get, keys)

    def has_leaf(self, root: PageId, key: bytes) -> bool:
        """Whether all pages are loaded that `get` needs in a tree with rows."""
        page = self._pages.get(root)
        while page and page.height:
            page = self._pages.get(page.values[page.child_at(key)])
        return page is not None

    def block(
        self, root: PageId, start: bytes, stop: bytes, rows_max: int, reverse: bool
    ) -> Columns:
        """The first or last rows of a range, all from one leaf and in ascending order."""
        return self._block(self.page(root), start, stop, rows_max, reverse) if root else ((), ())

    def _block(
        self, page: TreePage, start: bytes, stop: bytes, rows_max: int, reverse: bool
    ) -> Columns:
        if page.height:
            places = range(page.child_at(start), bisect_left(page.keys, stop))
            for at in reversed(places) if reverse else places:
                child = self.page(page.values[at], page.values)
                keys, values = self._block(child, start, stop, rows_max, reverse)
                if keys:
                    return keys, values
            return (), ()
        count = len(page.keys)
        last_key = page.keys[count - 1]
        if last_key < start:
            return (), ()
        places = range(page.place(start), count if last_key < stop else page.place(stop))
        places = places[-rows_max:] if reverse else places[:rows_max]
        if not places:
            return (), ()
        return page.keys[places.start : places.stop], page.values[places.start : places.stop]

    def skip(
        self, root: PageId, start: bytes, stop: bytes, rows_max: float, reverse: bool = False
    ) -> tuple[int, bytes]:
        """Skip up to `rows_max` rows of a range; returns how many, and the next key or `b""`."""
        if root == EMPTY:
            return 0, b""
        page = self.page(root)
        first, end = page.child_at(start) if page.height else page.place(start), page.place(stop)
        places = range(first, end)[:: -1 if reverse else 1]
        if not page.height:
            if rows_max < len(places):
                return int(rows_max), page.keys[places[int(rows_max)]]
            return len(places), b""
        skipped = 0
        children, counts = page.values, self._counts
        for at in places:
            # Look into a child at an end of the range, or one in which the skip ends.
            if first < at < end - 1:
                count = counts.get(children[at]) or self._count(children[at], children)
                if skipped + count <= rows_max:
                    skipped += count
                    continue
            count, key = self.skip(children[at], start, stop, rows_max - skipped, reverse)
            skipped += count
            if key:
                return skipped, key
        return skipped, b""

    def _count(self, page_id: PageId, siblings: Sequence[PageId]) -> int:
        """The number of rows in the leaves below a page."""
        if page_id not in self._counts:
            page = self.page(page_id, siblings)
            below = map(self._count, page.values, repeat(page.values)) if page.height else ()
            self._counts[page_id] = sum(below) or len(page.keys)
        return self._counts[page_id]

    def leaves_within(self, root: PageId, start: bytes, stop: bytes) -> Iterator[Row]:
        """The lowest key and the id of most leaves that lie wholly in a range. It needs no leaf."""
        if root == EMPTY or not (page := self.page(root)).height:
            return
        bounds = page.keys
        for at in range(page.child_at(start), bisect_left(bounds, stop)):
            if page.height > 1:
                yield from self.leaves_within(page.values[at], start, stop)
            elif at + 1 < len(bounds) and start <= bounds[at] and bounds[at + 1] <= stop:
                yield bounds[at], page.values[at]

    def stored_bytes(self, page_id: PageId) -> int:
        """The size of a page; 0 if it is not loaded."""
        return page.stored_bytes if (page := self._pages.get(page_id)) else 0

    def reachable(self, root: PageId) -> set[PageId]:
        """All pages of a tree. Leaves need not be loaded, unless the root is one."""
        level = [] if root == EMPTY else [root]
        found = set(level)
        while level:
            pages = self._all(level)
            height = pages[0].height
            if height == 0:
                break
            level = [child for page in pages for child in page.values]
            found.update(level)
            if height == 1:  # the children are leaves
                break
        return found

    def require(self, root: PageId, keys: Sequence[bytes]) -> None:
        """Check that all pages are loaded that a change of these sorted keys replaces."""
        level = [] if root == EMPTY else [(root, keys)]
        while level:
            pages = self._all([page_id for page_id, _ in level])
            level = [
                (page.values[at], some)
                for page, (_, below) in zip(pages, level, strict=True)
                if page.height
                for at, some in _by_child(page, below)
            ]


class TreeRewrite:
    """Makes the tree that results from some changes. Neighbours that both change are merged.

    A row that is larger than a page has one of its own, which stays when keys are added beside it.

    Args:
        cache: has the pages of the old tree, and gets the new ones.
        root: of the old tree.
        changes: the new value of each key; None deletes it.
        page_bytes: about the most bytes of a page near a key, unless a row has more.
        new_id: returns an unused id for a page of so many bytes.
        garbage: from `PageCache.leaves_within`. The rows of these leaves are dropped.

    Attributes:
        root: of the new tree.
        written: its new pages, as they are stored.
        replaced: the pages that only the old tree has.
        growth_bytes: how much larger the new one is.

    Raises:
        MissingPagesError: nothing was done.
    """

    def __init__(
        self,
        cache: PageCache,
        root: PageId,
        changes: Mapping[bytes, bytes | None],
        page_bytes: Callable[[bytes], int],
        new_id: Callable[[int], PageId],
        garbage: Sequence[Row] = (),
    ) -> None:
        self._cache: Final = cache
        self._changes: Final = changes
        self._page_bytes: Final = page_bytes
        self._new_id: Final = new_id
        self.written: Final[dict[PageId, bytes]] = {}
        self.replaced: Final[list[PageId]] = []
        self.growth_bytes = 0
        self._unchanged: Final[dict[bytes, PageId]] = {}
        """By key, the replaced pages whose only row has not changed."""
        self._garbage: Final = {page_id for _, page_id in garbage}
        keys = sorted(changes)
        cache.require(root, keys)
        keys = sorted([*keys, *(key for key, _ in garbage)])
        height = 0 if root == EMPTY else cache.page(root).height
        rows = self._changed(root, keys)
        # Write level after level, until a single row points to the root.
        while rows and (len(rows) > 1 or not height):
            rows = self._paged(rows, height)
            height += 1
        root = EMPTY
        if rows:
            _, root = rows[0]
        while root in self.written:  # a new root with a single child gives way to it
            top = cache.page(root)
            if not top.height or len(top.keys) != 1:
                break
            self.growth_bytes -= len(self.written.pop(root))
            cache.drop(root)
            root = top.values[0]
        self.root: Final = root

    def _changed(self, page_id: PageId, keys: Sequence[bytes]) -> list[Row]:
        """The rows of a page after the changes of these keys."""
        if page_id == EMPTY:
            return self._changed_leaf({}, keys)
        self.replaced.append(page_id)
        self.growth_bytes -= self._cache.stored_bytes(page_id)
        if page_id in self._garbage:  # its changes count: the first leaf also gets all lower keys
            return self._changed_leaf({}, [key for key in keys if key in self._changes])
        page = self._cache.page(page_id)
        before = [*zip(page.keys, page.values, strict=True)]
        if not page.height:
            if len(before) == 1 and page.keys[0] not in self._changes:
                self._unchanged[page.keys[0]] = page_id
            return self._changed_leaf(dict(before), keys)
        rows = list[Row]()
        changed_rows = list[Row]()
        next_child = 0
        for at, child_keys in _by_child(page, keys):
            spliced = self._spliced(page.values[at], child_keys)
            if spliced or at > next_child:
                rows += self._paged(changed_rows, page.height - 1) + before[next_child:at]
                changed_rows = []
            if spliced:
                rows.append(spliced)
            else:
                changed_rows += self._changed(page.values[at], child_keys)
            next_child = at + 1
        return rows + self._paged(changed_rows, page.height - 1) + before[next_child:]

    def _spliced(self, page_id: PageId, keys: Sequence[bytes]) -> Row | None:
        """Write a leaf with few changes; returns the row for its parent, or None to rebuild it."""
        if page_id in self._garbage:
            return None
        page = self._cache.page(page_id)
        if type(page.keys) is not PackedColumn or SPLICED_SHARE * len(keys) > len(page.keys):
            return None
        columns = page.spliced(keys, self._changes)
        data, page_bytes = leaf_of(*columns), self._page_bytes(keys[0])
        if not page_bytes // SPLICED_SHARE < len(data) <= page_bytes:
            return None
        self.replaced.append(page_id)
        self.growth_bytes -= page.stored_bytes
        return self._add(data, *columns)

    def _changed_leaf(self, rows: dict[bytes, bytes], keys: Sequence[bytes]) -> list[Row]:
        for key in keys:
            value = self._changes[key]
            if value is None:
                rows.pop(key, None)
            else:
                rows[key] = value
        return sorted(rows.items())

    def _paged(self, rows: Sequence[Row], height: int) -> list[Row]:
        """Write rows into pages of about equal size; returns the rows of their parent."""
        if not rows:
            return []
        keys, values = zip(*rows, strict=True)
        sizes = map(add, map(len, keys), map(len, values))
        ends = [*accumulate(map(add, sizes, repeat(2 * SIZE_BYTES)))]
        total_bytes = ends[-1]
        page_bytes = self._page_bytes(keys[bisect_left(ends, total_bytes // 2)])
        filled_bytes = page_bytes if height else page_bytes - page_bytes // SPARE_SHARE
        page_count = (total_bytes + filled_bytes - 1) // filled_bytes
        target_bytes = total_bytes // page_count + 1
        rows_min = 2 if height else 1  # so that each level has fewer pages than the one below
        cuts = [0]
        while cuts[-1] < len(rows):
            begin = cuts[-1]
            done_bytes = ends[begin - 1] if begin else 0
            is_last = total_bytes - done_bytes <= page_bytes
            end = len(rows) if is_last else bisect_right(ends, done_bytes + target_bytes)
            cuts.append(max(end, begin + rows_min))
        return [
            self._write(keys[begin:end], values[begin:end], height) for begin, end in pairwise(cuts)
        ]

    def _write(self, keys: Sequence[bytes], values: Sequence[bytes], height: int) -> Row:
        """Write rows as one page; returns the row that points to it from its parent."""
        first_key = keys[0]
        is_lone_leaf_row = len(keys) == 1 and height == 0
        if is_lone_leaf_row and first_key in self._unchanged:
            old_page = self._unchanged[first_key]
            self.replaced.remove(old_page)
            self.growth_bytes += self._cache.stored_bytes(old_page)
            return first_key, old_page
        data = b"".join([bytes((height,)), *packed_pieces([*keys, *values])])
        if height or len(keys) < PACKED_ROWS_MIN:
            return self._add(data, keys, values)
        return self._add(data, *columns_in(data))

    def _add(self, data: bytes, keys: Sequence[bytes], values: Sequence[bytes]) -> Row:
        page_id = self._new_id(len(data))
        self.written[page_id] = data
        self.growth_bytes += len(data)
        self._cache.add(page_id, data, keys, values)
        return keys[0], page_id


def _by_child(page: TreePage, keys: Sequence[bytes]) -> Iterator[tuple[int, Sequence[bytes]]]:
    """Divide sorted keys among the children of a page."""
    bounds, begin = page.keys, 0
    while begin < len(keys):
        after = bisect_right(bounds, keys[begin]) or 1
        end = bisect_left(keys, bounds[after], begin) if after < len(bounds) else len(keys)
        yield after - 1, keys[begin:end]
        begin = end
