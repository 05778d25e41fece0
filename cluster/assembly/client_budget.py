"""Sizes the memory budget for clients from the node's options and the available memory."""

from collections.abc import Callable
from math import inf
from typing import Final

from cluster.config import Config
from cluster.core.storage.memory.sizing import (
    MachineMemory,
    left_for_clients,
    left_for_workers,
    planned_bytes,
    spared_for_clients,
)
from cluster.gateway.scheduling.buffer_limit import BUDGET_BYTES_MAX

MEASURE_INTERVAL_S: Final = 0.1
"""Minimum interval between measurements of free memory."""


class ClientBudget:
    """How much memory a node may use on behalf of its clients.

    Args:
        config: the node's configuration.
        machine: the process's memory, or None if the node shares a process or is simulated.
        now: the node's monotonic clock.
        held_bytes: returns the memory used by records.
        kept_bytes: returns the memory currently used for clients.
    """

    def __init__(
        self,
        config: Config,
        machine: MachineMemory | None,
        now: Callable[[], float],
        held_bytes: Callable[[], int],
        kept_bytes: Callable[[], int],
    ) -> None:
        self._config: Final = config
        self._machine: Final = machine
        self._now: Final = now
        self._held_bytes: Final = held_bytes
        self._kept_bytes: Final = kept_bytes
        self._measured_bytes = 0
        self._measure_at = -inf

    def size_bytes(self) -> int:
        """Return `--client-memory-max` if it is set, and otherwise a default budget.

        The default is the planned memory that records leave free, up to `BUDGET_BYTES_MAX`. If the
        node has its own process and no `--memory-max`, the measured free memory also limits it.
        """
        config, machine = self._config, self._machine
        if config.client_memory_max_bytes:
            return config.client_memory_max_bytes
        if machine is None and config.memory_max_bytes:
            return self._left_after_records(planned_bytes(config.memory_max_bytes))
        if machine is None:
            return BUDGET_BYTES_MAX
        if config.memory_max_bytes:
            return self._left_after_records(machine.planned_bytes())
        now = self._now()
        if now >= self._measure_at:
            self._measure_at = now + MEASURE_INTERVAL_S
            self._measured_bytes = spared_for_clients(machine.spare(), self._kept_bytes())
        return min(self._left_after_records(machine.planned_bytes()), self._measured_bytes)

    def reserve_bytes(self) -> int:
        """Return how many bytes queue workers may currently add to a full ordered database."""
        config, machine = self._config, self._machine
        memory_max = config.memory_max_bytes if machine is None else machine.memory_max()
        return left_for_workers(memory_max, self._held_bytes()) or config.value_max_bytes

    def _left_after_records(self, planned: int) -> int:
        return min(left_for_clients(planned, self._held_bytes()), BUDGET_BYTES_MAX)
