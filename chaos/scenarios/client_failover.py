"""The nodes that clients are connected to become unreachable, one after the other.

Clients fail over to another node. A write that may have been executed is not sent to a second
coordinator, since it could then take effect twice, before and after another write. Instead, the
client reports an unknown outcome.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Cut all clients off from n1, then from n2. Then pause n1 and cut c1 to c3 off from n3."""
    async with world.workload(clients=6, keys=20, rate=100, mix={"get": 4, "set": 5, "delete": 1}):
        for node in ("n1", "n2"):
            gone = world.partition("c*", node)
            await world.sleep(7)
            gone.stop()
            await world.sleep(2)
        world.partition({"c1", "c2", "c3"}, "n3")
        world.pause("n1")
        await world.sleep(7)
        world.resume("n1")
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
