"""A replacement of all nodes is cancelled just before it completes, then restarted.

The new nodes must pull all replicas again, including the writes made in between. Hints and
anti-entropy are off, so nothing else can fill the gaps.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"no_hints": True, "no_anti_entropy": True}
OLD = ["n1", "n2", "n3"]
NEW = ["n4", "n5", "n6"]


async def scenario(world: World) -> None:
    """Stall the change by dropping transfers to n6. Cancel it, and request it again later."""
    for _ in NEW:
        await world.add_node()
    async with world.workload(clients=6, keys=200, rate=100, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(1)
        lost_transfers = world.drop("n*", "n6", rate=1.0, message="TransferReply")
        await world.change("join", *NEW, leave=OLD)
        await world.sleep(3)
        await world.cancel_change()
        await world.changed()
        await world.sleep(3)
        lost_transfers.stop()
        await world.change("join", *NEW, leave=OLD)
        await world.changed()
        await world.sleep(2)
    world.check_undisturbed()
    await world.settle()
    world.check_all()
