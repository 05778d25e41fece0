"""Simulated nodes assert the invariants of their coordinator; real nodes do not."""

from unittest.mock import patch

from actors.testing import virtual
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.environment import RealEnvironment
from tests.cluster.kit.memory_cluster import memory_cluster


@virtual()
async def test_a_simulated_node_checks_its_invariants_after_a_write():
    async with memory_cluster(1) as cluster, cluster.client(direct=False) as cache:
        with patch.object(Coordinator, "check_invariants") as check:
            await cache.set("k", "v")
        check.assert_called()


def test_a_real_node_checks_none():
    assert not RealEnvironment.checks_invariants
