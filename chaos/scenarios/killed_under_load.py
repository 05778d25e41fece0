"""One of three slow nodes is killed at 70 % load and later restarts empty.

The other two take over its calls, and then restore its replicas. Fewer than 2 % of the calls may
fail, and neither survivor may declare the other dead.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Kill n3 under an open-loop load, and restart it after 5 s."""
    calls = world.recorded_calls("values", clients=32, keys=100)
    async with calls as call, world.open_load(call) as load:
        limit = world.limit_cpu("n*", 0.1)
        rate = 0.7 * await load.measure_capacity(callers=6)
        await load.run(rate, seconds=1)
        await world.crash("n3")
        world.demand_normal(await load.run(rate, seconds=5), "while n3 was down")
        await world.restart("n3")
        world.demand_normal(await load.run(rate, seconds=4), "while n3 was starting")
    await world.demand_none_dead()
    limit.stop()
    await world.settle(timeout=30, idle_s=0)
