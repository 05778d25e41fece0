"""Three new nodes replace all three nodes in one change, and then a weight changes twice.

No key stays on its nodes, so every replica has to move while clients keep working.
"""

from chaos.world import World

NODES = 3
OLD = ["n1", "n2", "n3"]
NEW = ["n4", "n5", "n6"]


async def scenario(world: World) -> None:
    """Replace all three nodes in one change, then raise a node's weight and restore it."""
    for _ in NEW:
        await world.add_node()
    async with world.workload(clients=6, keys=100, rate=80, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(1)
        await world.change("join", *NEW, leave=OLD)
        await world.changed()
        for weight in (4.0, 1.0):
            await world.change("weight", "n5", weight=weight)
            await world.changed()
        await world.sleep(3)
    world.check_undisturbed()
    await world.settle()
    world.check_all()
