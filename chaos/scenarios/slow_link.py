"""One link carries only a few kilobytes per second, far less than its normal traffic.

The link's queue is bounded and drops excess messages, so other links are not delayed. Once the link
is fast again, both nodes must serve as before.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Limit the link between n1 and n3 to 2 kB/s for 20 s, under a load that includes batches."""
    async with world.workload(
        clients=5, keys=30, rate=100, mix={"get": 4, "set": 4, "set_many": 1, "get_many": 1}
    ):
        world.slow_link("n1", "n3", bytes_per_second=2_000)
        world.slow_link("n3", "n1", bytes_per_second=2_000)
        await world.sleep(20)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
