"""Clients compete for a few keys through different nodes, at level LINEARIZABLE.

Usually all clients send a key's operations to the same coordinator, which queues them. Here each
client is cut off from one node, so several nodes propose for the same key and block each other.
Every replace and increment must still take effect once, in a single order.
"""

from chaos.world import World

NODES = 3
MIX = {"get": 3, "set": 1, "add": 1, "replace": 4, "incr": 4, "delete": 1}


async def scenario(world: World) -> None:
    """Run six clients on two registers and two counters. After 10 s, start dropping frames."""
    duel = {"clients": 6, "keys": 2, "rate": 100, "mix": MIX, "levels": ("LINEARIZABLE",)}
    async with world.workload(**duel) as load:
        for number, client in enumerate(load.clients):
            world.partition(client, f"n{number % NODES + 1}")
        await world.sleep(10)
        world.drop("n*", "n*", rate=0.1)
        await world.sleep(10)
    world.heal()
    await world.settle(timeout=30)
    world.check_all()
