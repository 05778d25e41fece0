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
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from tests.cluster.ring.test_ordered_rows import restart
from tests.redis.port.ordered.kit import ask, counted, ordered

pytestmark = pytest.mark.slow

VALUE = "v" * 900_000


def metric(cluster, name, node="n1"):
    return total_of(cluster[node].node.registry, name)


def copies_of_value():
    """Count the distinct byte strings that contain `VALUE`."""
    referents = (each for holder in gc.get_objects() for each in gc.get_referents(holder))
    large = {id(x): x for x in referents if type(x) is bytes and len(x) >= len(VALUE)}
    return sum(each.count(b"v") >= len(VALUE) for each in large.values())


async def push_until_full(link):
    for _ in range(200):
        if "OOM" in str(await ask(link, "RPUSH", "queue", VALUE[:20_000])):
            return
        await trio.sleep(0.02)
    raise AssertionError("there is always room")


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
async def test_rows_evict_cached_values_and_fill_all_owners_until_they_are_deleted():
    element, limit = VALUE[:20_000], 2 * MIB
    async with ordered(3, memory_max_bytes=limit, value_max_bytes=50_000) as (cluster, connect):
        link, values = await connect("n1"), {f"key{number}": element for number in range(80)}
        async with cluster.client() as cache:
            await cache.set_many(values)
            await push_until_full(link)
            await trio.sleep(3)
            assert 0 < len(await cache.get_many(values)) * len(element) < 0.1 * limit
        for node in cluster.names:
            assert 0.8 * limit < metric(cluster, "ordered_row_bytes", node) < 0.9 * limit
        findings = (await cluster.ask("n1", "overview"))["findings"]
        (memory,) = [each for each in findings if "memory for all" in each["check"]]
        assert (memory["word"], "of it for ordered databases" in memory["seen"]) == ("WRONG", True)
        assert "each owner holds a database whole" in memory["advice"]
        assert await ask(link, "LTRIM", "queue", "0", "9") == "OK"
        await trio.sleep(3)
        assert await ask(link, "RPUSH", "queue", element) == 11


@virtual()
async def test_one_full_follower_stops_the_growth():
    options = {"value_max_bytes": 50_000, "eviction": "none"}
    async with ordered(3, memory_max_bytes=3 * MIB, **options) as (cluster, connect):
        await restart(cluster, "n3", memory_max_bytes=2 * MIB, **options)
        await cluster.serving()
        await push_until_full(await connect("n1"))
        assert 2 * MIB < metric(cluster, "memory_bytes", "n3") < 2.2 * MIB


@virtual()
async def test_large_commands_of_several_nodes_take_turns_and_leave_nothing_behind(monkeypatch):
    async def write_and_read(link):
        assert await ask(link, "SET", "key", VALUE) == "OK"
        assert await ask(link, "GET", "key") == VALUE

    monkeypatch.setattr(ordered_actor, "OrderedLimits", partial(OrderedLimits, slice_steps=100))
    async with ordered(3, client_memory_max_bytes=8 * MIB) as (cluster, connect):
        for database in DATABASES[:6]:  # each node sends to leaders at both others
            await ask(await connect(f"n{database % 3 + 1}", database), "SET", "a", "1")
        links = [await connect(f"n{x // 2 % 3 + 1}", x) for x in DATABASES[:6]]
        gc.collect()
        gc.disable()  # a busy node seldom collects cycles
        try:
            await for_each(links, write_and_read)
            await trio.sleep(5)  # until the logs have been trimmed
            assert copies_of_value() == 6 * 3, "one row on each owner"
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
