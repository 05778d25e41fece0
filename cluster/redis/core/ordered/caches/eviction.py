"""Keeps a cache within the smallest share that one of its owners gives it.

Invariant: a leader answers writes only once the cache is within its share, or no larger than before
them. So it need not refuse any while the cache has keys. Each commit evicts at most one step.

Example: a full cache of 100-byte values gets one of 1 MB. The commit of that write evicts about a
thousand keys, and nine further commits follow before the answer. If the share falls instead,
commands are answered after each step.
"""

from collections.abc import Callable
from typing import Final

from cluster.core.log.replica import LogReplica
from cluster.core.log.replication import Replication
from cluster.redis.core.ordered.caches.shares import CacheShares, share_on_disk
from cluster.redis.core.ordered.caches.victims import CacheRows, can_shrink, has_garbage, key_count
from cluster.redis.core.ordered.commands.database import Database
from cluster.redis.core.ordered.runtime.host import OrderedHost

STEP_ROWS: Final = 2_000
"""A step ends once it has changed so many rows."""
AHEAD_SHARE: Final = 200
AHEAD_BYTES_MAX: Final = 16 * 1024
"""A step frees this share of the cache in addition, so that several writes share its sample."""


class CacheEviction:
    """The eviction in one term of a leader."""

    def __init__(
        self,
        rows: CacheRows,
        replica: LogReplica,
        replication: Replication,
        shares: CacheShares,
        host: OrderedHost,
    ) -> None:
        self._rows: Final = rows
        self._table: Final = rows.table
        self._replica: Final = replica
        self._replication: Final = replication
        self._shares: Final = shares
        self._host: Final = host
        self._before_bytes = rows.table.memory_bytes
        """The size before the writes that are not answered yet."""

    @property
    def can_evict(self) -> bool:
        """Whether a write can be paid for by evicting."""
        return can_shrink(self._table) and self._shares.may_evict(self._replica.database)

    def _bytes_max(self) -> int:
        bytes_max = self._replica.cache_bytes_max
        for each in self._replication.followers.values():
            if each.status and (each.is_following(self._replica.scheduler.now) or each.copy):
                bytes_max = min(bytes_max, each.status.cache_bytes_max)
        if shortage := self._replication.disk_shortage():
            bytes_max = min(bytes_max, share_on_disk(shortage[1]))
        # An undersized node sets no share, but it must not grow until it has handed over.
        return min(bytes_max, self._before_bytes) if self._host.memory.is_overrun() else bytes_max

    @property
    def is_due(self) -> bool:
        """Whether the cache is too large, and a step would make it smaller."""
        return self._table.memory_bytes > self._bytes_max() and self.can_evict

    @property
    def is_owed(self) -> bool:
        """Whether a further step has to come before the answers."""
        return self._table.memory_bytes > self._before_bytes and self.is_due

    def step(self, database: Database, clean: Callable[[], bool]) -> None:
        """Evict some keys.

        Args:
            database: a view of the rows.
            clean: deletes some expired keys and garbage, and returns whether more are left.
        """
        table, goal_bytes = self._table, self._bytes_max()
        goal_bytes -= min(goal_bytes // AHEAD_SHARE, AHEAD_BYTES_MAX)
        while (size_bytes := table.memory_bytes) > goal_bytes and self._rows.mark() < STEP_ROWS:
            if has_garbage(table):  # or a large collection would cause further evictions
                if clean():
                    return
            elif keys := key_count(table):
                victims = self._rows.victims(1 + keys * (size_bytes - goal_bytes) // size_bytes)
                self._host.counts.evicted += len(database.evict(victims))
            else:
                return

    def end_commit(self) -> None:
        """Note that the commands so far have had all their steps."""
        self._before_bytes = self._table.memory_bytes
        self._rows.count_uses()
