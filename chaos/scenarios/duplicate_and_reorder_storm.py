"""Frames arrive twice, late and in any order, on all links at once.

Each write still takes effect once: merging records is commutative and idempotent, rounds and
requests are numbered, and the reply cache deduplicates retries.
"""

from chaos.world import World


async def scenario(world: World) -> None:
    """Duplicate a third of all frames and reorder half of them; then add some delay."""
    async with world.workload(
        clients=5, keys=10, rate=100, mix={"get": 4, "set": 4, "delete": 1, "set_many": 1}
    ):
        world.duplicate("*", "*", rate=0.3)
        world.reorder("*", "*", rate=0.5, window_ms=300)
        await world.sleep(12)
        world.delay("n*", "n*", low_ms=5, high_ms=150)
        await world.sleep(12)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
