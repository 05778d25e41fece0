"""How a node reports partitions without a quorum."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import memory_cluster


@pytest.mark.slow
@virtual()
async def test_status_and_metric_say_how_many_partitions_lack_a_quorum():
    async with memory_cluster(3) as cluster:

        async def seen():
            status = await cluster.ask("n1", "status")
            metric = cluster["n1"].counter("hypercache_dist_partitions_without_quorum")
            return status["partitions_without_quorum"], metric

        partitions = (await cluster.ask("n1", "status"))["partitions"]
        assert await seen() == (0, 0)
        cluster.kill("n2")
        await trio.sleep(20)
        assert await seen() == (0, 0)
        cluster.kill("n3")
        await trio.sleep(20)
        assert await seen() == (partitions, partitions)
