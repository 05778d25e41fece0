"""All nodes lose power three times while clients commit to an ordered database.

The fsync interval is long, but every acknowledged commit must still survive.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"resp": "0.0.0.0:6379", "data_dir": "disk", "fsync_interval_s": 5.0}


async def scenario(world: World) -> None:
    """Cut the power three times, each after the recovered nodes have served for 3 s."""
    async with world.transactions(rate=60, clients=6, padding=3000):
        for _ in range(3):
            await world.sleep(3)
            await world.outage()
            while await world.recovering():
                await world.sleep(0.2)
        await world.sleep(3)
    await world.settle(timeout=30, idle_s=0)
    world.check_all()
