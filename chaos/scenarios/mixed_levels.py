"""Clients mix all levels and atomic operations on the same keys over an unreliable network.

At QUORUM, ALL and LINEARIZABLE, each operation must see every write that completed before it.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Lose some frames, delay those between nodes, and cut off each node in turn."""
    mix = {"get": 5, "set": 2, "incr": 3, "add": 1, "delete": 1, "expire": 1}
    levels = ("QUORUM", "ALL", "LINEARIZABLE")
    async with world.workload(
        clients=16, keys=5, rate=200, mix=mix, levels=levels, mixed=True, timeout_s=0.5
    ):
        world.drop("*", "*", rate=0.03)
        world.delay("n*", "n*", low_ms=1, high_ms=10)
        for node in world.nodes:
            away = world.isolate(node)
            await world.sleep(3)
            away.stop()
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
