"""Eviction of registers: keys that were written at level LINEARIZABLE.

An ordinary record is evicted by merging an eviction marker into each replica. For a register that
would bypass the proposals under way: a client could get another sum for its increment than the one
that is stored. So a register is evicted by a step that is proposed like those of clients, and that
changes nothing if the record is no longer the one that was chosen for eviction. All clients see the
value before that step, and none after it: a counter begins at 0 again. The step needs a majority of
the owners; without one, only ordinary records are evicted.

**Room.** The marker or ballot of an evicted register is kept until all owners are known to have
dropped it (`retired_register_gc`), since it outranks every ordinary write of its key. That takes
some minutes, or as long as an owner is unreachable. For a counter it takes as much memory as the
counter did. So room is reserved in advance, a fifth of the limit if all records are registers, and
only as many registers are evicted as fit into it. Otherwise a single write that waits for room
would evict all registers, and still wait. Larger registers, such as most results of cached
functions, free more than their markers take, and need no such room. The memory that the table does
not count (`RecordTable.uncounted_bytes_max`) is used first, and replaces as much of the reserve.
While there is no room, small registers are **blocked**; `victims` says what goes in their place.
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
"""The part of the limit that is reserved for evicted registers if all records are registers: one
fifth."""

SAMPLE_MS: Final = 1_000
SAMPLED: Final = 200
"""How often the share of registers is estimated, and from how many records."""
LOOKED_MAX: Final = 5_000
"""Most records that are looked at to find these among markers."""

UNDER_WAY_MAX: Final = 64
"""Registers whose eviction is under way at the same time."""

MARKER_BYTES: Final = RECORD_OVERHEAD_BYTES + rec.HEADER_BYTES + rec.EXPIRY_BYTES
"""Memory that an eviction marker takes, without its key."""

EvictRegister: TypeAlias = Callable[[bytes, Stamp, Callable[[Stamp | None], None]], bool]
"""Evicts a key if it still has this stamp. Returns False if that cannot begin now. Otherwise it
calls back with the stamp of the eviction marker: empty if the key was not evicted, None if that is
unknown."""


class RegisterEvictions:
    """Evicts the registers that one node chooses.

    Attributes:
        under_way: keys whose eviction is under way, and since when, in seconds on the node's clock.
    """

    def __init__(
        self,
        time: BatchTime,
        routes: Routes,
        table: EvictingTable,
        bytes_max: int,
        end: EvictRegister,
    ) -> None:
        """Start without evictions.

        Args:
            time: of the current batch of mail.
            routes: say whether a quorum can be reached.
            table: holds the registers.
            bytes_max: limit of the memory for records.
            end: evicts one register.
        """
        self._time: Final = time
        self._routes: Final = routes
        self._table: Final = table
        self.bytes_max = bytes_max
        self._end: Final = end
        self.under_way: Final[dict[bytes, float]] = {}
        self._under_way_bytes = 0
        """Memory that their markers will take."""
        self._share = 0.0
        """The share of registers among the records that have a value."""
        self._next_partition = 0
        self._sample_at_ms = 0

    @property
    def _marker_bytes(self) -> int:
        """Memory that evicted registers still take, including those whose eviction is under way."""
        table = self._table
        return table.gone_register_bytes + self._under_way_bytes + table.retired_registers.bytes

    @property
    def _reserve_bytes(self) -> int:
        return int(self._share * self.bytes_max) // RESERVE_SHARE

    @property
    def _uncounted_room_bytes(self) -> int:
        """Memory that further markers can take without counting for the limit."""
        table = self._table
        taken = table.marker_bytes + self._under_way_bytes
        return max(0, table.uncounted_bytes_max - taken)

    @property
    def _has_room(self) -> bool:
        """Whether there is room for the marker of another small register."""
        return self._uncounted_room_bytes > 0 or self._marker_bytes < self._reserve_bytes

    @property
    def are_blocked(self) -> bool:
        """Whether the table has registers or their markers, and no room for more such markers."""
        has_registers = self._share or self._marker_bytes or self._table.deleted_registers
        return bool(has_registers) and not self._has_room

    @property
    def to_keep_free(self) -> int:
        """Bytes to keep free for the markers of registers that are yet to be evicted."""
        if self._share:
            return max(0, self._reserve_bytes - self._marker_bytes - self._uncounted_room_bytes)
        return 0

    def sample_registers(self) -> None:
        """Estimate the share of registers, once in `SAMPLE_MS`."""
        wall_ms = self._time.wall_ms
        if wall_ms < self._sample_at_ms <= wall_ms + SAMPLE_MS:  # not due, nor the clock set back
            return
        self._sample_at_ms = wall_ms + SAMPLE_MS
        table = self._table
        are_registers = list[bool]()
        looked = 0
        for _ in range(table.partitions):
            records = list(islice(table.partition(self._next_partition).values(), SAMPLED))
            looked += len(records)
            self._next_partition = (self._next_partition + 1) % table.partitions
            are_registers += [is_ballot(each) for each in records if rec.has_value(each)]
            if len(are_registers) >= SAMPLED or looked >= LOOKED_MAX:
                break
        self._share = sum(are_registers) / max(len(are_registers), 1)

    def may_evict(self, partition: int, record: bytes) -> bool:
        """Whether a register of a partition may be evicted, once fewer evictions are under way."""
        # A small register frees little more than its marker takes, so that needs room.
        if len(record) < 2 * MARKER_BYTES and not self._has_room:
            return False
        routes = self._routes
        return routes.route(routes.groups[partition]).serves[Level.LINEARIZABLE]

    def evict(self, key: bytes, record: bytes) -> None:
        """Begin to evict a register, provided that it still has this record."""
        looked_at = rec.stamp_of(record)
        self.under_way[key] = self._time.now
        self._under_way_bytes += MARKER_BYTES + len(key)
        if not self._end(key, looked_at, partial(self._on_evicted, key, looked_at)):
            self._finish(key)

    def _finish(self, key: bytes) -> float:
        """Note that an eviction is no longer under way; returns when it began."""
        self._under_way_bytes -= MARKER_BYTES + len(key)
        return self.under_way.pop(key)

    def _on_evicted(self, key: bytes, looked_at: Stamp, ended: Stamp | None) -> None:
        began = self._finish(key)
        if ended is None:  # the outcome is unknown, so the key may have been evicted
            self._table.evictions.note(key, above(looked_at), began)
        elif ended != NO_STAMP:
            self._table.evictions.note(key, ended, began)
