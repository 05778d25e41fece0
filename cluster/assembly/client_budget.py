"""Chooses the size of the budget for clients, by a node's options and the memory of its process."""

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
from cluster.gateway.access.buffer_limit import BUDGET_BYTES_MAX

MEASURED_S: Final = 0.1
"""How long a measurement of the free memory is used."""


class ClientBudget:
    """The bytes that a node may keep for its clients.

    Args:
        config: of the node.
        machine: the memory of its process; None: it shares a process, or is simulated.
        now: its clock.
        held_bytes: returns what its records take.
        kept_bytes: returns what it keeps for clients.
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
        self._spared_bytes = 0
        self._measure_at = -inf

    def size_bytes(self) -> int:
        """Return the present size: that of the option, or else what the records leave free.

        A node with a process of its own and no memory limit also measures the free memory.
        """
        config, machine = self._config, self._machine
        if config.client_memory_max_bytes:
            return config.client_memory_max_bytes
        if machine is None and config.memory_max_bytes:
            return self._left_of(planned_bytes(config.memory_max_bytes))
        if machine is None:
            return BUDGET_BYTES_MAX
        if config.memory_max_bytes:
            return self._left_of(machine.planned_bytes())
        now = self._now()
        if now >= self._measure_at:
            self._measure_at = now + MEASURED_S
            self._spared_bytes = spared_for_clients(machine.spare(), self._kept_bytes())
        return min(self._left_of(machine.planned_bytes()), self._spared_bytes)

    def reserve_bytes(self) -> int:
        """Return by how much workers may let a full ordered database grow now."""
        config, machine = self._config, self._machine
        memory_max = config.memory_max_bytes if machine is None else machine.memory_max()
        return left_for_workers(memory_max, self._held_bytes()) or config.value_max_bytes

    def _left_of(self, planned: int) -> int:
        return min(left_for_clients(planned, self._held_bytes()), BUDGET_BYTES_MAX)
