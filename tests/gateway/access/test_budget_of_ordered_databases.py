"""The memory of ordered databases: what counts in the budget, and what full nodes take."""

import gc
from functools import partial

import pytest
import trio

from actors.testing import virtual
from cluster.assembly import ordered_actor
from cluster.core.reserved_keys import DATABASES
from cluster.core.storage.memory.sizing import MIB
from cluster.core.telemetry.history import total_of
from cluster.redis.core.ordered import storing
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from cluster.redis.core.ordered.tree import TreePage
from tests.redis.port.ordered.kit import ask, counted, ordered

pytestmark = pytest.mark.slow

VALUE = "v" * 900_000


def metric(cluster, name, node="n1"):
    return total_of(cluster[node].node.registry, name)


def holders_of_values():
    """Return the types of the objects that hold a copy of `VALUE`, except for cached pages."""

    def is_copy(each):
        return type(each) is bytes and len(each) >= len(VALUE) and each.count(b"v") >= len(VALUE)

    objects = gc.get_objects()
    cached = {id(each.values) for each in objects if type(each) is TreePage}
    others = (each for each in objects if id(each) not in cached)
    return [type(each) for each in others if any(map(is_copy, gc.get_referents(each)))]


async def for_each(links, work):
    async with trio.open_nursery() as nursery:
        for link in links:
            nursery.start_soon(work, link)


@pytest.mark.parametrize(("command", "most_mib"), [("RPUSH", 41), ("SET", 43)])
@virtual()
async def test_all_databases_together_keep_to_the_limit(command, most_mib):
    async def fill(link):
        number = 0
        while "OOM" not in str(await ask(link, command, f"key{number}", VALUE)):
            number += 1

    options = {"memory_max_bytes": 40 * MIB, "client_memory_max_bytes": 16 * MIB}
    async with ordered(1, eviction="none", **options) as (cluster, connect):
        links = [await connect("n1", each) for each in DATABASES]
        await for_each(links, fill)
        await trio.sleep(3)
        assert 39 * MIB < metric(cluster, "memory_bytes") < most_mib * MIB
        assert await ask(links[0], "SET", "result", "done") == "OK", "workers go on"


@virtual()
async def test_the_pages_of_all_databases_count_and_keep_to_their_part():
    async def write_and_read(link):
        for number in range(8):
            assert await ask(link, "SET", f"key{number}", VALUE[:200_000]) == "OK"
        assert len(await ask(link, "GET", "key0")) == 200_000

    async with ordered(1, client_memory_max_bytes=16 * MIB) as (cluster, connect):
        await for_each([await connect("n1", each) for each in DATABASES[:4]], write_and_read)
        await trio.sleep(12)
        assert MIB < metric(cluster, "client_memory_bytes") <= 2 * MIB


@virtual()
async def test_an_idle_database_gives_up_pages_when_records_take_the_budget():
    async with ordered(1, memory_max_bytes=64 * MIB) as (cluster, connect):
        link = await connect("n1")
        for number in range(18):
            await ask(link, "SET", f"key{number}", VALUE)
        assert metric(cluster, "client_memory_bytes") > 15 * MIB
        async with cluster.client() as cache:
            for number in range(50):
                await cache.set(f"key{number}", VALUE)
        await trio.sleep(2)
        share = metric(cluster, "client_memory_limit_bytes") // 8
        assert 7 * MIB < metric(cluster, "client_memory_bytes") <= share < 10 * MIB


@virtual()
async def test_large_commands_of_several_nodes_take_turns_and_leave_nothing_behind(monkeypatch):
    async def write_and_read(link):
        assert await ask(link, "SET", "key", VALUE) == "OK"
        assert await ask(link, "GET", "key") == VALUE

    monkeypatch.setattr(ordered_actor, "OrderedLimits", partial(OrderedLimits, slice_steps=100))
    monkeypatch.setattr(storing, "PART_BYTES_MAX", 300_000)
    async with ordered(3, client_memory_max_bytes=8 * MIB) as (cluster, connect):
        for database in DATABASES[:6]:  # each node sends to leaders at both others
            await ask(await connect(f"n{database % 3 + 1}", database), "SET", "a", "1")
        links = [await connect(f"n{x // 2 % 3 + 1}", x) for x in DATABASES[:6]]
        gc.collect()
        gc.disable()  # a busy node seldom collects cycles
        try:
            await for_each(links, write_and_read)
            await trio.sleep(1)
            assert holders_of_values() == []
        finally:
            gc.enable()
        assert counted(cluster, "memory_waits_total")
        assert max(metric(cluster, "client_memory_bytes", x) for x in cluster.names) < MIB


@virtual()
async def test_a_transaction_beyond_the_budget_does_nothing_but_deletes_and_searches_work():
    options = {"client_memory_max_bytes": 2 * MIB, "value_max_bytes": 100_000}
    async with ordered(1, **options) as (_, connect):
        link, element = await connect("n1"), VALUE[:100_000]
        for _ in range(12):
            await ask(link, "RPUSH", "list", element)
        for words in (["LRANGE", "list", "0", "-1"], ["RPUSH", "list", *[element] * 6]):
            assert "OOM nothing was done" in str(await ask(link, *words))
        assert len(await ask(link, "LRANGE", "list", "0", "3")) == 4
        assert await ask(link, "LPOS", "list", "absent") is None
        assert await ask(link, "LREM", "list", "0", element) == 12


@virtual()
async def test_a_backlog_that_is_larger_than_the_budget_can_be_popped_at_once():
    task = "v" * 90_000
    async with ordered(1, client_memory_max_bytes=2 << 20, value_max_bytes=100_000) as (_, connect):
        link = await connect("n1")
        for _ in range(8):
            await ask(link, "RPUSH", "q", task)
        assert (await ask(link, "LRANGE", "q", "0", "-1")).text.startswith("OOM")
        assert await ask(link, "LPOP", "q", "8") == [task] * 8
