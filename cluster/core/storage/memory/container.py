"""The memory limit of a node without `--memory-max`, based on what the system can still provide.

All owners of a key hold the same data, so they would run out of memory together. Instead, each one
refuses writes once only its reserve is left (see `sizing`), like a node with `--eviction none`.

The allocator keeps much of the memory of deleted records and reuses it for new ones. A node may
therefore grow back to its previous size, one step at a time. If the new records do not fit in those
gaps, they use up most of the reserve, and then all writes that need memory are refused.
"""

from typing import Final

from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.sizing import MIB, Spare, records_within
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Counter

STEP_SHARE: Final = 4
"""A step is the reserve divided by this. Client writes may not use the reserve's last step."""

NEAR_BYTES: Final = 512 * MIB
"""More memory than a node can allocate between two measurements."""

WARNED_SHARE: Final = 3
"""A node warns when the room left for its records is less than their size divided by this."""


def is_filling_up(spare: Spare, held_bytes: int) -> bool:
    """Whether the records have used most of the memory available to them."""
    return spare.above_reserve < held_bytes // WARNED_SHARE


def is_near(spare: Spare) -> bool:
    """Whether memory is low enough that writes must be checked. Until then, checks are skipped."""
    return spare.above_reserve < NEAR_BYTES


class ContainerLimit(MemoryLimit):
    """A limit derived from measurements of the process; see the module docstring."""

    __slots__ = ("_proven_bytes", "_spare")

    def __init__(self, table: RecordTable, spare: Spare, refusals: Counter | None = None) -> None:
        """Start limiting a table, given an initial measurement."""
        super().__init__(table, spare.limit_bytes, evicts=False, refusals=refusals)
        self._proven_bytes = table.held_bytes
        """The largest size that the table has reached without using the reserve."""
        self.follow(spare)

    def follow(self, spare: Spare) -> None:
        """Update the limits from a new measurement."""
        self._spare = spare
        held = self.held_bytes
        step = spare.reserve_bytes // STEP_SHARE
        if spare.above_reserve >= 0:
            self._proven_bytes = max(self._proven_bytes, held)
        refilled = min(self._proven_bytes, held + min(step, spare.free_bytes // 2))
        if spare.free_bytes < step:
            self.memory_max = 0
        else:
            self.memory_max = max(refilled, held + records_within(spare.above_reserve))
        self._memory_hard_max = max(self.memory_max, held + spare.free_bytes // 2)
        self._set_limits()

    def _why_no_memory(self, grows: int) -> str:  # noqa: ARG002 - no write waits here
        spare = self._spare
        return (
            f"is about to run out of memory ({max(spare.free_bytes, 0) // MIB} MiB free; "
            f"{spare.name} is {spare.limit_bytes // MIB} MiB): delete keys, give it more memory, "
            "or set --eviction lfu"
        )
