"""Keys that are gone give their room back, with and without eviction."""

import pytest
import trio

from actors.testing import virtual
from cluster.errors import BatchError, StoreFull
from tests.cluster.kit.memory_cluster import ALL, memory_cluster
from tests.cluster.storage.test_memory import metric

LIMIT = 24_000
OPTIONS = {"memory_max_bytes": LIMIT, "value_max_bytes": 500, "virtual_nodes": 256}
VALUE = "." * 100
PURGED_S = 300
"""Seconds after which deleted keys are purged, registers too."""


async def set_value(cache, key):
    await cache.set(key, VALUE)


async def count(cache, key):
    await cache.incr(key)


async def load(cache, key):
    async def loader():
        return VALUE

    await cache.get_or_load(key, loader)


async def set_under_lock(cache, key):
    async with cache.lock(f"lock of {key}", ttl=10):
        await cache.set(key, VALUE)


async def fill(cache, write, turn):
    """Write more keys than fit, or until the cache refuses; return how many it holds."""
    keys = [f"key:{turn}:{number:03}" for number in range(170 if write is count else 105)]
    for key in keys:
        try:
            await write(cache, key)
        except StoreFull:
            break
        await trio.sleep(0.02)
    await trio.sleep(1)
    return len(await cache.get_many(keys))


async def ten_rounds(write, pause_s, **options):
    """Fill and clear a cache ten times; each round must hold 90 % as many keys as the first."""
    async with memory_cluster(3, **OPTIONS, **options) as cluster, cluster.client() as cache:
        held = []
        for turn in range(10):
            held.append(await fill(cache, write, turn))
            assert max(await metric(cluster, "memory_bytes")) <= LIMIT * 11 // 10
            await cache.clear("")
            await trio.sleep(pause_s)
        assert held[0] > 60
        assert min(held) >= 0.9 * held[0], held


@pytest.mark.swarm
@pytest.mark.parametrize(
    "write",
    [
        set_value,
        *(pytest.param(each, marks=pytest.mark.nightly) for each in (count, load, set_under_lock)),
    ],
)
@pytest.mark.parametrize("eviction", ["lfu", "none"])
@virtual()
async def test_ten_rounds_of_filling_and_flushing_without_a_pause(write, eviction):
    await ten_rounds(write, 0, eviction=eviction)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("write", "eviction", "pause_s"),
    [(set_value, "lfu", 0), (set_value, "none", PURGED_S), (count, "none", PURGED_S)],
)
@virtual(horizon_s=4_000)
async def test_ten_rounds_while_all_tombstones_count(write, eviction, pause_s):
    """As in a cache that is far larger than `--tombstone-bytes-max`."""
    await ten_rounds(write, pause_s, eviction=eviction, tombstone_max_bytes=0)


async def delete_absent_keys(cache, batches):
    for batch in range(batches):
        await cache.delete_many([f"absent:{batch}:{number}" for number in range(10)])
        await trio.sleep(0.1)


@pytest.mark.swarm
@virtual()
async def test_tombstones_go_before_values_while_an_owner_is_away():
    kept, deleted = ({f"{name}:{n}": VALUE for n in range(30)} for name in ("kept", "deleted"))
    async with (
        memory_cluster(3, tombstone_max_bytes=5_000, **OPTIONS) as cluster,
        cluster.only("n1") as cache,
    ):
        await cache.set_many(kept | deleted, consistency=ALL)
        kept |= {f"counter:{n}": await cache.incr(f"counter:{n}") for n in range(20)}
        cut = cluster.network.faults.partition("n3", ["n1", "n2"])
        await cache.delete_many(deleted)
        await delete_absent_keys(cache, 60)
        assert min((await metric(cluster, "markers_dropped_total"))[:2]) > 450
        for fault in cut:
            fault.stop()
        await trio.sleep(5)
        assert await cache.get_many(kept | deleted, consistency=ALL) == kept


@pytest.mark.nightly
@virtual()
async def test_without_eviction_tombstones_wait_for_an_owner_that_is_away():
    kept, deleted = ({f"{name}:{n}": VALUE for n in range(30)} for name in ("kept", "deleted"))
    options = OPTIONS | {"eviction": "none", "tombstone_max_bytes": 0}
    async with memory_cluster(3, **options) as cluster, cluster.only("n1") as cache:
        await cache.set_many(deleted, consistency=ALL)
        cut = cluster.network.faults.partition("n3", ["n1", "n2"])
        await cache.set_many(kept)
        await cache.delete_many(deleted)
        with pytest.raises(BatchError):
            await delete_absent_keys(cache, 20)
        await trio.sleep(130)
        with pytest.raises(StoreFull, match="--tombstone-bytes-max"):
            await cache.set("new", VALUE)
        for fault in cut:
            fault.stop()
        await trio.sleep(PURGED_S)  # leaves that differ in the first comparison need a second proof
        assert await metric(cluster, "tombstone_bytes") == [0, 0, 0]
        await cache.set("new", VALUE)
        assert await cache.get_many(kept | deleted, consistency=ALL) == kept
