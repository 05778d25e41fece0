"""`python -m actors --key` lists the calls, hints and repairs of a key on simulated nodes."""

import json
import re

import pytest
import trio

from actors.testing import virtual
from cluster.client.machine.links import ClientLink
from tests.actors.kit.trace_files import run
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.cluster.test_handlers import Traces, without_n3
from tests.redis.port.ordered.kit import ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow


class KeyTraces(Traces):
    def history(self, key):
        _, lines, _ = run(self.capsys, *self.folder.iterdir(), "--key", key, "--json")
        return list(map(json.loads, lines))

    def events(self, key):
        """Return the event, node, outcome and stamp of each record."""
        rows = self.history(key)
        return {(x["event"], *pair, x["stamp"]) for x in rows for pair in x["outcomes"].items()}


@pytest.fixture
def traces(tmp_path, capsys):
    return KeyTraces(tmp_path, capsys)


@virtual()
async def test_a_refused_request_is_not_listed_as_unknown(traces, monkeypatch):
    deadlines_ms = [1]  # the first request seems to be late
    monkeypatch.setattr(
        ClientLink, "wall_ms_at", lambda *_: deadlines_ms.pop() if deadlines_ms else 0
    )
    async with memory_cluster(**QUIET) as cluster, cluster.client() as cache, traces.of(cluster):
        await trio.sleep(1)
        assert await cache.incr("key") == 1
    rows = [row for row in traces.history("key") if row["event"] == "incr"]
    assert [[*row["outcomes"].values()] for row in rows] == [["unavailable"], ["ok"]]


@pytest.mark.parametrize("direct", [False, True])
@virtual()
async def test_each_call_has_one_row_with_its_client_and_stamp(traces, direct):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=direct) as cache:
        await trio.sleep(1)
        await cache.get("first")
        async with traces.of(cluster):
            await cache.set_many({"other": 1, "key": 2, "key2": 3}, consistency="ALL")
            written = (await cache.get_entry("key")).stamp
            deleted = await cache.delete("key", consistency="ALL")
            chain = cache.last_chain
            added = await cache.add("key", 1)
            await cache.add("key", 2)
            await trio.sleep(3)  # the client reports the delete
            assert not any(cluster[x].node.system.trace.where(kind="key") for x in cluster.names)
    rows = traces.history("key")
    assert [(x["event"], *set(x["outcomes"].values()), x["stamp"]) for x in rows] == [
        ("set", "ok", str(written)),
        ("get", "ok", str(written)),
        ("delete", "ok", str(deleted)),
        ("add", "ok", str(added)),
        ("add", "unchanged", ""),
    ]
    assert rows[2]["chain"] == f"{chain:x}"
    assert len(rows[2]["outcomes"]) == (3 if direct else 1)
    assert all(row["by"].startswith("client-1") for row in rows)


@pytest.mark.parametrize("direct", [False, True])
@virtual()
async def test_a_hint_and_its_replay_have_the_stamp_of_the_write(traces, direct):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=direct) as cache:
        await trio.sleep(1)
        await cache.get("first")
        async with traces.of(cluster), without_n3(cluster):
            stamp = str(await cache.set("key", 1))
    replay = traces.history("key")[-1]
    expected = {
        ("hint for n3", replay["by"], "requested", stamp),
        ("hint replay", "n3", "ok", stamp),
    }
    assert expected <= traces.events("key")


@pytest.mark.parametrize("node", ["n2", "n3"])
@pytest.mark.parametrize("way", ["sync", "read"])
@virtual()
async def test_repairs_are_listed_whichever_node_finds_the_difference(traces, node, way):
    options = {"no_hints": True, "membership": "static", "sync_interval_s": 600}
    async with memory_cluster(**options) as cluster, cluster.only("n1", direct=False) as cache:
        cluster.network.faults.partition("n3", ["n1"])
        async with traces.of(cluster), cluster.only(node, direct=False) as reader:
            stamp = str(await cache.set("key", 1))
            if way == "sync":
                await cluster.ask(node, "sync")
            else:
                await reader.get("key", consistency="ALL" if node == "n2" else "QUORUM")
    expected = (
        ("repair", "n3", "ok") if way == "sync" else ("read repair for n3", node, "requested")
    )
    assert (*expected, stamp) in traces.events("key")


@virtual()
async def test_redis_commands_are_listed_under_the_database_that_they_ran_in(traces):
    commands = (
        "SET k v", "SELECT 2", "MSET a 1 k 2", "MULTI", "APPEND k x", "DISCARD",
        "MULTI", "SET k 3", "SELECT 3", "DEL k", "EXEC", "SELECT 16", "LPUSH k v", "LPOP k",
    )  # fmt: skip
    async with ordered() as (cluster, connect), traces.of(cluster):
        link = await connect("n1", 0)
        for command in commands:
            await say(link, command)
    expected = {
        "k": ["SET"], "redis-db2:k": ["MSET", "SET"], "redis-db3:k": ["DEL"],
        "redis-db16:k": ["LPUSH", "LPOP"], "ordered 0:k": ["LPUSH", "LPOP"],
    }  # fmt: skip
    for key, names in expected.items():
        rows = [row for row in traces.history(key) if row["event"].startswith("Redis ")]
        assert [row["event"].removeprefix("Redis ") for row in rows] == names
        assert all(row["outcomes"] == {"n1": "ok"} for row in rows)
    command, request = traces.history("k")
    assert command["by"] == request["by"] != ""


@virtual()
async def test_latency_histograms_estimate_the_direct_calls_of_each_operation():
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=True) as cache:
        await trio.sleep(1)
        for call in (lambda key: cache.set(key, 1), cache.get, cache.delete):
            for number in range(100):
                await call(f"k{number}")
        bodies = [await cluster.ask(name, "latency") for name in cluster.names]
    for op, requests in {"set": 300, "get": 200, "delete": 300}.items():
        counted = sum(sum(body[op]["replica"]["counts"]) for body in bodies if op in body)
        assert sum(sum(body[op]["call"]["counts"]) for body in bodies if op in body) <= 1
        assert requests / 2 < counted < requests * 2


@virtual()
async def test_nodes_whose_files_were_left_out_are_named(traces):
    async with (
        memory_cluster(**QUIET) as cluster,
        cluster.client(direct=False) as cache,
        traces.of(cluster),
    ):
        await cache.set("key", 1, consistency="ALL")

    def named(files):
        _, _, errors = run(traces.capsys, *files, "--key", "key")
        warnings = re.findall(
            r"warning: (?!the times of).*", errors
        )  # static nodes have no offsets
        return re.findall(r"\bn\d\b", "".join(warnings))

    files = sorted(traces.folder.iterdir())
    assert named(files) == []
    assert [named(set(files) - {each}) for each in files] == [["n1"], ["n2"], ["n3"]]
