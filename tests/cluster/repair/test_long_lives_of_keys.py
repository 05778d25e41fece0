"""Operations of all levels on keys that are deleted, expire and are purged, for 20 minutes.

Nodes are cut off and come back empty meanwhile. Each answer must follow from the operations before.
"""

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from cluster.errors import ClusterError
from tests.cluster.kit.memory_cluster import QUORUM, generator, memory_cluster

LINEARIZABLE = Consistency.LINEARIZABLE
KEYS = [f"key-{number}" for number in range(24)]
ERA_S = 150
"""For so many seconds a quarter of the keys is used, and the others rest until they are purged."""


class Keys:
    """The expected state of some keys, which no other client changes."""

    def __init__(self, cache, rng):
        self.cache, self.rng = cache, rng
        self.left = {}
        """The value and expiry of each key."""

    async def step(self, key, value):
        """Change a key; if the outcome is unknown, delete the key."""
        held, end = self.left.get(key, (None, 0.0))
        now = trio.current_time()
        if abs(end - now) < 2.0:
            return  # too near its expiry to know whether it still exists
        try:
            await self.operate(key, value, held if end > now else None)
        except ClusterError:
            await self.delete(key)

    async def operate(self, key, value, held):
        """Do a random set, add, get or delete; `held` is the value expected now, None if absent."""
        kind = self.rng.choice(("set", "add", "get", "delete", "get"))
        level = self.rng.choice((QUORUM, LINEARIZABLE))
        if kind == "get":
            assert await self.cache.get(key, consistency=level) == held
        elif kind == "delete":
            await self.cache.delete(key, consistency=level)
            self.left.pop(key, None)
        else:
            ttl = self.rng.choice((5, 20, 10_000))
            if kind == "set":
                await self.cache.set(key, value, ttl=ttl, consistency=level)
            else:
                is_added = await self.cache.add(key, value, ttl=ttl) is not None
                assert is_added == (held is None)
                if not is_added:
                    return
            self.left[key] = (value, trio.current_time() + ttl)

    async def delete(self, key):
        for _ in range(100):
            try:
                await self.cache.delete(key, consistency=LINEARIZABLE)
            except ClusterError:
                await trio.sleep(1)
            else:
                self.left.pop(key, None)
                return
        pytest.fail(f"{key} cannot be deleted")


async def disturb(cluster, rng):
    """Cut a node off for a while, or restart one with empty memory."""
    if rng.random() < 0.5:
        faults = cluster.network.faults.partition("n3", ["n1", "n2"])
        await trio.sleep(rng.choice((3, 20)))
        for fault in faults:
            fault.stop()
    else:
        name = rng.choice(("n2", "n3"))
        cluster.kill(name)
        await trio.sleep(rng.choice((1, 10)))
        await cluster.start(name, seeds=("n1",))


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("seed", [1, 2])
@virtual()
async def test_operations_are_answered_as_those_before_them_say(seed):
    rng, given_up = generator(seed), 0
    async with memory_cluster(3, seed=seed) as cluster, cluster.client() as cache:
        keys = Keys(cache, rng)
        async with trio.open_nursery() as nursery:
            for number in range(1, 1000):
                await trio.sleep(rng.choice((0.3, 1, 2)))
                era = int(trio.current_time() // ERA_S)
                await keys.step(rng.choice(KEYS[era % 4 :: 4]), number)
                if number % 100 == 0:
                    nursery.start_soon(disturb, cluster, rng)
                if number % 100 == 99:
                    stats = (await cluster.ask("n1", "stats"))["replicator"]
                    given_up += stats["registers_given_up"]
    assert given_up > 0
