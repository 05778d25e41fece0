"""The memory limit for a node's records, and the rules for refusing writes when it is reached.

There are two limits. Up to `bytes_max` (`--memory-max`), every write is accepted. A node that
evicts frees memory before reaching it (`eviction`), and queues client writes meanwhile (`backlog`).
A node that may not evict refuses client writes that would exceed it. Up to `hard_max`, which is 10
% higher, repairs, hints, transfers and expiries are still accepted, so that replicas stay equal. So
are deletes, and atomic writes that add no data, such as an increment or the removal of a member.
Beyond that, every write that needs more memory is refused, whatever its origin. A write that needs
no more memory is always accepted, such as a delete or overwrite of a stored record, or a resend of
one that was already merged.

Usage is measured by `RecordTable.held_bytes`: keys, records, a fixed overhead per record, and the
rows of ordered databases. The process's other memory does not count. Allocator fragmentation counts
only for client writes, and only while the process would otherwise outgrow its planned memory
(`sizing`).

Rows and reserved keys (`reserved_keys`) are always accepted. Instead, a node tells leaders that it
is full: above `bytes_max` if nothing can be evicted, always above `hard_max`, and when the rows
exceed `ROWS_PERMILLE`.

Records that a node pulls while recovering a partition (`recovery`) are also accepted without a
check. The node cannot vote until it holds them, so refusing them would make them unavailable for as
long as it is full. If it may evict, it frees memory afterwards.

An undersized node (`owners.memory_sizes`) lets the other owners decide how much the cluster holds:
it evicts nothing and never tells a leader that it is full. In return, it enforces `hard_max` for
everything, including rows and reserved and pulled records.

A disk that is nearly full lowers the limits for records (`DiskLimit`). Leaders apply its limit for
rows themselves, since that needs a majority of the owners.
"""

from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple

from cluster.core.messages.operations import Origin
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import is_ballot
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.formerly_evicting_table import FormerlyEvictingTable
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.memory.sizing import wasted_bytes
from cluster.core.storage.memory.watermarks import SLOTS_MAX
from cluster.core.storage.protection import adds_data
from cluster.core.storage.record import EXPIRES, KEPT, VALUE_AT, has_value, is_tombstone
from cluster.core.storage.sealing import is_seal
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable
from cluster.core.telemetry.metrics import Counter
from cluster.core.types import PERMILLE, CoreError

HARD_PERMILLE: Final = 1100
"""`hard_max` in permille of `bytes_max`."""

BEGINS_PERMILLE: Final = 975
"""`begins_max` in permille of `bytes_max`. The rest is for concurrent writes via other nodes."""

HIGH_PERMILLE: Final = 1050
"""`high_max` in permille of `bytes_max`."""

ROWS_PERMILLE: Final = 850
"""On a node that evicts, rows may take this share of the memory that state leaves. The
rest lets the workers of a full queue use the cache and take locks.
"""

BLAMED_SHARE: Final = 10
"""A refusal blames markers if their counted memory exceeds `bytes_max` divided by this."""

BEHIND_S: Final = 30.0
"""How long a refusal counts as recent after it is first noticed."""

COUNTER_PER_BYTES: Final = 512
COUNTERS_MIN: Final = 1 << 12
COUNTERS_MAX: Final = 1 << 24
"""The bounds on the popularity counters per row. There is about one per record that fits."""

COUNTERS_PER_SLOT: Final = 2
"""The number of popularity counters per watermark. Each partition has at least one watermark."""

_RECORD_BYTES_MAX: Final = RECORD_OVERHEAD_BYTES + VALUE_AT[EXPIRES | KEPT]
"""The memory of a record without its key and value."""


class NoRoomError(CoreError):
    """Raised when records from another owner would make the table exceed its limit."""


class DiskLimit(NamedTuple):
    """The limit that a node's disk sets for its records; see `core.disk_budget`."""

    room_bytes: int
    """How many more bytes of records fit; negative if there are too many."""
    needed_bytes: int
    usable_bytes: int


def why_disk_is_full(needed_bytes: int, usable_bytes: int) -> str:
    """Return the message for a write that a disk has no room for, without the node's name."""
    return (
        f"has no room on its disk for this write (its data needs {needed_bytes:,} bytes, including "
        f"compaction, and {usable_bytes:,} are usable): delete data, free space on that disk, or "
        "enlarge it"
    )


