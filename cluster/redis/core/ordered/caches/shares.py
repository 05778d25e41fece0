"""Divides a node's room for rows among its caches, and tells their leaders.

Invariant: caches take only `CACHE_PERMILLE` of what all other data leaves. So they never fill a
node, and they shrink before a queue or state that grows would be refused.

Example: rows may take 100 MB at n2, and a queue that n1 leads grows from 0 to 40 MB. n2 lowers the
share of its cache from 90 to 54 MB, and reports that in its `LogStatus`. n3 leads the cache, and
evicts. If the queue grows faster than that, n2 becomes full. It then also reports that it is
**making room**, so n1 lets the pushes wait instead of refusing them.
"""

from collections.abc import Callable, Collection, Mapping
from math import inf
from typing import Final

from cluster.core.log.host import NOTED_BYTES
from cluster.core.log.memory import DiskRoom
from cluster.core.log.owners import has_majority
from cluster.core.log.replica import LogReplica
from cluster.core.log.replication import Replication
from cluster.core.log.scheduler import FlowScheduler
from cluster.core.log.table import RowTable
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES
from cluster.core.types import PERMILLE, NodeId
from cluster.redis.core.ordered.caches.victims import can_shrink
from cluster.redis.core.ordered.runtime.host import OrderedHost

CACHE_PERMILLE: Final = 900
MARGIN_BYTES: Final = 2 * NOTED_BYTES
"""Caches leave this much free in addition, so that they are empty before a queue is refused."""
REVIEW_S: Final = 0.05
"""The least time between two reviews, unless the node is or was full."""
STUCK_S: Final = 3.0
WAIT_MAX_S: Final = 10.0
"""A node stops making room if its caches do not shrink for the first time, or if it has been full
for the second. Writes that wait hold up their whole database."""


def _for_caches(room_bytes: int) -> int:
    return max(0, room_bytes * CACHE_PERMILLE // PERMILLE - MARGIN_BYTES)


def share_on_disk(disk: DiskRoom | None) -> int:
    """Return how large a cache may be on a disk. Several caches converge on equal shares.

    If something else has filled the disk, evicting would only use up its reserve.
    """
    return _for_caches(disk.rows_max) if disk and disk.usable_bytes else UNLIMITED_BYTES


def share_of(total_bytes: int, other_sizes: Collection[int]) -> int:
    """Return how large a cache may be: what the others leave, but at least an equal share."""
    caches = len(other_sizes) + 1
    for size_bytes in sorted(other_sizes):
        if size_bytes * caches >= total_bytes:
            break
        total_bytes -= size_bytes
        caches -= 1
    return total_bytes // caches


class CacheShares:
    """See the module.

    Attributes:
        is_making_room: whether the caches of this node would shrink if it were full.
    """

    def __init__(
        self, scheduler: FlowScheduler, host: OrderedHost, replicas: Mapping[int, LogReplica]
    ) -> None:
        self._scheduler: Final = scheduler
        self._host: Final = host
        self._replicas: Final = replicas
        self._declared: Mapping[NodeId, tuple[int, ...]] = {}
        self._size_bytes = 0
        self._was_short = self._was_full = self.is_making_room = False
        self._reported: Final[dict[int, tuple[int, bool, int]]] = {}
        """By database, the share and the room that its leader was last told unasked."""
        self._review_at, self._shrunk_at, self._had_room_at = -inf, inf, inf

    def may_evict(self, database: int) -> bool:
        """Whether the owners of a database agree that it is a cache, and on all other caches.

        An owner that is down counts with its last option. One that has been down ever since this
        node started is left out, or a single dead node would stop the eviction.
        """
        owners, own = self._host.owners(database), self._host.cache_databases
        known = {**self._declared, self._host.node: own}
        are_equal = all(known.get(node, own) == own for node in owners.everyone)
        return database in own and are_equal and has_majority(owners.current, known)

    def review(
        self,
        rows_bytes_max: int,
        declared: Mapping[NodeId, tuple[int, ...]],
        wake_leader: Callable[[int], None],
    ) -> None:
        """Set the share of each cache.

        Args:
            rows_bytes_max: the most that all rows of this node may take.
            declared: the caches of each peer that this node has heard from.
            wake_leader: called with each cache whose leader may have to evict.
        """
        host, now = self._host, self._scheduler.now
        if now < self._review_at and not (host.memory.is_full() or self._was_full):
            return
        self._review_at, self._declared = now + REVIEW_S, declared
        running = {x: each for x, each in self._replicas.items() if x not in host.halted}
        caches = {x: each.log.table for x, each in running.items() if self.may_evict(x)}
        sizes = {database: running[database].rows_bytes for database in caches}
        host.evictable_bytes.clear()
        host.evictable_bytes.update(sizes)
        size_bytes = sum(sizes.values())
        other_bytes = sum(each.memory_bytes for each in self._replicas.values()) - size_bytes
        room_bytes = rows_bytes_max - other_bytes
        if is_full := host.memory.is_full():
            room_bytes = min(room_bytes, size_bytes)
        total_bytes = _for_caches(room_bytes)

        was_short = self._was_short
        self._follow_progress(caches, size_bytes, total_bytes)
        for database, replica in running.items():
            others = [size for each, size in sizes.items() if each != database]
            share = share_of(total_bytes, others) if database in caches else UNLIMITED_BYTES
            replica.cache_bytes_max, replica.is_making_room = share, self.is_making_room
            # Each report puts off the leader's next request, so it must have news.
            news = share, is_full, share_on_disk(host.memory.disk_room(database))
            if (was_short or self._was_short) and news != self._reported.get(database):
                self._reported[database] = news
                replica.report_unasked()
        for database in caches:
            wake_leader(database)

    def _follow_progress(
        self, caches: Mapping[int, RowTable], size_bytes: int, total_bytes: int
    ) -> None:
        """Decide whether this node is making room, given what its caches take and may take."""
        memory, now = self._host.memory, self._scheduler.now
        is_full, is_short = memory.is_full(), size_bytes > total_bytes
        for database, table in caches.items():
            disk = memory.disk_room(database)
            if disk and table.memory_bytes > share_on_disk(disk):
                is_full, is_short = is_full or table.memory_bytes > disk.rows_max, True
        has_keys = any(map(can_shrink, caches.values()))
        is_stuck = has_keys and is_short and size_bytes >= self._size_bytes
        self._shrunk_at = min(self._shrunk_at, now) if is_stuck else now
        self._had_room_at = min(self._had_room_at, now) if has_keys and is_full else now
        gives_up_at = min(self._shrunk_at + STUCK_S, self._had_room_at + WAIT_MAX_S)
        self.is_making_room = has_keys and now < gives_up_at
        self._size_bytes, self._was_full = size_bytes, is_full
        self._was_short = has_keys and is_short

    @property
    def is_awaited(self) -> bool:
        """Whether writes may be waiting for the caches of this node to shrink."""
        return self._was_full and self.is_making_room

    def expects_room(self, replication: Replication, table: RowTable) -> bool:
        """Whether a database has full owners, and all of these are making room."""
        answers = [
            each.status.is_making_room
            for each in replication.followers.values()
            if each.status and each.status.is_full and each.is_following(self._scheduler.now)
        ]
        if self._host.memory.is_full():
            answers.append(self.is_making_room)
        if (shortage := replication.disk_shortage()) and table.memory_bytes > shortage[1].rows_max:
            node, disk = shortage
            status = replication.followers[node].status if node != self._host.node else None
            answers += (
                disk.usable_bytes > 0,
                status.is_making_room if status else self.is_making_room,
            )
        return bool(answers) and all(answers)
