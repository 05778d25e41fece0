"""A majority of an ordered database's diskless nodes lose their memory at once.

Commits may then be lost, or all rows, in which case commands fail until `FLUSHDB`. Even so, no
client may see a partial transaction.
"""

from chaos.world import World

NODES = 4
OPTIONS = {"resp": "0.0.0.0:6379"}


async def scenario(world: World) -> None:
    """Isolate one node so that it misses commits, and restart two others."""
    world.may_lose_commits = True
    async with world.transactions(rate=100, clients=8, padding=3000, timeout_s=0.5):
        await world.sleep(5)
        away = world.isolate("n1")
        await world.sleep(3)
        for node in await world.power_cut("n2", "n3"):
            await world.restart(node)
        away.stop()
        await world.sleep(4)
    await world.settle(timeout=30, idle_s=0)
    world.check_all()
