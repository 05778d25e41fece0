"""Node clocks differ, first within and then beyond the accepted offset.

QUORUM does not depend on clocks: a new stamp is higher than all stamps seen before, and replicas
refuse a stamp from too far ahead. Keys with a time to live expire by the clock of their
coordinator.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Set the clocks 0.2 s apart for 10 s; then n3 three seconds ahead, and later three behind."""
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
