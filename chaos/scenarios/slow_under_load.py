"""One of three slow nodes becomes four times slower under a 70 % counter load.

It can no longer handle its share, so clients must choose other coordinators. After the first 3 s,
fewer than 2 % of the calls may fail.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Slow n3 down for 15 s under an open-loop load."""
    calls = world.recorded_calls("counters", clients=16, keys=1000, timeout_s=2)
    async with calls as call, world.open_load(call) as load:
        limit = world.limit_cpu("n*", 0.05)
        rate = 0.7 * await load.measure_capacity(callers=16)
        slower = world.limit_cpu("n3", 1 / 4)
        period = await load.run(rate, seconds=15)
        world.demand_normal(period.last(12), "while n3 was slow")
    await world.demand_none_dead()
    slower.stop()
    limit.stop()
    await world.settle(timeout=30, idle_s=0)
