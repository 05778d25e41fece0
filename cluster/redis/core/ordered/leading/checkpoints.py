"""The tree of one leader: loads the pages that are needed, and writes the tail into new ones.

Each commit writes the whole tail, so a short tail makes lone commands cheap. Under load, many
transactions share that cost, and fill a short tail within a commit or two. Then checkpoints wait
for a number of commits, and many rows of a queue are deleted before any page has them.

A batch of scattered keys, such as new fields of a large hash, would replace a page for each of its
rows. While such batches arrive, the tail stays nearly full, so that several rows share each page.
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Sequence, Sized
from contextlib import suppress
from functools import partial
from itertools import accumulate, islice
from math import inf
from typing import Final

from cluster.redis.core.ordered.budget import CACHE_BYTES_MIN, LARGE_WORK_BYTES
from cluster.redis.core.ordered.commands.layout import GARBAGE, MEMBER, after, below
from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.leading.backups import KeptPages
from cluster.redis.core.ordered.leading.shared import SharedLeaderState
from cluster.redis.core.ordered.leading.space import REMOVE_AFTER_S, DatabaseSpace
from cluster.redis.core.ordered.rows import Rows
from cluster.redis.core.ordered.runtime.flows import Flow
from cluster.redis.core.ordered.runtime.host import OrderedHost
from cluster.redis.core.ordered.runtime.scheduler import FlowScheduler
from cluster.redis.core.ordered.storing import (
    DatabaseStore,
    LostPageError,
    PageNames,
    StoreFailedError,
)
from cluster.redis.core.ordered.tree import MissingPagesError, PageCache, PageId, Row, TreeRewrite

QUIET_S: Final = 10.0
"""A short tail is written after this time, too: its deletes may free large values."""
RETRY_S: Final = 1.0
"""The same if the owners are full, and the pause after a checkpoint has failed."""
SHRINK_S: Final = 1.0
"""How often a cache is compared with the budget, which shrinks while its database is idle, too."""
CHECKPOINT_STEPS: Final = 1_000
"""A longer tail takes several checkpoints, so that none holds up the node."""
BUSY_TAILS: Final = 8
"""Under load, the tail grows to at most so many times its usual size before a checkpoint."""
BATCH_ROWS_MIN: Final = 100
SCATTERED_GROWTH: Final = 4
"""A commit in which clients change so many rows is a batch. It counts as scattered if the last
checkpoint of that size wrote so many times the bytes that it took from the tail."""
MEMBER_PAGES: Final = 4
"""Pages of members are so many times as large as those of keys, which change one row at a time."""
LOADED_KEYS: Final = 64
"""Keys whose pages a checkpoint loads at a time."""
CACHES_MAX: Final = 8
"""One transaction or checkpoint loads at most so many times the size of the cache."""
LOADABLE_BYTES_MIN: Final = 256 << 20
"""It may load this much even if a small budget has shrunk the cache."""


class LoadedTree:
    """The `rows` of a commit with all changes since, and the pages that are loaded for them.

    Attributes:
        is_in_use: whether a leader is executing or committing batches; that leader sets it.
    """

    def __init__(
        self,
        scheduler: FlowScheduler,
        host: OrderedHost,
        shared: SharedLeaderState,
        store: DatabaseStore,
        head: Head,
    ) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._shared: Final = shared
        self._store: Final = store
        self._cache: Final = PageCache()
        self.rows: Final = Rows(self._cache, head.root, head.tail)
        self._loaders = 0
        self._counted_bytes = 0
        self.long_execution: tuple[str, float] | None = None
        """The kind and start of a long transaction whose changes are not saved yet."""
        self.is_in_use = False

    def loading[T](self, read: Callable[[], T], *, needs_all: bool = False) -> Flow[T]:
        """Call `read` until it misses no page, and load pages between the attempts.

        No other flow runs between the last call and the return. Neighbours of a missing page are
        loaded with it, so that long reads need few attempts. With `needs_all`, all of them are.

        Raises:
            StoreFailedError: a page cannot be read.
        """
        pages_max = 1
        neighbours: Sequence[PageId] = ()
        self._loaders += 1
        try:
            while True:
                try:
                    return read()
                except MissingPagesError as missing:
                    is_neighbour = missing.ids[0] in neighbours
                    if needs_all:
                        pages_max = len(missing.ids)
                    elif is_neighbour:  # the read goes through the pages in order
                        pages_max *= 2
                    elif self._is_crowded:  # there is no room for a guess
                        pages_max = 1
                    elif neighbours and not missing.others:
                        # A further miss, and no list of the needed pages, as for a script: guess.
                        pages_max *= 2
                    neighbours = missing.ids
                    ids = [*neighbours[:pages_max], *missing.others]
                yield from self._load([*dict.fromkeys(ids)])
        finally:
            self._loaders -= 1

    @property
    def _cache_bytes(self) -> int:
        """The size of the cache, as far as the budget allows it now."""
        allowed_bytes = self._shared.budget.cache_bytes(self._store.database)
        return min(self._host.limits.cache_bytes, allowed_bytes)

    @property
    def _is_crowded(self) -> bool:
        """Whether the loaded pages take more than half of what `CACHES_MAX` allows."""
        return self._cache.memory_bytes > CACHES_MAX // 2 * self._cache_bytes

    def _load(self, ids: Sequence[PageId]) -> Flow[None]:
        """Load the first of these pages, and about as many others as the cache holds."""
        cache_bytes = self._cache_bytes
        least_bytes = min(LOADABLE_BYTES_MIN, CACHES_MAX * self._host.limits.cache_bytes)
        if self._cache.memory_bytes > max(least_bytes, CACHES_MAX * cache_bytes):
            raise StoreFailedError("it needs more pages at a time than a node loads")
        total_bytes = [*accumulate(map(self._store.least_bytes, ids))]
        count = max(bisect_right(total_bytes, cache_bytes), 1)
        if total_bytes[count - 1] >= LARGE_WORK_BYTES:
            yield from self._shared.wait_for_memory(self._store.database, total_bytes[count - 1])
        pages = yield from self._store.load(ids[:count], cache_bytes)
        yield from self._shared.before_copy(pages.values())
        for page_id, data in pages.items():
            self._cache.load(page_id, data)
        if ids[0] not in pages:
            raise LostPageError(
                "a part of this database is lost, since a majority of its owners has lost its "
                "memory: empty it by FLUSHDB, and import a backup if you have one"
            )

    def trim(self) -> None:
        """Forget pages beyond the size of the cache, unless a flow is collecting them.

        Call it after any work: it also tells the budget what is still used.
        """
        if not self._loaders:
            # A transaction in slices keeps most of its pages, but needs room to load further ones.
            caches = CACHES_MAX - 2 if self.rows.is_held else 1
            is_small = self._cache.memory_bytes <= CACHE_BYTES_MIN  # so the budget allows it
            size_bytes = self._host.limits.cache_bytes if is_small else self._cache_bytes
            self._cache.trim(caches * size_bytes)
        self._update_budget()

    def close(self) -> None:
        """Forget all pages, and leave the budget to others."""
        self._cache.trim(0)
        self.is_in_use = False
        self._update_budget()

    def _update_budget(self) -> None:
        """Report the size of the cache, and give up the turn for large work unless it is in use."""
        budget, database = self._shared.budget, self._store.database
        if self._cache.memory_bytes != self._counted_bytes:
            self._counted_bytes = self._cache.memory_bytes
            budget.note_cached(database, self._counted_bytes)
            self._scheduler.nudge()  # for `follow_budget`: a report of queues loads pages, too
        if not self.is_in_use and budget.end_large(database):
            self._scheduler.nudge_all()


class Checkpoints(LoadedTree):
    """See the module.

    Args:
        tail_bytes_max: the longest tail that a commit takes.

    Attributes:
        is_running: whether a checkpoint is under way.
        damage: why no checkpoint can be made until the database is flushed; empty: one can.
        kept: the pages that backups need.
    """

    def __init__(
        self,
        scheduler: FlowScheduler,
        host: OrderedHost,
        shared: SharedLeaderState,
        store: DatabaseStore,
        space: DatabaseSpace,
        head: Head,
        tail_bytes_max: int,
    ) -> None:
        super().__init__(scheduler, host, shared, store, head)
        self._space: Final = space
        self._names: Final = PageNames(host)
        self.kept: Final = KeptPages(scheduler, head, self._names, store.page_of)
        self.damage = ""
        self._replaced: list[PageId] = []
        """By checkpoints whose root is not committed yet."""
        self._writing: Collection[PageId] = ()
        self.is_running = False
        self._changed_at = scheduler.now if head.tail else inf
        """When the oldest change was made that no checkpoint has taken; inf: there is none."""
        self._not_before = -inf
        self._clears = 0
        limits = host.limits
        bytes_max = tail_bytes_max // 2  # commits go on during a checkpoint
        self._calm_bytes: Final = min(limits.checkpoint_bytes, bytes_max)
        self._busy_bytes: Final = min(BUSY_TAILS * self._calm_bytes, bytes_max)
        self._due_bytes = self._calm_bytes
        """One of these two: a longer tail is due for a checkpoint."""
        self._commits = 0
        """Since the last checkpoint began. Checks of the stamp count, since they read the tail."""
        self._batch_bytes: Final = tail_bytes_max * 3 // 4
        self._batch_commits = 0
        """For so many further commits, only a tail beyond `_batch_bytes` is due."""
        self._kept_rows, self._is_scattered = 0, False
        self.rows.on_keep.append(self._note_rows)

    def _note_rows(self, rows: Sized) -> None:
        self._kept_rows += len(rows)
        self._scheduler.nudge()  # `run` waits for a long tail

    def note_commit(self, transactions: int) -> None:
        """Note that a commit of so many transactions begins. More than one are a sign of load.

        Full owners allow no delay: only checkpoints free their memory, and charge the reserve.
        """
        self._commits += 1
        if self._kept_rows >= BATCH_ROWS_MIN and self._is_scattered and not self._space.is_full:
            self._batch_commits = self._host.limits.checkpoint_commits
        elif self._batch_commits:
            self._batch_commits = 0 if self._space.is_full else self._batch_commits - 1
            self._scheduler.nudge()
        self._kept_rows = 0
        if self._commits >= self._host.limits.checkpoint_commits or self._space.is_full:
            if self._due_bytes > self._calm_bytes:
                self._due_bytes = self._calm_bytes
                self._scheduler.nudge()
        elif transactions > 1:
            self._due_bytes = self._busy_bytes

    @property
    def keeps_up(self) -> bool:
        """Whether no checkpoint is under way, and the tail is too short for one."""
        is_short = self.rows.tail_bytes <= self._host.limits.checkpoint_bytes
        return not self.is_running and (is_short or not self._is_tail_due)

    @property
    def _is_tail_due(self) -> bool:
        return self.rows.tail_bytes > (
            self._batch_bytes if self._batch_commits else self._due_bytes
        )

    def changed(self) -> None:
        """Note that rows have changed."""
        self._kept_rows = 0  # those of upkeep are no batch
        self._changed_at = min(self._changed_at, self._scheduler.now)
        if self.rows.clears != self._clears:
            self._clears, self.damage = self.rows.clears, ""
            self._space.sweep_soon(REMOVE_AFTER_S)
        self._scheduler.nudge()

    def take_replaced(self) -> list[bytes]:
        """Return the keys of the pages that are unused once the present root is committed."""
        replaced, self._replaced = self._replaced, []
        return [key for each in replaced for key in self._store.keys_of(each)]

    def unused_among(self, keys: Sequence[bytes]) -> Flow[list[bytes]]:
        """Return those keys of pages that are unused once the present root is committed."""
        used = yield from self.loading(
            lambda: self._cache.reachable(self.rows.root), needs_all=True
        )
        used.update(self._writing)
        return [key for key in keys if self._store.page_of(key) not in used]

    def shorten_tail(self, bytes_max: int) -> Flow[None]:
        """Wait until the tail has at most so many bytes; raises `StoreFailedError`."""
        execution, self.long_execution = self.long_execution, None
        while self.rows.tail_bytes > bytes_max:
            if self.is_running:
                yield inf
            else:
                yield from self._checkpoint()
            if execution:  # its database still waits for it
                what, began = execution
                self._host.note_execution(what, self._host.clock() - began)

    def run(self) -> Flow[None]:
        """Make a checkpoint whenever the tail is long or old."""
        while True:
            if self.is_running or self.rows.is_held or self._changed_at == inf:
                due_at = inf  # answers to polls lengthen the tail, too, but need not be saved
            elif self._is_tail_due:
                due_at = self._not_before
            else:
                quiet_s = RETRY_S if self._space.is_full else QUIET_S
                due_at = max(self._changed_at + quiet_s, self._not_before)
            if due_at > self._scheduler.now:
                yield due_at
                continue
            try:
                yield from self._checkpoint()
            except LostPageError:  # the leader says so, once it knows that it still leads
                self._not_before = self._scheduler.now + RETRY_S
            except StoreFailedError as error:
                self._not_before = self._scheduler.now + RETRY_S
                self._host.outbox.log("warning", f"pages cannot be written now: {error}")

    def follow_budget(self) -> Flow[None]:
        """Trim the cache between commits, too: a database may be idle, or wait for its turn."""
        while True:
            while self._counted_bytes <= CACHE_BYTES_MIN:
                yield inf
            yield from self._scheduler.sleep(SHRINK_S)
            if self.is_in_use or not (self.is_running or self._loaders):  # these keep their turn
                self.trim()

    def _checkpoint(self) -> Flow[None]:
        """Write some changes of the tail into new pages; raises `StoreFailedError`."""
        rows, store = self.rows, self._store
        root, clears, tail_rows = rows.root, rows.clears, rows.tail_rows
        all_changes = rows.changes(CHECKPOINT_STEPS)
        changed_at = self._changed_at
        leaves_rest = self._batch_commits > 0 and self._is_tail_due
        self._changed_at = inf
        self._commits = 0
        self._due_bytes = self._calm_bytes
        self.is_running = True

        try:
            yield from self._shared.before_copy(filter(None, all_changes.values()))
            changes = yield from self._loaded_among(root, all_changes)
            if len(changes) < tail_rows:
                self._changed_at = self._scheduler.now if leaves_rest else -inf
            new = TreeRewrite(
                self._cache,
                root,
                changes,
                self._page_bytes,
                self._names.new_id,
                self._garbage(root),
            )
            self._writing = [*new.written]
            if len(changes) >= BATCH_ROWS_MIN:
                taken_bytes = sum(map(len, [*changes, *filter(None, changes.values())]))
                written_bytes = sum(map(len, new.written.values()))
                self._is_scattered = written_bytes > SCATTERED_GROWTH * taken_bytes
            self._space.note_room((yield from store.has_room()), rows.tail_bytes)
            yield from store.save(new.written)
            if rows.clears == clears:  # else a FLUSHDB has made the new tree useless
                rows.saved(new.root, changes)
                self._replaced += new.replaced
                self._space.reserve_bytes -= new.growth_bytes
                self._forget(new.replaced)
                self._writing, self.damage = (), ""
                self._host.counts.checkpoints += 1
        except StoreFailedError as error:
            self._changed_at = min(self._changed_at, changed_at)
            if isinstance(error, LostPageError) and rows.clears == clears:
                self.damage = str(error)
            raise
        finally:
            self.is_running = False
            self._scheduler.nudge()
            unpublished, self._writing = self._writing, ()
            self._forget(unpublished)
            self._space.add_pages(unpublished)
            self.trim()

    def _garbage(self, root: PageId) -> list[Row]:
        """Some leaves that have only rows of a deleted collection, as far as loaded pages tell.

        Upkeep deletes such rows one by one, which loads these pages and makes a checkpoint due.
        """
        found = list[Row]()
        with suppress(MissingPagesError):
            for marker, _ in islice(below(self.rows, GARBAGE), 1):
                prefix = MEMBER + marker.removeprefix(GARBAGE)
                leaves = self._cache.leaves_within(root, prefix, after(prefix))
                found.extend(islice(leaves, CHECKPOINT_STEPS))
        return found

    def _page_bytes(self, key: bytes) -> int:
        return self._host.limits.page_bytes * (MEMBER_PAGES if key.startswith(MEMBER) else 1)

    def _loaded_among(
        self, root: PageId, changes: dict[bytes, bytes | None]
    ) -> Flow[dict[bytes, bytes | None]]:
        """Load the pages that the first changes replace, as far as the cache has room for them."""
        keys, cache = sorted(changes), self._cache
        bytes_max, count = 2 * self._cache_bytes, 0

        def require_more() -> int:
            """Return how many further keys have their pages; 0: there is no room for those."""
            try:
                cache.require(root, keys[count : count + LOADED_KEYS])
            except MissingPagesError:
                if cache.memory_bytes <= bytes_max:
                    raise
                if count:
                    return 0
                cache.require(root, keys[:1])
                return 1
            return LOADED_KEYS

        self._loaders += 1
        try:
            while count < len(keys):
                more = yield from self.loading(require_more, needs_all=True)
                if not more:
                    return {key: changes[key] for key in keys[:count]}
                count += more
            yield from self.loading(partial(cache.require, root, ()), needs_all=True)
        finally:
            self._loaders -= 1
        return changes

    def _forget(self, pages: Collection[PageId]) -> None:
        for page_id in pages:
            self._cache.drop(page_id)
