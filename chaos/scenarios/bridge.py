"""Two halves of the cluster can communicate only through one bridge node.

No node may conclude that it can reach the other half just because the bridge can.
"""

from chaos.world import World

NODES = 5


async def scenario(world: World) -> None:
    """Make n3 the bridge between {n1, n2} and {n4, n5}. Later, drop 20 % of n3's frames."""
    async with world.workload(clients=5, keys=20, rate=100):
        await world.sleep(2)
        world.bridge("n3", {"n1", "n2"}, {"n4", "n5"})
        await world.sleep(12)
        world.drop("n3", "n*", rate=0.2)
        await world.sleep(12)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
