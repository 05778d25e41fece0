"""Passes on the writes that a node has taken while it ran as a separate cluster.

Founders that restart empty, and do not reach the other members, bootstrap their first ring again.
They take writes in it until they learn the later ring, and must then drop their copies. The records
of these copies are *stray writes*. Each is written to a majority of its owners under its own stamp,
so a later write of the same key wins.

The records wait in memory, outside the table. There are at most as many as the table has held.
"""

from collections import deque
from collections.abc import Iterable
from typing import Final

from cluster.core.replicator.common.request import PendingRequest, RequestStage
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import is_ballot

BATCH_KEYS_MAX: Final = 1_000
BATCH_S: Final = 5.0
"""One batch is under way at a time, with this deadline. Keys that fail are queued again."""

PAUSE_S: Final = 0.1
"""Seconds between two calls of `StrayWrites.advance`."""

GIVE_UP_S: Final = 3_600.0
"""Seconds after which the records are dropped that no majority has taken."""


class StrayWrites:
    """The stray writes of one node. Its length is the number of those that are not passed on."""

    def __init__(self, coordinator: Coordinator, counters: RecoveryCounters) -> None:
        self._coordinator: Final = coordinator
        self._counters: Final = counters
        self._waiting: Final[deque[tuple[bytes, bytes]]] = deque()
        self._batch: list[tuple[bytes, bytes]] = []
        self._request: PendingRequest | None = None
        """The request that writes the batch; None: there is no batch."""
        self._give_up_at = 0.0

    def __len__(self) -> int:
        return len(self._waiting) + len(self._batch)

    def add(self, items: Iterable[tuple[bytes, bytes]]) -> None:
        """Take the keys and records of copies that are about to be dropped.

        Registers are left out: they began from an empty key, so they continue no register of the
        cluster. So are the pages of ordered databases, which only such a register names.
        """
        self._give_up_at = self._coordinator.time.now + GIVE_UP_S
        self._waiting.extend(
            (key, record)
            for key, record in items
            if not is_ballot(record) and not key.startswith(PREFIX)
        )

    def advance(self) -> int:
        """Begin the next batch once the last one has ended; returns how many were given up now."""
        if self._request is not None:
            if self._request.stage is not RequestStage.DONE:
                return 0
            self._end_batch(self._request)
        if self._coordinator.time.now >= self._give_up_at:
            return self._give_up()
        if self._waiting:
            self._begin_batch()
        return 0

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

    def _end_batch(self, request: PendingRequest) -> None:
        failed = sorted(request.failures or ())
        self._waiting.extend(self._batch[index] for index in failed)
        self._counters.stray_writes_passed_on += len(self._batch) - len(failed)
        self._batch = []
        self._request = None

    def _give_up(self) -> int:
        count = len(self._waiting)
        self._waiting.clear()
        self._counters.stray_writes_given_up += count
        return count
