"""A batch reports its healthy keys, even if others wait for silent owners until the time is up."""

import pytest
import trio

from actors.testing import virtual
from cluster.errors import BatchError
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

VALUES = {f"k{number}": number for number in range(24)}
SILENT = ["n4", "n5"]


@pytest.mark.slow
@pytest.mark.parametrize("call", ["get_many", "set_many"])
@pytest.mark.parametrize(
    ("level", "direct"), [("QUORUM", False), ("QUORUM", True), ("LINEARIZABLE", False)]
)
@virtual()
async def test_only_the_keys_without_a_quorum_fail(call, level, direct):
    async with (
        memory_cluster(5, **QUIET) as cluster,
        cluster.client(host="client", consistency=level, direct=direct, timeout=2) as cache,
    ):
        await cache.set_many(VALUES)
        await trio.sleep(1)
        ring = cache._driver.core.view
        lacking = {key for key in VALUES if set(SILENT) <= set(ring.owners_of(key.encode()))}
        others = ["n1", "n2", "n3", "client"]
        cluster.network.faults.drop(SILENT, others, 1.0)
        cluster.network.faults.drop(others, SILENT, 1.0)

        for _ in range(2):  # At first, the client does not know which nodes are silent.
            with pytest.raises(BatchError) as raised:
                await getattr(cache, call)(VALUES)
            assert raised.value.errors.keys() == lacking
            assert raised.value.results.keys() == VALUES.keys() - lacking
