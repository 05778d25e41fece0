"""A node misses five minutes of writes during a partition, then catches up from hints.

Anti-entropy and background read repair are off, so hints alone must repair the node. Keys deleted
during the partition must stay deleted.
"""

from chaos.world import World

OPTIONS = {"no_anti_entropy": True, "no_read_repair": True}
OUTAGE_S = 300
DRAINED_S = 20


async def scenario(world: World) -> None:
    """Isolate a node under writes and deletes, reconnect it, and wait for the hints to drain."""
    async with world.workload(clients=3, keys=60, rate=20, mix={"get": 3, "set": 5, "delete": 2}):
        await world.sleep(3)
        world.isolate("n3")
        await world.sleep(OUTAGE_S)
        world.heal()
        await world.sleep(5)
    await world.hints_drained(timeout=DRAINED_S)
    await world.settle(timeout=30)
    world.check_all()
