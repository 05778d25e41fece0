"""A node is killed, and comes back without its records.

The other two replicas have everything that was acknowledged, so operations continue. Writes that
the node had acknowledged must survive its return, though it has forgotten them.

They do because an empty node counts towards no quorum until it has pulled its replicas back.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Kill n2 under load, start it empty after 5 s; then do the same with n3."""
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
