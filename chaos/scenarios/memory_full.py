"""Clients write more than the nodes have memory for, and the least popular records are evicted.

Only evicted keys may go missing. Counters and added keys are never evicted, even after a plain
write. Replicas stay equal, since an eviction is replicated like any other write. One node is cut
off for a while, and the others continue to evict.
"""

import trio

from chaos.world import Client, World
from cluster.environment import random_stream
from cluster.errors import ClusterError

NODES = 3
OPTIONS = {
    "memory_max_bytes": 65_536,
    # Make eviction markers count against the memory limit, so that watermarks replace them.
    "tombstone_max_bytes": 0,
    "value_max_bytes": 4_096,
    "virtual_nodes": 256,
}
KEYS = 200
HOT = 20
CLIENTS = 4
PAUSE_S = 0.03
PADDING = "." * 600
"""Pads values so that about a hundred records fit."""
GET_SHARE = 0.5
DELETE_SHARE = 0.1  # of the writes
INCR_SHARE = 0.3  # of the other writes
ADD_SHARE = 0.05  # of the rest
ADDED = 40
"""Only the last keys are added, so that they leave room for the others."""


async def work(world: World, client: Client) -> None:
    """Write all keys, and read some of them far more often than the others."""
    rng = random_stream(world.seed, f"memory_full/{client.name}")
    while True:
        await trio.sleep(rng.expovariate(1 / PAUSE_S))
        try:
            if rng.random() < GET_SHARE:
                await client.get(f"k{rng.randrange(HOT)}")
            elif rng.random() < DELETE_SHARE:
                await client.delete(f"k{rng.randrange(KEYS)}")
            elif rng.random() < INCR_SHARE:
                await client.incr(f"n{rng.randrange(KEYS)}")
            elif rng.random() < ADD_SHARE:
                key = f"k{rng.randrange(KEYS - ADDED, KEYS)}"
                await client.add(key, client.new_value() + PADDING)
            else:
                await client.set(f"k{rng.randrange(KEYS)}", client.new_value() + PADDING)
        except ClusterError:
            continue  # the history records the error


async def worker(world: World) -> None:
    """Connect a client and run `work` until cancelled."""
    async with world.client() as client:
        await work(world, client)


async def scenario(world: World) -> None:
    """Write twice as many keys as fit, and cut n3 off for a while."""
    async with trio.open_nursery() as nursery:
        for _ in range(CLIENTS):
            nursery.start_soon(worker, world)
        await world.sleep(8)
        cut = world.isolate("n3")
        await world.sleep(4)
        cut.stop()
        await world.sleep(8)
        nursery.cancel_scope.cancel()
    await world.settle(timeout=30)
    world.check_all()
