"""The proposer of a ring change is killed just after all nodes accept it.

Only the proposer and the operator know that the change was decided and has begun. The other
nodes discover the decision when one of them is asked for another change, or when a node starts.
The change then waits for the dead node until the operator cancels it.
"""

from contextlib import suppress

from chaos.world import World
from cluster.errors import ClusterError

NODES = 4


async def lose_proposer(world: World, proposer: str) -> None:
    """Ask a node for a change, and kill it before it announces that the change has begun."""
    silent = world.drop(proposer, "n*", rate=1.0, message="RingState")
    await world.change("weight", "n4", at=proposer, weight=2.0)
    await world.crash(proposer)
    silent.stop()


async def scenario(world: World) -> None:
    """Kill two proposers, whose changes other nodes must discover.

    The first change is discovered when a node is asked for another one. The second is discovered
    when a new node starts.
    """
    async with world.workload(clients=6, keys=50, rate=100, levels=("QUORUM", "LINEARIZABLE")):
        newcomer = await world.add_node()
        await world.sleep(1)
        await lose_proposer(world, "n1")
        with suppress(ClusterError):  # expected: the other change was decided first
            await world.change("replace", "n1", newcomer, patience_s=0.0)
        await world.cancel_change()
        await world.change("replace", "n1", newcomer)
        await world.changed()
        await lose_proposer(world, "n2")
        await world.add_node()
        await world.sleep(1)
        with suppress(ClusterError):  # if the change was lost, a check reports it
            await world.cancel_change()
        await world.changed()
    await world.settle()
    world.check_all()
