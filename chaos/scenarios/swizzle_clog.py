"""The links to each node are clogged in turn, then released in a different order.

A clog holds frames and delivers them later, all at once. So messages about old decisions arrive
amid new ones, and the nodes' states diverge one by one.
"""

from chaos.world import World

NODES = 5


async def scenario(world: World) -> None:
    """Clog n1, n2 and n3 in turn, then release n2, n3 and n1. Do this three times."""
    async with world.workload(clients=5, keys=20, rate=100):
        for _ in range(3):
            clogs = {}
            for node in ("n1", "n2", "n3"):
                clogs[node] = (world.clog(node, "*"), world.clog("*", node))
                await world.sleep(1)
            for node in ("n2", "n3", "n1"):
                for clog in clogs[node]:
                    clog.stop()
                await world.sleep(1.5)
    await world.settle(timeout=30)
    world.check_all()
