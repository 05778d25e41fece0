"""A node involved in a ring change is killed midway and never returns.

The victim is the change driver, a node that stays, the leaving node or the joining node. Each role
is killed once before any replica has moved, and once just before the final decision. The operator
cancels the change. If the victim was a member, the joining node then replaces it.
"""

from chaos.world import World

NODES = 4
STAGES = ("TransferReply", "WarmBits")
"""The messages to drop until the kill: replica transfers, or the reports of their completion."""
STAGE_S = 0.5
"""Seconds that a change needs to reach either stage."""


async def end_one(world: World, members: list[str], part: int, stage: str) -> list[str]:
    """Replace a member, kill a node meanwhile, repair the ring, and return its members.

    `part` selects the victim: 0 the driver, 1 a node that stays, 2 the leaving node, 3 the joining
    node. `stage` is one of `STAGES`.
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
    """Kill a node in each of the four roles at each stage."""
    members = [f"n{number}" for number in range(1, NODES + 1)]
    async with world.workload(clients=4, keys=40, rate=60, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(0.5)
        for stage in STAGES:
            for part in range(4):
                members = await end_one(world, members, part, stage)
    await world.settle()
    world.check_all()
