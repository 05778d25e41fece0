"""Applies the node's disk budget (`core.disk_budget`), and publishes it as metrics."""

from collections.abc import Callable, Mapping
from typing import Final

from cluster.core.disk_budget import DiskBudget
from cluster.core.journal.disk_space import DiskUse
from cluster.core.journal.ledger import JournalLedger
from cluster.core.log.memory import DiskRoom
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.recovery.recovery import Recovery
from cluster.core.storage.memory.limit import DiskLimit
from cluster.core.telemetry.metrics import Counter, Registry

ANNOUNCED_BITS: Final = 4
"""Peers learn only the leading bits of the usable space, which change rarely."""


class DiskAccount:
    """Follows the journal's measurements, and the sizes of the records and rows.

    Attributes:
        row_room: for the ordered databases; None while there is plenty.
        on_change: called when that changes for another reason than the data.
    """

    def __init__(
        self,
        registry: Registry,
        ledger: JournalLedger,
        replicas: OwnReplicas,
        recovery: Recovery,
        refusals: Counter,
    ) -> None:
        self._ledger: Final = ledger
        self._replicas: Final = replicas
        self._recovery: Final = recovery
        self._refusals: Final = refusals
        self._use = DiskUse()
        self._tables: Mapping[int, int] = {}
        self.row_room: DiskRoom | None = None
        self.on_change: Callable[[], None] = lambda: None
        gauges: list[tuple[str, str, Callable[[], int]]] = [
            ("size_bytes", "Size of the disk of --data-dir.", lambda: self._use.size_bytes),
            ("free_bytes", "Free space on that disk.", lambda: self._use.free_bytes),
            ("usable_bytes", "Free space plus the node's files.", lambda: self._use.usable_bytes),
            ("needed_bytes", "Space that the data needs.", lambda: self._budget().needed_bytes),
            ("full", "1 if the disk has no room for more data.", self._is_full),
        ]
        for name, text, value in gauges:
            registry.gauge(f"hypercache_dist_disk_{name}", text).follow(value)

    def _is_full(self) -> int:
        return int(self._budget().row_room.rows_max <= 0)

    def _budget(self) -> DiskBudget:
        record_bytes = kept_bytes = self._ledger.compacted_bytes()
        if self._replicas.evicts:
            table = self._replicas.table
            cached_bytes = table.statistics().bytes - table.protected_bytes
            kept_bytes -= max(cached_bytes, 0)
        return DiskBudget(self._use, record_bytes, kept_bytes, self._tables)

    def on_flush(self, use: DiskUse) -> None:
        """Take the journal's last measurement. The records may have changed, too."""
        if use is not self._use or self.row_room:
            self._use, before_bytes = use, self._recovery.sizes.disk_bytes
            self._apply()
            if self._recovery.sizes.disk_bytes != before_bytes:
                self.on_change()

    def on_tables(self, tables: Mapping[int, int]) -> None:
        """Take the size of each ordered database."""
        self._tables = tables
        if self.row_room:
            self._apply()

    def _apply(self) -> None:
        budget, usable_bytes = self._budget(), self._use.usable_bytes
        self.row_room = room = budget.row_room if budget.is_near else None
        shift = max(usable_bytes.bit_length() - ANNOUNCED_BITS, 0)
        self._recovery.follow_disk(usable_bytes >> shift << shift if room else UNLIMITED_BYTES)
        limit = None
        if room and not self._recovery.is_disk_outvoted:
            limit = DiskLimit(budget.record_room, room.needed_bytes, usable_bytes)
        self._replicas.limit_by_disk(limit, self._refusals)
