"""Counts the rows of ordered databases towards the replicator's memory limit.

Every acknowledgement of a log entry says whether its sender is full, so the `ordered` actor calls
these methods directly. That is safe because the replicator's handlers never await.
"""

from typing import Final

from actors import Ref
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES, MemorySizes
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.storage.memory.sizing import MachineMemory, records_within
from cluster.services.messages.replicator import CheckMemory


class RowAccount:
    """Implements `redis.core.ordered.runtime.memory.RowMemory`, which describes the methods."""

    def __init__(
        self,
        replicas: OwnReplicas,
        sizes: MemorySizes,
        replicator: Ref[CheckMemory],
        machine: MachineMemory | None,
    ) -> None:
        self._replicas: Final = replicas
        self.size_of: Final = sizes.size_of
        self._replicator: Final = replicator
        self._machine: Final = machine
        self._is_full = False

    def note_use(self, size_bytes: int) -> None:
        """Set the size of the rows, and let the replicator evict values if necessary."""
        if self._replicas.table.count_rows(size_bytes):
            self._replicator.tell(CheckMemory())  # a full mailbox wakes it anyway

    def is_full(self) -> bool:
        """Return whether the rows must not grow."""
        limit = self._replicas.memory_limit
        was_full = self._is_full
        self._is_full = limit is not None and not limit.has_room_for_rows()
        if self._is_full and self._replicas.table.page_bytes:
            # After a conversion, a database is stored twice until its pages have been removed.
            self._is_full = not (self.room_bytes() and self.free_bytes())
        if limit is None or not self._is_full:
            return False
        limit.refusals.value += not was_full  # leaders count the commands that they refuse
        self._replicator.tell(CheckMemory())  # the container may have more memory by now
        return True

    def is_overrun(self) -> bool:
        """Return whether this node is undersized and must refuse rows."""
        limit = self._replicas.memory_limit
        return limit is not None and limit.refuses_rows()

    def room_bytes(self) -> int:
        """Return how many more bytes of rows fit."""
        if (limit := self._replicas.memory_limit) is not None:
            return limit.room_for_rows
        return records_within(self.free_bytes()) + self._replicas.table.page_bytes

    def free_bytes(self) -> int:
        """Return how much more the process may allocate."""
        machine = self._machine
        return UNLIMITED_BYTES if machine is None else max(machine.spare().above_reserve, 0)
