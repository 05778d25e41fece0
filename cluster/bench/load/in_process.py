"""The in-process baseline: three nodes and their client in one process, without a network.

These are real nodes, with real clocks and all their work. But frames are passed directly, without
sockets. So a ratio to this baseline shows the cost, and the gain, of separate node processes: a
single process can use only one processor.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

import trio
from loguru import logger

from cluster.assembly.node import Node
from cluster.client import Cache, connect
from cluster.config import Config
from cluster.environment import RealEnvironment, random_stream
from cluster.net.simulation.network import MemoryNetwork
from cluster.process.gc_pauses import collect_and_freeze

NODES: Final = 3
PORT: Final = 7946
READY_S: Final = 30.0
NO_LATENCY_S: Final = (0.0, 0.0)


class _AtOnce:
    """The timer heap of a network without delays: timers that are due fire within the call."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery

    current_time = staticmethod(trio.current_time)

    def call_at(self, when: float, fn: Callable[[], None], /) -> None:
        """Call a function now, or when its time has come."""
        if when <= trio.current_time():
            fn()
        else:
            self._nursery.start_soon(self._later, when, fn)

    async def _later(self, when: float, fn: Callable[[], None]) -> None:
        await trio.sleep_until(when)
        fn()


@asynccontextmanager
async def connect_in_process(timeout_s: float) -> AsyncIterator[Cache]:
    """Run a cluster in this process during the block, and connect a client to it."""
    logger.remove()  # nodes would log to the output of the report
    async with trio.open_nursery() as nursery:
        network = MemoryNetwork(
            _AtOnce(nursery), random_stream(0, "network"), latency_s=NO_LATENCY_S
        )
        names = [f"i{number}" for number in range(1, NODES + 1)]
        addresses = [f"{name}:{PORT}" for name in names]
        nodes = [
            Node(
                Config(
                    node_id=name,
                    bind=f"{name}:{PORT}",
                    seeds=() if name == names[0] else (addresses[0],),
                    bootstrap_expect=NODES,
                    http=None,
                ),
                RealEnvironment(None, network.transport(name)),
            )
            for name in names
        ]
        for node in nodes:
            await nursery.start(_run, node)
        with trio.fail_after(READY_S):
            for node in nodes:
                await node.serving.wait()
        collect_and_freeze()  # as a node process does
        environment = RealEnvironment(None, network.transport("client"))
        async with connect(*addresses, timeout=timeout_s, environment=environment) as cache:
            yield cache
        nursery.cancel_scope.cancel()


async def _run(node: Node, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
    await node.run(task_status=task_status)
