"""The cluster is partitioned in two while clients run compare-and-set operations.

Only the side with a majority of a key's replicas can make progress on it. The other side must not
answer any operation, even a read, in a way that breaks linearizability.
"""

from chaos.world import World

NODES = 5
MIX = {"get": 4, "set": 2, "set_ttl": 1, "add": 2, "replace": 4, "incr": 2, "delete": 1, "touch": 1}


async def scenario(world: World) -> None:
    """Split the five nodes in two different ways in turn, while clients can reach both sides."""
    async with world.workload(clients=6, keys=5, rate=100, mix=MIX, levels=("LINEARIZABLE",)):
        await world.sleep(3)
        split = world.partition({"n1", "n2"}, {"n3", "n4", "n5"})
        await world.sleep(8)
        split.stop()
        await world.sleep(2)
        world.partition({"n1", "n3", "n5"}, {"n2", "n4"})
        await world.sleep(8)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
