"""Node clocks differ, first within and then beyond the accepted offset.

QUORUM does not depend on accurate clocks: a new stamp is higher than all stamps seen before, and
replicas refuse a stamp from too far ahead.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Skew n1 and n2 by 0.2 s in opposite directions, then n3 by +3 s and later by -3 s."""
    async with world.workload(clients=5, keys=20, rate=100):
        world.skew("n1", ms=-200)
        world.skew("n2", ms=200)
        await world.sleep(10)
        ahead = world.skew("n3", ms=3000)
        await world.sleep(8)
        ahead.stop()
        behind = world.skew("n3", ms=-3000)
        await world.sleep(8)
        behind.stop()
    await world.settle(timeout=30)
    world.check_all()
