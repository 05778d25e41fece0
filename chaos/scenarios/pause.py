"""A process is suspended and later resumes, as with SIGSTOP, a full disk or a busy machine.

The node stops answering, but its connections stay open. When it resumes, the messages that it was
about to send are stale, and must not be treated as current.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Pause n1 for 6 s. Then pause n2 and n3, so that there is no majority for a while."""
    async with world.workload(clients=5, keys=20, rate=100):
        await world.sleep(2)
        first = world.pause("n1")
        await world.sleep(6)
        first.stop()
        second = world.pause("n2")
        await world.sleep(3)
        third = world.pause("n3")
        await world.sleep(4)
        second.stop()
        await world.sleep(3)
        third.stop()
        await world.sleep(2)
    await world.settle(timeout=30)
    world.check_all()
