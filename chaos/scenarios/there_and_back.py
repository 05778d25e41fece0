"""A key moves away from a node that is cut off, and back to it when that node returns.

n1 owns the key before and after, but has missed the writes in between, so its old replica must not
count towards quorums.
"""

from chaos.world import World

NODES = 4
MOMENTS_S = (0.005, 0.02, 0.05, 0.1, 0.15)
"""Seconds from the start of a change until n1 is cut off. By then, the change may have ended."""


async def scenario(world: World) -> None:
    """Under constant writes, add a node, cut n1 off, and make the new node leave again."""
    guest = await world.add_node()
    mix = {"get": 5, "set": 4, "delete": 2}
    async with world.workload(clients=6, keys=60, rate=80, mix=mix):
        await world.sleep(2)
        for moment_s in MOMENTS_S:
            await world.change("join", guest, at="n2")
            await world.sleep(moment_s)
            away = world.isolate("n1")
            await world.sleep(2)
            away.stop()
            await world.change("leave", guest, at="n2", patience_s=20)
            await world.changed()
    await world.settle()
    world.check_all()
