"""`--growth` on real nodes, and the Redis Cluster with which they are compared."""

import shutil
import sys

import pytest

from cluster.bench.growth.curves import CPU, FRAMES, IDLE, LOADS, OURS
from cluster.bench.growth.picture import draw
from cluster.bench.growth.real import GrowthPlan, run_growth
from cluster.bench.growth.redis_client import SLOTS, connect_redis, slots_of
from cluster.bench.growth.redis_cluster import launch_redis_cluster
from cluster.bench.load.generator import LoadError
from cluster.bench.load.workload import Data, fill
from cluster.launch import LaunchError, launch_cluster
from tests.process.kit.raw import UNHURRIED

REDIS_SERVER = shutil.which("redis-server")


@pytest.mark.parametrize("servers", [3, 7, 24])
def test_each_slot_has_the_server_to_which_the_client_sends_its_keys(servers):
    owners = [server for server in range(servers) for _ in slots_of(server, servers)]
    assert owners == [slot * servers // SLOTS for slot in range(SLOTS)]


@pytest.mark.nightly
@pytest.mark.process
async def test_every_load_is_measured_at_every_size():
    steps = []
    plan = GrowthPlan(sizes=(3, 4), seconds=0.15, idle_s=1.0, node_options=UNHURRIED)
    findings = await run_growth(plan, steps.append)
    assert len(steps) == plan.steps
    curves = {(each.table, each.name): each.values for each in findings.curves}
    for load in LOADS:
        assert [*curves[CPU, load.name]] == [*curves[FRAMES, load.name]] == [3, 4]
        assert min(curves[CPU, load.name].values()) > 0
    assert [*curves[IDLE, OURS]] == [3, 4]
    assert "MGET of 100" in draw(findings.curves)


@pytest.mark.process
async def test_an_error_or_a_missing_key_ends_the_redis_load():
    async with (
        launch_cluster(1, options=("--resp", "127.0.0.1:0")) as cluster,
        connect_redis([cluster.nodes[0].resp]) as client,
    ):
        await client.set(b"there", b"1")
        await client.get(b"there")
        with pytest.raises(LoadError, match="did not find"):
            await client.get_many([b"there", b"missing"])
        with pytest.raises(LoadError, match="unknown command"):
            await client.ask({0: [("NOTHING",)]})


@pytest.mark.process
async def test_a_program_that_is_no_redis_server_is_reported():
    with pytest.raises(LaunchError, match="did not start"):
        async with launch_redis_cluster(sys.executable, 3):
            pass


@pytest.mark.process
@pytest.mark.skipif(REDIS_SERVER is None, reason="needs the program redis-server")
async def test_redis_cluster_takes_every_key_at_the_server_to_which_it_is_sent():
    data = Data.make(300, 10, 10, seed=1)
    async with launch_redis_cluster(REDIS_SERVER, 3) as (client, pids):
        await fill(client, data)
        await client.get_many(data.keys)
        counts = await client.ask({server: [("DBSIZE",)] for server in range(len(pids))})
    assert sum(counts) == 300
    assert min(counts) > 50
