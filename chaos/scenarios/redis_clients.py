"""Redis clients use transactions, WATCH, scripts, pipelines and channels while nodes fail.

Operations on each key must take effect in a single order, and a nil reply or refusal must mean that
nothing was written. A subscriber must receive every message or be disconnected. A READONLY client
must see its own writes.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"resp": "0.0.0.0:6379"}
TEXTS = {
    "get": 4, "set": 2, "add": 1, "replace": 4, "delete": 1, "set_ttl": 1, "expire": 1,
    "get_many": 1, "set_many": 2, "delete_many": 1,
}  # fmt: skip
LOAD = {"redis": True, "clients": 3, "keys": 3, "mixed": True, "levels": ("QUORUM+LINEARIZABLE",)}


async def scenario(world: World) -> None:
    """Delay frames, cut a node off from the others, pause a node, and restart one."""
    async with (
        world.workload(**LOAD, rate=40, mix=TEXTS, subscribers=3, readonly=True),
        world.workload(**LOAD, rate=20, mix={"get": 1, "incr": 3}, key_prefix="count"),
    ):
        await world.sleep(2)
        late = world.delay("n*", "n*", low_ms=1, high_ms=60)
        await world.sleep(2)
        late.stop()
        apart = world.partition(["n1", "n2"], ["n3"])
        await world.sleep(3)
        apart.stop()
        world.pause("n2")
        await world.sleep(2)
        world.resume("n2")
        await world.sleep(1)
        await world.crash("n1")
        await world.restart("n1")
        await world.sleep(2)
    await world.settle(timeout=30)
    world.check_all()
