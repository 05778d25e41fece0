"""Actors crash under load, and their supervisors restart them or give up.

Most actors are restarted within a fraction of a second, and keep their mailboxes. The replicator is
not restarted, because its records are lost with it. Instead the node exits, and recovers from its
peers when it starts again.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Crash six restartable actors of n1, and then the replicator of n2."""
    async with world.workload(clients=4, keys=20, rate=40):
        for path in ("hint_queue", "rebalancer", "ring_keeper", "peers", "control", "front_door"):
            await world.sleep(1)
            world.crash_actor("n1", path)
        await world.sleep(2)
        world.crash_actor("n2", "replicator")
        while world.states["n2"] == "up":
            await world.sleep(1)
        await world.restart("n2")
        await world.sleep(2)
    await world.settle(timeout=30)
    world.check_all()
