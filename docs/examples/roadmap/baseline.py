"""Owners, consistency levels, versions, read repair and tombstones."""

from chaos.world import World
from cluster.errors import Unavailable

NODES = 5
OPTIONS = {"membership": "static", "no_hints": True, "no_anti_entropy": True}


async def scenario(world: World) -> None:
    """Let one owner miss a write and a delete, which only reads can repair."""
    rings = [await world.ask(node, "ring", key="cart") for node in world.living()]
    (owners,) = {tuple(ring["owners"]) for ring in rings}
    print("all five nodes name the owners", *owners)
    first, _, last = owners
    async with world.cache() as cache:
        await cache.set("cart", "tea", consistency="ALL")
        for value in ("milk", None):
            world.isolate(last)
            await (cache.delete("cart") if value is None else cache.set("cart", value))
            await world.sleep(5)
            world.heal()
            await world.sleep(2)
            old = await world.copy_of(last, "cart")
            new = await world.copy_of(first, "cart")
            print(f"{last} has an older version:", old < new)
            print("a read at ALL returns:", await cache.get("cart", consistency="ALL"))
            await world.sleep(1)
            print(f"it has repaired {last}:", await world.copy_of(last, "cart") == new)

        await world.crash(last)
        await world.sleep(1)
        for level in ("ONE", "QUORUM", "ALL"):
            try:
                await cache.set("cart", "tea", consistency=level)
                print(f"without {last}, a set at {level} is done")
            except Unavailable:
                print(f"without {last}, a set at {level} is refused")
