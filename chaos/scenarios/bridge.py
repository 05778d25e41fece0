"""Two halves of the cluster can communicate only through one bridge node.

Every majority that forms contains the bridge or lies on one side of it. No node may conclude that
the other half is reachable because the bridge reaches it.
"""

from chaos.world import World

NODES = 5


async def scenario(world: World) -> None:
    """Make n3 the bridge between {n1, n2} and {n4, n5}; let it lose frames in the second half."""
    async with world.workload(clients=5, keys=20, rate=100):
        await world.sleep(2)
        world.bridge("n3", {"n1", "n2"}, {"n4", "n5"})
        await world.sleep(12)
        world.drop("n3", "n*", rate=0.2)
        await world.sleep(12)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
