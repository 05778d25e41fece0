"""With only `--data-dir`, acknowledged writes survive, and no request waits for one bad disk."""

import errno
from contextlib import nullcontext
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError
from cluster.services.journal.memory_files import _File
from tests.chaos.planted import disk_bugs
from tests.cluster.kit.memory_cluster import memory_cluster

pytestmark = pytest.mark.slow

KEYS = [f"key-{number}" for number in range(20)]
LOSSES = "hypercache_dist_possible_data_loss_total"
FAULTS = {"slow": (0.5, 0), "hung": (1000, 0), "full": (0, errno.ENOSPC)}


async def cut_power(cluster, *returning):
    """Kill all nodes, lose everything that was not synced, and start some nodes again."""
    names = cluster.names
    with patch.object(_File, "after_crash", lambda f, _: _File(f.data[: f.synced], f.synced)):
        for name in names:
            cluster.kill(name)
    for name in returning:
        await cluster.start(name, seeds=names, data_dir="disk")
    await cluster.serving(*returning)


async def use(cache, lap):
    """Run each kind of round on keys that have just changed."""
    await cache.set("key", lap)
    assert await cache.get("key") == lap
    await cache.set_many(dict.fromkeys(KEYS, lap))
    assert await cache.get_many(KEYS) == dict.fromkeys(KEYS, lap)
    await cache.set("weak", lap, consistency="ONE")
    assert await cache.incr("count") == lap + 1
    assert await cache.get("count", consistency="LINEARIZABLE") == lap + 1
    assert await cache.add(f"lock-{lap}", "holder", ttl=600)
    assert not await cache.add(f"lock-{lap}", "rival", ttl=600)
    await cache.delete("key")


@pytest.mark.parametrize(("nodes", "direct"), [(1, False), (3, False), (3, True)])
@virtual(horizon_s=100)
async def test_everything_acknowledged_survives_a_power_cut(nodes, direct):
    async with memory_cluster(nodes, data_dir="disk", boots_max=2) as cluster:
        for name in cluster.names:
            cluster.break_disk(name, delay_s=0.02, failure=0)
        async with cluster.client(direct=direct) as cache:
            await use(cache, 0)
            await cut_power(cluster, *cluster.names)
        async with cluster.client() as cache:
            found = await cache.get_many(["key", "weak", "count", "lock-0"], consistency="ALL")
        assert found == {"weak": 0, "count": 1, "lock-0": "holder"}
        assert not any(cluster[name].counter(LOSSES) for name in cluster.names)


@pytest.mark.parametrize(
    ("fault", "nodes", "coordinator"),
    [("slow", 3, "n1"), ("full", 3, "n1"), ("hung", 4, "n1"), ("hung", 3, "n2"), ("hung", 3, None)],
)
@virtual(horizon_s=100)
async def test_one_bad_disk_delays_no_request(fault, nodes, coordinator):
    async with memory_cluster(nodes, data_dir="disk") as cluster:
        client = cluster.only(coordinator) if coordinator else cluster.client(direct=True)
        async with client as cache:
            await use(cache, 0)
            cluster.break_disk("n1", *FAULTS[fault])
            for lap in range(1, 4):
                with trio.fail_after(0.3):
                    await use(cache, lap)


@pytest.mark.parametrize("level", ["QUORUM", "LINEARIZABLE"])
@virtual(horizon_s=100)
async def test_a_read_returns_nothing_that_only_one_disk_has(level):
    async with memory_cluster(data_dir="disk") as cluster, cluster.only("n1") as cache:
        await cache.set("key", "old", consistency="ALL")
        cluster.kill("n3")
        mend = cluster.break_disk("n1", *FAULTS["hung"])
        with pytest.raises(ClusterError):
            await cache.set("key", "new", consistency=level)
        with pytest.raises(ClusterError):
            await cache.get("key", consistency=level)
        mend()
        assert await cache.get("key", consistency=level) == "new"


@pytest.mark.parametrize("holds", [True, False], ids=["rule", "planted bug"])
@pytest.mark.parametrize(
    ("slow", "direct", "bug"),
    [
        ("n1", False, disk_bugs.own_replicas_count_unsaved),
        ("n2", False, disk_bugs.owners_answer_unsaved),
        ("n2", True, disk_bugs.direct_replies_are_unsaved),
    ],
)
@virtual(horizon_s=100)
async def test_each_owner_that_acknowledges_has_synced(slow, direct, bug, holds):
    with nullcontext() if holds else bug():
        async with (
            memory_cluster(data_dir="disk") as cluster,
            cluster.client(direct=True) if direct else cluster.only("n1") as cache,
        ):
            await cache.set("key", "old", consistency="ALL")
            cluster.break_disk("n3", *FAULTS["hung"])
            cluster.break_disk(slow, delay_s=0.02, failure=0)
            await cache.set("key", "new")
            assert cluster[slow].node.ledger.unsaved.is_empty is holds


@virtual(horizon_s=100)
async def test_a_lone_node_with_a_full_disk_serves_reads_and_recovers():
    async with memory_cluster(1, data_dir="disk") as cluster, cluster.client() as cache:
        await cache.set("saved", 1)
        mend = cluster.break_disk("n1", *FAULTS["full"])
        with pytest.raises(ClusterError):
            await cache.set("key", 2)
        assert await cache.get("saved") == 1
        mend()
        await trio.sleep(3)
        await cache.set("key", 3)
        assert await cache.get("key") == 3
