"""Two nodes with one id: the one with data stays, and the successor of a dead one may join."""

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import PATIENCE_S, PORT
from tests.cluster.kit.memory_cluster import ALL, empty_cluster, memory_cluster


async def start_namesake(cluster, name, **options):
    """Start a second node of this id, at the host `elsewhere`; the cluster keeps the first one."""
    first = cluster[name]
    second = await cluster.start(name, host="elsewhere", **options)
    cluster.lives[name] = first
    return second


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(
    "options",
    [
        {"seeds": ("n2", "n3")},
        {"seeds": ("n1",), "bootstrap_expect": 3},
        {"seeds": ("n2",), "advertise": f"n1:{PORT}"},
    ],
    ids=["peers", "the_other", "copied_options"],
)
async def test_a_node_with_the_id_of_one_that_runs_ends_and_the_data_stays(options):
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", "value", consistency=ALL)
        second = await start_namesake(cluster, "n1", **options)
        with trio.fail_after(PATIENCE_S):
            await second.ended.wait()
        told = f"node id n1 is taken by the node at n1:{PORT}"
        assert told in str(second.failure)
        assert second.node.outdated_by == 0, "a later boot would not help"
        assert not second.node.serving.is_set()
        assert sum("refused n1 at" in line and told in line for line in cluster.log) >= 1
        for name in cluster.names:
            await cluster.wait_reachable(name, *cluster.names)
        assert await cache.get("key", consistency=ALL) == "value"
        await cache.set("key", "new", consistency=ALL)


@pytest.mark.slow
@virtual()
async def test_a_duplicate_of_a_distant_node_is_refused():
    async with memory_cluster(3, probe_timeout_s=2.0, probe_interval_s=4.0) as cluster:
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.7, 0.7)
        second = await start_namesake(cluster, "n1", seeds=("n2", "n3"))
        with trio.fail_after(PATIENCE_S):
            await second.ended.wait()
        assert f"n1:{PORT}" in str(second.failure)
        assert not second.node.serving.is_set()
        assert not cluster["n1"].ended.is_set()


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("order", ["n1 elsewhere n2 n3 n4", "elsewhere n4 n3 n2 n1"])
async def test_of_two_founders_with_one_id_one_ends_and_the_others_found(order):
    async with empty_cluster() as cluster:
        hosts = {"n1": "n1", "elsewhere": "n1", "n2": "n2", "n3": "n3", "n4": "n4"}
        lives = {}
        for host in hosts:
            cluster.network.transport(host)
            cluster.network.kill(host)  # it is there, and nothing listens yet
        for host in order.split():
            await trio.sleep(0.01)  # the randomness of both is the same, so their boots must not be
            seeds = tuple(each for each in hosts if each != host)
            lives[host] = await cluster.start(
                hosts[host], host=host, seeds=seeds, bootstrap_expect=4
            )
        doubles = [lives["n1"], lives["elsewhere"]]
        with trio.fail_after(PATIENCE_S):
            while not any(life.ended.is_set() for life in doubles):  # noqa: ASYNC110 - virtual time
                await trio.sleep(0.1)
            [stays] = [life for life in doubles if not life.ended.is_set()]
            cluster.lives["n1"] = stays
            await cluster.serving()
            for name in cluster.names:
                await cluster.wait_reachable(name, *cluster.names)


@pytest.mark.slow
@virtual()
async def test_a_node_whose_machine_vanished_comes_back_elsewhere_while_its_connections_look_open():
    async with memory_cluster(3) as cluster, cluster.client("n1", "n2") as cache:
        await cache.set("key", "value", consistency=ALL)
        cluster.network.faults.partition("n3", ["n1", "n2"])
        began = trio.current_time()
        await cluster.start("n3", host="elsewhere", seeds=("n1",), bootstrap_expect=3)
        await cluster.serving("n3")
        assert trio.current_time() - began < 5
        for name in cluster.names:
            await cluster.wait_reachable(name, *cluster.names)
        assert await cache.get("key", consistency=ALL) == "value"


@pytest.mark.slow
@virtual()
async def test_the_successor_of_a_stopping_node_waits_for_it_and_then_joins():
    async with memory_cluster(3) as cluster:
        first = cluster["n1"]
        cluster["n2"].node.system.suspend("replicator")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(first.node.stop)
            await trio.sleep(0.01)
            second = await start_namesake(cluster, "n1", seeds=("n2", "n3"))
            await trio.sleep(0.5)
            cluster["n2"].node.system.resume("replicator")
        await first.ended.wait()
        cluster.network.kill("n1")
        cluster.lives["n1"] = second
        await cluster.serving("n1")
        for name in cluster.names:
            await cluster.wait_reachable(name, *cluster.names)
