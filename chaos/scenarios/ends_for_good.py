"""A node involved in a ring change is killed midway and never returns.

The roles are: the change driver, which was asked for it; a node that stays; the node that leaves;
and the one that joins. Each is killed once before any replica has moved, and once when only the
last decision is missing. The operator cancels the change, and replaces the dead node by the one
that was to join.
"""

from chaos.world import World

NODES = 4
STAGES = ("TransferReply", "WarmBits")
"""Messages that are lost until the node is killed: replicas, or the reports that they have arrived.
"""
STAGE_S = 0.5
"""Seconds that a change needs to reach this stage."""


async def end_one(world: World, members: list[str], part: int, stage: str) -> list[str]:
    """Replace a member, kill a node meanwhile, repair the ring, and return its members.

    `part` is the role of that node: 0 drives the change, 1 stays, 2 leaves, 3 joins. `stage` is one
    of `STAGES`.
    """
    joiner = await world.add_node()
    lost = world.drop("n*", "n*", rate=1.0, message=stage)
    driver, owner, *_, leaver = members
    await world.change("join", joiner, leave=[leaver], at=driver)
    await world.sleep(STAGE_S)
    dead = (driver, owner, leaver, joiner)[part]
    await world.crash(dead)
    lost.stop()
    await world.cancel_change()
    if dead != joiner:
        await world.change("replace", dead, joiner)
        members = [joiner if each == dead else each for each in members]
    await world.changed()
    return members


async def scenario(world: World) -> None:
    """Kill each of the four nodes at each stage."""
    members = [f"n{number}" for number in range(1, NODES + 1)]
    async with world.workload(clients=4, keys=40, rate=60, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(0.5)
        for stage in STAGES:
            for part in range(4):
                members = await end_one(world, members, part, stage)
    await world.settle()
    world.check_all()
