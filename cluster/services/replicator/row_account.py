"""Counts the rows of ordered databases towards the replicator's memory limit."""

from functools import partial
from typing import Final

from actors import Ref
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES, MemorySizes
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.storage.memory.sizing import MachineMemory, records_within
from cluster.services.messages.replicator import RowRoom, RowsHeld
from cluster.services.replicator.disk_account import DiskAccount

MEASURE_BYTES: Final = 1 << 20
"""While the rows change, the free memory is measured once per so many bytes."""


class RowAccount:
    """Answers `RowsHeld`."""

    def __init__(
        self,
        replicas: OwnReplicas,
        sizes: MemorySizes,
        ordered: Ref[RowRoom],
        machine: MachineMemory | None,
        disk: DiskAccount | None,
        *,
        has_caches: bool,
    ) -> None:
        self._has_caches: Final = has_caches
        self._replicas: Final = replicas
        self._sizes: Final = sizes
        self._ordered: Final = ordered
        self._machine: Final = machine
        self._disk: Final = disk
        self._was_full = False
        self._free_bytes, self._measured_at = UNLIMITED_BYTES, -MEASURE_BYTES

    def on_held(self, held: RowsHeld) -> None:
        """Set the size of the rows, and say how much room is left."""
        table, limit, machine = self._replicas.table, self._replicas.memory_limit, self._machine
        has_changed = table.count_rows(held.size_bytes)
        if machine and (
            not has_changed or abs(held.size_bytes - self._measured_at) >= MEASURE_BYTES
        ):
            self._free_bytes = max(machine.spare().above_reserve, 0)
            self._measured_at = held.size_bytes
        free_bytes, row_bytes_max = self._free_bytes, UNLIMITED_BYTES
        if limit is None:
            room_bytes = records_within(free_bytes) + table.page_bytes
            is_full = is_overrun = False
        else:
            room_bytes, is_overrun = max(limit.room_for_rows, 0), limit.refuses_rows()
            # After a conversion, a database is stored twice until its pages have been removed.
            is_doubled = table.page_bytes and room_bytes and free_bytes
            is_full = not (limit.has_room_for_rows() or is_doubled)
            if not (limit.is_undersized or is_doubled):
                row_bytes_max = min(limit.row_bytes_max, held.size_bytes + limit.room_for_rows)
            # Leaders count the commands that they refuse. With caches, there may be none.
            limit.refusals.value += is_full and not (self._was_full or self._has_caches)
        self._was_full = is_full
        has_import_room = limit is None or limit.has_room_for_imported_rows()
        sizes = self._sizes.known()
        trouble = "" if self._replicas.disk is None else self._replicas.disk.trouble()
        if disk := self._disk:
            disk.on_tables(held.tables)
            disk.on_change = partial(self.on_held, held)
        self._ordered.tell_control(
            RowRoom(
                is_full, is_overrun, room_bytes, free_bytes, sizes, row_bytes_max, has_import_room,
                (*self._sizes.caches.items(),) if self._has_caches else (),
                disk.row_room if disk else None, trouble,
            )
        )  # fmt: skip
