"""Measures the memory of the process for the replicator, and adapts its memory limit to that.

It needs no timer: records grow only by mail, so the replicator asks before it handles some.

A node with `--memory-max` adapts that limit to the size of its process. A node without it gets a
`ContainerLimit` once the memory of its container or machine runs low. A simulated node has nothing
to measure; there, buggify pretends now and then that the container is full.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.own_replicas import OwnReplicas
from cluster.core.storage.memory.container import ContainerLimit, is_filling_up, is_near
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.sizing import MIB, MachineMemory, Spare
from cluster.core.telemetry.metrics import Counter
from cluster.services.decisions import Decision
from cluster.services.node_context import NodeContext

LOOK_S: Final = 0.1
NEAR_LOOK_S: Final = 0.02
"""Least time between two measurements; the second applies near a limit of the system."""

FAR_LOOK_S: Final = 1.0
FILLING_BYTES_PER_S: Final = 2 << 30
"""A look costs as much as several requests. So the next one waits for as long as the spare memory
would last at this rate, which no node reaches, but at most `FAR_LOOK_S`."""

RECOVERED_FACTOR: Final = 2
"""A warning holds until the records could be so many times larger, so that it does not flap."""

BUGGIFIED_LOOK_S: Final = 0.5
BUGGIFIED_RATE: Final = 0.15
"""How long and how often a simulated container is full, if buggify chooses that."""

_FULL: Final = Spare("a simulated container", 1024 * MIB, 8 * MIB, 64 * MIB)
_EMPTY: Final = Spare("a simulated container", 1024 * MIB, 1024 * MIB, 64 * MIB)


def pause_s(spare: Spare) -> float:
    """Return the seconds until the next look at the memory of the machine."""
    if is_near(spare):
        return NEAR_LOOK_S
    return min(max(spare.above_reserve / FILLING_BYTES_PER_S, LOOK_S), FAR_LOOK_S)


class MemoryWatch:
    """See the module.

    Attributes:
        look_at: the time from which `look` is due.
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
        """Watch a table, given the memory of its process; None: only buggify limits that.

        After each measurement, `on_size` gets the size of the node (`owners.memory_sizes`).
        """
        self._refusals: Final = refusals
        self._on_size: Final = on_size
        self._node: Final = node
        self._time: Final = time
        self._replicas: Final = replicas
        self._machine: Final = machine
        is_simulated = node.environment.is_buggified and self._replicas.memory_limit is None
        has_work = machine is not None or is_simulated
        self.look_at = -inf if has_work else inf  # at once, or never
        self._has_warned = False

    def look(self) -> None:
        """Measure, adapt the limit, and plan the next look."""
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
        self.look_at = self._time.now + BUGGIFIED_LOOK_S

    def _watch_container(self, machine: MachineMemory) -> None:
        """Without `--memory-max`, limit the records by the memory that the system has left."""
        spare = machine.spare()
        self._replicas.limit_by_spare(spare, self._refusals)
        self._warn_early(spare)
        self.look_at = self._time.now + pause_s(spare)

    def _adapt_memory_max(self, machine: MachineMemory, limit: MemoryLimit) -> None:
        """With `--memory-max`, follow its present value and the real size of the process."""
        limit.resize(machine.memory_max())
        self._count_waste(limit, machine.resident_bytes())
        self.look_at = self._time.now + LOOK_S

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
            self._warn(text, "finds its memory running out")

    def _count_waste(self, limit: MemoryLimit, resident_bytes: int) -> None:
        """Count against the limit what the process takes beyond its plan, and warn once."""
        limit.count_waste(resident_bytes)
        if limit.wasted and not self._has_warned:
            self._has_warned = True
            text = (
                f"the process takes {resident_bytes // MIB} MiB, nearly all that is planned for "
                "--memory-max: it holds fewer records while that lasts. If values have become "
                "larger, a restart frees the memory of the small ones; this line is logged once"
            )
            self._warn(text, "holds fewer records, as its process is too large")

    def _warn(self, text: str, what: str) -> None:
        node = self._node
        node.announce(node.refs.replicator, "warning", text, Decision(what), kind="memory")
