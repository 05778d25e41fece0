"""One node always answers late, and the others work as if it were absent.

The slow node holds every key, so at first clients and other nodes send it requests. When an answer
is late, a read is hedged to another replica, and the slow node soon becomes the last choice. No
read should wait for that node.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Make n3 lag by 0.2 s for 20 s."""
    async with world.workload(clients=6, keys=40, rate=200, mix={"get": 9, "set": 1}):
        await world.sleep(4)
        slow = world.lag("n3", ms=200)
        await world.sleep(20)
        slow.stop()
        await world.sleep(2)
    await world.settle(timeout=30)
    world.check_all()
