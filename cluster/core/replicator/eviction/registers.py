"""Eviction of registers, the keys that were written at LINEARIZABLE.

An ordinary record is evicted by merging an eviction marker into each replica. For a register, that
would bypass proposals in progress, so an update could return a different value than the one
stored. A register is therefore evicted by a step that is proposed like a client's, and that does
nothing if the record has changed since it was selected. All clients see the value before that step
and no value after it. The step needs a majority of the owners. Without one, only ordinary records
are evicted. State is never selected (`storage.protection`).

**The reserve.** An evicted register's marker or ballot outranks every ordinary write to its key, so
it is kept until all owners are known to have dropped the record (`retired_register_gc`). That takes
several minutes, or as long as an owner is unreachable. For a small value, the marker takes as
much memory as the value. Memory is therefore reserved in advance, up to a fifth of the limit if all
records are registers, and only as many registers are evicted as fit into the reserve. Otherwise a
single waiting write would evict all registers, and still have to wait. Larger registers, such as
most cached function results, free more than their markers take and need no reserve. The memory that
the table does not count (`RecordTable.uncounted_bytes_max`) is used first, and reduces the reserve
by the same amount.

While the reserve is full, small registers are **blocked**; `victims` says what is evicted instead.
"""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final, TypeAlias

from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.storage import record as rec
from cluster.core.storage.clock import above, is_ballot
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import NO_STAMP, Level, Stamp

RESERVE_SHARE: Final = 5
"""If all records are registers, 1/`RESERVE_SHARE` of the limit is reserved for their markers."""

SAMPLE_MS: Final = 1_000
SAMPLED: Final = 200
"""How often the fraction of registers is estimated, and the sample size."""
LOOKED_MAX: Final = 5_000
"""Maximum number of records scanned for one sample, including markers."""

UNDER_WAY_MAX: Final = 64
"""Limit on concurrent register evictions."""

MARKER_BYTES: Final = RECORD_OVERHEAD_BYTES + rec.HEADER_BYTES + rec.EXPIRY_BYTES
"""Memory used by an eviction marker, excluding its key."""

EvictRegister: TypeAlias = Callable[[bytes, Stamp, Callable[[Stamp | None], None]], bool]
"""Evicts a key if it still has the given stamp. Returns False if that cannot start now. Otherwise
the callback later gets the marker's stamp, b"" if the key was not evicted, or None if the outcome
is unknown.
"""


class RegisterEvictions:
    """Evicts the registers that one node has selected.

    Attributes:
        under_way: the start time of each eviction in progress, by key, on the node's clock.
    """

    def __init__(
        self,
        time: BatchTime,
        routes: Routes,
        table: EvictingTable,
        bytes_max: int,
        end: EvictRegister,
    ) -> None:
        """Start with no evictions in progress.

        Args:
            time: the time of the current message batch.
            routes: used to check whether a quorum is reachable.
            table: the local records.
            bytes_max: the memory limit for records.
            end: evicts one register.
        """
        self._time: Final = time
        self._routes: Final = routes
        self._table: Final = table
        self.bytes_max = bytes_max
        self._end: Final = end
        self.under_way: Final[dict[bytes, float]] = {}
        self._under_way_bytes = 0
        """Memory that the markers of the evictions in progress will use."""
        self._share = 0.0
        """The estimated fraction of evictable registers among the records that have a value."""
        self._next_partition = 0
        self._sample_at_ms = 0

    @property
    def _marker_bytes(self) -> int:
        """Memory still used by evicted registers, including evictions in progress."""
        table = self._table
        return table.gone_register_bytes + self._under_way_bytes + table.retired_registers.bytes

    @property
    def _reserve_bytes(self) -> int:
        return int(self._share * self.bytes_max) // RESERVE_SHARE

    @property
    def _uncounted_room_bytes(self) -> int:
        """Memory that further markers can use without counting towards the limit."""
        table = self._table
        taken = table.marker_bytes + self._under_way_bytes
        return max(0, table.uncounted_bytes_max - taken)

    @property
    def _has_room(self) -> bool:
        """Whether there is room for the marker of another small register."""
        return self._uncounted_room_bytes > 0 or self._marker_bytes < self._reserve_bytes

    @property
    def are_blocked(self) -> bool:
        """Whether the table has registers or their markers, and no room for further markers."""
        has_registers = self._share or self._marker_bytes or self._table.deleted_registers
        return bool(has_registers) and not self._has_room

    @property
    def to_keep_free(self) -> int:
        """Bytes to keep free for the markers of future register evictions."""
        if self._share:
            return max(0, self._reserve_bytes - self._marker_bytes - self._uncounted_room_bytes)
        return 0

    def sample_registers(self) -> None:
        """Estimate the fraction of registers, at most once per `SAMPLE_MS`."""
        wall_ms = self._time.wall_ms
        # Wait until the next sample is due, unless the clock was set back.
        if wall_ms < self._sample_at_ms <= wall_ms + SAMPLE_MS:
            return
        self._sample_at_ms = wall_ms + SAMPLE_MS
        table = self._table
        are_registers = list[bool]()
        looked = 0
        for _ in range(table.partitions):
            records = list(islice(table.partition(self._next_partition).items(), SAMPLED))
            looked += len(records)
            self._next_partition = (self._next_partition + 1) % table.partitions
            are_registers += [
                is_ballot(record) and not table.must_keep(key, record)
                for key, record in records
                if rec.has_value(record)
            ]
            if len(are_registers) >= SAMPLED or looked >= LOOKED_MAX:
                break
        self._share = sum(are_registers) / max(len(are_registers), 1)

    def may_evict(self, partition: int, record: bytes) -> bool:
        """Return whether a register may be evicted, ignoring the concurrency limit."""
        # A small register frees little more than its marker uses, so it needs the reserve.
        if len(record) < 2 * MARKER_BYTES and not self._has_room:
            return False
        routes = self._routes
        return routes.route(routes.groups[partition]).serves[Level.LINEARIZABLE]

    def evict(self, key: bytes, record: bytes) -> None:
        """Start evicting a register, on condition that it still has this record."""
        looked_at = rec.stamp_of(record)
        self.under_way[key] = self._time.now
        self._under_way_bytes += MARKER_BYTES + len(key)
        if not self._end(key, looked_at, partial(self._on_evicted, key, looked_at)):
            self._finish(key)

    def _finish(self, key: bytes) -> float:
        """Record that an eviction has ended, and return when it started."""
        self._under_way_bytes -= MARKER_BYTES + len(key)
        return self.under_way.pop(key)

    def _on_evicted(self, key: bytes, looked_at: Stamp, ended: Stamp | None) -> None:
        began = self._finish(key)
        if ended is None:  # the outcome is unknown, so the key may have been evicted
            self._table.evictions.note(key, above(looked_at), began)
        elif ended != NO_STAMP:
            self._table.evictions.note(key, ended, began)
