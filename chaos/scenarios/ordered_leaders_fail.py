"""Clients use two ordered databases while one node after another is paused, cut off and restarted.

The faults hit every node, including the leaders. A leader may resume unaware that it was replaced.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"resp": "0.0.0.0:6379"}


async def scenario(world: World) -> None:
    """Pause, partition and restart each node in turn."""
    async with (
        world.transactions(database=16, rate=35, padding=3000, sleepers=2, subscribers=3),
        world.transactions(database=17, rate=10, clients=2),
    ):
        for node in world.nodes:
            await world.sleep(1)
            world.pause(node)
            await world.sleep(3)
            world.resume(node)
            await world.sleep(1)
            apart = world.partition(node, [other for other in world.nodes if other != node])
            await world.sleep(2)
            apart.stop()
            await world.sleep(1)
            await world.crash(node)
            await world.restart(node)
            await world.sleep(2)
    await world.settle(timeout=30, idle_s=0)
    await world.demand_one_leader()
    world.check_all()
