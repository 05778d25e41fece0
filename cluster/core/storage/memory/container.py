"""The memory limit of a node without `--memory-max`: what the system will still give its process.

All owners of a key hold the same data, so they would run out of memory together. Instead, each one
refuses writes once only its reserve is left (`sizing`), as a node with `--eviction none` does.

The allocator keeps much of the memory of deleted records, and uses it for new ones. So a node may
always fill up again to what it has held before, a step at a time. If the new records do not fit
those gaps, most of the reserve is used up, and then all writes that need memory are refused.
"""

from typing import Final

from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.sizing import MIB, Spare, records_within
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Counter

STEP_SHARE: Final = 4
"""This part of the reserve is a step. The last step of the reserve is for no client's write."""

NEAR_BYTES: Final = 512 * MIB
"""More than a node can take between two measurements."""

WARNED_SHARE: Final = 3
"""A node warns when its records can grow by less than this part of their size."""


def is_filling_up(spare: Spare, held_bytes: int) -> bool:
    """Whether the records have taken most of the memory that they can get."""
    return spare.above_reserve < held_bytes // WARNED_SHARE


def is_near(spare: Spare) -> bool:
    """Whether writes have to be checked from now on. Until then, a node saves that work."""
    return spare.above_reserve < NEAR_BYTES


class ContainerLimit(MemoryLimit):
    """A limit that follows the measurements of the process; see the module."""

    __slots__ = ("_proven_bytes", "_spare")

    def __init__(self, table: RecordTable, spare: Spare, refusals: Counter | None = None) -> None:
        """Watch a table, beginning with a measurement."""
        super().__init__(table, spare.limit_bytes, evicts=False, refusals=refusals)
        self._proven_bytes = table.held_bytes
        """The most that the table has held without the reserve."""
        self.follow(spare)

    def follow(self, spare: Spare) -> None:
        """Set the limits by a new measurement."""
        self._spare = spare
        held = self.held_bytes
        step = spare.reserve_bytes // STEP_SHARE
        if spare.above_reserve >= 0:
            self._proven_bytes = max(self._proven_bytes, held)
        refilled = min(self._proven_bytes, held + min(step, spare.free_bytes // 2))
        if spare.free_bytes < step:
            self.bytes_max = 0
        else:
            self.bytes_max = max(refilled, held + records_within(spare.above_reserve))
        self.hard_max = max(self.bytes_max, held + spare.free_bytes // 2)

    def why_full(self, grows: int = 0) -> str:  # noqa: ARG002 - no write waits here
        """The reason for a refused write, for clients; the node's name has to be put before it."""
        spare = self._spare
        return (
            f"is about to run out of memory: {max(spare.free_bytes, 0) // MIB} MiB are left of "
            f"{spare.name}, {spare.limit_bytes // MIB} MiB: delete something, give it more memory, "
            "or allow --eviction lfu"
        )
