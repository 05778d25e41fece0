"""A node is killed, and comes back without its records.

Operations continue on the other two replicas. Writes that the node acknowledged before the crash
must survive, so the empty node does not count towards quorums until it has recovered its replicas.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Kill n2 under load and restart it empty a few seconds later. Then do the same with n3."""
    async with world.workload(clients=5, keys=300, rate=100):
        await world.sleep(4)
        await world.crash("n2")
        await world.sleep(5)
        await world.restart("n2")
        await world.sleep(3)
        await world.crash("n3")
        await world.sleep(4)
        await world.restart("n3")
        await world.sleep(4)
    await world.settle(timeout=10)
    world.check_all()
