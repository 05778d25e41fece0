"""A coordinator does not learn that all nodes of the ring were replaced.

The coordinator sends its client's writes to the former owners. Those nodes must refuse the writes,
because readers no longer ask them.
"""

from chaos.world import World
from cluster.errors import ClusterError

NODES = 3
OLD = ["n1", "n2", "n3"]
NEW = ["n4", "n5", "n6"]
WRITES = 50


async def scenario(world: World) -> None:
    """Replace all owners, and write through a node that still has the old ring."""
    for _ in NEW:
        await world.add_node()
    coordinator = await world.add_node()
    name = world.new_client()
    async with world.workload(clients=6, keys=40, rate=80):
        await world.sleep(2)
        client_cut = world.partition(name, OLD + NEW)
        lost_rings = world.drop("n*", coordinator, rate=1.0, message="RingState")
        await world.change("join", *NEW, leave=OLD)
        await world.changed(*OLD, *NEW)
        async with world.client(name=name, timeout_s=0.1) as client:
            for number in range(WRITES):
                try:
                    await client.set(f"old-{number}", client.new_value())
                except ClusterError:
                    continue  # expected until the node has the new ring
            lost_rings.stop()
            await world.changed()
            await client.set("new", client.new_value(), timeout_s=2.0)
        client_cut.stop()
    await world.settle()
    world.check_all()
