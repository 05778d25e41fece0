"""An in-memory Redis server, and the ways in which it fails.

It runs a node's port (`memory_port`) and command engine (`memory_databases`), so no command is
implemented twice. A stall needs no code here: the world holds the server's traffic.
"""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import trio

from chaos.simulated.workers.process import Simulation
from chaos.simulated.workers.redis.memory_port import MemoryPortConnection, build_services
from chaos.simulated.workers.redis.memory_state import VALUE_MAX, MemoryState
from chaos.simulated.workers.redis.refusals import RefusingState
from chaos.simulated.workers.redis.tcp import ServerEnd
from chaos.world.base import Stop
from cluster.config.redis_ports import PortKind
from cluster.redis.core.commands.answers import Problem
from cluster.redis.core.event_setting import OFF
from cluster.redis.core.refused_commands import RefusedCommand
from cluster.redis.port.client import RespClient
from cluster.redis.port.command_log import RUNNING
from cluster.redis.port.pipelines import PipelineRoom, PipelineStream
from cluster.redis.port.transactions.execution import Transactions


class MemoryServer(MemoryState):
    """One server, which accepts connections while it `is_up`."""

    def __init__(
        self, name: str, simulation: Simulation, note_refusal: Callable[[RefusedCommand, str], None]
    ) -> None:
        super().__init__(name, simulation.cluster, note_refusal)
        self.is_up = True
        self._simulation: Final = simulation
        self._ends: Final = dict[ServerEnd, None]()
        self._services: Final = build_services(self)
        self.announce = self._services.publisher.events.deliver
        registry = self._services.ordered.node.registry
        self._transactions: Final = Transactions(self._services, registry, self.rng, may_fill=bool)
        self._room: Final = PipelineRoom(VALUE_MAX, self._services.access_control.kept)
        self._evicted: Final = registry.counter("hypercache_dist_evicted_total", "For INFO.")
        registry.gauge("hypercache_dist_ordered_blocked", "For INFO.").follow(
            lambda: sum(len(each.blocked) for each in self.databases.values())
        )

    # ------------------------------------------------------------------ connections

    def accept(self, end: ServerEnd) -> bool:
        """Start to serve a connection, or return False if the server is down."""
        if self.is_up:
            self._ends[end] = None
            end.on_end = self._drop_absent
            self._simulation.nursery.start_soon(self._serve, end)
        return self.is_up

    def _drop_absent(self) -> None:
        for database in self.databases.values():
            database.drop_absent()

    async def _serve(self, end: ServerEnd) -> None:
        services, nursery = self._services, self._simulation.nursery
        reports = services.reports
        reports.activity.connections += 1
        client = RespClient(
            services.access_control, reports.activity.connections, end.remote,
            port=PortKind.ORDERED, subscriptions=lambda: connection.subscriptions.counts(),  # noqa: PLW0108 - assigned below
            kill=end.close,
        )  # fmt: skip
        await client.enter()
        stream: Any = end
        pipeline = PipelineStream(stream, self._room, nursery, lambda: True, end.close)

        async def pass_on_messages() -> None:
            await connection.subscriptions.pass_on()
            end.close()

        connection: MemoryPortConnection = MemoryPortConnection(
            self, services, self._transactions, client, pipeline,
            lambda: nursery.start_soon(pass_on_messages),
        )  # fmt: skip
        reports.clients[client.number], reports.connections[client.number] = (client, stream), None
        RUNNING.set(connection.call)
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while not client.is_leaving and (data := await pipeline.receive_some()):
                while (parsed := connection.feed(data)).has_more and not parsed.problem:
                    data = b""
                    if parsed.commands:
                        await connection.take(parsed.commands)
                await connection.answer(parsed.commands)
                if parsed.problem:
                    await connection.writer.write(Problem(parsed.problem))
                    await connection.writer.flush()
                    break
        del reports.clients[client.number], reports.connections[client.number], self._ends[end]
        connection.close()
        pipeline.close()
        end.close()

    # ------------------------------------------------------------------ faults

    def refuse(self, error: str) -> Stop:
        """Answer with READONLY, LOADING or OOM, until the returned function is called."""
        refusal = Counter([RefusingState[error]])
        self.refusals += refusal

        def stop() -> None:
            self.refusals -= refusal

        return stop

    def fail_over(self, lose_s: float) -> list[bytes]:
        """Reset the connections, forget the scripts, and return the keys of the lost writes."""
        for end in [*self._ends]:
            end.close()
        self._services.scripts.forget()
        lost = list[bytes]()
        for database in self.databases.values() if lose_s else ():
            database.replicate(self.environment.now() - lose_s)
            lost += database.promote_replica()
        for database in self.databases.values():
            database.replicate(self.environment.now())
        return [*dict.fromkeys(lost)]

    def keys(self, pattern: bytes, *, volatile: bool) -> list[tuple[int, bytes]]:
        """Return the matching keys with their databases, or only those with a TTL."""
        return [
            (number, key)
            for number, database in self.databases.items()
            for key, ttl_ms in database.ttls_ms(pattern).items()
            if ttl_ms >= 0 or not volatile
        ]

    def evict(self, pattern: bytes, *, volatile: bool) -> list[bytes]:
        """Evict the keys that `keys` finds, and return them."""
        found = self.keys(pattern, volatile=volatile)
        for number, key in found:
            self.databases[number].evict(key)
        self._evicted.labels().add(len(found))
        return [key for _, key in found]

    def crash(self) -> None:
        """Lose everything, and refuse connections until `is_up` is set again."""
        self.fail_over(0.0)
        for database in self.databases.values():
            database.events.follow(OFF)
        self.databases.clear()
        self.event_setting, self.is_up = OFF, False
