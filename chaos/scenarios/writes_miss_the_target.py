"""Three nodes that are replacing the owners can pull replicas, but receive no writes.

n6 gets its replicas last, so the change waits for it. A write that reaches only the old owners in
that time must not be acknowledged, because readers are about to switch to the new owners.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"no_hints": True}
OLD = ["n1", "n2", "n3"]
NEW = ["n4", "n5", "n6"]


async def scenario(world: World) -> None:
    """Drop writes to the new owners until they take over, and delay the transfers to n6."""
    for _ in NEW:
        await world.add_node()
    async with world.workload(clients=6, keys=40, rate=100):
        await world.sleep(2)
        lost_writes = world.drop("n*", NEW, rate=1.0, message="ReplicaWrite")
        lost_transfers = world.drop("n*", "n6", rate=1.0, message="TransferReply")
        await world.change("join", *NEW, leave=OLD)
        await world.sleep(2)
        lost_transfers.stop()
        await world.changed()
        lost_writes.stop()
        await world.sleep(4)
    await world.settle()
    world.check_all()
