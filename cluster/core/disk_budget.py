"""Divides a node's disk between its journal and the logs of its ordered databases.

Invariant: a node accepts new data only while its files would fit during a compaction.

Example: a backlog grows on a disk with 30 MiB usable. Pushes are refused at 10 MiB, since a log may
take three times its data. A log that is short of space compacts earlier, so a fifth of its
allowance remains for the workers of the queue, and for locks, counters and cached values.
"""

from collections.abc import Mapping
from typing import Final

import attrs

from cluster.core.journal.disk_space import DiskUse
from cluster.core.log.allowance import DATA_MULTIPLE, allowed_bytes, spare_bytes
from cluster.core.log.memory import DiskRoom
from cluster.core.storage.memory.container import NEAR_BYTES
from cluster.core.storage.memory.sizing import WORKERS_SHARE

JOURNAL_MULTIPLE: Final = 2.5
"""The journal takes this many times its records; see `journal.upkeep`."""
TIGHT_LOGS: Final = 0.8
"""The part of their allowance that logs need when space is short."""
EXHAUSTED_SHARE: Final = 4
"""Without usable space, workers may add the spare bytes of a log divided by this."""


@attrs.frozen
class DiskBudget:
    """The space that a node's data needs, and what is left.

    Attributes:
        use: the last measurement.
        record_bytes: the size of the journal after a compaction.
        kept_bytes: the part of that which cannot be evicted.
        tables: by database, the memory of the rows that this node stores.
    """

    use: DiskUse
    record_bytes: int
    kept_bytes: int
    tables: Mapping[int, int]

    def _needed(self, record_bytes: int, log_share: float = 1.0) -> int:
        size_bytes = self.use.size_bytes
        log_bytes = sum(allowed_bytes(each, size_bytes) for each in self.tables.values())
        journal_bytes = JOURNAL_MULTIPLE * record_bytes + 2 * spare_bytes(size_bytes)
        return int(journal_bytes + log_share * log_bytes)

    @property
    def needed_bytes(self) -> int:
        """The space that the journal and the logs may take with their present data."""
        return self._needed(self.record_bytes)

    @property
    def is_near(self) -> bool:
        """Whether writes must be checked. Until then, they cost nothing."""
        return 2 * self.needed_bytes + NEAR_BYTES > self.use.usable_bytes

    @property
    def record_room(self) -> int:
        """How many more bytes of records fit; negative if there are too many."""
        left_bytes = self.use.usable_bytes - self._needed(self.record_bytes, TIGHT_LOGS)
        return int(left_bytes / JOURNAL_MULTIPLE)

    @property
    def row_room(self) -> DiskRoom:
        """The room for a further database, once the cached values have been evicted."""
        use, needed_bytes = self.use, self._needed(self.kept_bytes)
        worker_bytes = max(
            use.usable_bytes // DATA_MULTIPLE // WORKERS_SHARE,
            spare_bytes(use.size_bytes) // EXHAUSTED_SHARE,
        )
        rows_max = (use.usable_bytes - needed_bytes) // DATA_MULTIPLE
        return DiskRoom(rows_max, worker_bytes, self.needed_bytes, use.usable_bytes)
