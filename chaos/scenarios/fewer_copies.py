"""Five fully replicated nodes shrink to four and then three, and their weights change.

This leaves fewer replicas than configured, so the changes need `force`.
"""

from chaos.world import World

NODES = 5
OPTIONS = {"replication_factor": 5}
LEVELS = ("ONE", "QUORUM", "LINEARIZABLE")


async def scenario(world: World) -> None:
    """Make two nodes leave, then raise, lower and restore the weight of another."""
    async with world.workload(clients=6, keys=60, rate=80, levels=LEVELS):
        await world.sleep(1)
        for node in ("n5", "n4"):
            await world.change("leave", node, force=True)
            await world.changed()
            await world.sleep(1)
        for weight in (4.0, 0.25, 1.0):
            await world.change("weight", "n2", weight=weight, force=True)
            await world.changed()
            await world.sleep(1)
    world.check_undisturbed()
    await world.settle()
    world.check_all()
