"""Passes on the writes that a node has taken while it ran as a separate cluster.

Founders that restart empty, and do not reach the other members, bootstrap their first ring again.
They take writes in it until they learn the later ring, and must then drop their replicas. The
records of these replicas are *stray writes*. Each is written to a majority of its owners under its
own stamp, so a later write of the same key wins. If this node is an owner, it stores its own
replica at once.

A founder that was only away drops its replicas in the same way. Its records are outdated, and would
bring deleted keys back. So the records are *set aside* until the ring keeper has proven that the
cluster is older than this boot; see `earlier_cluster`. Without that proof they are never written.

The records wait in memory, outside the table. There are at most as many as the table has held, and
clients get that much less memory (`RecordTable.aside_bytes`). The table fills again meanwhile. Once
both no longer fit, the unproven records are cut down to what has room beside a full table.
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
"""One batch is under way at a time, with this deadline. Keys that fail are queued again."""

PAUSE_S: Final = 0.1
RETRY_S: Final = 2.0
"""Seconds until the next call of `StrayWrites.advance`: usually, and after a batch that failed as a
whole."""

PAIR_BYTES: Final = 64
"""Memory of the tuple that holds a key and its record."""

GIVE_UP_S: Final = 3_600.0
"""Seconds after which the records are dropped that are set aside, or that no majority has taken."""


class StrayWrites:
    """The stray writes of one node. Its length is the number of those that are not passed on."""

    def __init__(self, coordinator: Coordinator, counters: RecoveryCounters) -> None:
        self._coordinator: Final = coordinator
        self._counters: Final = counters
        self.aside: Final[list[tuple[bytes, bytes]]] = []
        """The keys and records that are not known to be stray writes."""
        self._waiting: Final[deque[tuple[bytes, bytes]]] = deque()
        self._batch: list[tuple[bytes, bytes]] = []
        self._request: PendingRequest | None = None
        """The request that writes the batch; None: there is no batch."""
        self._give_up_at = 0.0
        self.pause_s = PAUSE_S
        """Seconds after which `advance` has to be called again, while there are stray writes."""

    def __len__(self) -> int:
        return len(self.aside) + len(self._waiting) + len(self._batch)

    def set_aside(self, items: Iterable[tuple[bytes, bytes]]) -> None:
        """Take the keys and records of replicas that were dropped.

        Registers are left out: they began from an empty key, so they continue no register of the
        cluster. So are the pages of ordered databases, which only such a register names.
        """
        for key, record in items:
            if not is_ballot(record) and not key.startswith(PREFIX):
                self.aside.append((key, record))
                self._coordinator.replicas.table.aside_bytes += _memory_of([(key, record)])
                self._give_up_at = self._coordinator.time.now + GIVE_UP_S

    def release(self) -> None:
        """Begin to pass on the records that are set aside, since they are proven stray writes."""
        coordinator = self._coordinator
        for key, record in self.aside:
            if coordinator.routes.of_key(key).local:
                coordinator.replicas.table.apply(key, record)
            self._waiting.append((key, record))
            self._give_up_at = coordinator.time.now + GIVE_UP_S
        self.aside.clear()

    def advance(self) -> int:
        """Begin the next batch once the last one has ended; returns how many were given up now."""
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
        """Give up unproven records if the table needs their memory; returns how many."""
        table, limit = self._coordinator.replicas.table, self._coordinator.replicas.memory_limit
        if limit is None or table.dropped.count:  # until it frees them, the table counts them, too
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
        """Queue the keys again that have failed; returns the number of the others."""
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
    """Return the bytes that keys and records take while they are set aside."""
    overhead_bytes = RECORD_OVERHEAD_BYTES + PAIR_BYTES
    return sum(overhead_bytes + len(key) + len(record) for key, record in items)
