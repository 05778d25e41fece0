"""A direct read fetches each large value from one owner; the others only confirm its version."""

from unittest.mock import patch

import pytest

from actors.testing import virtual
from cluster.client.machine.direct.rounds import DirectReads
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

SIZE = 10_000
VALUES = {f"key{number}": bytes([number]) * SIZE for number in range(12)}


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, 5])
@virtual()
async def test_a_large_value_is_fetched_once(nodes):
    async with memory_cluster(nodes, **QUIET) as cluster, cluster.client(direct=True) as cache:
        await cache.set_many(VALUES, consistency="ALL", ttl=60)
        with patch.object(DirectReads, "take", autospec=True, side_effect=DirectReads.take) as take:
            for level in "QUORUM", "ALL":
                assert await cache.get_many(VALUES, consistency=level) == VALUES
                assert {key: await cache.get(key, consistency=level) for key in VALUES} == VALUES
        records = [each for call in take.call_args_list for each in call.args[2].records]
        assert sum(len(each) > SIZE for each in records) == 4 * len(VALUES)
        assert cache.statistics().handed_over == 0
