"""Nodes whose memory is full are restarted, while another one still has older values.

n3 is cut off while the others write and evict. After it reconnects, the nodes that know about the
evictions restart in turn. No stale value may reappear.
"""

import trio

from chaos.scenarios import memory_full
from chaos.world import World

NODES = 3
OPTIONS = memory_full.OPTIONS
WRITERS = 4


async def scenario(world: World) -> None:
    """Fill the nodes, keep writing while n3 is isolated, restart n1 and n2, and read all keys."""
    async with trio.open_nursery() as nursery:
        for _ in range(WRITERS):
            nursery.start_soon(memory_full.worker, world)
        await world.sleep(6)
        cut = world.isolate("n3")
        await world.sleep(14)
        nursery.cancel_scope.cancel()
    cut.stop()
    for node in ("n1", "n2"):
        await world.crash(node)
        await world.restart(node)
        while await world.recovering():
            await world.sleep(0.1)
    async with world.client() as client:
        for number in range(memory_full.KEYS):
            await client.get(f"k{number}")
    await world.settle()
    world.check_all()
