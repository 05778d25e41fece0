"""Redis commands in traces, spans, slow lists and INFO."""

import re

import pytest
import trio

from actors._calls.explanation import INSIDE, MISSING
from actors.testing import virtual
from actors.tracing import explain_calls, write_ring
from chaos.clients.redis import stream
from chaos.clients.redis.link import RedisLink
from cluster.core.identity.identity import Identity, Scope
from cluster.management.control.forwarding import permitted
from tests.cluster.kit.memory_cluster import generator
from tests.cluster.requests.test_spans import traced_cluster
from tests.gateway.kit.identities import OWN, rules
from tests.redis.port.ordered.kit import ordered
from tests.redis.port.ports import say
from tests.redis.port.talk import redis_cluster, talker

CALLS = {
    "SET": ["SET k secret"],
    "GET": ["GET k"],
    "HSET": ["HSET h f secret"],
    "PIPELINE GET": ["GET k", "GET j"],
    "PIPELINE SET INCR": ["SET k secret", "INCR n"],
    "EXEC LPUSH": ["MULTI", "LPUSH l secret", "EXEC"],
    "EVAL": ["EVAL return(redis.call('incr',KEYS[1])) 1 n"],
}
WAY_S = 0.002
"""More than a command and its answer take between client and port."""


@pytest.fixture(autouse=True)
def _pipelines_arrive_whole(monkeypatch):
    monkeypatch.setattr(stream, "CUT_RATE", 0)


def slow_down(cluster):
    cluster.network.faults.delay(cluster.names, cluster.names, 0.02, 0.02)


async def timed(cluster, link, *lines):
    """Send commands; returns the last answer, and the trace record of their call.

    The duration in that record has to be the one that the caller has seen.
    """
    began = trio.current_time()
    answer = await say(link, *lines)
    (end,) = cluster[link.node].node.system.trace.where(kind="call", chain=link.chain)
    assert 0 <= trio.current_time() - began - end.took < WAY_S
    return answer, end


def explained(cluster, folder, chains):
    """Write the traces of all nodes; returns for each chain the line that explains its time."""
    for name in cluster.names:
        write_ring(cluster[name].node.system.trace, folder / name)
    return explain_calls([folder / name for name in cluster.names], chains)


@pytest.mark.parametrize("database", [0, 16])
@pytest.mark.slow
@virtual()
async def test_a_command_is_one_chain_with_the_time_that_its_caller_saw(database, tmp_path):
    async with ordered() as (cluster, connect):
        links, chains = [await connect(node, database) for node in cluster.names], {}
        for link in links:  # the first command of a node mostly waits for a leader
            await say(link, "EXISTS k")
        slow_down(cluster)
        for link in links:
            for name, lines in CALLS.items():
                _, end = await timed(cluster, link, *lines)
                assert (end.type, end.outcome) == (name, "ok")
                chains[link.chain] = name
            rows = (await cluster.ask(link.node, "slow_requests"))["requests"]
            rows = [row for row in rows if row["op"] != "EXISTS"]
            assert {row["op"]: chains[int(row["chain"], 16)] for row in rows} == {
                x: x for x in CALLS
            }
            assert {row["database"] for row in rows} == {database}
            keys = next(row["keys"] for row in rows if row["op"] == "EXEC LPUSH")
            assert keys == ["redis-db16:l" if database else "l"]
            assert "secret" not in repr(cluster[link.node].node.system.trace.raw())
        lines = explained(cluster, tmp_path, chains)
        assert [
            lines[x] for x in chains if not re.search("round trip|a connection", lines[x])
        ] == []
        assert [line for line in lines.values() if INSIDE in line or MISSING in line] == []


@pytest.mark.parametrize("database", [0, 16])
@pytest.mark.slow
@virtual()
async def test_a_failed_command_has_a_chain_which_its_error_names(database, monkeypatch):
    monkeypatch.setattr("cluster.redis.port.ordered.OUTCOME_WAIT_S", 10.0)
    async with ordered() as (cluster, connect):
        link = await connect("n1", database)
        await say(link, "LPUSH l a")
        for line, *wanted in (
            ("GET l", "GET", "wrongtype"),
            ("INCR l", "INCR", "wrongtype"),
            ("secret", "UNKNOWN", "error"),
            ("EVAL return{err='secret'} 0", "EVAL", "error"),
            ("CLIENT MAINT_NOTIFICATIONS ON", "CLIENT", "ok"),
            ("ECHO -ERR", "ECHO", "ok"),
        ):
            _, end = await timed(cluster, link, line)
            assert [end.type, end.outcome] == wanted
        cluster.network.faults.partition("n1", ["n2", "n3"])
        for name, lines in CALLS.items():
            answer, end = await timed(cluster, link, *lines)
            assert (end.type, end.outcome) in ((name, "timeout"), (name, "unavailable"))
            assert f"(chain {end.chain_id:x})" in answer.text


