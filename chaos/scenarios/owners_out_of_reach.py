"""Clients on the direct path are cut off from one replica in one direction, or from all.

If a client cannot complete a write, a coordinator takes over and keeps the client's stamp, so no
write takes effect twice or is lost. If a client is cut off in the middle of a write, the write may
reach only some replicas, as if the client died. A read or anti-entropy later repairs the others.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """With skewed clocks, drop answers from n1, then requests to n2, then cut off two clients."""
    world.skew("n3", ms=150)
    mix = {"get": 5, "set": 5, "delete": 1}
    async with world.workload(clients=6, keys=20, rate=150, mix=mix):
        await world.sleep(3)
        unheard = world.cut("n1", {"c1", "c2", "c3"})
        await world.sleep(4)
        unheard.stop()
        await world.sleep(3)
        unasked = world.cut({"c1", "c4"}, "n2")
        await world.sleep(4)
        unasked.stop()
        await world.sleep(3)
        world.partition({"c5", "c6"}, {"n1", "n2", "n3"})
        await world.sleep(6)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
