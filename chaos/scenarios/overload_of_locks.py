"""Callers take locks at 2 and then at 5 times the capacity of three slow nodes.

Callers also release each lock, and retry a release that is rejected or times out. The checks of the
`overload` scenario apply, so these retries must not keep the nodes busy after the burst.
"""

from chaos.world import World

NODES = 3
NAMES = 5_000
"""Enough lock names that callers rarely wait for each other."""


async def scenario(world: World) -> None:
    """Measure the capacity, overload the nodes, and let them recover."""
    async with world.recorded_calls("locks", keys=NAMES) as call, world.open_load(call) as load:
        limit = world.limit_cpu("n*", 0.05)
        await world.demand_recovery(load, await load.measure_capacity(callers=16))
    await world.demand_none_dead()
    limit.stop()
    await world.settle(timeout=30, idle_s=0)
