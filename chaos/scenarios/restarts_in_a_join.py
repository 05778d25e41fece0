"""Every node is stopped and started again, empty, while a fourth one joins.

A restarted node must learn the current ring before it votes. It must recover its own replicas, and
also pull those that the new ring assigns to it.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"rebalance_rate": 300}


async def scenario(world: World) -> None:
    """Start the join, restart all nodes in turn, and wait for the join to finish."""
    async with world.workload(clients=5, keys=200, rate=80, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(1)
        joiner = await world.add_node()
        await world.change("join", joiner)
        for node in ("n1", "n2", "n3", joiner):
            await world.stop_node(node)
            await world.restart(node)
            while await world.recovering():
                await world.sleep(0.1)
        await world.changed()
    await world.settle()
    world.check_all()
