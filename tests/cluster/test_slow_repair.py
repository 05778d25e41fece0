"""Anti-entropy over a slow link."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import memory_cluster

SIZE = 900_000


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("order", [("n1", "n2"), ("n2", "n1")])
@pytest.mark.parametrize("gap_s", [0.0, 0.5])
async def test_a_value_is_sent_once_if_both_owners_compare_at_the_same_time(order, gap_s):
    async with memory_cluster(2, no_hints=True) as cluster, cluster.client("n1") as cache:
        faults = cluster.network.faults
        cut = faults.cut(["n1", "client-1"], "n2")
        await trio.sleep(10)
        await cache.set("large", bytes(SIZE), consistency="ONE")
        await trio.sleep(10)
        before = cluster["n1"].counter(
            "hypercache_dist_frame_bytes_total", kind="peer", direction="out"
        )
        faults.slow_link("n1", "n2", 200_000)
        cut.stop()
        await trio.sleep(1.5)
        async with trio.open_nursery() as nursery:
            for node in order:
                nursery.start_soon(cluster.ask, node, "sync")
                await trio.sleep(gap_s)
        await trio.sleep(15)
        sent = (
            cluster["n1"].counter("hypercache_dist_frame_bytes_total", kind="peer", direction="out")
            - before
        )
        assert sent // SIZE == 1
