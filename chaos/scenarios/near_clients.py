"""Clients read from near caches during node failures, network faults and clock jumps.

A cached value must have been current at some point within the lease, and never be older than what
the same client has written or seen. Each client runs several operations concurrently, so that a
write can overtake the answer to an earlier read. Half of the clients have a lease that outlasts
most faults.
"""

from chaos.world import World

NODES = 3
MIX = {"get": 15, "get_many": 2, "set": 3, "delete": 1, "set_ttl": 1, "add": 1, "expire": 1}


async def scenario(world: World) -> None:
    """Delay answers, lose frames, pause a node, move a clock, and cut a node off."""
    load = {"clients": 3, "tasks": 4, "keys": 4, "rate": 150, "mix": MIX, "mixed": True}
    async with world.workload(**load, near_s=0.5), world.workload(**load, near_s=5.0):
        await world.sleep(1)
        late = world.delay("*", "c*", low_ms=1, high_ms=400)
        await world.sleep(4)
        late.stop()
        world.drop("*", "*", 0.1)
        world.reorder("*", "*", 0.2, 80)
        await world.sleep(2)
        world.pause("n1")
        await world.sleep(2)
        world.resume("n1")
        world.skew("n2", ms=400)
        await world.sleep(1)
        world.heal()
        away = world.isolate("n3")
        await world.sleep(3)
        away.stop()
        await world.sleep(1)
    world.heal()
    await world.settle(timeout=30)
    world.check_all()
