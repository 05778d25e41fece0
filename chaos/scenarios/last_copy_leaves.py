"""Writes at ONE reach only one replica, and the node that holds it leaves the ring.

n1 takes the writes while it reaches no other node, and no repair copies them. It may only leave
once the other replicas have them.
"""

from chaos.world import World
from cluster.errors import ClusterError

NODES = 4
OPTIONS = {"no_hints": True, "no_anti_entropy": True}
KEYS = 200


async def scenario(world: World) -> None:
    """Write at ONE to a node that is cut off from the others; let it leave; read."""
    node_cut = world.partition("n1", ("n2", "n3", "n4"))
    name = world.new_client()
    client_cut = world.partition(name, ("n2", "n3", "n4"))
    async with world.client(name=name, level="ONE") as client:
        for number in range(KEYS):
            try:
                await client.set(f"k{number}", client.new_value(), timeout_s=0.2)
            except ClusterError:
                continue  # n1 does not own it
        node_cut.stop()
        client_cut.stop()
        await world.sleep(5)
        await world.change("leave", "n1")
        await world.changed()
    await world.settle()
    world.check_all()
