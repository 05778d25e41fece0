"""A node's clock jumps by 20 s and back while clients write keys with a TTL.

Timers and deadlines use the monotonic clock, so the jump cannot end an operation early. A node
whose wall clock is wrong adopts the majority's time for its stamps and expiry times.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Set the clock of n1 ahead for 6 s, restore it, and then set it back for 6 s."""
    async with world.workload(
        clients=5, keys=20, rate=100, mix={"get": 5, "set": 4, "set_ttl": 1}, ttl_s=(2.0, 8.0)
    ):
        await world.sleep(3)
        for step_ms in (20_000, -20_000):
            wrong = world.jump("n1", ms=step_ms)
            await world.sleep(6)
            wrong.stop()
            await world.sleep(4)
    await world.settle(timeout=30)
    world.check_all()
