"""Keys that are read all the time stay, whichever owner answers the reads."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.storage.test_memory import metric

SESSIONS = [f"session:{number}" for number in range(20)]


@pytest.mark.slow
@virtual()
async def test_keys_that_only_one_owner_is_asked_for_outlast_unread_pages():
    options = {"memory_max_bytes": 200_000, "value_max_bytes": 4096, "virtual_nodes": 256}
    async with memory_cluster(3, **options) as cluster, cluster.only("n2") as cache:
        await cache.set_many(dict.fromkeys(SESSIONS, "s" * 200), consistency="ALL")
        for number in range(150):
            await cache.get_many(SESSIONS, consistency="ONE")
            await cache.set_many({f"page:{number}:{each}": "." * 1000 for each in range(4)})
            await trio.sleep(0.1)
        assert sum(await metric(cluster, "evicted_total")) > 400
        assert list(await cache.get_many(SESSIONS)) == SESSIONS
