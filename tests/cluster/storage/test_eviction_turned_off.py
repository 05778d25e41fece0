"""Nodes that no longer evict go on honouring the watermarks on their disks."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.journal import upkeep
from tests.cluster.kit.memory_cluster import ALL, ONE, memory_cluster
from tests.cluster.storage.test_deletes_give_room import (
    OPTIONS,
    PURGED_S,
    VALUE,
    delete_absent_keys,
)
from tests.cluster.storage.test_memory import metric

WITH_DISK = OPTIONS | {"data_dir": "disk"}
EVICTING = WITH_DISK | {"tombstone_max_bytes": 0}
NODES = ("n1", "n2", "n3")
KEPT = {f"kept:{number}": VALUE for number in range(30)}
DELETED = {f"deleted:{number}": VALUE for number in range(30)}


async def delete_without_n3(cluster):
    async with cluster.only("n1") as cache:
        await cache.set_many(KEPT | DELETED, consistency=ALL)
        await trio.sleep(2)
        cluster.kill("n3")
        await trio.sleep(3)
        await cache.delete_many(DELETED)
        await delete_absent_keys(cache, 40)
        await save_partitions_again(cache)


async def save_partitions_again(cache):
    """Until then, a journal has a marker for each key that a watermark stands for."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(upkeep, "SMALL_BYTES", 0)
        await cache.set_many(KEPT)
        await trio.sleep(3)


async def turn_eviction_off(cluster, options):
    """Restart n1 and n2 twice. They stop cleanly: after a crash of both, n3 drops its replicas."""
    for name in ("n1", "n2", "n1", "n2"):
        await cluster.stop(name)
        await cluster.start(name, seeds=NODES, **options)
        await trio.sleep(8)
        async with cluster.only(name) as cache:
            await save_partitions_again(cache)


async def let_n3_return(cluster, options):
    """Start n3, and check that none of the deleted keys comes back with it."""
    await cluster.start("n3", seeds=NODES, **options)
    await trio.sleep(20)
    async with cluster.only("n3") as cache:
        assert await cache.get_many(KEPT | DELETED, consistency=ONE) == KEPT
        assert await cache.get_many(KEPT | DELETED, consistency=ALL) == KEPT


def has_watermarks(cluster, name):
    table = cluster[name].node.ledger.table
    return any(map(table.watermarks_of, range(table.partitions)))


@pytest.mark.parametrize(
    "changed",
    [
        pytest.param({"eviction": "none"}, marks=pytest.mark.swarm, id="none"),
        pytest.param({"memory_max_bytes": 0}, marks=pytest.mark.nightly, id="no limit"),
    ],
)
@virtual()
async def test_deleted_keys_stay_deleted(changed):
    async with memory_cluster(3, **EVICTING) as cluster:
        await delete_without_n3(cluster)
        await turn_eviction_off(cluster, WITH_DISK | changed)
        await let_n3_return(cluster, WITH_DISK | changed)


@pytest.mark.nightly
@virtual(horizon_s=2_000)
async def test_watermarks_are_purged_once_all_owners_are_back():
    options = WITH_DISK | {"eviction": "none"}
    async with memory_cluster(3, **EVICTING) as cluster:
        await delete_without_n3(cluster)
        await turn_eviction_off(cluster, options)
        await trio.sleep(PURGED_S)
        assert has_watermarks(cluster, "n1")
        await let_n3_return(cluster, options)
        await trio.sleep(PURGED_S)
        assert not any(has_watermarks(cluster, name) for name in NODES)
        async with cluster.client() as cache:
            assert await cache.get_many(KEPT | DELETED, consistency=ALL) == KEPT
        assert await metric(cluster, "tombstone_bytes") == [0, 0, 0]
