"""One node is starved of CPU time, running only briefly between longer pauses.

It is neither dead nor healthy. It may be a replica or a coordinator, so some operations wait. None
may be answered wrongly because another node took it for dead.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Let n2 lag by 0.3 s for 12 s, then n1 by 0.8 s while n2 is still slow."""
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
