"""How much memory a node's process may use, and how that memory is divided.

A node budgets from one figure, its **planned memory**: 1.5 times `--memory-max` plus 200 MiB or,
without that option, its container's limit. Records have priority, and clients and hints get the
remainder. A `..._SHARE` constant is a divisor: 16 means one sixteenth.
"""

from collections.abc import Callable
from typing import Final

import attrs

from cluster.core.types import PERMILLE

MIB: Final = 1 << 20

BESIDE_RECORDS_BYTES: Final = 200 * MIB
"""The part of the planned memory that does not depend on `--memory-max`."""

OWN_BYTES: Final = 144 * MIB
"""The part of that fixed amount needed for the node's code, hints, markers and pending work."""

PLANNED_PERMILLE: Final = 1500
"""The process memory planned for records, in permille of their accounted size."""

RECORD_PERMILLE: Final = 1375
"""The memory reserved for records and their hints, in permille of the records' accounted size."""

CLIENTS_SHARE: Final = 16
"""Clients always get at least this share of the planned memory."""

HINTS_SHARE: Final = 8
HINTS_BYTES_MIN: Final = 16 * MIB
"""By default, hints get at most this share of `--memory-max`, plus this many bytes."""

ASIDE_SHARE: Final = 32
ASIDE_BYTES_MIN: Final = 16 * MIB
"""Quarantined records may exceed `--memory-max` by this share of it, plus this many bytes."""

WORKERS_SHARE: Final = 20
"""Workers of full ordered databases may exceed `--memory-max` by this share of it."""
ORDERED_DATABASES: Final = 16
WORKER_BYTES_MIN: Final = 256 * 1024
"""Each database is guaranteed an equal part of that allowance, and at least this many bytes."""

RESERVE_SHARE: Final = 6
RESERVE_BYTES_MIN: Final = 48 * MIB
RESERVE_BYTES_MAX: Final = 1024 * MIB
"""A node without `--memory-max` keeps this share of its resident size free, within these bounds."""

SMALL_BYTES: Final = 512
"""Python allocates objects up to this size in 1 MiB arenas. An arena is freed only when it is
empty, and larger objects cannot use its gaps.
"""

MARGIN_BYTES: Final = 16 * MIB
BAND_SHARE: Final = 16
"""Fragmentation counts in full from `MARGIN_BYTES` below the planned memory. It is phased in over a
band of `MARGIN_BYTES` plus this share of `--memory-max`.
"""


@attrs.frozen
class Spare:
    """A process's headroom below the nearest system memory limit.

    Attributes:
        name: the limit's name, for messages to operators.
        limit_bytes: its size.
        free_bytes: how much of it is unused.
        reserve_bytes: how much should stay free for reads, deletes and repairs.
    """

    name: str
    limit_bytes: int
    free_bytes: int
    reserve_bytes: int

    @property
    def above_reserve(self) -> int:
        """The free bytes minus the reserve. This is negative while the reserve is in use."""
        return self.free_bytes - self.reserve_bytes


@attrs.frozen
class MachineMemory:
    """Memory measurements for a process that runs one node and nothing else.

    Attributes:
        container_bytes: returns the lowest system memory limit, which may change at any time.
        memory_max: returns `--memory-max`, which may be derived from that limit, or 0 if unset.
        resident_bytes: measures the process's resident memory.
        spare: measures its headroom below the nearest limit.
    """

    container_bytes: Callable[[], int]
    memory_max: Callable[[], int]
    resident_bytes: Callable[[], int]
    spare: Callable[[], Spare]

    def planned_bytes(self) -> int:
        """Return the node's planned memory, capped at its container's current limit."""
        container_bytes, memory_max = self.container_bytes(), self.memory_max()
        return min(container_bytes, planned_bytes(memory_max)) if memory_max else container_bytes

    def size_bytes(self) -> int:
        """Return `--memory-max` or, if it is unset, the highest value that fits the container."""
        return self.memory_max() or max(memory_max_within(self.container_bytes()), MIB)


def planned_bytes(memory_max: int) -> int:
    """Return the memory that a node with this `--memory-max` needs."""
    return memory_max * PLANNED_PERMILLE // PERMILLE + BESIDE_RECORDS_BYTES


def records_within(memory_bytes: int) -> int:
    """Return the accounted size of the records that fit in this much process memory."""
    return memory_bytes * PERMILLE // PLANNED_PERMILLE


def memory_max_within(container_bytes: int) -> int:
    """Return the highest `--memory-max` that fits a container, rounded down to MiB, or 0."""
    return records_within(max(container_bytes - BESIDE_RECORDS_BYTES, 0)) // MIB * MIB


def left_for_clients(planned: int, held_bytes: int) -> int:
    """Return the client buffer budget of a node with this planned memory and record size."""
    left = planned - OWN_BYTES - held_bytes * RECORD_PERMILLE // PERMILLE
    return max(left, planned // CLIENTS_SHARE)


def spared_for_clients(spare: Spare, kept_bytes: int) -> int:
    """Return a client buffer budget that does not cause the node to refuse writes.

    That is half of what would be free above the reserve without any client buffers. It is at least
    half the reserve, so that reads and deletes keep working.

    Args:
        spare: a measurement of a process without `--memory-max`.
        kept_bytes: the size of the client buffers at the time of the measurement.
    """
    return max(spare.above_reserve + kept_bytes, spare.reserve_bytes) // 2


def left_for_hints(memory_max: int) -> int:
    """Return the memory budget for hints on a node with this `--memory-max`."""
    return memory_max // HINTS_SHARE + HINTS_BYTES_MIN


def left_for_aside(memory_max: int) -> int:
    """Return the memory that quarantined records may use in addition to a full table."""
    return memory_max // ASIDE_SHARE + ASIDE_BYTES_MIN


def left_for_workers(memory_max: int, held_bytes: int) -> int:
    """Return how much workers may grow one full ordered database, given the records' size."""
    most = memory_max // WORKERS_SHARE
    least = max(most // ORDERED_DATABASES, WORKER_BYTES_MIN)
    return min(max(memory_max + most - held_bytes, least), most)


def reserve_of(resident_bytes: int) -> int:
    """Return the memory that a node of this size keeps free for reads, deletes and repairs."""
    return min(max(resident_bytes // RESERVE_SHARE, RESERVE_BYTES_MIN), RESERVE_BYTES_MAX)


def wasted_bytes(memory_max: int, resident_bytes: int, most_records: int) -> int:
    """Return how much of `--memory-max` to leave unused, to stay within the planned memory.

    When large values replace small ones, a few keys keep each small-object arena alive, and the
    large values need additional memory. This fragmentation cannot be measured cheaply, so the
    estimate grows as the process nears its planned memory. A third of the limit is always usable.

    Args:
        memory_max: the limit.
        resident_bytes: the process's resident memory.
        most_records: the peak number of records, which bounds the fragmentation.
    """
    band = MARGIN_BYTES + memory_max // BAND_SHARE
    excess = resident_bytes - (planned_bytes(memory_max) - MARGIN_BYTES - band)
    two_thirds = memory_max * 2 // 3
    most = min(two_thirds, most_records * SMALL_BYTES)
    return most * min(max(excess, 0), band) // band
