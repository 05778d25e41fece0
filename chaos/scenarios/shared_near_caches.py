"""The workers of two hosts share near caches while polls are lost, a node restarts and one joins.

A read must see every write that was acknowledged more than the cache's `age` ago. It must also see
every write that was acknowledged to a client on the same host, however recent.
"""

from chaos.world import World

NODES = 3
MIX = {"get": 60, "get_many": 5, "set": 3, "delete": 1, "set_ttl": 1, "add": 1, "expire": 1}


async def scenario(world: World) -> None:
    """Delay and lose frames, isolate a node, restart another, and change the ring."""
    load = {"clients": 4, "hosts": 2, "tasks": 2, "keys": 6, "mix": MIX, "mixed": True}
    async with world.workload(**load, near_s=0.2):
        await world.sleep(1)
        world.delay("n*", "c*", low_ms=1, high_ms=150)
        world.drop("*", "*", 0.1)
        await world.sleep(2)
        world.heal()
        away = world.isolate("n3")
        await world.sleep(2)
        away.stop()
        await world.sleep(1)
        await world.crash("n2")
        await world.restart("n2")
        await world.sleep(2)
        await world.change("join", await world.add_node())
        await world.changed()
        await world.sleep(1)
    await world.settle(timeout=30)
    world.check_all()
