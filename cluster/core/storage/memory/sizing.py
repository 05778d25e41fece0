"""The rule for the memory of a node's process, and how that memory is divided.

A node plans with one figure, its **planned memory**: one and a half times `--memory-max` and
200 MiB, or without that option its container's limit. Records come first. Clients and hints get
what the records leave.
"""

from collections.abc import Callable
from typing import Final

import attrs

from cluster.core.types import PERMILLE

MIB: Final = 1 << 20

BESIDE_RECORDS_BYTES: Final = 200 * MIB
"""The part of the planned memory that does not depend on `--memory-max`."""

OWN_BYTES: Final = 144 * MIB
"""Of this, what the node needs itself: its code, hints, markers, and work under way."""

PLANNED_PERMILLE: Final = 1500
"""Memory that the process may take for its records, in permille of what they count."""

RECORD_PERMILLE: Final = 1375
"""Memory that is set aside for records and their hints, in permille of what the records count."""

CLIENTS_SHARE: Final = 16
"""Clients get this part of the planned memory in any case."""

HINTS_SHARE: Final = 8
HINTS_BYTES_MIN: Final = 16 * MIB
"""Hints get this part of `--memory-max`, and this many bytes more."""

ASIDE_SHARE: Final = 32
ASIDE_BYTES_MIN: Final = 16 * MIB
"""Records that are set aside get this part of `--memory-max` beyond it, and so many bytes more."""

WORKERS_SHARE: Final = 20
"""Workers of full ordered databases may use this part of `--memory-max` beyond it."""
ORDERED_DATABASES: Final = 16
WORKER_BYTES_MIN: Final = 256 * 1024
"""Whatever the others have used of that, each database keeps an equal part, or this much."""

RESERVE_SHARE: Final = 6
RESERVE_BYTES_MIN: Final = 48 * MIB
RESERVE_BYTES_MAX: Final = 1024 * MIB
"""A node without `--memory-max` keeps as much free as this part of its resident memory, within
these bounds."""

SMALL_BYTES: Final = 512
"""Python keeps objects up to this size in blocks of 1 MiB. A block is freed only when it is empty,
and larger objects cannot use its gaps."""

MARGIN_BYTES: Final = 16 * MIB
BAND_SHARE: Final = 16
"""Waste counts in full from this margin below the planned memory. It begins to count lower by
another margin, and by this part of `--memory-max`."""


@attrs.frozen
class Spare:
    """How far a process is from the nearest limit of the system.

    Attributes:
        name: what an operator calls that limit.
        limit_bytes: its size.
        free_bytes: how much of it is unused.
        reserve_bytes: how much of that is meant for reads, deletes and repairs.
    """

    name: str
    limit_bytes: int
    free_bytes: int
    reserve_bytes: int

    @property
    def above_reserve(self) -> int:
        """The free bytes beside the reserve; negative while the reserve is in use."""
        return self.free_bytes - self.reserve_bytes


@attrs.frozen
class MachineMemory:
    """The memory of a process that runs one node and nothing else.

    Attributes:
        container_bytes: returns the smallest limit of the system, which may change at any time.
        memory_max: returns the node's `--memory-max`, which may be derived from that; 0: none.
        resident_bytes: measures the resident memory of the process.
        spare: measures how far it is from the nearest limit.
    """

    container_bytes: Callable[[], int]
    memory_max: Callable[[], int]
    resident_bytes: Callable[[], int]
    spare: Callable[[], Spare]

    def planned_bytes(self) -> int:
        """Return the planned memory of the node, as far as its container has that much now."""
        container_bytes, memory_max = self.container_bytes(), self.memory_max()
        return min(container_bytes, planned_bytes(memory_max)) if memory_max else container_bytes

    def size_bytes(self) -> int:
        """The node's `--memory-max`, or else the highest one that fits its container."""
        return self.memory_max() or max(memory_max_within(self.container_bytes()), MIB)


def planned_bytes(memory_max: int) -> int:
    """The memory that a node with this `--memory-max` needs."""
    return memory_max * PLANNED_PERMILLE // PERMILLE + BESIDE_RECORDS_BYTES


def records_within(memory_bytes: int) -> int:
    """How many bytes of records, as they count for a limit, are planned for this much memory."""
    return memory_bytes * PERMILLE // PLANNED_PERMILLE


def memory_max_within(container_bytes: int) -> int:
    """The highest `--memory-max` that fits a container, in whole MiB; 0 if none does."""
    return records_within(max(container_bytes - BESIDE_RECORDS_BYTES, 0)) // MIB * MIB


def left_for_clients(planned: int, held_bytes: int) -> int:
    """The bytes that a node with this planned memory and these records may keep for clients."""
    left = planned - OWN_BYTES - held_bytes * RECORD_PERMILLE // PERMILLE
    return max(left, planned // CLIENTS_SHARE)


def spared_for_clients(spare: Spare, kept_bytes: int) -> int:
    """The bytes that clients may have, so that they do not make a node refuse writes.

    That is half of what would be free above the reserve without them. Reads and deletes get a part
    of the reserve in any case.

    Args:
        spare: a measurement of a process without `--memory-max`.
        kept_bytes: what it kept for clients at that time.
    """
    return max(spare.above_reserve + kept_bytes, spare.reserve_bytes) // 2


def left_for_hints(memory_max: int) -> int:
    """The bytes that the hints of a node with this `--memory-max` may take."""
    return memory_max // HINTS_SHARE + HINTS_BYTES_MIN


def left_for_aside(memory_max: int) -> int:
    """The bytes that records which are set aside may take beside a full table."""
    return memory_max // ASIDE_SHARE + ASIDE_BYTES_MIN


def left_for_workers(memory_max: int, held_bytes: int) -> int:
    """By how much workers may let one full ordered database grow at a node with these records."""
    most = memory_max // WORKERS_SHARE
    least = max(most // ORDERED_DATABASES, WORKER_BYTES_MIN)
    return min(max(memory_max + most - held_bytes, least), most)


def reserve_of(resident_bytes: int) -> int:
    """The memory that a node of this size keeps free for reads, deletes and repairs."""
    return min(max(resident_bytes // RESERVE_SHARE, RESERVE_BYTES_MIN), RESERVE_BYTES_MAX)


def wasted_bytes(memory_max: int, resident_bytes: int, most_records: int) -> int:
    """How much of `--memory-max` a node leaves unused, so that it keeps to its planned memory.

    When large values replace small ones, a few keys remain in each block of the small ones, and the
    large ones need memory beside these blocks. That waste cannot be measured cheaply. So it counts
    the more, the nearer the process is to its planned memory. A third of the limit always fits.

    Args:
        memory_max: the limit.
        resident_bytes: of the process.
        most_records: the most that the node has held; only these can have left gaps.
    """
    band = MARGIN_BYTES + memory_max // BAND_SHARE
    excess = resident_bytes - (planned_bytes(memory_max) - MARGIN_BYTES - band)
    two_thirds = memory_max * 2 // 3
    most = min(two_thirds, most_records * SMALL_BYTES)
    return most * min(max(excess, 0), band) // band