class MemoryLimit:
    """The memory limits of one node's table."""

    __slots__ = (
        "_behind_until",
        "_disk",
        "_disk_max",
        "_is_disk_exhausted",
        "_is_eviction_allowed",
        "_memory_hard_max",
        "_most_records",
        "_refusals_noticed",
        "_table",
        "begins_max",
        "begun",
        "bytes_max",
        "can_make_room",
        "evicts",
        "hard_max",
        "high_max",
        "is_blocked",
        "is_undersized",
        "kept_for_resend",
        "memory_max",
        "refusals",
        "wanted",
        "wanted_by_registers",
        "wasted",
    )

    def __init__(
        self, table: RecordTable, bytes_max: int, *, evicts: bool, refusals: Counter | None = None
    ) -> None:
        """Start limiting a table.

        Args:
            table: the table whose size is limited.
            bytes_max: the limit on `RecordTable.held_bytes`. It must be positive.
            evicts: whether the node evicts records when the limit is reached.
            refusals: counts the refused writes. By default, a new counter is created.
        """
        self._table: Final = table
        self._is_eviction_allowed: Final = evicts
        self.is_undersized = self._is_disk_exhausted = False
        self.evicts = evicts
        self._disk: DiskLimit | None = None
        self._disk_max = 0
        self.resize(bytes_max)
        self.can_make_room = evicts
        """False if the node may not evict, or is above `bytes_max` and finds nothing to evict."""
        self.is_blocked = False
        """True if registers cannot be evicted, and the last search found no other victim."""
        self.refusals: Final = Counter() if refusals is None else refusals
        """Number of writes that were refused for lack of memory."""
        self._refusals_noticed = 0.0
        self._behind_until = -inf
        self.wanted = 0
        """The bytes needed by the writes that are waiting for room."""
        self.wanted_by_registers = 0
        """The part of `wanted` that LINEARIZABLE writes need."""
        self.kept_for_resend = 0
        """Bytes kept free for a write that was refused and will be sent again."""
        self._most_records = 0
        self.wasted = 0
        """The bytes left unused because of fragmentation; see `sizing.wasted_bytes`."""
        self.begun = 0
        """The bytes reserved for admitted writes that are not in the table yet."""

    def resize(self, bytes_max: int) -> None:
        """Set the limits. A `--memory-max` derived from the container's limit may change."""
        assert bytes_max > 0, "without a limit there is no need for a room"
        self.memory_max = bytes_max
        """What `bytes_max` is unless the disk lowers it."""
        self._memory_hard_max = bytes_max * HARD_PERMILLE // PERMILLE
        self._set_limits()

    def follow_disk(self, disk: DiskLimit | None) -> None:
        """Apply the limit of the disk, or remove it. Evictions cannot free an exhausted disk."""
        self._disk, self._is_disk_exhausted = disk, disk is not None and not disk.usable_bytes
        if disk is not None:
            self._disk_max = max(self.held_bytes + disk.room_bytes, 1)
        self._set_limits()

    def _set_limits(self) -> None:
        evicts = self._is_eviction_allowed and not (self.is_undersized or self._is_disk_exhausted)
        if evicts != self.evicts:
            self.evicts = self.can_make_room = evicts
            self.kept_for_resend = 0
        bytes_max, self.hard_max = self.memory_max, self._memory_hard_max
        if self._disk is not None and self._disk_max < bytes_max:
            bytes_max = self._disk_max
            if evicts:  # otherwise, `bytes_max` already stops the clients
                self.hard_max = bytes_max * HARD_PERMILLE // PERMILLE
        self.bytes_max = bytes_max
        self.begins_max = bytes_max * BEGINS_PERMILLE // PERMILLE
        """The size above which a node that evicts queues client writes (see `backlog`)."""
        self.high_max = bytes_max * HIGH_PERMILLE // PERMILLE
        """Replaces `begins_max` for ordinary writes while `is_blocked`."""

    def count_waste(self, resident_bytes: int) -> None:
        """Update `wasted` from the process's resident memory."""
        self._most_records = max(self._most_records, len(self._table))
        self.wasted = wasted_bytes(self.memory_max, resident_bytes, self._most_records)

    def set_undersized(self, is_undersized: bool) -> None:
        """Enable or disable the rules for an undersized node."""
        if is_undersized != self.is_undersized:
            self.is_undersized = is_undersized
            self._set_limits()

    def stays_behind(self, now: float) -> bool:
        """Whether this node is undersized and has recently refused records.

        If so, its anti-entropy comparisons must not count. If they did, its many equal leaves could
        keep it from becoming void, and markers in the other leaves would never be purged.
        """
        return self.has_lately_refused(now) and self.is_undersized

    def has_lately_refused(self, now: float) -> bool:
        """Whether this call, or one in the last `BEHIND_S` seconds, has seen a new refusal."""
        if self.refusals.value != self._refusals_noticed:
            self._refusals_noticed = self.refusals.value
            self._behind_until = now + BEHIND_S
        return now < self._behind_until

    @property
    def held_bytes(self) -> int:
        """The memory that the records use now, including fragmentation."""
        return self._table.held_bytes + self.wasted

    @property
    def taken_bytes(self) -> int:
        """`held_bytes` plus the bytes kept free for another node's resend."""
        return self.held_bytes + self.kept_for_resend

    @property
    def urgent_bytes(self) -> int:
        """Bytes to free so that the records and the waiting ordinary writes fit in `high_max`."""
        return max(self.taken_bytes + self.wanted - self.wanted_by_registers - self.high_max, 0)

    def surely_fits(self, size_bytes: int) -> bool:
        """Whether there is room for a new record whose key and value have this size."""
        limit = self.hard_max if self.evicts else self.bytes_max - self.wasted
        return self._table.held_bytes + _RECORD_BYTES_MAX + size_bytes <= limit

    def has_room_for(self, keys: Sequence[bytes], records: Sequence[bytes], origin: int) -> bool:
        """Whether these records may be merged into the table. The answer applies to all of them.

        A refusal is counted. A node that evicts then frees room for the resend of a client's write
        (`kept_for_resend`), until a write of that size fits.
        """
        table = self._table
        if keys and keys[0].startswith(PREFIX) and all(key.startswith(PREFIX) for key in keys):
            return self.has_room_for_needed(keys, records)
        is_strict = origin == Origin.CLIENT and not self.evicts
        if is_strict and self._is_disk_exhausted:  # an overwrite takes space there too
            return all(map(_adds_no_data, table.peek_many(keys), records)) or self._refuse()
        limit = self.bytes_max - self.wasted if is_strict else self.hard_max
        growth_max = (
            sum(map(len, keys)) + sum(map(len, records)) + RECORD_OVERHEAD_BYTES * len(keys)
        )
        if table.held_bytes + growth_max <= limit:
            if self.kept_for_resend and growth_max >= self.kept_for_resend:
                self.kept_for_resend = 0
            return True
        grows = table.growth(keys, records)
        if grows <= 0 or table.held_bytes + grows <= limit:
            return True
        if self.evicts and origin == Origin.CLIENT:
            self.kept_for_resend = max(self.kept_for_resend, min(growth_max, self.begins_max // 2))
        if limit < self.hard_max and table.held_bytes + grows <= self.hard_max:
            return all(map(_adds_no_data, table.peek_many(keys), records)) or self._refuse()
        return self._refuse()

    def has_room_for_needed(self, keys: Sequence[bytes], records: Sequence[bytes]) -> bool:
        """Whether reserved or pulled records may be merged. Only an undersized node refuses."""
        if not self.is_undersized:
            return True
        grows = self._table.growth(keys, records)
        return grows <= 0 or self._table.held_bytes + grows <= self.hard_max or self._refuse()

    @property
    def row_bytes_max(self) -> int:
        """The size of the rows above which the node is full, whatever else it can evict."""
        if not self.evicts:
            return self.memory_max
        return max(self.memory_max - self._table.protected_bytes, 0) * ROWS_PERMILLE // PERMILLE

    def has_room_for_rows(self) -> bool:
        """Whether ordered databases may grow. Rows cannot wait, so eviction starts at once."""
        table = self._table
        if self.evicts and table.row_bytes > self.row_bytes_max:
            return False
        held = table.held_bytes
        if held <= self.memory_max or self.is_undersized:
            return True
        if self.can_make_room:
            self.kept_for_resend = max(self.kept_for_resend, self.bytes_max - self.begins_max)
        return self.can_make_room and held <= self.hard_max

    def has_room_for_imported_rows(self) -> bool:
        """Whether an import may add rows. A backup includes what workers wrote to a full node."""
        # A `ContainerLimit` raises `hard_max` for as long as any memory is free.
        return self._table.held_bytes <= self.memory_max * HARD_PERMILLE // PERMILLE

    def refuses_rows(self) -> bool:
        """Whether this node is undersized and has no room for more rows. A refusal is counted."""
        is_overrun = self.is_undersized and self._table.held_bytes > self.hard_max
        self.refusals.value += is_overrun
        return is_overrun

    @property
    def room_for_rows(self) -> int:
        """How many more bytes of rows fit, without cached values and the pages of 0.10.0.

        It is negative if there are too many.
        """
        table = self._table
        if self.evicts:
            kept_bytes = table.row_bytes + table.protected_bytes
        else:
            kept_bytes = table.held_bytes - table.page_bytes
        return self.memory_max - kept_bytes

    def admit(self, keys: Sequence[bytes], records: Sequence[bytes]) -> Sequence[int]:
        """Admit client writes at a node that may not evict, and return the admitted positions.

        Each write must fit together with the earlier ones in the batch, and with all other admitted
        writes that are not in the table yet.
        """
        if self._is_disk_exhausted:
            self._refuse()
            return ()
        table = self._table
        grows = self._table.growth(keys, records)
        if grows <= 0 or self.held_bytes + self.begun + grows <= self.bytes_max:
            self.begun += max(grows, 0)
            return range(len(keys))
        admitted = []
        for position, (key, record) in enumerate(zip(keys, records, strict=True)):
            grows = table.growth((key,), (record,))
            if grows <= 0 or self.held_bytes + self.begun + grows <= self.bytes_max:
                self.begun += max(grows, 0)
                admitted.append(position)
        self.refusals.value += len(admitted) < len(keys)
        return admitted

    def _refuse(self) -> bool:
        """Count a refusal and return False."""
        self.refusals.value += 1
        return False

    @property
    def disk_shortage(self) -> str:
        """Like `why_full` if the disk sets the limit; otherwise empty."""
        if self._disk is None or self.bytes_max == self.memory_max:
            return ""
        return why_disk_is_full(self._disk.needed_bytes, self._disk.usable_bytes)

    def why_full(self, grows: int = 0) -> str:
        """Return the message for a refused write. The caller prefixes the node's name.

        Args:
            grows: how many bytes the write would have added, or 0 if unknown.
        """
        return self.disk_shortage or self._why_no_memory(grows)

    def _why_no_memory(self, grows: int) -> str:
        full = f"is full ({self.held_bytes:,} of {self.bytes_max:,} bytes used)"
        if self.is_undersized:
            return (
                f"{full} and does not evict while other nodes have far more memory: give it the "
                "same --memory-max"
            )
        table = self._table
        if self.is_blocked or table.counted_marker_bytes > self.bytes_max // BLAMED_SHARE:
            return (
                f"{full}, and has no room for more markers of deleted, expired or evicted keys. "
                f"These take {table.marker_bytes:,} bytes, and are purged within minutes if all "
                "their owners are up: start any that are down, or raise --tombstone-bytes-max"
            )
        if self.evicts:
            more = f"{grows:,} bytes" if grows else "memory"
            why = f"cannot free {more}" if self.can_make_room else "has nothing to evict"
            what = "data from the ordered databases" if table.row_bytes else "keys that are state"
            return f"{full} and {why}: delete {what}, write less at once, or raise --memory-max"
        return f"{full} and eviction is off: delete keys, raise --memory-max, or set --eviction lfu"


def _adds_no_data(held: bytes | None, record: bytes) -> bool:
    """Whether a client's record may use the memory up to `hard_max`."""
    if not has_value(record):
        return is_tombstone(record) or is_seal(record)
    return is_ballot(record) and not adds_data(held, record)


def make_table(
    partitions: int,
    bytes_max: int,
    *,
    evicts: bool,
    saved_slots: int = 0,
    cache_databases: tuple[int, ...] = (),
) -> RecordTable:
    """Create the kind of table that these memory settings require.

    Args:
        partitions: the number of partitions in the ring.
        bytes_max: the memory limit for records, or 0 for no limit.
        evicts: whether the node evicts records when the limit is reached.
        saved_slots: the number of watermarks per partition on the node's disk, or 0 if it has none.
        cache_databases: the value of `--resp-evict`.
    """
    is_evicting = bytes_max > 0 and evicts
    if not (is_evicting or saved_slots):
        return RecordTable(partitions, cache_databases)
    popularity = Popularity(_counters_for(bytes_max))
    kind = EvictingTable if is_evicting else FormerlyEvictingTable
    slots = slots_for(partitions, bytes_max) if is_evicting else saved_slots
    return kind(popularity, partitions, slots=slots, cache_databases=cache_databases)


def _counters_for(bytes_max: int) -> int:
    """Return the number of popularity counters per row for a table with this limit."""
    wanted = max(bytes_max // COUNTER_PER_BYTES, COUNTERS_MIN)
    next_power_of_two = 2 ** wanted.bit_length()
    return min(next_power_of_two, COUNTERS_MAX)


def slots_for(partitions: int, bytes_max: int) -> int:
    """Return the number of watermarks per partition for a table with this limit."""
    return min(max(_counters_for(bytes_max) // COUNTERS_PER_SLOT // partitions, 1), SLOTS_MAX)


def make_memory_limit(
    table: RecordTable,
    bytes_max: int,
    *,
    evicts: bool,
    uncounted_bytes_max: int = 0,
    refusals: Counter | None = None,
) -> MemoryLimit | None:
    """Create the limit for a table from `make_table`, or return None if `bytes_max` is 0.

    The first `uncounted_bytes_max` bytes of markers do not count towards the limit.
    """
    if not bytes_max:
        return None
    table.uncounted_bytes_max = uncounted_bytes_max
    return MemoryLimit(table, bytes_max, evicts=evicts, refusals=refusals)
