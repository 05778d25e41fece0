"""Five real nodes are restored from disk snapshots that were taken minutes apart."""

import itertools
import shutil
import sys

import pytest
import trio

from cluster.client import connect
from cluster.launch import NodeProcess, launch_cluster
from tests.process.cluster.test_rolling_upgrade import at_all_nodes, redis_at
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

APART_S = 50
ACCOUNTS = {f"account:{number}": number for number in range(500)}
JOBS = [b"job %d" % number for number in range(2000)]
SETTINGS = {f"setting:{number}": b"%0100d" % number for number in range(3000)}
IDLE, BUSY = 16, 17
"""Two ordered databases. Only the second one is written between the snapshots."""


async def churn(cache, node):
    with redis_at(node, BUSY) as busy:
        for turn in itertools.count():
            await cache.set_many({f"page:{turn}:{number}": 1 for number in range(10)}, ttl=1)
            await cache.set(f"session:{turn}", 1)
            await cache.delete(f"session:{turn - 5}")
            with busy.pipeline() as batch:
                for number in range(10):
                    batch.set(f"result:{turn}:{number}", "x" * 200, ex=5)
                batch.set(f"session:{turn}", 1).delete(f"session:{turn - 5}").execute()
            await trio.sleep(0.5)


def assert_intact_and_usable(node, database):
    with redis_at(node, database) as client:
        assert client.lrange("jobs", 0, -1) == JOBS
        assert client.mget(*SETTINGS) == [*SETTINGS.values()]
        assert client.rpush("jobs", *JOBS) == 2 * len(JOBS)
        assert client.lpop("jobs") == JOBS[0]


async def test_keys_that_predate_all_snapshots_are_restored(tmp_path):
    config = tmp_path / "node.toml"
    config.write_text("")
    options = (
        *UNHURRIED, "--resp", "127.0.0.1:0", "--memory-max", "64MiB",
        "--data-dir", str(tmp_path / "{node}"), "--config", str(config),
    )  # fmt: skip
    async with launch_cluster(5, options=options, log_dir=tmp_path / "logs") as cluster:
        first = cluster.nodes[0]
        for database in (IDLE, BUSY):
            with redis_at(first, database) as client:
                client.rpush("jobs", *JOBS)
                client.mset(SETTINGS)
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            await cache.set_many(ACCOUNTS, consistency="ALL")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(churn, cache, first)
                for node in cluster.nodes:
                    await trio.sleep(APART_S)
                    node.pause()
                    shutil.copytree(tmp_path / node.id, tmp_path / "snapshots" / node.id)
                    node.resume()
                nursery.cancel_scope.cancel()

        async def restore():
            await at_all_nodes(cluster, NodeProcess.kill)
            for node in cluster.nodes:
                shutil.rmtree(tmp_path / node.id)
                shutil.copytree(tmp_path / "snapshots" / node.id, tmp_path / node.id)
            await at_all_nodes(cluster, lambda node: node.restart(3 * PATIENCE_S))
            return list(tmp_path.glob("n?/*.old"))

        assert await restore(), "the newer snapshots have recorded purges"
        config.write_text("accept_old_journals = true")
        assert not await restore()
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            assert await cache.get_many(ACCOUNTS) == ACCOUNTS
        assert_intact_and_usable(first, IDLE)

        config.write_text("")
        await at_all_nodes(cluster, NodeProcess.kill)
        for node in cluster.nodes:
            shutil.rmtree(tmp_path / node.id)
        await at_all_nodes(cluster, lambda node: node.restart(3 * PATIENCE_S))
        command = sys.executable, "-m", "cluster", "restore", "--target", first.ws
        await trio.run_process([*command, "--snapshots", *tmp_path.glob("snapshots/*")])
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            assert await cache.get_many(ACCOUNTS) == ACCOUNTS
        for database in (IDLE, BUSY):
            assert_intact_and_usable(first, database)
