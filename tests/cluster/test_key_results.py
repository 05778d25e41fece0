"""`python -m actors --key` says why a key is gone."""

import contextlib
import json

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError
from tests.actors.kit.trace_files import run
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.cluster.test_handlers import Traces
from tests.redis.port.ordered.kit import ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow


class ViewedTraces(Traces):
    def lines(self, *flags):
        return run(self.capsys, *self.folder.iterdir(), *flags)[1]

    def rows(self, *keys, flags=()):
        return [*map(json.loads, self.lines(*(f"--key={key}" for key in keys), "--json", *flags))]

    def reasons(self, *keys, flags=()):
        rows = self.rows(*keys, flags=flags)
        return {row["key"]: row["reason"] for row in rows if row["result"] == "miss"}


@pytest.fixture
def traces(tmp_path, capsys):
    return ViewedTraces(tmp_path, capsys)


@pytest.mark.parametrize(
    "options", [{"direct": True}, {"direct": False}, {"consistency": "LINEARIZABLE"}]
)
@virtual()
async def test_expiry_delete_and_clear_are_told_apart(traces, options):
    keys = "expired", "deleted", "cleared:"
    async with memory_cluster(**QUIET) as cluster, cluster.client(**options) as cache:
        await trio.sleep(1)
        await cache.get("first")
        async with traces.of(cluster):
            await cache.set_many(dict.fromkeys(keys, 1), ttl=2)
            await cache.get_many(keys)
            await cache.delete("deleted")
            await cache.clear("cleared:")
            await trio.sleep(5)
            assert await cache.get_many([*keys, "never"]) == {}
    expected = {key: key.removesuffix(":") for key in keys} | {"never": ""}
    assert traces.reasons(*expected) == expected
    rows = [row for row in traces.rows(*keys) if row["result"]]
    assert [(x["result"], round(x["ttl_s"], 1)) for x in rows[2:4]] == [("stored", 2), ("hit", 2)]
    calls = map(json.loads, traces.lines("--slow", "--type", "clear", "--json"))
    assert {row["caller"] for row in rows} == {next(calls)["caller"]}
    since, *_ = traces.lines("--key", "never")[1].split()
    assert traces.reasons(*expected, flags=["--since", since]) == expected
    assert "key" not in {json.loads(x)["kind"] for x in traces.lines("--type", "set", "--json")}


@virtual()
async def test_writes_show_the_ttl_that_the_key_has_afterwards(traces):
    async with memory_cluster(**QUIET) as cluster, cluster.client() as cache, traces.of(cluster):
        await cache.set("k", 1, ttl=10)
        await cache.touch("k", 20)
        await cache.expire("k", 5)
        await cache.incr("k", ttl=99)
        await cache.touch("k", 30)
        await cache.set("k", 1)
    ttls = [round(row["ttl_s"] or 0) for row in traces.rows("k") if row["result"] == "stored"]
    assert ttls == [10, 20, 5, 5, 30, 0]


@pytest.mark.parametrize("method", ["set", "add"])
@virtual()
async def test_an_eviction_is_not_shown_as_an_expiry(traces, method):
    keys = [f"k{number}" for number in range(30)]
    limits = {"memory_max_bytes": 65_536, "value_max_bytes": 4_096}
    async with memory_cluster(**limits) as cluster, cluster.client() as cache, traces.of(cluster):
        for key in keys:
            await getattr(cache, method)(key, "." * 3000, ttl=600, evictable=True)
        await trio.sleep(1)
        gone = set(keys) - set(await cache.get_many(keys))
    assert gone
    assert traces.reasons(*keys) == dict.fromkeys(gone, "evicted")


@pytest.mark.parametrize("database", [2, 16])
@virtual()
async def test_redis_expiry_del_and_flushdb_are_told_apart(traces, database):
    names = "expired", "deleted", "flushed"
    async with ordered() as (cluster, connect), traces.of(cluster):
        link = await connect("n1", database)
        for command in (
            "MSET deleted 1 flushed 1", "DEL deleted", "GET deleted", "GET flushed", "FLUSHDB",
            "SET expired 1 PX 400", "MGET expired flushed",
        ):  # fmt: skip
            await say(link, command)
            await trio.sleep(0.5)
    expected = {f"redis-db{database}:{name}": name for name in names}
    assert traces.reasons(*expected) == expected
    rows = traces.rows(*expected)
    assert [row["result"] for row in rows].count("hit") == 1
    assert [row["ttl_s"] for row in rows if row["ttl_s"]] == [pytest.approx(0.4, abs=0.01)]


@virtual()
async def test_the_name_of_a_lock_finds_it_and_a_wait_takes_few_lines(traces):
    async with (
        memory_cluster(**QUIET) as cluster,
        cluster.client() as holder,
        cluster.client() as waiter,
        traces.of(cluster),
        holder.lock("invoices"),
    ):
        with contextlib.suppress(ClusterError):
            async with waiter.lock("invoices", timeout=4):
                pytest.fail("the lock is held")
    assert 3 <= len(traces.lines("--key", "invoices")) < len(traces.rows("invoices:lock")) / 2
    assert traces.rows("invoices") == []
