"""The traffic at the Redis ports of a node, for INFO and metrics."""

from collections import Counter
from typing import Final, NoReturn

import trio

from cluster.core.telemetry.history import total_of
from cluster.services.node_context import NodeContext

SAMPLE_S: Final = 2.0
COMMANDS_TOTAL: Final = "hypercache_dist_resp_commands_total"


class Activity:
    """Counters that connections raise, and the figures that are sampled from them.

    Attributes:
        connections: that were accepted so far.
        commands: that clients have sent so far.
        input_bytes: of these commands.
        output_bytes: of answers and messages.
    """

    def __init__(self, node: NodeContext) -> None:
        self._node: Final = node
        self.connections = self.commands = self.input_bytes = self.output_bytes = 0
        self._commands_per_s = 0
        self._peak_bytes = 0
        self._reset = Counter[str]()
        """The totals at the last CONFIG RESETSTAT."""
        sent = node.registry.counter(COMMANDS_TOTAL, "Redis commands received.")
        sent.follow(lambda: self.commands)

    async def run(self) -> NoReturn:
        """Take samples until cancelled."""
        now = self._node.environment.now
        while True:
            before = self.commands
            began = now()
            await trio.sleep(SAMPLE_S)
            self._commands_per_s = round((self.commands - before) / (now() - began))
            self.note_memory(total_of(self._node.registry, "memory_bytes"))

    def note_memory(self, used_bytes: int) -> int:
        """Take a sample of the memory of the records; returns the highest so far."""
        self._peak_bytes = max(self._peak_bytes, used_bytes)
        return self._peak_bytes

    def reset(self) -> None:
        """Let the totals begin at 0 again."""
        self._reset = Counter(self._totals())

    def fields(self) -> dict[str, int]:
        """The figures by their names in the section `Stats`."""
        totals = {name: total - self._reset[name] for name, total in self._totals().items()}
        return totals | {"instantaneous_ops_per_sec": self._commands_per_s}

    def _totals(self) -> dict[str, int]:
        registry = self._node.registry
        return {
            "total_connections_received": self.connections,
            "total_commands_processed": self.commands,
            "total_net_input_bytes": self.input_bytes,
            "total_net_output_bytes": self.output_bytes,
            "rejected_connections": total_of(registry, "resp_connections_total", "refused"),
            "evicted_keys": total_of(registry, "evicted_total")
            + total_of(registry, "ordered_evicted_total"),
            "keyspace_hits": total_of(registry, "keys_read_total", "hit"),
            "keyspace_misses": total_of(registry, "keys_read_total", "miss"),
        }
