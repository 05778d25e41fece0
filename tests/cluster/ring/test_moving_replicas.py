"""Replicas that move because the ring changes: which nodes get them, and which drop them."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.transfer import PAGE_BYTES_MAX, WarmBits
from cluster.core.types import hash_of
from cluster.services.messages.replicator import PeerBatch
from cluster.wire.client_messages import FrameHeader
from tests.cluster.kit import ring_changes
from tests.cluster.kit.memory_cluster import ALL, memory_cluster

KEYS = [f"key-{number}" for number in range(600)]
PATIENCE_S = 30.0
PULLED = "hypercache_dist_transfer_keys_total"
UNSYNCED = "hypercache_dist_partitions_unsynced"
WARMING = "hypercache_dist_partitions_warming"


async def synced(cluster, *names):
    """Wait until these nodes, or all, have complete replicas for the current and target ring."""
    with trio.fail_after(PATIENCE_S):
        while any(  # noqa: ASYNC110 - virtual
            cluster[name].counter(UNSYNCED) or cluster[name].counter(WARMING)
            for name in names or cluster.names
        ):
            await trio.sleep(0.01)


async def holders(cluster):
    """Return the nodes that hold a replica, for each key."""
    found = {key: [] for key in KEYS}
    for name in cluster.names:
        body = await cluster.ask(name, "keys", limit=1000)
        for key in body["keys"]:
            found[key].append(name)
    return found


def owners(view, key):
    return sorted(view.table.rows[hash_of(key.encode()) >> view.shift])


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("leaver", ["", "n2"])
async def test_new_owners_get_their_replicas_and_old_ones_let_go_of_theirs(leaver):
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        await ring_changes.add_guest(cluster, "n4")
        members = [each for each in cluster.names if each != leaver]
        await ring_changes.begin(cluster, *members)
        await ring_changes.spread(cluster)
        await synced(cluster)
        view = await ring_changes.finish(cluster)
        await ring_changes.spread(cluster)
        assert await holders(cluster) == {key: owners(view, key) for key in KEYS}


@pytest.mark.slow
@virtual()
async def test_a_cancelled_change_leaves_no_replicas_behind():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        await ring_changes.add_guest(cluster, "n4")
        await ring_changes.begin(cluster, "n1", "n2", "n3", "n4")
        await ring_changes.spread(cluster)
        await synced(cluster)
        assert cluster["n4"].counter("hypercache_dist_records") > 0
        await ring_changes.cancel(cluster)
        await ring_changes.spread(cluster)
        assert await holders(cluster) == {key: ["n1", "n2", "n3"] for key in KEYS}
        await trio.sleep(0.1)
        assert cluster["n4"].counter("hypercache_dist_memory_bytes") == 0


@pytest.mark.slow
@virtual()
async def test_replicas_come_no_faster_than_they_may_and_clients_are_answered_meanwhile():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "v" * 1000), consistency=ALL)
        await ring_changes.add_guest(cluster, "n4", rebalance_rate=100_000)
        began = trio.current_time()
        await ring_changes.begin(cluster, "n1", "n2", "n3", "n4")
        await ring_changes.spread(cluster)
        assert await cache.get_many(KEYS) == dict.fromkeys(KEYS, "v" * 1000)
        await synced(cluster)
        pulled = cluster["n4"].counter("hypercache_dist_transfer_bytes_total")
        assert pulled > 400_000
        assert trio.current_time() - began >= (pulled - PAGE_BYTES_MAX * 3) / 100_000
        assert cluster["n4"].counter("hypercache_dist_transfer_throttled_total") > 0


@pytest.mark.slow
@virtual()
async def test_with_no_rebalance_a_change_waits_and_nobody_else_does():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        await ring_changes.add_guest(cluster, "n4", no_rebalance=True)
        await ring_changes.begin(cluster, "n1", "n2", "n3", "n4")
        await ring_changes.spread(cluster)
        await synced(cluster, "n1", "n2", "n3")
        assert cluster["n4"].counter(UNSYNCED) > 150
        assert cluster["n4"].counter("hypercache_dist_transfer_keys_total") == 0
        assert cluster.logged("n4", "--no-rebalance is set")
        await cache.set_many(dict.fromkeys(KEYS, "newer"))
        assert await cache.get_many(KEYS) == dict.fromkeys(KEYS, "newer")


@pytest.mark.slow
@virtual()
async def test_an_old_report_of_what_is_missing_does_not_replace_a_newer_one():
    async with memory_cluster(3) as cluster:
        await ring_changes.add_guest(cluster, "n4", no_rebalance=True)
        view = await ring_changes.begin(cluster, "n1", "n2", "n3", "n4")
        await ring_changes.spread(cluster)
        boot, peer = cluster["n4"].node.boot, cluster["n1"].node.system.ref("replicator")
        header = FrameHeader(0, view.epoch, view.digest)
        # `unsynced` has a bit for each partition: one in the newer report, three in the older.
        for version, unsynced in ((1001, b"\1"), (1000, b"\7")):  # overtaken on its way
            report = WarmBits(version, b"", [], unsynced, view.epoch)
            peer.tell(PeerBatch("n4", boot, header, [report], 100))
        await trio.sleep(0.01)
        change = (await cluster.ask("n1", "ring"))["change"]
        assert {each["id"]: each["to_go"] for each in change["nodes"]}["n4"] == 1


@pytest.mark.swarm
@virtual()
@pytest.mark.parametrize("joins", [True, False])
async def test_hardly_more_moves_than_has_to(joins):
    many = [f"key-{number}" for number in range(20_000)]
    async with memory_cluster(4) as cluster, cluster.client("n1") as cache:
        for at in range(0, len(many), 500):
            await cache.set_many(dict.fromkeys(many[at : at + 500], "value"), consistency=ALL)
        if joins:
            await ring_changes.add_guest(cluster, "n5")
        before = {name: cluster[name].counter(PULLED) for name in cluster.names}
        view = await ring_changes.begin(cluster, *cluster.names[: 5 if joins else 3])
        await ring_changes.spread(cluster)
        await synced(cluster)
        new_replicas = sum(
            len({*view.target_table.rows[at]} - {*view.table.rows[at]})
            for at in (hash_of(key.encode()) >> view.shift for key in many)
        )
        pulled = sum(cluster[name].counter(PULLED) - before[name] for name in cluster.names)
        assert new_replicas <= pulled <= 1.1 * new_replicas


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(("rate", "is_paced"), [(20, False), (500, True)])
async def test_pulls_pause_only_under_heavy_client_load(rate, is_paced):
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "v" * 20_000), consistency=ALL)
        await ring_changes.add_guest(cluster, "n4", rebalance_sources=1)
        cluster.network.faults.delay("n4", cluster.names, 0.04, 0.04)
        await trio.sleep(2)
        await ring_changes.begin(cluster, "n1", "n2", "n3", "n4")
        await ring_changes.spread(cluster)
        await trio.sleep(0.4)
        async with trio.open_nursery() as nursery:
            for _ in range(rate):
                nursery.start_soon(cache.set, "small", 1)
                await trio.sleep(1 / rate)
        assert cluster["n4"].counter(UNSYNCED) > 0
        assert (cluster["n4"].counter("hypercache_dist_transfer_throttled_total") > 0) == is_paced
