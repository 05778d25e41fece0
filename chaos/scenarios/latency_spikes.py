"""Every link has high, long-tailed latency in both directions.

Delays follow a Pareto distribution: most are short, but a few exceed the resend timeout. Late and
duplicate answers must have no effect, and reads must stay monotonic.
"""

from chaos.world import World


async def scenario(world: World) -> None:
    """Delay all frames with long tails for 12 s, then only those of one node."""
    async with world.workload(clients=5, keys=20, rate=100):
        everywhere = world.delay("*", "*", low_ms=2, high_ms=400, distribution="pareto")
        await world.sleep(12)
        everywhere.stop()
        world.delay("n1", "*", low_ms=100, high_ms=900, both=True)
        await world.sleep(12)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
