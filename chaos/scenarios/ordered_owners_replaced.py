"""Three new nodes replace all owners of an ordered database under load, without faults.

No transaction may fail, no pop may stay blocked while an element is available, and no element may
go to a client that has disconnected.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"resp": "0.0.0.0:6379"}


async def scenario(world: World) -> None:
    """Replace one node after the other."""
    new = [await world.add_node() for _ in range(NODES)]
    await world.sleep(2)
    async with world.transactions(rate=60, padding=3000):
        for old, node in zip(world.nodes, new, strict=False):
            await world.sleep(2)
            await world.change("replace", old, node)
            await world.changed()
        await world.sleep(2)
    world.check_undisturbed()
    await world.settle(timeout=30, idle_s=5)
    world.check_all()
