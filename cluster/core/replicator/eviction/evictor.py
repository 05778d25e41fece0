"""Eviction: makes room by removing records before they expire, the least popular ones first.

**Which node decides.** For each partition, the first of its owners that is reachable decides
(`deciding_owner`). Otherwise several owners would evict records for the same need. The decision is
written to all owners like any other write: an eviction marker for each key, in a round that keeps
the marker's stamp.

**How much.** Eviction begins a twentieth below the limit. It continues until another fortieth is
free, or as much as waiting writes need (`backlog`).

**Markers go first.** A marker takes nearly as much memory as a small value did. If a node needs
room and markers take some of it, the node drops those of ordinary keys before it evicts a value,
whether the keys were evicted, deleted or have expired. A watermark stands for them (`watermarks`).
That needs no other owner, so evictions make room even while one is unreachable. But a watermark
also evicts the older records that the node has missed. So a node that needs no room drops nothing.

All owners notice the need at about the same time, so each one evicts its share. A node whose values
take less memory than its share lets others begin. Otherwise the quickest node would evict all
records that it decides for.

Owners may have different limits or weights, so a node may be the only one that needs room. If the
others do not begin, it draws from all partitions that it holds. Otherwise it would evict the
popular records that it decides for, while unread ones stay in the other partitions. It does the
same for the writes that wait at it, of which no other node knows, once half of its own share is
gone. And it evicts in the partitions of others if it stays a twentieth above its limit. But an
undersized node (`owners.memory_sizes`) evicts nothing, and makes no watermarks.

During a ring change, only current owners decide, and they send the markers to the target owners,
too. A target owner that still pulls its replica accepts the records whatever its limit is.
Otherwise a node that is too small, and may never become a current owner, would evict records that
the others have room for.
"""

import itertools
import random
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.eviction.registers import (
    MARKER_BYTES,
    EvictRegister,
    RegisterEvictions,
)
from cluster.core.replicator.eviction.victims import VictimSampler, eviction_marker
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.replication.follow_ups import PushRecords
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.reserved_keys import PREFIX
from cluster.core.ring.ring import RingView
from cluster.core.storage import record as rec
from cluster.core.storage.clock import is_ballot, wall_ms_of
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import (
    PERMILLE,
    NodeId,
    has_bit,
    partition_of,
    partition_shift,
)

LOOK_PERMILLE: Final = 700
"""Memory use from which room may be needed for the markers of registers, in permille of the
limit."""

LOW_PERMILLE: Final = 925
START_PERMILLE: Final = 950
"""Memory use in permille of the limit. Eviction starts above the second and stops at the first."""

MARKERS_SHARE: Final = 20
"""Markers may take this part of the limit: one twentieth."""

MARKER_KEPT_MS: Final = 500
"""A marker is kept until its stamp is this old, unless clients have to wait for room: older writes
from other nodes may arrive that late."""

WANTED_SHARE: Final = 2
"""At most this part of the limit is freed for writes that wait: one half."""

LOOKED_MAX: Final = 2_000
"""Records that one slice checks to find markers, 0.1 us each."""

MARKERS_FREED_MAX: Final = 250
"""Markers that one slice drops, 2.5 us each."""

VICTIMS_MAX: Final = 16
VICTIMS_WANTED_MAX: Final = 32
"""Records that one slice evicts, 25 us each; the second number applies while writes wait."""

TURN_SHARE: Final = 0.95
WAITING_SHARE: Final = 0.5
"""Parts of its share of the values. A node that has less than the first lets other nodes begin.
With less than the second, it evicts in their partitions for the writes that wait at it."""

PATIENCE_MS: Final = 2_000
"""How long a node waits for others to evict before it evicts in their partitions, too."""

PAUSE_MS: Final = 50
"""Pause if nothing was found to evict, or nothing is to be evicted although the limit is
exceeded."""
EXHAUSTED_PAUSE_MS: Final = 500
"""Pause if the limit is exceeded and no partition has anything to evict."""

DEADLINE_S: Final = 2.0
"""How long an eviction is resent. Owners that it does not reach find out by comparing replicas."""


def deciding_owner(
    owners: Sequence[NodeId], node: NodeId, is_reachable: Callable[[NodeId], bool]
) -> NodeId | None:
    """The owner that decides for a partition, as `node` sees it: the first that is reachable."""
    return next((each for each in owners if each == node or is_reachable(each)), None)


