"""One actor is frozen while the rest of its node keeps running.

The node looks healthy from outside: it accepts connections, answers handshakes and forwards
messages. But the frozen actor handles no messages. The other nodes must continue without this node,
which must catch up by itself afterwards.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Freeze the replicator of n1, then the peers actor of n2, for 8 s each."""
    async with world.workload(clients=5, keys=20, rate=100):
        await world.sleep(2)
        for node, path in (("n1", "replicator"), ("n2", "peers")):
            frozen = world.freeze_actor(node, path)
            await world.sleep(8)
            frozen.stop()
            await world.sleep(3)
    await world.settle(timeout=30)
    world.check_all()
