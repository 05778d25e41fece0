"""Each node is restarted cleanly in turn, as in an upgrade.

Two of three replicas are always up. Every acknowledged write must survive all the restarts, so an
empty node does not count towards quorums until it has recovered its replicas.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Stop and start n1, n2 and n3 with a few seconds between them."""
    async with world.workload(clients=5, keys=300, rate=100):
        for node in ("n1", "n2", "n3"):
            await world.sleep(4)
            await world.stop_node(node)
            await world.sleep(2)
            await world.restart(node)
        await world.sleep(4)
    await world.settle(timeout=10)
    world.check_all()
