"""Reads and writes arrive at 2 and then 5 times the capacity of three slow nodes.

Goodput must reach 80 % of the capacity during the overload, and calls must be back to normal 5 s
later. No node may be declared dead, even though the failure detector's probes queue behind data. A
rejected call must have no effect.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Measure the capacity, overload the nodes, and let them recover."""
    async with world.recorded_calls("values", keys=100) as call, world.open_load(call) as load:
        limit = world.limit_cpu("n*", 0.05)
        await world.demand_recovery(load, await load.measure_capacity(callers=6))
    await world.demand_none_dead()
    limit.stop()
    await world.settle(timeout=30, idle_s=0)
