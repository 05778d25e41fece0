"""Clients write at ALL and read from any replica at ONE.

A write at ALL completes only when every replica has it, so any replica can answer a read, even in a
session that has not seen the write. Meanwhile, frames are lost, delayed and duplicated.
"""

from chaos.world import World

NODES = 3


async def scenario(world: World) -> None:
    """Run writers at ALL and readers at ONE on the same keys, with a bad network for 12 s."""
    writers = {"clients": 3, "keys": 10, "rate": 40, "mix": {"set": 4, "delete": 1}}
    readers = {"clients": 4, "keys": 10, "rate": 120, "mix": {"get": 4, "get_many": 1}}
    async with (
        world.workload(**writers, levels=("ALL",), timeout_s=3.0),
        world.workload(**readers, levels=("ONE",)),
    ):
        world.drop("n*", "n*", 0.05)
        world.reorder("n*", "n*", 0.3, 60)
        world.duplicate("n*", "n*", 0.1)
        await world.sleep(12)
        world.heal()
    await world.settle(timeout=30)
    world.check_all()
