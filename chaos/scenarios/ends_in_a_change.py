"""A node involved in a ring change crashes midway and returns empty.

The victim is the joining node, the leaving node, the change driver or a node that stays. The change
continues each time. It is cancelled only if the joining node does not come back.
"""

from chaos.world import World

NODES = 4
OPTIONS = {"rebalance_rate": 300}
MOMENTS_S = (0.0, 0.1)
JOINER = "n5"
PARTS = (("join", JOINER), ("leave", JOINER), ("join", "n1"), ("leave", "n2"))
"""For each ring change: whether `JOINER` joins or leaves, and which node crashes meanwhile."""


async def scenario(world: World) -> None:
    """Crash each victim after each delay. Then keep the joiner down until its join is cancelled."""
    await world.add_node(JOINER)
    async with world.workload(clients=5, keys=50, rate=60, levels=("QUORUM", "LINEARIZABLE")):
        await world.sleep(2)
        for moment_s in MOMENTS_S:
            for kind, victim in PARTS:
                await world.change(kind, JOINER, at="n1")
                await world.sleep(moment_s)
                await world.crash(victim)
                await world.restart(victim)
                await world.changed()
                while await world.recovering():
                    await world.sleep(0.1)
        await world.change("join", JOINER)
        await world.crash(JOINER)
        await world.changed()
        await world.restart(JOINER)
    await world.settle()
    world.check_all()
