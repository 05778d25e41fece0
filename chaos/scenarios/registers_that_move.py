"""Counters and registers move to other nodes while clients compete for them and nodes restart.

A node that promised a ballot or accepted a record may have lost it, or may no longer own the key.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"rebalance_rate": 300}
MIX = {"get": 3, "incr": 4, "replace": 4, "add": 1, "delete": 1}


async def scenario(world: World) -> None:
    """Alternate joins and leaves, and restart an owner empty during each change."""
    joiner = await world.add_node()
    async with world.workload(clients=6, keys=5, rate=80, mix=MIX, levels=("LINEARIZABLE",)):
        await world.sleep(1)
        for kind, restarted in (("join", "n2"), ("leave", "n3"), ("join", joiner)):
            await world.change(kind, joiner)
            await world.crash(restarted)
            await world.restart(restarted)
            await world.changed()
            await world.sleep(1)
    await world.settle()
    world.check_all()
