"""Every node loses its memory, one after the other, while clients increment counters.

A node that restarts empty has lost its promises and accepted records. It must not count towards
quorums until it has recovered from the others, or an increment could be lost or counted twice.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Kill each node in turn under load and restart it after 0.2 s, in two rounds."""
    async with world.workload(clients=6, keys=3, rate=100, mix={"incr": 3, "get": 1}):
        for node in ("n1", "n2", "n3") * 2:
            await world.sleep(3)
            await world.crash(node)
            await world.sleep(0.2)
            await world.restart(node)
    await world.settle(timeout=30)
    world.check_all()
