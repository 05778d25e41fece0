"""Copies of all disks start on other hosts, and their clients delete keys.

One copy has a seed that leads to the original. The original cluster loses no key, even while that
copy's node is down and could be mistaken for it.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"data_dir": "disk"}


async def scenario(world: World) -> None:
    """Clone the cluster under load, and restart an original node while the clone runs."""
    async with world.workload(clients=5, keys=20, rate=100):
        await world.sleep(2)
        clone = world.clone()
        await world.sleep(2)
        await world.crash("n1")
        await world.sleep(6)
        await world.restart("n1")
        await world.sleep(2)
        clone.stop()
    await world.settle(timeout=30, idle_s=0)
    world.check_all()
