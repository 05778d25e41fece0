"""`get_or_load` on whole clusters: what a load leaves behind, and loaders that meet."""

from contextlib import suppress
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.client.methods.lease import Lease
from cluster.client.methods.loading.misses import begin_miss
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
async def test_every_kind_of_delete_cancels_a_running_load():
    async with memory_cluster(3) as cluster, cluster.client() as cache, cluster.client() as other:
        stamp = await other.set("unrelated", 1)
        deletes = {
            "delete": other.delete,
            "conditional": lambda key: other.delete(key, expected=stamp),
            "many": lambda key: other.delete_many([key]),
            "pop": other.pop,
            "clear": lambda _: other.clear("price:"),
            "match": lambda _: other.clear("", match="pri*"),
        }
        for name, delete in deletes.items():

            async def load(key=f"price:{name}", delete=delete):
                await delete(key)
                return "outdated"

            assert await cache.get_or_load(f"price:{name}", load) == "outdated"
            assert await other.get(f"price:{name}") is None, name
        assert await other.get("unrelated") == 1


@pytest.mark.slow
@virtual()
async def test_pop_removes_a_value_that_is_loaded_while_it_runs():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        miss, read = await begin_miss(cache, "k"), cache._read_record

        async def read_then_store(*arguments):
            record = await read(*arguments)
            assert await miss.store(cache._encode_value("outdated"), None)
            return record

        with patch.object(cache, "_read_record", read_then_store):
            assert await cache.pop("k") == "outdated"
        assert not await cache.exists("k")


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
