"""Increments arrive at 2 and then at 5 times the capacity of three slow nodes.

Each increment needs Paxos rounds between the nodes. Work in progress must have priority over new
calls, or those rounds would starve. The checks of the `overload` scenario apply. An increment must
count at most once, and not at all if it was rejected.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Measure the capacity, overload the nodes, and let them recover."""
    async with world.recorded_calls("counters") as call, world.open_load(call) as load:
        limit = world.limit_cpu("n*", 0.05)
        await world.demand_recovery(load, await load.measure_capacity(callers=16))
    await world.demand_none_dead()
    limit.stop()
    await world.settle(timeout=30, idle_s=0)
