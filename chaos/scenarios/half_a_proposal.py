"""Nodes are killed between the two rounds of a proposal, at level LINEARIZABLE.

The proposer is killed after replicas have promised, or after a minority has accepted. The key's
next proposer must continue from that state. Acknowledged operations must survive, and
unacknowledged ones must take effect at most once.
"""

from chaos.world import World

NODES = 5
MIX = {"get": 3, "set": 2, "replace": 3, "incr": 4}


async def scenario(world: World) -> None:
    """Kill three nodes in turn, each after dropping some or all of the accepts that it sends."""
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
