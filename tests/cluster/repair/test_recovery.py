"""Nodes that restart empty: when their replicas vote, and what nodes report about them."""

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import PATIENCE_S, VIRTUAL_NODES_DEFAULT
from cluster.errors import Unavailable
from tests.cluster.kit.memory_cluster import ALL, QUORUM, empty_cluster, memory_cluster

LOSSES = "hypercache_dist_possible_data_loss_total"
KEYS = [f"key-{number}" for number in range(300)]


async def start_again(cluster, name, **options):
    """Start a node again, which joins the others instead of bootstrapping a ring."""
    return await cluster.start(name, seeds=("n1", "n2", "n3"), bootstrap_expect=3, **options)


async def has_all_replicas(cluster, name):
    body = await cluster.ask(name, "keys", limit=1000)
    return sorted(body["keys"]) == sorted(KEYS)


@pytest.mark.slow
@virtual()
async def test_a_founding_is_quick_and_no_loss():
    began = trio.current_time()
    async with memory_cluster(3) as cluster:
        assert trio.current_time() - began < 0.5
        failures = "hypercache_dist_transfer_failures_total"
        assert [cluster[name].counter(failures) for name in ("n1", "n2", "n3")] == [0, 0, 0]
        for name in cluster.names:
            assert cluster[name].counter(LOSSES) == 0
            assert (await cluster.ask(name, "status"))["warming"] == 0


@virtual()
async def test_a_cluster_of_one_is_ready_at_once_and_has_lost_nothing():
    async with empty_cluster() as cluster:
        await cluster.start("n1", bootstrap_expect=1)
        await cluster.serving()
        assert cluster["n1"].counter(LOSSES) == 0


@pytest.mark.slow
@virtual()
async def test_a_node_that_is_ready_again_holds_every_replica_and_counts():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        await start_again(cluster, "n3")
        await cluster.serving("n3")
        assert await has_all_replicas(cluster, "n3")
        cluster.kill("n2")
        await cluster.wait_reachable("n1", "n3")
        assert await cache.get_many(KEYS, consistency=QUORUM) == dict.fromkeys(KEYS, "value")
        assert cluster["n3"].counter(LOSSES) == 0


@pytest.mark.slow
@virtual()
async def test_a_restarted_node_is_ready_at_once_though_nobody_writes():
    size = {"virtual_nodes": 1024}  # placing the owners takes a while: peers hear of the boot first
    async with memory_cluster(3, **size) as cluster, cluster.client("n1") as cache:
        await cache.set("key", "value", consistency=ALL)
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        await start_again(cluster, "n3", **size)
        began = trio.current_time()
        await cluster.serving("n3")
        assert trio.current_time() - began < 1


@pytest.mark.slow
@virtual()
async def test_a_restarted_node_pulls_each_key_about_once_from_two_replicas():
    many = dict.fromkeys((f"key-{number}" for number in range(5000)), "value")
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(many, consistency=ALL)
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        await start_again(cluster, "n3")
        await cluster.serving("n3")
        pulled = cluster["n3"].counter("hypercache_dist_transfer_keys_total")
        assert len(many) <= pulled <= 1.3 * len(many)


@pytest.mark.slow
@virtual()
async def test_an_owner_that_missed_a_write_and_one_that_forgot_it_are_no_quorum():
    async with memory_cluster(3) as cluster:
        apart = cluster.network.faults.partition("n2", ["n1", "n3"])
        async with cluster.only("n1") as cache:
            await cache.set("key", "value", consistency=QUORUM)
            cluster.kill("n3")
            for fault in apart:
                fault.stop()
            apart = cluster.network.faults.partition("n1", ["n2", "n3"])
            await trio.sleep(6)
            await start_again(cluster, "n3")
            await cluster.wait_reachable("n3", "n2", "n3")
            async with cluster.only("n3") as other:
                with pytest.raises(Unavailable, match="recovering: n3"):
                    await other.get("key", consistency=QUORUM, timeout=2)
                body = await cluster.ask("n3", "status")
                assert body["reason"] == "recovering 256 of 256 partitions"
                assert not body["ready"]
                for fault in apart:
                    fault.stop()
                await cluster.serving("n3")
                assert await other.get("key", consistency=QUORUM) == "value"


@pytest.mark.slow
@virtual()
async def test_after_a_majority_forgot_what_is_left_counts_and_a_loss_is_told():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        cluster.kill("n2")
        cluster.kill("n3")
        await trio.sleep(1)
        await start_again(cluster, "n2")
        await trio.sleep(5)
        assert not cluster["n2"].node.serving.is_set(), "n3 may hold what it needs"
        with pytest.raises(Unavailable):
            await cache.get("key-1", consistency=QUORUM, timeout=2)
        await start_again(cluster, "n3")
        await cluster.serving()
        assert await cache.get_many(KEYS, consistency=QUORUM) == dict.fromkeys(KEYS, "value")
        lost = {name: cluster[name].counter(LOSSES) for name in cluster.names}
        assert lost["n1"] == 0
        partitions = VIRTUAL_NODES_DEFAULT
        assert lost["n2"] + lost["n3"] >= partitions, "each partition counts as a possible loss"
        told = [line for line in cluster.log if "possible loss of data" in line]
        assert len(told) == sum(count > 0 for count in lost.values()), "one line for all partitions"


@pytest.mark.slow
@virtual()
async def test_a_write_waits_for_a_node_that_is_recovering_and_counts_it_once_it_is_warm():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        await start_again(cluster, "n3")
        with trio.fail_after(PATIENCE_S):
            while True:
                try:
                    await cache.set("key", "value", consistency=ALL)
                except Unavailable:
                    await trio.sleep(0.01)
                else:
                    break
        assert len(set((await cluster.held("key")).values())) == 1


@pytest.mark.slow
@virtual()
async def test_a_rebalancer_that_crashes_starts_over_and_finishes():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        life = await start_again(cluster, "n3")
        await trio.sleep(0.01)
        life.crash("rebalancer")
        await cluster.serving("n3")
        assert await has_all_replicas(cluster, "n3")


@pytest.mark.slow
@virtual()
async def test_members_are_shown_with_what_they_recover():
    async with memory_cluster(3) as cluster:
        cluster.kill("n2")
        await cluster.wait_reachable("n1", "n3")
        isolated = cluster.network.faults.partition("n3", ["n2"])
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=3)
        await cluster.wait_reachable("n1", "n2", "n3")
        await trio.sleep(1)
        body = await cluster.ask("n1", "members")
        shown = {each["id"]: each["warming"] for each in body["members"]}
        assert shown == {"n1": 0, "n2": 256, "n3": 0}
        for fault in isolated:
            fault.stop()
        await cluster.serving("n2")
        await trio.sleep(1)
        body = await cluster.ask("n1", "members")
        assert {each["warming"] for each in body["members"]} == {0}


@pytest.mark.slow
@virtual()
async def test_a_new_node_judges_its_partitions_in_short_steps():
    """All at once would block the event loop for so long that the log warns of it."""
    async with memory_cluster(1, virtual_nodes=1024) as cluster:
        trace = cluster["n1"].node.system.trace
        assert len(trace.where(kind="handle", type="PartitionsPulled")) == 8
