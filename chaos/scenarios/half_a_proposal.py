"""Nodes are killed between the two rounds of a proposal, at level LINEARIZABLE.

Replicas have promised, or a minority has accepted, and then the proposer is killed. The next
proposer for the key finds what is left, and continues from there. So acknowledged operations stay,
and the others take effect once or never.
"""

from chaos.world import World

NODES = 5
MIX = {"get": 3, "set": 2, "replace": 3, "incr": 4}


async def scenario(world: World) -> None:
    """Three times: let the accepts of a node reach few owners or none; then kill it."""
    async with world.workload(clients=6, keys=4, rate=100, mix=MIX, levels=("LINEARIZABLE",)):
        for node, reached in (("n1", ()), ("n2", ("n4",)), ("n3", ("n1", "n5"))):
            await world.sleep(3)
            others = {name for name in world.nodes if name not in (node, *reached)}
            lost = world.drop(node, others, rate=1.0, message="RegisterAccept")
            await world.sleep(0.3)
            await world.crash(node)
            lost.stop()
            await world.sleep(2)
            await world.restart(node)
            await world.sleep(3)
    await world.settle(timeout=30)
    world.check_all()
