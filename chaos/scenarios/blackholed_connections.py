"""A firewall silently drops all established connections, and admits new ones.

Nodes and clients replace their connections, so the cluster recovers while the fault still lasts.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Blackhole all connections under load, and check that a write at ALL succeeds 8 s later."""
    async with world.workload(clients=3, keys=20, rate=100):
        await world.sleep(1)
        world.blackhole("*", "*")
        await world.sleep(8)
        async with world.cache(direct=False) as cache:
            await cache.set("recovered", 1, consistency="ALL")
        world.heal()
        await world.sleep(2)
    await world.settle(timeout=30)
    world.check_all()