class Evictor:
    """Evicts records of one node. Times are milliseconds of the wall clock, except deadlines."""

    def __init__(
        self,
        time: BatchTime,
        routes: Routes,
        replicas: OwnReplicas,
        writes: WriteCoordinator,
        end_register: EvictRegister,
        memory_limit: MemoryLimit,
        popularity: Popularity,
        rng: random.Random,
    ) -> None:
        """Start without evictions.

        Args:
            time: of the current batch of mail.
            routes: say who owns and who decides.
            replicas: have the table.
            writes: sends the eviction markers to the owners.
            end_register: evicts a key that was written at level LINEARIZABLE.
            memory_limit: the memory limit.
            popularity: of the keys.
            rng: draws the records to choose from.
        """
        self._time: Final = time
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._writes: Final = writes
        self._memory_limit: Final = memory_limit
        table = self._replicas.table
        assert isinstance(table, EvictingTable), "who evicts knows what is used"
        self._table: Final = table
        self._shift: Final = partition_shift(table.partitions)
        registers = RegisterEvictions(
            self._time, self._routes, table, memory_limit.bytes_max, end_register
        )
        self._registers: Final = registers
        self._sampler: Final = VictimSampler(
            table, popularity, rng, registers.may_evict, registers.under_way, memory_limit.bytes_max
        )
        self._follow_limit()
        self.forgotten = 0
        """How many markers were dropped."""
        self._next_partition = 0
        self._quota = 0
        """Bytes that this node still has to evict, as its share of the excess that it found."""
        self._rest_until_ms = 0
        self._kept_bytes = 0
        self._kept_since_ms = 0
        """`MemoryLimit.kept_for_resend` as it was last seen, and since when it is so."""
        self._waits_since_ms: int | None = None
        """Since when this node lets other nodes begin to evict."""
        self._above_since_ms: int | None = None
        """Since when the memory use is above `MemoryLimit.high_max`."""
        self._view: RingView | None = None
        self._seen: tuple[tuple[NodeId, ...], int] | None = None
        """The reachable peers and `Routes.recovering_changes` at the last look at the ring."""
        self._own: list[int] = []
        self._others: list[int] = []
        """The partitions that this node decides for, and the others that it holds."""

    def _follow_limit(self) -> None:
        """Derive the levels of eviction from the limit, which follows a resized container."""
        bytes_max = self._memory_limit.bytes_max
        self._registers.bytes_max = self._sampler.bytes_max = bytes_max
        self._sample_from = bytes_max * LOOK_PERMILLE // PERMILLE
        self._low = bytes_max * LOW_PERMILLE // PERMILLE
        self._start_at = bytes_max * START_PERMILLE // PERMILLE
        self._markers_max = bytes_max // MARKERS_SHARE // MARKER_BYTES

    @property
    def evicted(self) -> int:
        """How many records this node decided to evict."""
        return self._table.evictions.count

    @property
    def recent(self) -> Mapping[int, tuple[bytes, bytes, float]]:
        """The latest evictions; see `watermarks.EvictionLog`."""
        return self._table.evictions.recent

    def follow_memory(self) -> None:
        """Adapt to the present limit and memory use. Call it before `is_due`."""
        memory_limit = self._memory_limit
        if memory_limit.bytes_max != self._registers.bytes_max:
            self._follow_limit()
        held = memory_limit.held_bytes
        if held <= memory_limit.bytes_max:
            # A search that found nothing to evict counts only while the limit is exceeded.
            memory_limit.can_make_room = memory_limit.evicts
        if held > self._sample_from:  # the markers of evicted registers may need room soon
            self._registers.sample_registers()
        has_waited = self._waits_since_ms is not None or self._above_since_ms is not None
        if (has_waited or memory_limit.is_blocked) and not self._has_work():  # the shortage is over
            self._waits_since_ms = self._above_since_ms = None
            memory_limit.is_blocked = False

    def is_due(self) -> bool:
        """Whether `step` may have something to do now."""
        return self._has_work() and not self._is_resting and self._routes.view is not None

    def _has_work(self) -> bool:
        """Whether room is needed, or eviction markers wait to be sent."""
        memory_limit = self._memory_limit
        if memory_limit.is_undersized:
            return bool(self._table.queued_markers)
        if (
            self._quota
            or memory_limit.wanted
            or memory_limit.kept_for_resend
            or self._table.queued_markers
        ):
            return True
        return memory_limit.held_bytes + self._registers.to_keep_free > self._start_at

    @property
    def _is_resting(self) -> bool:
        """Whether the pause after a slice that found nothing still lasts."""
        return 0 < self._rest_until_ms - self._time.wall_ms <= self._pause_ms

    @property
    def _pause_ms(self) -> int:
        return PAUSE_MS if self._memory_limit.can_make_room else EXHAUSTED_PAUSE_MS

    def step(self) -> int:
        """Evict some records, in one slice of the work; returns how many."""
        wall_ms = self._time.wall_ms
        self._sort_partitions()
        memory_limit = self._memory_limit
        found = self._send_queued_markers()
        if memory_limit.is_undersized:
            return found
        wanted = min(
            memory_limit.wanted + memory_limit.kept_for_resend,
            memory_limit.begins_max // WANTED_SHARE,
        )
        self._expire_kept_room(wall_ms)
        forgotten_before = self.forgotten
        if self.free_markers():  # dropping markers will make room, so no value goes
            if not found and self.forgotten == forgotten_before:
                self._rest_until_ms = wall_ms + PAUSE_MS
            memory_limit.can_make_room = True
            return found
        held = memory_limit.held_bytes
        held_with_reserve = held + self._registers.to_keep_free
        writes_begin_below = memory_limit.begins_max
        if memory_limit.wanted and held + wanted <= writes_begin_below:
            # Only writes of registers still wait, and they have a limit of their own.
            writes_begin_below = self._start_at
        if wanted and held + wanted > writes_begin_below:
            has_enough_own = self._share_left() >= WAITING_SHARE
            partitions = self._own if has_enough_own else self._all_partitions()
            evicted, _ = self._evict(partitions, held + wanted - writes_begin_below)
            found += evicted
        elif held_with_reserve > self._low:
            found += self._make_room(held_with_reserve)
        else:
            self._quota = 0
        if held > memory_limit.bytes_max:
            memory_limit.can_make_room = bool(
                found or self._sampler.some(self._all_partitions(), 1)
            )
        if not found:
            self._rest_until_ms = wall_ms + self._pause_ms
        return found

    def _expire_kept_room(self, wall_ms: int) -> None:
        """Keep room for a refused write only for as long as it may be sent again."""
        memory_limit = self._memory_limit
        if memory_limit.kept_for_resend != self._kept_bytes:
            self._kept_bytes = memory_limit.kept_for_resend
            self._kept_since_ms = wall_ms
        elif not 0 <= wall_ms - self._kept_since_ms < PATIENCE_MS:  # or the clock was set back
            memory_limit.kept_for_resend = 0
            self._kept_bytes = 0

    def _make_room(self, held: int) -> int:
        """Evict this node's share of the excess of all owners; returns how many records."""
        found = 0
        if not self._quota and held > self._start_at and self._is_its_turn():
            self._quota = int((held - self._low) * self._fair_share) + 1
        if self._quota:
            has_waited_in_vain = self._waits_since_ms is not None
            partitions = self._all_partitions() if has_waited_in_vain else self._own
            found, freed = self._evict(partitions, self._quota)
            self._quota = max(self._quota - freed, 0) if found else 0
        if not found and self._stays_far_above_limit(held):
            found, _ = self._evict(self._others, held - self._memory_limit.high_max)
        return found

    # ------------------------------------------------------------------ how much

    def free_markers(self) -> bool:
        """Replace some markers by watermarks, partition by partition, if their room is needed.

        Returns:
            Whether the search will make more room in a moment, so that no value is to be evicted.
        """
        table = self._table
        is_urgent = self._memory_limit.held_bytes > self._memory_limit.begins_max
        young_from_ms = self._time.wall_ms - MARKER_KEPT_MS
        looked = dropped = young = 0
        while looked < LOOKED_MAX and dropped < MARKERS_FREED_MAX and self._markers_take_room():
            partition = self._next_partition
            self._next_partition = (partition + 1) % table.partitions
            looked += len(table.partition(partition)) + 1
            for key, marker in self._replaceable_markers(partition):
                if is_urgent or wall_ms_of(marker) <= young_from_ms:
                    table.watermarks.raise_for(key, marker)
                    table.remove(key)
                    dropped += 1
                else:  # its watermark would evict the writes that are still under way
                    young += 1
        self.forgotten += dropped
        goes_on = dropped > 0 or (young > 0 and not self._memory_limit.wanted)
        return goes_on and self._markers_take_room()

    def _markers_take_room(self) -> bool:
        """Whether room is needed, and enough markers of ordinary keys count to search for them.

        Markers that the table does not count still take room if they enlarge the reserve.
        """
        table, limit = self._table, self._memory_limit
        reserved = self._registers.to_keep_free
        ordinary = table.gone - table.gone_registers + table.tombstones - table.deleted_registers
        if ordinary <= self._markers_max or not (table.counted_marker_bytes or reserved):
            return False
        return (
            bool(limit.wanted or limit.kept_for_resend) or limit.held_bytes + reserved > self._low
        )

    def _replaceable_markers(self, partition: int) -> list[tuple[bytes, bytes]]:
        """The keys and markers of a partition for which a watermark may stand."""
        if has_bit(self._table.watermarks.lacking, partition):  # an older record may yet be pulled
            return []
        return [
            (key, record)
            for key, record in self._table.partition(partition).items()
            if not record[rec.FLAGS_AT] & rec.ENCODING_MASK
            and not is_ballot(record)
            and not (rec.is_tombstone(record) and key.startswith(PREFIX))
        ]

    @property
    def _fair_share(self) -> float:
        """The share of this node's partitions that it decides for."""
        return len(self._own) / max(len(self._own) + len(self._others), 1)

    def _share_left(self) -> float:
        """The memory of the values that this node decides for, as a part of its fair share."""
        own, others = map(self._sampler.value_bytes, (self._own, self._others))
        return own / (own + others) / self._fair_share if own else 0.0

    def _is_its_turn(self) -> bool:
        """Whether this node has its share of the values, or others have had time to begin.

        The first call without that share starts this time.
        """
        wall_ms = self._time.wall_ms
        if not self._own:
            return False
        if self._share_left() >= TURN_SHARE:
            self._waits_since_ms = None
            return True
        if self._waits_since_ms is None or self._waits_since_ms > wall_ms:
            self._waits_since_ms = wall_ms
        return wall_ms - self._waits_since_ms >= PATIENCE_MS

    def _stays_far_above_limit(self, held: int) -> bool:
        """Whether the memory use has been above `MemoryLimit.high_max` for `PATIENCE_MS`.

        Then the other owners make no room, and this node evicts records in their partitions.
        """
        wall_ms = self._time.wall_ms
        if held <= self._memory_limit.high_max:
            self._above_since_ms = None
            return False
        if self._above_since_ms is None or self._above_since_ms > wall_ms:
            self._above_since_ms = wall_ms
        return wall_ms - self._above_since_ms >= PATIENCE_MS

    # ------------------------------------------------------------------ where

    def _all_partitions(self) -> list[int]:
        """The partitions that this node holds, whoever decides for them.

        A draw takes neighbours in the list. It is sorted so that a draw has both kinds.
        """
        return sorted(self._own + self._others)

    def _sort_partitions(self) -> None:
        """Find the partitions that this node decides for, and those that it only holds."""
        routes = self._routes
        view = routes.view
        reachable = routes.reachable()
        assert view is not None, "nothing is evicted until a ring is in force"
        seen = (reachable, routes.recovering_changes)
        if view is self._view and seen == self._seen:
            return
        self._view, self._seen = view, seen
        self._own = []
        self._others = []
        for partition, owners in enumerate(view.table.rows):
            if routes.node_id not in owners:
                continue
            if self._decides_for(partition, owners):
                self._own.append(partition)
            else:
                self._others.append(partition)

    def _decides_for(self, partition: int, owners: Sequence[NodeId]) -> bool:
        """Whether this node is the first owner of a partition that is reachable and complete."""
        routes = self._routes
        complete = [node for node in owners if not routes.is_recovering(node, partition)]
        return deciding_owner(complete, routes.node_id, routes.is_reachable) == routes.node_id

    # ------------------------------------------------------------------ ending

    def _evict(self, partitions: Sequence[int], need: int) -> tuple[int, int]:
        """Evict about `need` bytes of records of these partitions.

        Returns:
            How many records and how many bytes were evicted.
        """
        most = VICTIMS_WANTED_MAX if self._memory_limit.wanted else VICTIMS_MAX
        groups, shift = self._routes.groups, self._shift
        victims: dict[int, list[tuple[bytes, bytes]]] = {}
        count = freed = 0
        are_blocked = self._registers.are_blocked
        popular_bytes_max = self._memory_limit.urgent_bytes if are_blocked else None
        chosen = self._sampler.victims(partitions, most, self._time.wall_ms, popular_bytes_max)
        self._memory_limit.is_blocked = are_blocked and not chosen
        for key, record in chosen:
            if freed >= need:
                break
            freed += RECORD_OVERHEAD_BYTES + len(key) + len(record)
            count += 1
            if is_ballot(record):
                self._registers.evict(key, record)
                continue
            marker = eviction_marker(record, self._time.wall_ms)
            self._table.evictions.note(key, marker, self._time.now)
            victims.setdefault(groups[partition_of(key, shift)], []).append((key, marker))
        for group, some in victims.items():
            self._write(self._routes.route(group).owners, some)
        return count, freed

    def _send_queued_markers(self) -> int:
        """Send eviction markers for records that other owners sent and that are evicted here.

        Returns:
            How many markers were sent.
        """
        queued = self._table.queued_markers
        if not queued:
            return 0
        some = list(itertools.islice(queued.items(), VICTIMS_MAX))
        for key, (marker, evicts_value) in some:
            del queued[key]
            self._write(self._routes.of_key(key).owners, [(key, marker)])
            if evicts_value:
                self._table.evictions.note(key, marker, self._time.now)
        return len(some)

    def _write(self, owners: tuple[NodeId, ...], victims: list[tuple[bytes, bytes]]) -> None:
        """Send eviction markers to all owners, this node among them.

        No hints are kept for owners that miss a marker. They learn of it from the marker at this
        node, or from a watermark.
        """
        keys, records = map(list, zip(*victims, strict=True))
        self._writes.push(PushRecords(owners, keys, records, self._time.now + DEADLINE_S))
