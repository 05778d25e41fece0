"""A node is cut off from the other two, and a counter stays exact."""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Count before, during and after the partition, while other clients work."""
    async with world.workload(clients=3, keys=10, rate=20), world.client(timeout_s=10) as client:
        counts = [await client.incr("orders")]
        partition = world.isolate("n1")
        await world.sleep(10)  # virtual seconds: the others declare n1 dead
        counts.append(await client.incr("orders"))
        partition.stop()
        await world.sleep(5)
        counts.append(await client.incr("orders"))
        assert counts == [1, 2, 3]
    await world.settle()  # waits until all replicas agree, and reads every key
    world.check_all()
