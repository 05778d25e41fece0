"""Ordered transactions arrive at 2 and then 5 times the capacity of slow nodes.

They come from a pool of Redis connections that reconnect after a timeout. The checks of the
`overload` scenario apply, and all transactions must be serializable.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"resp": "0.0.0.0:6379"}


async def scenario(world: World) -> None:
    """Measure the capacity, overload the nodes, and let them recover."""
    calls = world.recorded_calls("ordered", clients=300, keys=4)
    async with calls as call, world.open_load(call) as load:
        limit = world.limit_cpu("n*", 0.05)
        await world.demand_recovery(load, await load.measure_capacity(callers=16))
    await world.demand_none_dead()
    limit.stop()
    await world.settle(timeout=30, idle_s=0)
