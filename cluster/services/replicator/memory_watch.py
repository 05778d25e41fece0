"""Measures the process's memory, and adjusts the replicator's memory limit accordingly.

No timer is needed, because the table grows only while messages are handled. Instead, the replicator
checks whether a measurement is due before each batch of changes.

With `--memory-max`, the limit is adjusted to the actual size of the process. Without it, the node
gets a `ContainerLimit` once its container or machine runs low on memory. A simulated node has
nothing to measure, so buggify occasionally reports its container as full.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from cluster.core.evidence import Reason
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.storage.memory.container import ContainerLimit, is_filling_up, is_near
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.sizing import MIB, MachineMemory, Spare
from cluster.core.telemetry.metrics import Counter
from cluster.services.decisions import StoryEntry
from cluster.services.node_context import NodeContext
from cluster.services.vocabulary import Decision

INTERVAL_S: Final = 0.1
NEAR_INTERVAL_S: Final = 0.02
"""Minimum intervals between measurements: normally, and close to the system's memory limit."""

INTERVAL_MAX_S: Final = 1.0
FILLING_BYTES_PER_S: Final = 2 << 30
"""An upper bound on how fast a node's memory grows. Measuring costs as much as several requests,
so the next measurement waits until the spare memory could have run out at this rate. The wait is
limited to `INTERVAL_MAX_S`."""

RECOVERED_FACTOR: Final = 2
"""Prevents the low memory warning from flapping. The warning is rearmed only when it would not be
triggered even with the size of the records multiplied by this factor."""

BUGGIFIED_INTERVAL_S: Final = 0.5
BUGGIFIED_RATE: Final = 0.15
"""How often buggify decides whether a container is full, and the probability that it is."""

_FULL: Final = Spare("a simulated container", 1024 * MIB, 8 * MIB, 64 * MIB)
_EMPTY: Final = Spare("a simulated container", 1024 * MIB, 1024 * MIB, 64 * MIB)


def pause_s(spare: Spare) -> float:
    """Return the number of seconds until the next measurement."""
    if is_near(spare):
        return NEAR_INTERVAL_S
    return min(max(spare.above_reserve / FILLING_BYTES_PER_S, INTERVAL_S), INTERVAL_MAX_S)


class MemoryWatch:
    """Measures memory use at intervals, and updates the memory limit.

    Attributes:
        measure_at: when the next measurement is due.
    """

    def __init__(
        self,
        node: NodeContext,
        time: BatchTime,
        replicas: OwnReplicas,
        machine: MachineMemory | None,
        on_size: Callable[[int], None],
        refusals: Counter,
    ) -> None:
        """Measure the process with `machine`. If `machine` is None, only buggify imposes a limit.

        After each measurement, `on_size` is called with the node's memory size, as defined in
        `owners.memory_sizes`.
        """
        self._refusals: Final = refusals
        self._on_size: Final = on_size
        self._node: Final = node
        self._time: Final = time
        self._replicas: Final = replicas
        self._machine: Final = machine
        is_simulated = node.environment.is_buggified and self._replicas.memory_limit is None
        has_work = machine is not None or is_simulated
        self.measure_at = -inf if has_work else inf  # immediately, or never
        self._has_warned = False

    def measure(self) -> None:
        """Measure memory use, update the limit, and schedule the next measurement."""
        machine = self._machine
        limit = self._replicas.memory_limit
        if machine is None:
            self._simulate_container()
            return
        if limit is None or isinstance(limit, ContainerLimit):
            self._watch_container(machine)
        else:
            self._adapt_memory_max(machine, limit)
        self._on_size(machine.size_bytes())

    def _simulate_container(self) -> None:
        """In a simulation, let buggify choose whether the container is full."""
        is_full = self._node.environment.buggify("container_is_full", BUGGIFIED_RATE)
        self._replicas.limit_by_spare(_FULL if is_full else _EMPTY, self._refusals)
        self.measure_at = self._time.now + BUGGIFIED_INTERVAL_S

    def _watch_container(self, machine: MachineMemory) -> None:
        """Without `--memory-max`, limit the records by the memory that the system has left."""
        spare = machine.spare()
        self._replicas.limit_by_spare(spare, self._refusals)
        self._warn_early(spare)
        self.measure_at = self._time.now + pause_s(spare)

    def _adapt_memory_max(self, machine: MachineMemory, limit: MemoryLimit) -> None:
        """Update the limit from the current `--memory-max` and the actual size of the process."""
        limit.resize(machine.memory_max())
        self._charge_overhead(limit, machine.resident_bytes())
        self.measure_at = self._time.now + INTERVAL_S

    def _warn_early(self, spare: Spare) -> None:
        """Warn once before writes are refused, and again only after memory has recovered."""
        held = self._replicas.table.held_bytes
        if self._has_warned:
            self._has_warned = is_filling_up(spare, RECOVERED_FACTOR * held)
        elif is_filling_up(spare, held):
            self._has_warned = True
            text = (
                f"memory is running out: records take {held // MIB} MiB, and "
                f"{spare.free_bytes // MIB} MiB are left of {spare.name}, "
                f"{spare.limit_bytes // MIB} MiB. At {spare.reserve_bytes // MIB} MiB this node "
                "refuses writes: delete something, give it more memory, or allow --eviction lfu"
            )
            why = Reason.LITTLE_FREE.given(
                free_bytes=spare.free_bytes, limit_bytes=spare.limit_bytes
            )
            self._warn(text, StoryEntry(Decision.MEMORY_LOW, why=why))

    def _charge_overhead(self, limit: MemoryLimit, resident_bytes: int) -> None:
        """Leave less room for records as the process nears its planned memory, and warn once."""
        limit.count_waste(resident_bytes)
        if limit.wasted and not self._has_warned:
            self._has_warned = True
            text = (
                f"the process takes {resident_bytes // MIB} MiB, nearly all that is planned for "
                "--memory-max: it holds fewer records while that lasts. If values have become "
                "larger, a restart frees the memory of the small ones; this line is logged once"
            )
            why = Reason.PROCESS_SIZE.given(
                resident_bytes=resident_bytes, limit_bytes=limit.memory_max
            )
            self._warn(text, StoryEntry(Decision.LIMIT_LOWERED, why=why))

    def _warn(self, text: str, entry: StoryEntry) -> None:
        node = self._node
        node.announce(node.refs.replicator, "warning", text, entry, kind="memory")
