"""Some frames arrive damaged.

A frame that cannot be decoded closes its connection, which is then reopened. No damaged frame may
crash an actor, or make a node store a value that no client wrote.
"""

from chaos.world import World


async def scenario(world: World) -> None:
    """Damage 2 % of the frames between nodes for 12 s, then also 2 % of those from clients."""
    async with world.workload(clients=5, keys=20, rate=100):
        world.corrupt("n*", "n*", rate=0.02)
        await world.sleep(12)
        world.corrupt("c*", "n*", rate=0.02)
        await world.sleep(12)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
