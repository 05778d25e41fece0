"""A fourth node gets its share of the keys, and a leave brings no deleted key back."""

from chaos.world import World

NODES = 3
KEYS = [f"cart:{number}" for number in range(400)]
DELETED = KEYS[:100]


async def scenario(world: World) -> None:
    """Add n4, delete keys while n1 is cut off, and let n1 leave."""
    async with world.cache() as cache:
        await cache.set_many(dict.fromkeys(KEYS, "milk"), consistency="ALL")
        await world.change("join", await world.add_node())
        await world.changed()
        held = sum([await world.copy_of("n4", key) is not None for key in KEYS])
        fair = len(KEYS) * 3 // 4
        print(f"n4 holds {held} keys; within 10 % of {fair}:", abs(held - fair) < fair / 10)

        world.isolate("n1")
        await world.sleep(3)
        await cache.delete_many(DELETED)
        world.heal()
        await world.change("leave", "n1", at="n2")
        await world.changed()
        found = await cache.get_many(KEYS, consistency="ALL")
        print("n1 has left; deleted keys that are back:", sorted(found.keys() & DELETED))
        print("other keys that are lost:", sorted({*KEYS} - {*found, *DELETED}))
