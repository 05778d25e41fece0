"""One node is starved of CPU time, running only briefly between longer pauses.

The node is a replica and a coordinator, so some operations are delayed. None may return a wrong
result, even if another node declares the slow node dead.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Make n2 lag by 0.3 s. After 12 s, make n1 lag by 0.8 s as well."""
    async with world.workload(clients=5, keys=20, rate=80):
        await world.sleep(2)
        first = world.lag("n2", ms=300)
        await world.sleep(12)
        second = world.lag("n1", ms=800)
        await world.sleep(8)
        first.stop()
        second.stop()
    await world.settle(timeout=30)
    world.check_all()
