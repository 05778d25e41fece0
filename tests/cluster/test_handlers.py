"""`python -m actors --handlers` follows calls, hints and repairs through simulated nodes."""

import contextlib
import json

import pytest
import trio

from actors.testing import virtual
from actors.tracing import TraceWriter
from cluster.core.messages.operations import FailureCode
from cluster.core.replicator.requests.replica import Replica
from cluster.errors import ClusterError
from tests.actors.kit.trace_files import run
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.redis.port.ordered.kit import ordered
from tests.redis.port.ports import say

REPLICA = ["(reader) ReplicaWrite", "replicator PeerBatch", "link Outgoing"]
ACK = ["(reader) ReplicaWriteReply", "replicator PeerBatch"]


class Traces:
    """The trace files of a cluster, as `python -m actors --handlers` shows them."""

    def __init__(self, folder, capsys):
        self.folder = folder
        self.capsys = capsys

    @contextlib.asynccontextmanager
    async def of(self, cluster):
        """Write the traces of all nodes to files during the block."""
        async with trio.open_nursery() as nursery:
            for name in cluster.names:
                trace = cluster[name].node.system.trace
                await nursery.start(TraceWriter(self.folder / name, trace, threads=False).run)
            yield
            await trio.sleep(0.5)
            nursery.cancel_scope.cancel()

    def rows(self, *flags):
        files = sorted(self.folder.iterdir())
        status, lines, errors = run(self.capsys, *files, "--handlers", "--json", *flags)
        assert status == 0
        # Nodes with static membership never compare their clocks.
        assert [line for line in errors.splitlines() if "may be off" not in line] == []
        return list(map(json.loads, lines))

    def ways(self, chain):
        """Return, by node, the handlers that a chain has passed, each as "actor message"."""
        ways = {}
        for row in self.rows("--chain", f"{chain:x}"):
            if row["took_s"] is not None:
                actor = row["actor"].rpartition("/")[2].partition("-")[0]
                ways.setdefault(row["node"], []).append(f"{actor} {row['message']}")
        return ways


@pytest.fixture
def traces(tmp_path, capsys):
    return Traces(tmp_path, capsys)


@contextlib.asynccontextmanager
async def without_n3(cluster):
    """Cut n3 off during the block and for 6 s more; then give it time to catch up."""
    faults = cluster.network.faults.partition("n3", ["n1", "n2", "client-1"])
    yield
    await trio.sleep(6)
    for fault in faults:
        fault.stop()
    await trio.sleep(4)


@pytest.mark.slow
@virtual()
async def test_a_set_has_all_its_handlers_and_none_of_the_calls_beside_it(traces):
    async with (
        memory_cluster(**QUIET) as cluster,
        cluster.only("n1", direct=False) as cache,
        cluster.only("n2", direct=False) as other,
        traces.of(cluster),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(other.set, "other", 1)
        await cache.set("key", 1, consistency="ALL")
        chain = cache.last_chain
    begin = ["(reader) Write", "replicator ClientBatch", "link Outgoing", "link Outgoing"]
    coordinator = [*begin, *ACK, *ACK, "session Replies"]
    assert traces.ways(chain) == {"n1": coordinator, "n2": REPLICA, "n3": REPLICA}


@pytest.mark.slow
@pytest.mark.parametrize("direct", [False, True])
@virtual()
async def test_a_refusal_is_shown_with_its_reason(traces, monkeypatch, direct):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=direct) as cache:
        await trio.sleep(1)
        await cache.get("first")
        monkeypatch.setattr(Replica, "no_room", lambda *_: FailureCode.FULL)
        async with traces.of(cluster):
            with pytest.raises(ClusterError) as failed:
                await cache.set("key", 1, ttl=None, timeout=0.2)
    rows = traces.rows("--chain", f"{failed.value.chain:x}")
    said = {(row["message"], text.partition(" for ")[0]) for row in rows for text in row["about"]}
    request, answer = ("ClientBatch", "Replies") if direct else ("PeerBatch", "Outgoing")
    assert {(request, "refused"), (answer, "ReplicaWriteReply (refused: FULL)")} <= said


