"""A node is removed as dead, but it was only cut off, and clients still reach it.

The node must not acknowledge any write at QUORUM while it is cut off. When it reconnects during the
next change, it must drop its replicas.
"""

from chaos.world import World

NODES = 4


async def scenario(world: World) -> None:
    """Cut n4 off from the nodes, remove it, and reconnect it while another node joins."""
    joiner = await world.add_node()
    async with world.workload(clients=6, keys=50, rate=80, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(1)
        cut = world.partition("n4", ("n1", "n2", "n3", joiner))
        await world.sleep(15)
        await world.change("remove", "n4")
        await world.changed("n1", "n2", "n3")
        await world.change("join", joiner)
        cut.stop()
        await world.changed()
    await world.settle()
    world.check_all()
