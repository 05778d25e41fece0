"""A link between two nodes repeatedly fails and recovers at varying intervals.

Both nodes must notice every recovery. Neither may queue without limit while the link is down, or
stop reconnecting.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Cut n1 from n2 twelve times for 0.3 s to 2.1 s, with 1 s in between."""
    async with world.workload(clients=5, keys=20, rate=100):
        for turn in range(12):
            broken = world.partition("n1", "n2")
            await world.sleep(0.3 + 0.6 * (turn % 4))
            broken.stop()
            await world.sleep(1)
    await world.settle(timeout=30)
    world.check_all()
