"""Forwards the writes that a node accepted while it ran as a separate cluster.

Bootstrap nodes that restart empty and cannot reach the other members bootstrap their first ring
again. They accept writes in that ring until they learn of the later one, and must then drop their
replicas. The records in those replicas are *stray writes*. Each is written to a majority of its
owners under its original stamp, so a later write to the same key wins. If this node is an owner, it
stores the record locally right away.

A bootstrap node that was merely disconnected drops its replicas in the same way, but its records
are stale and would resurrect deleted keys. The records are therefore *set aside*, and written only
if the ring keeper proves that the cluster is older than this boot; see `earlier_cluster`.

The records wait in memory, outside the table. They are at most as many as the table held, and their
size is deducted from the memory available to clients (`RecordTable.aside_bytes`). Meanwhile the
table refills. If both no longer fit, unproven records are dropped until the rest fit alongside a
full table.
"""

from collections import deque
from collections.abc import Iterable
from typing import Final

from cluster.core.replicator.common.request import PendingRequest, RequestStage
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import is_ballot
from cluster.core.storage.memory.sizing import left_for_aside
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES

BATCH_KEYS_MAX: Final = 1_000
BATCH_S: Final = 5.0
"""Timeout of a batch. Only one batch is in flight at a time, and failed keys are requeued."""

PAUSE_S: Final = 0.1
RETRY_S: Final = 2.0
"""The usual delay between `StrayWrites.advance` calls, and the delay if a whole batch fails."""

PAIR_BYTES: Final = 64
"""Size of the tuple that holds a key and its record."""

GIVE_UP_S: Final = 3_600.0
"""Records that are still set aside, or not stored by a majority, are dropped after this time."""


class StrayWrites:
    """One node's stray writes. `len()` is the number that have not been forwarded yet."""

    def __init__(self, coordinator: Coordinator, counters: RecoveryCounters) -> None:
        self._coordinator: Final = coordinator
        self._counters: Final = counters
        self.aside: Final[list[tuple[bytes, bytes]]] = []
        """The keys and records that are not yet proven to be stray writes."""
        self._waiting: Final[deque[tuple[bytes, bytes]]] = deque()
        self._batch: list[tuple[bytes, bytes]] = []
        self._request: PendingRequest | None = None
        """The request that writes the current batch, if there is one."""
        self._give_up_at = 0.0
        self.pause_s = PAUSE_S
        """Seconds until `advance` must be called again, as long as stray writes remain."""

    def __len__(self) -> int:
        return len(self.aside) + len(self._waiting) + len(self._batch)

    def set_aside(self, items: Iterable[tuple[bytes, bytes]]) -> None:
        """Set aside the keys and records of dropped replicas.

        Registers are skipped, because they started from an empty key and do not continue the
        cluster's registers. So are ordered database pages, which only such a register refers to.
        """
        for key, record in items:
            if not is_ballot(record) and not key.startswith(PREFIX):
                self.aside.append((key, record))
                self._coordinator.replicas.table.aside_bytes += _memory_of([(key, record)])
                self._give_up_at = self._coordinator.time.now + GIVE_UP_S

    def release(self) -> None:
        """Start forwarding the records that were set aside, now proven to be stray writes."""
        coordinator = self._coordinator
        for key, record in self.aside:
            if coordinator.routes.of_key(key).local:
                coordinator.replicas.table.apply(key, record)
            self._waiting.append((key, record))
            self._give_up_at = coordinator.time.now + GIVE_UP_S
        self.aside.clear()

    def advance(self) -> int:
        """Start the next batch if the last one has ended. Return the number of records dropped."""
        self.pause_s = PAUSE_S
        if self._request is not None:
            if self._request.stage is not RequestStage.DONE:
                return 0
            if not self._end_batch(self._request):
                self.pause_s = RETRY_S
                return 0
        if self._coordinator.time.now >= self._give_up_at:
            return self._give_up()
        if self._waiting:
            self._begin_batch()
        return self._cut_down()

    def _cut_down(self) -> int:
        """Drop unproven records if the table needs their memory. Return how many were dropped."""
        table, limit = self._coordinator.replicas.table, self._coordinator.replicas.memory_limit
        # Until the table has freed the dropped replicas, their records are counted twice.
        if limit is None or table.dropped.count:
            return 0
        room_bytes = left_for_aside(limit.bytes_max)
        if table.held_bytes + table.aside_bytes <= limit.bytes_max + room_bytes:
            return 0
        before = len(self.aside)
        while self.aside and table.aside_bytes > room_bytes:
            self._coordinator.replicas.table.aside_bytes -= _memory_of([self.aside.pop()])
        count = before - len(self.aside)
        self._counters.stray_writes_given_up += count
        return count

    def _begin_batch(self) -> None:
        coordinator = self._coordinator
        room_bytes = coordinator.settings.round_bytes_max
        while self._waiting and room_bytes > 0 and len(self._batch) < BATCH_KEYS_MAX:
            key, record = self._waiting.popleft()
            self._batch.append((key, record))
            room_bytes -= len(key) + len(record)
        keys = [key for key, _ in self._batch]
        records = [record for _, record in self._batch]
        deadline = coordinator.time.now + BATCH_S
        self._request = coordinator.pusher.write_to_majority(keys, records, deadline)

    def _end_batch(self, request: PendingRequest) -> int:
        """Requeue a batch's failed keys, and return the number that succeeded."""
        failed = sorted(request.failures or ())
        self._waiting.extend(self._batch[index] for index in failed)
        self._coordinator.replicas.table.aside_bytes -= _memory_of(self._batch)
        self._coordinator.replicas.table.aside_bytes += _memory_of(
            self._batch[index] for index in failed
        )
        passed_on = len(self._batch) - len(failed)
        self._counters.stray_writes_passed_on += passed_on
        self._batch = []
        self._request = None
        return passed_on

    def _give_up(self) -> int:
        count = len(self)
        self.aside.clear()
        self._waiting.clear()
        self._coordinator.replicas.table.aside_bytes = 0
        self._counters.stray_writes_given_up += count
        return count


def _memory_of(items: Iterable[tuple[bytes, bytes]]) -> int:
    """Return the memory that keys and records use while they are set aside."""
    overhead_bytes = RECORD_OVERHEAD_BYTES + PAIR_BYTES
    return sum(overhead_bytes + len(key) + len(record) for key, record in items)
