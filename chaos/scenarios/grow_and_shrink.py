"""A cluster of three nodes grows to five and shrinks to three again, with clients at every level.

No fault is injected, so every operation must succeed, even during a change. The nodes that leave,
n1 and n2, are original members.
"""

from chaos.world import World

NODES = 3
LEVELS = ("ONE", "QUORUM", "ALL", "LINEARIZABLE")


async def scenario(world: World) -> None:
    """Add two nodes and make two others leave, one at a time."""
    async with world.workload(clients=8, keys=100, rate=100, levels=LEVELS):
        await world.sleep(1)
        for _ in range(2):
            await world.change("join", await world.add_node())
            await world.changed()
        for node in ("n1", "n2"):
            await world.change("leave", node)
            await world.changed()
        await world.sleep(1)
    world.check_undisturbed()
    await world.settle()
    world.check_all()
