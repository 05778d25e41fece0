"""Writes at ONE reach only one replica, and the node that holds it leaves the ring.

n1 accepts the writes while it is cut off, and hints and anti-entropy are off. n1 must not leave
until the other owners have those writes.
"""

from chaos.world import World
from cluster.errors import ClusterError

NODES = 4
OPTIONS = {"no_hints": True, "no_anti_entropy": True}
KEYS = 200


async def scenario(world: World) -> None:
    """Write at ONE to n1 while it is cut off, make it leave, and check the final reads."""
    node_cut = world.partition("n1", ("n2", "n3", "n4"))
    name = world.new_client()
    client_cut = world.partition(name, ("n2", "n3", "n4"))
    async with world.client(name=name, level="ONE") as client:
        for number in range(KEYS):
            try:
                await client.set(f"k{number}", client.new_value(), timeout_s=0.2)
            except ClusterError:
                continue  # n1 does not own this key
        node_cut.stop()
        client_cut.stop()
        await world.sleep(5)
        await world.change("leave", "n1")
        await world.changed()
    await world.settle()
    world.check_all()
