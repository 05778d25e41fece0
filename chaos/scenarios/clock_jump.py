"""A node's clock jumps by 20 s and back while clients write keys with a TTL.

Timers and deadlines use a clock that never jumps, so no operation ends early because of it. The
other nodes refuse the stamps of a node with such a clock, so writes through it fail. They also fail
for a while after the clock is right again, since stamps never go back.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Let the clock of n1 jump ahead for 6 s and return; then back for 6 s."""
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
