"""A node without replicas coordinates requests, and is cut off or paused during ring changes.

The node's pending requests and delayed messages arrive after the replicas have moved. Answers from
former owners must not count towards a quorum, or lead to an acknowledgement for a client.
"""

from itertools import cycle

from chaos.world import World

NODES = 3
OWNERS = ("n1", "n2", "n3")


async def scenario(world: World) -> None:
    """Hold back a coordinator's frames during one, then two, then three ring changes.

    In the last two rounds, the coordinator is also paused.
    """
    coordinator = await world.add_node()
    joiner = await world.add_node()
    turns = cycle(("join", "leave"))
    async with world.workload(clients=6, keys=50, rate=80, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(1)
        for changes in (1, 2, 3):
            held = world.clog(coordinator, "n*", both=True)
            asleep = world.pause(coordinator) if changes > 1 else held
            for _ in range(changes):
                await world.change(next(turns), joiner, at="n1")
                await world.changed(*OWNERS)
            asleep.stop()
            await world.sleep(0.5)
            held.stop()
            await world.changed()
    await world.settle()
    world.check_all()
