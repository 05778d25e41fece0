"""Keys are deleted and expire while one node is unreachable, and then their replicas move.

Hints and replicas from before the change must not resurrect deleted or expired values, either at a
key's new owners or at a former owner that gets the key back.
"""

from chaos.world import World

NODES = 4
MIX = {"get": 4, "set": 4, "delete": 3, "set_ttl": 2}


async def scenario(world: World) -> None:
    """Cut off one node after the other while a node joins and leaves the ring."""
    joiner = await world.add_node()
    async with world.workload(clients=6, keys=60, rate=100, mix=MIX, ttl_s=(0.5, 3.0)):
        for node, kind in (("n1", "join"), ("n2", "leave"), ("n3", "join"), ("n1", "leave")):
            away = world.isolate(node)
            await world.sleep(4)
            away.stop()
            await world.change(kind, joiner, at="n4")
            away = world.isolate(node)
            await world.sleep(2)
            away.stop()
            await world.changed()
    await world.settle()
    world.check_all()
