"""A replica misses a write, and only anti-entropy can repair that."""

from chaos.world import World

NODES = 3
INTERVAL_S = 10
OPTIONS = {"no_hints": True, "no_read_repair": True, "sync_interval_s": INTERVAL_S}


async def scenario(world: World) -> None:
    """Keep a write from n3, and look at its replica one interval after the fault."""
    world.partition("n3", ["n1", "n2"])
    await world.sleep(3)
    async with world.cache(direct=False) as cache:
        await cache.set("cart", "milk")
    written = await world.copy_of("n1", "cart")
    print("n3 has the write:", await world.copy_of("n3", "cart") == written)
    world.heal()
    await world.sleep(INTERVAL_S)
    print("one interval later:", await world.copy_of("n3", "cart") == written)
