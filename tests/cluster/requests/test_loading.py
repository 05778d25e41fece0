"""`get_or_load` on whole clusters: what a load leaves behind, and loaders that meet."""

from contextlib import suppress
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.client.methods.lease import Lease
from cluster.core.storage import record as rec
from tests.cluster.kit.memory_cluster import memory_cluster


async def after(seconds, value):
    await trio.sleep(seconds)
    return value


@pytest.mark.slow
@virtual()
async def test_lease_and_claim_leave_only_expired_markers():
    async def fail():
        raise LookupError

    async with memory_cluster(3) as cluster, cluster.client() as cache:
        with suppress(LookupError):
            await cache.get_or_load("k", fail)
        now_ms = (await cache.set("now", 1)).wall_ms
        reading = cache._read_operation([b"k", b"k:load"], None, None)
        await cache._runner.run(reading, "get")
        assert all(rec.is_expired(record, now_ms) for record in reading.outcomes)


@pytest.mark.slow
@virtual()
async def test_a_loader_that_has_lost_its_lease_still_stores_its_value():
    async def never_renew(*_):
        """As in a process whose event loop is blocked."""

    async with memory_cluster(3) as cluster, cluster.client() as one, cluster.client() as other:
        with patch.object(Lease, "_renew_until", never_renew):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(one.get_or_load, "k", lambda: after(8, "first"))
                await trio.sleep(1)
                assert await other.get_or_load("k", lambda: after(8, "second")) == "second"
        assert await other.get("k") == "first"
        assert other.statistics().loads.superseded == 1


@pytest.mark.slow
@virtual()
async def test_a_refresh_does_not_undo_a_delete():
    async with memory_cluster(3) as cluster, cluster.client() as cache:

        async def load():
            await cache.delete("k")
            return "outdated"

        await cache.set("k", "stale", ttl=10)
        assert await cache.get_or_load("k", load, ttl=10, stale=60) == "outdated"
        assert await cache.get("k") is None
