"""Replicas that differ become equal without any read, and an idle cluster stays silent."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.anti_entropy import schedule
from cluster.errors import InvalidValue
from tests.cluster.kit.memory_cluster import ALL, ONE, QUORUM, empty_cluster, memory_cluster

INTERVAL_S = 10.0
NAMES = ("n1", "n2", "n3")


def repaired(cluster, name, what="keys", **labels):
    return cluster[name].counter(f"hypercache_dist_repair_{what}_total", **labels)


def sum_of(cluster, what, **labels):
    """Return a counter of repair, summed over all nodes."""
    return sum(repaired(cluster, name, what, **labels) for name in cluster.names)


async def held(cluster, keys):
    return [await cluster.held(key) for key in keys]


def are_equal(replicas):
    return all(len(set(each.values())) == 1 for each in replicas)


@pytest.mark.slow
@virtual()
async def test_a_partitioned_node_catches_up_within_the_interval_without_reads():
    async with memory_cluster(3, no_hints=True) as cluster, cluster.client() as cache:
        keys = [f"key-{number}" for number in range(60)]
        await cache.set_many(dict.fromkeys(keys[:40], "old"), consistency=ALL)
        faults = cluster.network.faults.partition("n3", ["n1", "n2", "client-1"])
        await cache.set_many(dict.fromkeys(keys[20:], "new"), consistency=QUORUM)
        await cache.delete_many(keys[:10])
        await trio.sleep(20)
        for fault in faults:
            fault.stop()
        await cluster.wait_reachable("n3", *NAMES)
        await trio.sleep(INTERVAL_S)
        assert are_equal(await held(cluster, keys))
        async with cluster.only("n3") as one:
            assert await one.get(keys[25], consistency=ONE) == "new"
            assert await one.get(keys[5], consistency=ONE) is None
        # 40 writes and 10 deletes. Both peers compare once n3 is back, and may find the same key.
        assert 50 <= sum_of(cluster, "divergent_keys") <= 2 * 50


@pytest.mark.slow
@virtual()
async def test_a_clean_cluster_moves_nothing_but_the_count_of_clean_comparisons():
    async with memory_cluster(3, membership="static") as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{n}": n for n in range(100)}, consistency=ALL)
        await trio.sleep(30)
        before = cluster.frames_but_heartbeats
        clean = sum_of(cluster, "clean")
        await trio.sleep(300)
        assert sum_of(cluster, "sessions") == sum_of(cluster, "keys") == 0
        compared = sum_of(cluster, "clean") - clean
        # Three pairs compare. A gap is at least 0.75 of the interval, less a random tenth: 0.675.
        assert 300 / INTERVAL_S * 3 <= compared <= 300 / (INTERVAL_S * 0.675) * 3 + 3
        assert cluster.frames_but_heartbeats - before == 3 * compared


@pytest.mark.slow
@virtual()
async def test_owners_whose_clocks_disagree_never_repair_what_has_expired():
    async with memory_cluster(3) as cluster:
        for name, skew_ms in zip(NAMES, (-240, 0, 240), strict=True):
            cluster[name].node.environment.skew_ms = skew_ms
        async with cluster.client() as cache:
            for turn in range(60):
                keys = [f"key-{turn}-{number}" for number in range(10)]
                items, ttl_s = dict.fromkeys(keys, "value"), 1 + turn % 7
                await cache.set_many(items, ttl=ttl_s, consistency=ALL)
                await trio.sleep(1)
            await trio.sleep(300)
        assert sum_of(cluster, "divergent_keys") == sum_of(cluster, "keys") == 0
        stats = [(await cluster.ask(name, "stats"))["replicator"] for name in NAMES]
        assert [each["records"] for each in stats] == [0, 0, 0], "they were forgotten meanwhile"


@pytest.mark.slow
@virtual()
async def test_a_write_that_ended_in_doubt_is_looked_after_at_once():
    async with memory_cluster(3, sync_interval_s=3600.0) as cluster, cluster.client() as cache:
        await cache.set("key", "old", consistency=ALL)
        await trio.sleep(600)  # a few gaps of 225 s, the shortest
        cut = cluster.network.faults.partition("n3", ["n1", "n2", "client-1"])
        async with cluster.only("n1") as one:
            await cluster.note("n1", one, "set", "key", "new", None, consistency=ALL, timeout=2)
        for fault in cut:
            fault.stop()
        await trio.sleep(1)
        assert len(set((await cluster.held("key")).values())) == 2
        assert sum_of(cluster, "marked") > 0
        await trio.sleep(240)
        assert are_equal(await held(cluster, ["key"]))


@pytest.mark.nightly
@virtual()
@pytest.mark.swarm
async def test_a_comparison_can_be_asked_for_and_tells_what_it_did():
    async with memory_cluster(3, sync_interval_s=3600.0) as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{n}": n for n in range(20)}, consistency=ALL)
        await trio.sleep(3000)
        table = cluster["n1"].node.system.cell("replicator").current._behaviour._table
        for number in range(5):
            table.remove(f"key-{number}".encode())
        body = await cluster.ask("n1", "sync")
        assert [each["node"] for each in body["peers"]] == ["n2", "n3"]
        assert all(each["outcome"] in {"repaired", "settled"} for each in body["peers"])
        assert 5 <= sum(each["pulled"] for each in body["peers"]) <= 10
        assert are_equal(await held(cluster, [f"key-{n}" for n in range(20)]))
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        peers = {each["node"]: each for each in (await cluster.ask("n1", "sync"))["peers"]}
        assert {node: each["outcome"] for node, each in peers.items()} == {
            "n2": "clean",
            "n3": "unreachable",
        }


@virtual()
async def test_a_sync_that_does_not_finish_in_time_is_reported_as_under_way():
    async with memory_cluster(2, membership="static") as cluster:
        cluster.network.faults.drop("n1", "n2", 1.0)
        body = await cluster.ask("n1", "sync")
        assert [(each["node"], each["outcome"]) for each in body["peers"]] == [("n2", "under way")]


@pytest.mark.slow
@virtual()
async def test_without_it_nothing_is_compared_and_questions_are_still_answered():
    async with memory_cluster(2, no_anti_entropy=True) as cluster, cluster.client() as cache:
        await cache.set("key", 1, consistency=ALL)
        with pytest.raises(InvalidValue, match="--no-anti-entropy"):
            await cluster.ask("n1", "sync")
        await trio.sleep(60)
        names = [each.name for each in cluster["n1"].node.registry.families()]
        assert not [name for name in names if "dist_repair_" in name]
        await cluster.start("n3", seeds=("n1",))
        assert await cache.get("key") == 1


@pytest.mark.slow
@virtual()
async def test_one_node_without_it_is_compared_by_the_other():
    async with empty_cluster() as cluster:
        await cluster.start("n1", bootstrap_expect=2, no_anti_entropy=True)
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=2)
        await cluster.serving()
        await cluster.wait_reachable("n1", "n1", "n2")
        async with cluster.client() as cache:
            await cache.set("key", 1, consistency=ALL)
        table = cluster["n1"].node.system.cell("replicator").current._behaviour._table
        table.remove(b"key")
        await trio.sleep(2 * INTERVAL_S + 2)
        assert are_equal(await held(cluster, ["key"]))


async def lose_each_replica_in_turn(cluster, keys, within_s):
    """Let each node lose a record unnoticed after a rest, and expect it back in time."""
    for name in cluster.names:
        await trio.sleep(3 * INTERVAL_S + 1.3)
        table = cluster[name].node.system.cell("replicator").current._behaviour._table
        replicas = dict(zip(keys, await held(cluster, keys), strict=True))
        key = next(key for key in keys if replicas[key][name])
        table.remove(key.encode())
        await trio.sleep(within_s)
        assert await cluster.held(key) == replicas[key], name


@pytest.mark.slow
@pytest.mark.parametrize(
    "odd", [{}, {"no_anti_entropy": True}, {"sync_interval_s": 3600.0}], ids=str
)
@virtual()
async def test_a_change_after_a_rest_is_repaired_within_the_interval_at_any_node(odd, monkeypatch):
    """n5 has the `odd` options. The routine comparison with the oldest peer is turned off."""
    monkeypatch.setattr(schedule, "_oldest", lambda *_: None)
    keys, options = [f"key-{n}" for n in range(20)], {"bootstrap_expect": 5, "membership": "static"}
    async with empty_cluster() as cluster:
        await cluster.start("n1", **options)
        for name in ("n2", "n3", "n4", "n5"):
            await cluster.start(name, seeds=("n1",), **options, **(odd if name == "n5" else {}))
        await cluster.serving()
        await cluster.wait_reachable("n1", *cluster.names)
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(keys, 1), consistency=ALL)
        await lose_each_replica_in_turn(cluster, keys, INTERVAL_S)


@pytest.mark.slow
@virtual()
async def test_a_rest_does_not_delay_purging(monkeypatch):
    monkeypatch.setattr(schedule, "_oldest", lambda *_: None)
    async with memory_cluster(5, membership="static") as cluster:
        async with cluster.client() as cache:
            await cache.set_many({f"key-{n}": n for n in range(20)}, ttl=40, consistency=ALL)
        await trio.sleep(40 + 2 * INTERVAL_S + 65 + 30)
        stats = [(await cluster.ask(name, "stats"))["replicator"] for name in cluster.names]
        assert [each["records"] for each in stats] == [0] * 5


@pytest.mark.slow
@virtual()
async def test_an_actor_that_crashes_compares_again():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", 1, consistency=ALL)
        for name in NAMES:
            cluster[name].crash("anti_entropy")
        clean = sum_of(cluster, "clean")
        await trio.sleep(2 * INTERVAL_S)
        assert sum_of(cluster, "clean") >= clean + 3


@pytest.mark.slow
@virtual()
async def test_a_node_that_came_back_empty_is_filled_and_empties_nobody():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        keys = [f"key-{number}" for number in range(200)]
        await cache.set_many(dict.fromkeys(keys, "value"), consistency=ALL)
        cluster.kill("n2")
        await trio.sleep(1)
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=3)
        await cluster.wait_reachable("n1", *NAMES)
        await trio.sleep(INTERVAL_S)
        replicas = await held(cluster, keys)
        assert are_equal(replicas)
        assert None not in replicas[0].values()
