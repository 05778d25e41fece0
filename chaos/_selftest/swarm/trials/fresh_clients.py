"""The trials of clients that have only just started: beside a frozen node, and with lost frames."""

import random
from contextlib import AsyncExitStack, suppress
from typing import Final

from chaos._selftest.availability import served_calls
from chaos._selftest.availability.served_calls import FAILED_BY_LOSS_MAX, LOSS_RATE
from chaos._selftest.swarm.trials.absence import TIMEOUT_S, spare_node
from chaos.clients.hypercache import Client
from chaos.world import World
from cluster.client.machine.health import LATE_MIN_S, QUIET_RATIO
from cluster.errors import ClusterError

FRESH_CLIENTS: Final = "fresh_clients"

CLIENTS: Final = 6
ROUNDS_WITH_LOSS: Final = 5
CONNECTED_S: Final = 1.0
"""Seconds in which a new client connects to all members."""
FROZEN_S: Final = QUIET_RATIO * LATE_MIN_S
"""Seconds after a node has frozen from which on no call may fail."""


async def demand_calls_beside_frozen_node(world: World, rng: random.Random) -> None:
    """Freeze a node, and let clients make their first calls before any node has noticed that."""
    node = await spare_node(world, rng)
    if node is None:
        return
    async with AsyncExitStack() as stack:
        clients = await _connect(world, stack)
        fault = world.pause(node)
        await world.sleep(FROZEN_S)
        calls_before = len(world.history.operations)
        for client in clients:
            await _call_each_kind(client)
        fault.stop()
    calls = world.history.operations[calls_before:]
    world.found(served_calls.check(calls, f"while node {node} was frozen"))


async def demand_calls_with_lost_frames(world: World) -> None:
    """Lose frames to and from clients, from their first calls on."""
    async with AsyncExitStack() as stack:
        clients = await _connect(world, stack)
        fault = world.drop("c*", "n*", LOSS_RATE, both=True)
        calls_before = len(world.history.operations)
        for client in clients * ROUNDS_WITH_LOSS:
            await _call_each_kind(client)
        fault.stop()
    calls = world.history.operations[calls_before:]
    world.found(served_calls.check(calls, "while clients lost frames", FAILED_BY_LOSS_MAX))


async def _connect(world: World, stack: AsyncExitStack) -> list[Client]:
    connecting = (world.client(timeout_s=TIMEOUT_S) for _ in range(CLIENTS))
    clients = [await stack.enter_async_context(each) for each in connecting]
    await world.sleep(CONNECTED_S)
    return clients


async def _call_each_kind(client: Client) -> None:
    """Make four calls on keys of this client alone. The history has their outcomes."""
    with suppress(ClusterError):
        await client.set(f"fresh-{client.name}", client.new_value())
    with suppress(ClusterError):
        await client.incr(f"counter-fresh-{client.name}")
    with suppress(ClusterError):
        await client.add(f"register-fresh-{client.name}", client.new_value())
    with suppress(ClusterError):
        await client.get(f"fresh-{client.name}")
