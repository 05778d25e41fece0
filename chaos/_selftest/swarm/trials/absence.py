"""The node that a trial takes away, and its return."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from chaos.checkers.nodes.rings import SeenRing
from chaos.world import World
from chaos.world.settling import NOT_LOOKED_AT
from cluster.client.machine.health import SILENT_AFTER_S
from cluster.client.machine.heartbeat import HEARTBEAT_S

ISOLATE, PAUSE, CRASH, LOSE_DISK = "isolate", "pause", "crash", "lose disk"
KEEPS_MEMORY: Final = (ISOLATE, PAUSE)
WAYS: Final = (ISOLATE, PAUSE, CRASH, LOSE_DISK)
"""How a node goes away. Without disks, the last two are the same."""

NOTICED_S: Final = HEARTBEAT_S + SILENT_AFTER_S + 1.0
"""Seconds after which even an idle client avoids a node that has fallen silent."""
TIMEOUT_S: Final = 5.0
"""Time limit of the calls of trials."""


async def spare_node(world: World, rng: random.Random) -> str | None:
    """Draw a member without which every key keeps a majority of its owners; None: there is none."""
    members = SeenRing.of(await world.ask(world.someone(), "ring")).members
    replicas = len((await world.ask(world.someone(), "ring", key="any"))["owners"])
    running = [node for node in members if node in world.up()]
    absent_max = (replicas - 1) // 2
    if len(members) - len(running) >= absent_max:
        world.event("phase", f"{NOT_LOOKED_AT}the absence of a node: none can be spared")
        return None
    return rng.choice(running)


@asynccontextmanager
async def absent(world: World, node: str, way: str) -> AsyncIterator[None]:
    """Run a block while a node is away, and known to be. Afterwards the node runs again."""
    if way in KEEPS_MEMORY:
        fault = world.isolate(node) if way == ISOLATE else world.pause(node)
    else:
        await world.crash(node)
    await world.sleep(NOTICED_S)
    yield
    if way in KEEPS_MEMORY:
        fault.stop()
        return
    if way == LOSE_DISK and world.has_disks:
        world.replace_disk(node)
    await world.restart(node)
