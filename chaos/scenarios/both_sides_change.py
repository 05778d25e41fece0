"""The cluster splits while two nodes are asked for ring changes, one on each side.

A decision needs a majority of the members, so each epoch has only one ring. A node that was cut off
during the vote keeps using the old ring, and learns the new one once it is reachable.
"""

from functools import partial
from itertools import cycle

import trio

from chaos.world import World
from cluster.errors import ClusterError

NODES = 5
MOMENTS_S = (0.004, 0.006, 0.008, 0.05)
"""Seconds from the two requests to the split."""


async def ask(world: World, at: str, kind: str, node: str, **more: float) -> None:
    """Ask a node for a ring change, and ignore a refusal or any other cluster error."""
    try:
        await world.change(kind, node, at=at, patience_s=0.0, **more)
    except ClusterError:
        await world.sleep(0.0)


async def scenario(world: World) -> None:
    """For each delay, request both changes, partition, heal, and wait for a single ring."""
    guest = await world.add_node()
    weights = cycle((2.0, 1.0))
    async with world.workload(clients=6, keys=50, rate=80, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(1)
        for moment_s in MOMENTS_S:
            members = [each["id"] for each in (await world.ask("n1", "ring"))["nodes"]]
            async with trio.open_nursery() as nursery:
                weigh = partial(ask, world, "n1", "weight", "n2", weight=next(weights))
                nursery.start_soon(weigh)
                change = "leave" if guest in members else "join"
                nursery.start_soon(ask, world, "n5", change, guest)
                await world.sleep(moment_s)
                cut = world.partition(("n1", "n2"), ("n3", "n4", "n5", guest))
            await world.sleep(1)
            cut.stop()
            await world.changed()
            await world.sleep(3)  # until no node is suspected
    await world.settle()
    world.check_all()
