"""Ports reach the control topics by message."""

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError
from tests.cluster.kit.memory_cluster import memory_cluster


@virtual()
async def test_a_topic_is_cancelled_when_its_client_leaves():
    async with memory_cluster(1) as cluster:
        node = cluster["n1"].node
        node.control._topics["status"] = lambda *_: trio.Event().wait()
        control = node.system.cell("control").current
        async with cluster.client() as cache:
            with trio.move_on_after(1):
                await cache.control("status", timeout=30)
            assert control.helpers == 1
        await trio.sleep(1)
        assert control.helpers == 0


@virtual()
async def test_a_bug_in_a_topic_costs_one_answer():
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        node = cluster["n1"].node
        node.control._topics["status"] = lambda *_: 1 / 0
        with pytest.raises(ClusterError, match="see the node's log for details"):
            await cache.control("status")
        assert await cache.control("members")
        assert node.system.cell("control").crashes == 0
