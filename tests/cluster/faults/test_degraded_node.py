"""A node that loses half of its frames tells its clients, which then let the others coordinate."""

from contextlib import suppress

import pytest
import trio

from actors.testing import virtual
from chaos._selftest.failure_matrix.cells import cell_of
from chaos._selftest.failure_matrix.play import run_cell
from chaos.runner.scenario import Scenario, run_simulated
from cluster.core.failure_detector.degradation import DEGRADED_S, OUT_OF_TOUCH_S
from cluster.errors import ClusterError
from tests.cluster.kit.memory_cluster import memory_cluster

NOTICED_S = 15.0


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.nightly)])
@virtual()
async def test_the_calls_of_old_and_new_clients_succeed(nodes):
    async with (
        memory_cluster(nodes, no_anti_entropy=True) as cluster,
        cluster.client(host="client") as old,
    ):
        await trio.sleep(nodes)  # until each node has probed all others
        others = [*cluster.names[1:], "client", *(f"new-{number}" for number in range(15))]
        cluster.network.faults.drop("n1", others, 0.5)
        cluster.network.faults.drop(others, "n1", 0.5)
        await trio.sleep(NOTICED_S)
        for done in range(15):
            async with cluster.client(host=f"new-{done}") as new:
                for key in "abcdef":
                    assert await new.incr(key) == 2 * done + 1
                    assert await old.incr(key) == 2 * done + 2
            await trio.sleep(1)

        cluster.network.faults.clear()
        await trio.sleep(DEGRADED_S + 2)
        assert cluster.logged("peers answer this node in time again")


@pytest.mark.nightly
@pytest.mark.parametrize("event", ["full_stop", "early_full_stop"])
def test_new_clients_avoid_a_node_that_restarts_while_it_loses_frames(event):
    assert not run_cell(cell_of("loss_50", event, seed=20270102)).violations


@pytest.mark.nightly
def test_a_lossy_node_does_not_displace_the_leader_of_an_ordered_database():
    assert not run_cell(cell_of("loss_50", "end", seed=20270103)).violations


@pytest.mark.nightly
def test_a_key_without_a_healthy_majority_does_not_send_other_keys_to_the_lossy_node():
    assert not run_cell(cell_of("loss_50", "full_stop_and_death", seed=31001)).violations


async def restart_all_and_use_new_clients(world):
    async def count(name):
        async with world.client(timeout_s=5, patience_s=0.0) as client:
            for key in "abc":
                assert await client.cache.incr(f"{name}-{key}") == 1

    await world.sleep(3)
    world.drop("n3", "*", 0.5, both=True)
    for node in world.nodes:
        await world.stop_node(node)
    for node in world.nodes:
        await world.restart(node)
    await world.sleep(NOTICED_S)
    async with trio.open_nursery() as nursery:
        for number in range(40):
            nursery.start_soon(count, number)
            await world.sleep(1)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(12))
def test_no_write_fails_after_a_full_stop_while_one_node_loses_frames(seed):
    play, options = restart_all_and_use_new_clients, {"data_dir": "disk"}
    run = run_simulated(Scenario("loss", play, nodes=3, options=options), seed=seed, flows=False)
    assert (run.error, run.violations) == ("", ())


async def restart_together_and_write(world):
    await world.sleep(3)
    keys = [f"k{number}" for number in range(60)]
    async with world.client() as client:
        await client.cache.set_many(dict.fromkeys(keys, 0))
        world.drop("n1", ("n2", "n3"), 0.5, both=True)
        with suppress(ClusterError):  # calls may fail just after a fault begins
            await client.cache.set_many(dict.fromkeys(keys, 1))
    for step in (world.stop_node, world.restart):
        async with trio.open_nursery() as nursery:
            for node in world.nodes:
                nursery.start_soon(step, node)
    await world.sleep(NOTICED_S)
    async with world.client(timeout_s=5, patience_s=0.0) as client, trio.open_nursery() as nursery:
        for key in keys:
            nursery.start_soon(client.cache.set, key, 2)
            await world.sleep(0.05)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", [1, 4, 10, 36, 75, 1029])
@pytest.mark.parametrize("partitions", [256, 1024])
def test_no_write_fails_if_all_nodes_restart_together_while_one_loses_frames(partitions, seed):
    options = {"data_dir": "disk", "virtual_nodes": partitions}
    scenario = Scenario("loss", restart_together_and_write, nodes=3, options=options)
    run = run_simulated(scenario, seed=seed, flows=False)
    assert (run.error, run.violations) == ("", ())


@pytest.mark.slow
@virtual()
async def test_an_isolated_node_is_degraded_until_shortly_after_peers_answer():
    async with memory_cluster(3, no_anti_entropy=True) as cluster:
        await trio.sleep(3)
        cluster.network.faults.partition("n1", ["n2", "n3"])
        await trio.sleep(DEGRADED_S + NOTICED_S)
        degraded = [x for x in cluster.names if cluster.logged(f"{x} info most peers answer")]
        assert degraded == ["n1"]
        assert not cluster.logged("peers answer this node in time again")
        cluster.network.faults.clear()
        await trio.sleep(OUT_OF_TOUCH_S + 5)
        assert cluster.logged("n1 info peers answer this node in time again")


@pytest.mark.slow
@pytest.mark.parametrize("other_peer_runs", [True, False])
@virtual()
async def test_one_late_peer_degrades_a_node_only_if_it_reaches_another(other_peer_runs):
    async with memory_cluster(3, no_anti_entropy=True) as cluster:
        await trio.sleep(3)
        cluster.kill("n3")
        await trio.sleep(NOTICED_S)
        if other_peer_runs:
            cluster.network.faults.partition("n1", "n3")
            await cluster.start("n3")
        cluster.network.faults.delay("n1", "n2", 0.2, 0.2)
        await trio.sleep(NOTICED_S)
        assert bool(cluster.logged("n1 info most peers answer")) == other_peer_runs


@pytest.mark.slow
@virtual()
async def test_a_node_that_most_peers_reach_only_through_another_is_degraded():
    async with memory_cluster(4, no_anti_entropy=True) as cluster:
        await trio.sleep(4)
        cluster.network.faults.partition("n1", ["n3", "n4"])
        await trio.sleep(NOTICED_S)
        degraded = [x for x in cluster.names if cluster.logged(f"{x} info most peers answer")]
        assert degraded == ["n1"]


@pytest.mark.slow
@virtual()
async def test_one_bad_link_makes_no_node_degraded():
    async with memory_cluster(3, no_anti_entropy=True) as cluster:
        cluster.network.faults.drop("n1", "n2", 0.5)
        await trio.sleep(NOTICED_S)
        assert not cluster.logged("most peers answer this node late")


@pytest.mark.slow
@virtual()
async def test_unreachable_peers_do_not_hide_that_a_node_is_degraded():
    async with memory_cluster(5, no_anti_entropy=True) as cluster:
        await trio.sleep(5)
        cluster.network.faults.partition("n1", ["n4", "n5"])
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.2, 0.2)
        await trio.sleep(NOTICED_S)
        assert cluster.logged("n1 info most peers answer this node late")
