"""A single node grows to three, then shrinks until only the newest remains.

While there are three nodes, n3 misses some writes, which only the ring change can repair. n3 must
have those writes by the time n1 and n2 have left.
"""

from chaos.world import World

NODES = 1
OPTIONS = {"data_dir": "disk", "no_hints": True, "no_anti_entropy": True}
KEYS = 50


async def scenario(world: World) -> None:
    """Grow to three nodes, write while n3 is isolated, shrink to n3 alone, and read all keys."""
    async with world.client() as client:
        await client.set_many({f"old-{number}": client.new_value() for number in range(KEYS)})
        for _ in range(2):
            await world.change("join", await world.add_node())
            await world.changed()
        away = world.isolate("n3")
        for number in range(KEYS):
            await client.set(f"missed-{number}", client.new_value())
        away.stop()
        for node in ("n1", "n2"):
            await world.change("leave", node, force=True)
            await world.changed()
        for number in range(KEYS):
            await client.get(f"old-{number}")
            await client.get(f"missed-{number}")
    await world.settle()
    world.check_all()
