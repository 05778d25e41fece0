"""Repair while the ring changes: no owner stays behind, and no old value returns."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit import ring_changes
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.repair.test_hints import let_back, missed_by
from tests.cluster.ring.test_moving_replicas import synced

KEYS = [f"key-{number}" for number in range(40)]


async def change(cluster, *members, **options):
    """Change the ring to these members, who take over as soon as they have all replicas."""
    await ring_changes.begin(cluster, *members, **options)
    await ring_changes.spread(cluster)
    await synced(cluster)
    await ring_changes.finish(cluster)
    await ring_changes.spread(cluster)


async def are_equal(cluster):
    """Whether all current and target owners hold the same records. Other nodes must hold none."""
    view = await ring_changes.ring_of(cluster, "n1")
    differs = 0
    for key in KEYS:
        owners = view.rows[view.partition_of(key.encode())]
        held = await cluster.held(key)
        assert {name for name, value in held.items() if value is not None} <= set(owners)
        differs += len({held[name] for name in owners}) > 1
    return not differs


@pytest.mark.slow
@virtual()
async def test_writes_missed_before_a_ring_change_reach_the_owner_afterwards():
    async with memory_cluster(3) as cluster, cluster.client("n1", "n2") as cache:
        await ring_changes.add_guest(cluster, "n4")
        faults = await missed_by(cluster, cache, "n3", KEYS, "new")
        assert sum([(await cluster.ask(each, "hints"))["total"] for each in ("n1", "n2")]) >= 40
        await ring_changes.begin(cluster, "n1", "n2", "n3", "n4")
        await let_back(cluster, faults)
        await ring_changes.spread(cluster)
        await synced(cluster)
        await ring_changes.finish(cluster)
        await ring_changes.spread(cluster)
        assert await are_equal(cluster)


@pytest.mark.swarm
@virtual()
async def test_a_joining_owner_is_repaired_while_the_ring_is_changing():
    options = {"no_hints": True, "sync_interval_s": 1.0}
    async with memory_cluster(3, **options) as cluster, cluster.client("n1", "n2") as cache:
        await ring_changes.add_guest(cluster, "n4", **options)
        await ring_changes.begin(cluster, "n1", "n2", "n3", "n4")
        await ring_changes.spread(cluster)
        await synced(cluster)
        faults = await missed_by(cluster, cache, "n4", KEYS, "new")
        assert not await are_equal(cluster)
        for each in faults:
            each.stop()
        with trio.fail_after(60.0):
            while not await are_equal(cluster):  # noqa: ASYNC110 - virtual
                await trio.sleep(0.1)
        assert (await ring_changes.ring_of(cluster, "n4")).is_changing


@pytest.mark.slow
@virtual()
async def test_a_client_goes_on_when_the_node_that_it_knew_has_left():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await ring_changes.add_guest(cluster, "n4")
        await cache.set("key", "value")
        await change(cluster, "n2", "n3", "n4")
        assert await cache.get("key") == "value"
        await cluster.stop("n1")
        for number in range(50):
            await cache.set(f"key-{number}", number)
            assert await cache.get(f"key-{number}") == number
        assert cache.statistics().ring_epoch == 3
        assert {link.node_id for link in cache.statistics().links if link.state == "up"} == {
            "n2", "n3", "n4",
        }  # fmt: skip
