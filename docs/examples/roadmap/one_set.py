"""One write at QUORUM, through a coordinator."""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Write a key, and wait for the third replica."""
    async with world.cache(direct=False) as cache:
        await cache.set("cart", "milk")
        await world.sleep(0.1)
