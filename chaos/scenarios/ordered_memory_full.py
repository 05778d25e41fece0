"""An ordered database and ordinary keys fill the memory of the nodes, and one node restarts.

Ordinary keys are evicted, but rows never are. A full node rejects writes, and a rejected write
must never become visible.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"resp": "0.0.0.0:6379", "memory_max_bytes": 300_000, "value_max_bytes": 4096}


async def scenario(world: World) -> None:
    """Write several times as much as fits."""
    async with world.transactions(rate=60, ballast=2000):
        await world.sleep(8)
        await world.crash("n1")
        await world.restart("n1")
        await world.sleep(8)
    await world.settle(timeout=30, idle_s=0)
    world.check_all()