@pytest.mark.slow
@virtual()
async def test_a_direct_write_passes_the_journal_of_each_owner(traces):
    async with (
        memory_cluster(data_dir="data", fsync_interval_s=0, **QUIET) as cluster,
        cluster.client(direct=True) as cache,
    ):
        await trio.sleep(1)
        await cache.get("first")
        async with traces.of(cluster):
            await cache.set("key", 1, consistency="ALL")
        chain = cache.last_chain
    saving = ["journal ChangesToSave", "replicator BeginTurn"]
    way = ["(reader) DirectWrite", "replicator ClientBatch", *saving, "session Replies"]
    assert traces.ways(chain) == dict.fromkeys(("n1", "n2", "n3"), way)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("direct", "level"), [(False, "QUORUM"), (True, "QUORUM"), (False, "LINEARIZABLE")]
)
@virtual()
async def test_a_write_leads_to_its_hint_and_the_replay(traces, direct, level):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=direct) as cache:
        await trio.sleep(1)
        await cache.get("first")
        async with traces.of(cluster), without_n3(cluster):
            await cache.set("key", 1, consistency=level)
            chain = cache.last_chain
    replay = traces.rows()[-1]  # the earlier ones have met the partition
    assert (replay["work"], replay["peer"]) == ("hint replay", "n3")
    delivery = traces.ways(int(replay["chain"], 16))
    assert delivery.keys() == {replay["node"], "n3"}
    assert delivery[replay["node"]][:2] == ["replicator Deliver", "link Outgoing"]
    keeper = traces.ways(chain)[replay["node"]]
    assert "hint_queue Missed" in keeper
    assert ("(reader) DirectMissed" in keeper) == direct
    assert keeper[-3:] == [*ACK, "hint_queue Delivered"]
    assert traces.ways(chain)["n3"][-3:] == REPLICA


@pytest.mark.slow
@pytest.mark.parametrize(("node", "mending"), [("n2", "Deliver"), ("n3", "MergeRecords")])
@virtual()
async def test_a_write_leads_to_the_comparison_that_repairs_it(traces, node, mending):
    options = {"no_hints": True, "membership": "static", "sync_interval_s": 600}
    async with memory_cluster(**options) as cluster, cluster.only("n1", direct=False) as cache:
        cluster.network.faults.partition("n3", ["n1"])
        async with traces.of(cluster):
            await cache.set("key", 1)
            chain = cache.last_chain
            await cluster.ask(node, "sync")
    repair, *_ = (each for each in traces.rows() if each["node"] == node)
    assert repair["work"] == "repair"
    for ways in (traces.ways(chain), traces.ways(int(repair["chain"], 16))):
        asking = {"replicator DigestQuestion", "(reader) DigestReply", "anti_entropy DigestHeard"}
        assert {*asking, f"replicator {mending}"} <= set(ways[node])
        assert {"(reader) DigestRequest", "replicator _Answer"} <= set(ways[repair["peer"]])


@pytest.mark.slow
@virtual()
async def test_a_write_leads_to_its_read_repair(traces):
    async with (
        memory_cluster(no_hints=True, **QUIET) as cluster,
        cluster.only("n1", direct=False) as cache,
        traces.of(cluster),
    ):
        async with without_n3(cluster):
            await cache.set("key", 1)
            chain = cache.last_chain
        await cache.get("key", consistency="ALL")
    assert traces.ways(chain)["n3"] == REPLICA


@pytest.mark.slow
@virtual()
async def test_redis_commands_pass_the_port_and_the_leader(traces):
    chains = {}
    async with ordered() as (cluster, connect), traces.of(cluster):
        for node, database in (("n1", 16), ("n2", 16), ("n1", 0)):
            link = await connect(node, database)
            await say(link, "SET k v")
            chains[node, database] = link.chain
    handlers = [
        {each for way in traces.ways(chain).values() for each in way} for chain in chains.values()
    ]
    assert {"replicator ClientBatch", "link Outgoing", "resp Replies"} <= handlers[-1]
    forwarded = {
        "ordered FromPort",
        "link OrderedPart",
        "(reader) OrderedPart",
        "ordered OrderedHeard",
    }
    assert all({*forwarded, "resp TransactionsEnded"} <= each for each in handlers[:2])
