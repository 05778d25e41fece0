"""The cluster is partitioned in two, and the partition heals.

With three replicas, each key has a majority on one side, where it stays readable and writable. The
other side cannot complete operations on that key. Healing must not lose an acknowledged write.
"""

from chaos.world import World

NODES = 5


async def scenario(world: World) -> None:
    """Split the five nodes into two and three for 15 s, then split them differently for 10 s."""
    async with world.workload(clients=5, keys=20, rate=100, mix={"get": 5, "set": 4, "delete": 1}):
        await world.sleep(3)
        split = world.partition({"n1", "n2"}, {"n3", "n4", "n5"})
        await world.sleep(15)
        split.stop()
        await world.sleep(3)
        world.partition({"n1", "n3", "n5"}, {"n2", "n4"})
        await world.sleep(10)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
