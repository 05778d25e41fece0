"""Eviction: frees memory by removing the least popular records before they expire.

**Which node decides.** For each partition, the first reachable owner that is not recovering decides
(`deciding_owner`). Otherwise several owners would evict records for the same shortage. The decision
is replicated like any other write, as one eviction marker per key, in a round that keeps the
marker's stamp.

**How much.** Eviction starts at 95 % of the limit. It continues down to 92.5 %, or until the
waiting writes fit (`backlog`).

**Markers go first.** A marker takes nearly as much memory as a small value. If a node needs memory
and markers are using some, it drops the markers of ordinary keys (evicted, deleted or expired)
before it evicts any value. A watermark replaces them (`watermarks`). This needs no other owner, so
eviction frees memory even while one is unreachable. However, a watermark also evicts older records
that the node has missed, so markers are dropped only when memory is needed.

All owners notice a shortage at about the same time, so each evicts only its share. A node whose own
partitions hold less than their share of the values lets the others go first. Otherwise the fastest
node would evict all the records that it decides for.

Owners may have different limits or weights, so a node may be the only one that is short of memory.
If the others do not start, it samples all the partitions that it holds. Otherwise it would evict
popular records from its own partitions while unread ones remained elsewhere. Once half of its own
share is gone, it also samples all partitions to make room for its waiting writes, which no other
node knows about. It also evicts from other nodes' partitions if it stays 5 % above its limit. An
undersized node (`owners.memory_sizes`) evicts nothing and creates no watermarks.

During a ring change, only current owners decide, and they also send the markers to the target
owners. A target owner that is still pulling its replica accepts records regardless of its limit.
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
"""Memory use, in permille of the limit, above which the fraction of registers is sampled."""

LOW_PERMILLE: Final = 925
START_PERMILLE: Final = 950
"""Eviction starts above `START_PERMILLE` of the limit, and stops at `LOW_PERMILLE`."""

MARKERS_SHARE: Final = 20
"""Markers are not dropped while they take less than 1/`MARKERS_SHARE` of the limit."""

MARKER_KEPT_MS: Final = 500
"""Minimum age of a marker before it is dropped, unless memory use exceeds `MemoryLimit.begins_max`.
Older writes from other nodes may arrive that late.
"""

WANTED_SHARE: Final = 2
"""At most 1/`WANTED_SHARE` of the limit is freed for waiting writes."""

LOOKED_MAX: Final = 2_000
"""Limit on records scanned for markers per slice (0.1 us each), checked between partitions."""

MARKERS_FREED_MAX: Final = 250
"""Limit on markers dropped per slice (2.5 us each), checked between partitions."""

VICTIMS_MAX: Final = 16
VICTIMS_WANTED_MAX: Final = 32
"""Maximum records evicted per slice, at 25 us each. The higher limit applies while writes wait."""

TURN_SHARE: Final = 0.95
WAITING_SHARE: Final = 0.5
"""Thresholds for `Evictor._share_left`. Below `TURN_SHARE`, a node lets the others evict first.
Below `WAITING_SHARE`, it also evicts from their partitions for its own waiting writes.
"""

PATIENCE_MS: Final = 2_000
"""How long a node waits for the others to evict before it also evicts from their partitions. It is
also how long memory stays reserved for the resend of a refused write.
"""

PAUSE_MS: Final = 50
"""Pause after a slice that evicted nothing."""
EXHAUSTED_PAUSE_MS: Final = 500
"""The longer pause used when the limit is exceeded and no partition has anything to evict."""

DEADLINE_S: Final = 2.0
"""How long eviction markers are resent. Owners that miss them catch up through anti-entropy."""


def deciding_owner(
    owners: Sequence[NodeId], node: NodeId, is_reachable: Callable[[NodeId], bool]
) -> NodeId | None:
    """Return the owner that decides for a partition: the first one that `node` can reach."""
    return next((each for each in owners if each == node or is_reachable(each)), None)


class Evictor:
    """Evicts one node's records. Times other than deadlines are wall clock milliseconds."""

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
        """Set up the evictor.

        Args:
            time: the time of the current message batch.
            routes: the owners of each partition, and which of them are reachable.
            replicas: the local replicas, whose table must be an `EvictingTable`.
            writes: sends the eviction markers to the owners.
            end_register: evicts a key that was written at LINEARIZABLE.
            memory_limit: the memory limit.
            popularity: estimates how often each key is used.
            rng: the source of randomness for sampling.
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
            table, popularity, rng, registers.may_evict, registers.under_way
        )
        self._follow_limit()
        self.forgotten = 0
        """The total number of markers dropped."""
        self._next_partition = 0
        self._quota = 0
        """Bytes that this node still has to evict, as its share of the excess."""
        self._rest_until_ms = 0
        self._kept_bytes = 0
        self._kept_since_ms = 0
        """The last seen value of `MemoryLimit.kept_for_resend`, and when it changed."""
        self._waits_since_ms: int | None = None
        """When this node began to wait for other nodes to evict first."""
        self._above_since_ms: int | None = None
        """When memory use rose above `MemoryLimit.high_max`."""
        self._view: RingView | None = None
        self._seen: tuple[tuple[NodeId, ...], int] | None = None
        """The reachable peers and `Routes.recovering_changes` at the last `_sort_partitions`."""
        self._own: list[int] = []
        self._others: list[int] = []
        """The partitions that this node decides for, and the other partitions that it holds."""

    def _follow_limit(self) -> None:
        """Derive the eviction thresholds from the limit, which changes with the container size."""
        bytes_max = self._memory_limit.bytes_max
        self._registers.bytes_max = bytes_max
        self._sample_from = bytes_max * LOOK_PERMILLE // PERMILLE
        self._low = bytes_max * LOW_PERMILLE // PERMILLE
        self._start_at = bytes_max * START_PERMILLE // PERMILLE
        self._markers_max = bytes_max // MARKERS_SHARE // MARKER_BYTES

    @property
    def evicted(self) -> int:
        """The total number of records that this node has decided to evict."""
        return self._table.evictions.count

    @property
    def recent(self) -> Mapping[int, tuple[bytes, bytes, float]]:
        """The latest evictions; see `watermarks.EvictionLog`."""
        return self._table.evictions.recent

    def follow_memory(self) -> None:
        """Adapt to the current limit and memory use. Call this before `is_due`."""
        memory_limit = self._memory_limit
        if memory_limit.bytes_max != self._registers.bytes_max:
            self._follow_limit()
        held = memory_limit.held_bytes
        if held <= memory_limit.bytes_max:
            # A failed search for victims matters only while the limit is exceeded.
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
        """Return whether memory must be freed, or eviction markers are waiting to be sent."""
        memory_limit = self._memory_limit
        if not memory_limit.evicts:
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
        """Whether the evictor is pausing after a slice that found nothing."""
        return 0 < self._rest_until_ms - self._time.wall_ms <= self._pause_ms

    @property
    def _pause_ms(self) -> int:
        return PAUSE_MS if self._memory_limit.can_make_room else EXHAUSTED_PAUSE_MS

    def step(self) -> int:
        """Run one slice of eviction. Return the number of records evicted or markers sent."""
        wall_ms = self._time.wall_ms
        self._sort_partitions()
        memory_limit = self._memory_limit
        found = self._send_queued_markers()
        if not memory_limit.evicts:
            return found
        wanted = min(
            memory_limit.wanted + memory_limit.kept_for_resend,
            memory_limit.begins_max // WANTED_SHARE,
        )
        self._expire_kept_room(wall_ms)
        forgotten_before = self.forgotten
        if self.free_markers():  # dropping markers will free memory, so evict no values
            if not found and self.forgotten == forgotten_before:
                self._rest_until_ms = wall_ms + PAUSE_MS
            memory_limit.can_make_room = True
            return found
        held = memory_limit.held_bytes
        held_with_reserve = held + self._registers.to_keep_free
        writes_begin_below = memory_limit.begins_max
        if memory_limit.wanted and held + wanted <= writes_begin_below:
            # Only register writes are still waiting, and they have a lower limit.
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
        """Release the memory reserved for a refused write once a resend is no longer expected."""
        memory_limit = self._memory_limit
        if memory_limit.kept_for_resend != self._kept_bytes:
            self._kept_bytes = memory_limit.kept_for_resend
            self._kept_since_ms = wall_ms
        elif not 0 <= wall_ms - self._kept_since_ms < PATIENCE_MS:  # also if the clock was set back
            memory_limit.kept_for_resend = 0
            self._kept_bytes = 0

    def _make_room(self, held: int) -> int:
        """Evict this node's share of the excess. Return the number of records evicted."""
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
        """If memory is needed, replace some markers with watermarks, one partition at a time.

        Returns:
            Whether this will soon free more memory, in which case no values should be evicted.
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
                else:  # its watermark would evict writes that are still in flight
                    young += 1
        self.forgotten += dropped
        goes_on = dropped > 0 or (young > 0 and not self._memory_limit.wanted)
        return goes_on and self._markers_take_room()

    def _markers_take_room(self) -> bool:
        """Return whether memory is needed, and there are enough ordinary markers to search for.

        Markers that the table does not count still cost memory if they enlarge the register
        reserve.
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
        """Return the keys and markers in a partition that a watermark may replace."""
        # An older record may still be pulled.
        if has_bit(self._table.watermarks.lacking, partition):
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
        """The fraction of this node's partitions that it decides for."""
        return len(self._own) / max(len(self._own) + len(self._others), 1)

    def _share_left(self) -> float:
        """Return the size of the values that this node decides for, relative to its fair share."""
        own, others = map(self._sampler.value_bytes, (self._own, self._others))
        return own / (own + others) / self._fair_share if own else 0.0

    def _is_its_turn(self) -> bool:
        """Return whether this node has its share of the values, or has waited long enough.

        The first call without that share starts the wait for the other nodes.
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
        """Return whether memory use has been above `MemoryLimit.high_max` for `PATIENCE_MS`.

        If so, the other owners are not freeing memory, and this node evicts from their partitions.
        """
        wall_ms = self._time.wall_ms
        if held <= self._memory_limit.high_max:
            self._above_since_ms = None
            return False
        if self._above_since_ms is None or self._above_since_ms > wall_ms:
            self._above_since_ms = wall_ms
        return wall_ms - self._above_since_ms >= PATIENCE_MS

    # ------------------------------------------------------------------ which partitions

    def _all_partitions(self) -> list[int]:
        """Return all partitions that this node holds, regardless of which node decides for them.

        A sample uses consecutive partitions, so the list is sorted to interleave the two kinds.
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
        """Return whether this node is a partition's first reachable, non-recovering owner."""
        routes = self._routes
        complete = [node for node in owners if not routes.is_recovering(node, partition)]
        return deciding_owner(complete, routes.node_id, routes.is_reachable) == routes.node_id

    # ------------------------------------------------------------------ evicting

    def _evict(self, partitions: Sequence[int], need: int) -> tuple[int, int]:
        """Evict about `need` bytes of records from the given partitions.

        Returns:
            The number of records and the number of bytes evicted.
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
        """Send eviction markers for records that other owners sent but this node has evicted.

        Returns:
            The number of markers sent.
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
        """Send eviction markers to all owners, including this node.

        No hints are kept for owners that miss a marker. They learn of the eviction later, from this
        node's marker or from a watermark.
        """
        keys, records = map(list, zip(*victims, strict=True))
        self._writes.push(PushRecords(owners, keys, records, self._time.now + DEADLINE_S))