@pytest.mark.slow
@virtual()
async def test_the_chain_of_a_transaction_leads_to_the_disks(tmp_path):
    async with ordered(data_dir="data") as (cluster, connect):
        links = [await connect(node) for node in ("n1", "n2", "n2")]
        for link in links:
            await say(link, "RPUSH jobs a")
        for name in cluster.names:
            cluster.break_disk(name, 0.05, 0)
        for link in links:
            await timed(cluster, link, "RPUSH jobs b")
        lines = explained(cluster, tmp_path, [link.chain for link in links])
    assert ["for the disk of" in lines[link.chain].split(";")[0] for link in links] == [True] * 3


@virtual()
async def test_waiting_for_an_element_is_not_slow():
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        _, end = await timed(cluster, link, "BLPOP jobs 2.5")
        (wait,) = cluster["n1"].node.system.trace.where(kind="wait", chain=end.chain_id)
        assert (wait.type, wait.took) == ("blocked", pytest.approx(2.5))
        assert await say(link, "SLOWLOG LEN") == 0


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 16])
@virtual()
async def test_a_command_is_one_tree_of_spans(database):
    """The context of a span has the id of its trace in 16 bytes, and then the span's own id."""
    async with traced_cluster(resp="0.0.0.0:6379", otlp_sample=1.0) as (cluster, spans):
        for node in ("n1", "n2"):
            link = RedisLink(cluster.network.transport(f"at-{node}"), tuple, generator(1))
            await link.open(node)
            await say(link, f"SELECT {database}")
            for name, lines in CALLS.items():
                await say(link, *lines)
                await trio.sleep(0.01)
                (root,) = [
                    x for x in spans if x.attributes.get("hypercache.chain") == f"{link.chain:x}"
                ]
                assert (root.name, root.parent) == (name, b"")
                tree = {x.context[16:]: x for x in spans if x.context[:16] == root.context[:16]}
                assert [each for each in tree.values() if each.parent not in tree] == [root]
                names = {each.name for each in tree.values()}
                assert ("ReplicaFanout" in names, "Commit" in names) == (
                    not database,
                    bool(database),
                )
            await link.close()


@pytest.mark.slow
@virtual()
async def test_slowlog_shows_each_identity_its_part():
    """An entry has a number, a time, a duration, the command, and the client's address and name.

    An identity sees only the entries of its own keys. A reader does not learn who has sent them.
    """
    async with redis_cluster(2, rules()) as cluster:
        admin, reader, some = [await talker(cluster) for _ in range(3)]
        for each, name in ((admin, "all"), (reader, "reader"), (some, "some")):
            await each(f"AUTH {name}")
        slow_down(cluster)
        for line in ("CLIENT SETNAME web", f"SET {OWN}k secret", "GET other"):
            await admin(line)
        ((number, _, took_us, *rest),) = await admin("SLOWLOG GET 1")
        assert (number, took_us) == (1, pytest.approx(40_000, 0.1))
        assert rest == [[b"GET", b"other"], admin.client.remote.encode(), b"web"]
        assert [x[3] for x in await some("SLOWLOG GET -1")] == [[b"SET", f"{OWN}k".encode()]]
        assert [x[4:] for x in await reader("SLOWLOG GET")] == [[b"0.0.0.0:0", b""]] * 2
        body = await cluster.ask("n1", "slow_requests")
        body = permitted("slow_requests", body, Identity("", frozenset({Scope.READ})), 9)
        assert [row["client"] for row in body["requests"]] == ["", ""]
        for line in ("SLOWLOG RESET", "CONFIG RESETSTAT", "SCRIPT FLUSH"):
            assert (await reader(line)).startswith("-NOPERM")
        for line in ("GET -2", "GET x", "GET 1 2", "LEN 1", "WHAT"):
            assert (await admin(f"SLOWLOG {line}")).startswith("-ERR")
        assert [await some("SLOWLOG RESET"), await admin("SLOWLOG LEN")] == ["OK", 1]


@pytest.mark.slow
@virtual()
async def test_info_counts_commands_and_hits_and_knows_what_is_never_evicted():
    async with ordered(1) as (_, connect):
        link = await connect("n1", 0)
        for line in ("GET k", "CONFIG RESETSTAT", "SET k v", "GET k"):
            await say(link, line)
        await say(link, "get k", "Get j", "NOTHING")
        lines = (await say(link, "INFO commandstats")).split()[2:]
        assert [each.partition(",")[0] for each in lines] == [
            *("cmdstat_get:calls=3", "cmdstat_set:calls=1", "cmdstat_config:calls=1")
        ]
        text = await say(link, "INFO")
        assert {"keyspace_hits:2", "keyspace_misses:1", "evicted_keys:0"} < {*text.split()}
        assert ("cmdstat" in text, "allkeys-lfu" in text) == (False, True)
        assert "maxmemory_policy:noeviction" in await say(link, "SELECT 16", "INFO memory")
        assert "noeviction" in await say(link, "CONFIG GET maxmemory-policy")


@pytest.mark.slow
@virtual()
async def test_a_command_that_asks_other_nodes_names_them(tmp_path):
    async with ordered() as (cluster, connect):
        link = await connect("n1", 0)
        slow_down(cluster)
        for line in ("PUBLISH news a", "KEYS *"):
            await say(link, line)
            why = explained(cluster, tmp_path, [link.chain])[link.chain]
            assert re.match(r"waited \d+ ms for the answer of ", why)
