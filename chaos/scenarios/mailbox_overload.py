"""The mailbox of a node's replicator is full, as if requests came faster than they are handled.

The node immediately rejects further requests with `Overloaded` instead of queueing them. Clients
use another node or retry later, within their retry budget.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Fill the mailbox of n1, then also that of n2, so that no quorum is left."""
    async with world.workload(clients=5, keys=20, rate=100):
        await world.sleep(2)
        one = world.fill_mailbox("n1", "replicator")
        await world.sleep(10)
        two = world.fill_mailbox("n2", "replicator")
        await world.sleep(6)
        one.stop()
        two.stop()
        await world.sleep(2)
    await world.settle(timeout=30)
    world.check_all()
