"""Restarts and ring changes that go well raise no alert, and the doctor finds nothing."""

import pytest
import trio

from actors.testing import virtual
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster

WITHOUT_DELAY = ("possible_data_loss_total", "ring_conflicts_total", "refutations_total")
"""Counters whose alerts fire at once; all other alerts wait some minutes."""


@pytest.mark.slow
@virtual()
async def test_a_rolling_restart_and_a_node_that_joins_are_no_reason_for_an_alert():
    async with memory_cluster(3) as cluster, cluster.client(timeout=10.0) as cache:
        shell = SimulatedShell(cluster)

        async def assert_no_alert():
            for name in cluster.names:
                counts = [
                    cluster[name].counter(f"hypercache_dist_{each}") for each in WITHOUT_DELAY
                ]
                assert counts == [0, 0, 0]

        await cache.set_many({f"key {number}": "x" * 100 for number in range(1000)})
        for name in ("n1", "n2", "n3"):
            await cluster.stop(name)
            others = tuple(cluster.names)
            await trio.sleep(20)
            await assert_no_alert()
            await cluster.start(name, seeds=others, bootstrap_expect=3)
            await cluster[name].node.serving.wait()
            await assert_no_alert()
        await cluster.start("n4", seeds=("n1", "n2"))
        await cluster.wait_reachable("n1", "n2", "n3", "n4")
        ran = await shell.run("plan", "join", "n4", "--commit", "--wait", "--timeout", "60s")
        assert ran.code == 0, ran.err
        await trio.sleep(30)
        await assert_no_alert()
        ran = await shell.run("doctor")
        rows = [line.split("\t") for line in ran.out.decode().splitlines()[1:]]
        assert [row for row in rows if row[0] != "ok"] == []
