"""A node can receive but not send, and then the reverse.

This catches code that assumes that links work in both directions. A replica counts towards a
write's quorum only if its answer arrives.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Cut one direction, then the other, of all links between n1 and the other nodes."""
    async with world.workload(clients=5, keys=20, rate=100):
        await world.sleep(2)
        mute = world.cut("n1", {"n2", "n3"})
        await world.sleep(12)
        mute.stop()
        await world.sleep(3)
        world.cut({"n2", "n3"}, "n1")
        await world.sleep(12)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
