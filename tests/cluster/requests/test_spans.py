"""The spans of a program and of all nodes that work for it belong to one trace."""

from collections import defaultdict
from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from cluster.client.machine.trace_context import ASKED_IN
from cluster.core.telemetry.spans import SpanKind
from tests.cluster.kit.memory_cluster import QUIET, empty_cluster

CONTEXT = bytes(range(1, 25))
"""A span's context: the id of its trace, then its own id."""
TRACE_ID_BYTES = 16
TRACE_ID, CALLER = CONTEXT[:TRACE_ID_BYTES], CONTEXT[TRACE_ID_BYTES:]


@asynccontextmanager
async def traced_cluster(**options):
    """Run a cluster; yield it with the list of the spans that its nodes have emitted."""
    async with empty_cluster() as cluster:
        spans = []
        cluster.emit_span = spans.append
        await cluster.found(3, **{"otlp_sample": 0.0, **QUIET, **options})
        del spans[:]  # of the start
        yield cluster, spans


def of_trace(spans):
    """Return the spans of the caller's trace, by name."""
    found = defaultdict(list)
    for each in spans:
        if each.context[:TRACE_ID_BYTES] == TRACE_ID:
            found[each.name].append(each)
    return found


@pytest.mark.slow
@virtual()
async def test_a_set_is_one_tree_over_three_nodes():
    async with traced_cluster() as (cluster, spans), cluster.client() as cache:
        await cache.set("untraced", 1)
        assert spans == []
        ASKED_IN.set(CONTEXT)
        await cache.set("k", "secret", consistency=Consistency.ALL)
        chain = f"{cache.last_chain:x}"
    found = of_trace(spans)
    assert {name: len(each) for name, each in found.items()} == {
        "Set": 1,
        "ReplicaFanout": 2,
        "ReplicaWrite": 2,
    }
    (request,), calls, writes = found["Set"], found["ReplicaFanout"], found["ReplicaWrite"]
    assert (request.parent, request.kind) == (CALLER, SpanKind.SERVER)
    assert {(each.parent, each.kind) for each in calls} == {
        (request.context[TRACE_ID_BYTES:], SpanKind.CLIENT)
    }
    assert {each.kind for each in writes} == {SpanKind.SERVER}
    assert {each.parent for each in writes} == {each.context[TRACE_ID_BYTES:] for each in calls}
    assert len({each.context for each in spans}) == 5
    for call in calls:
        assert request.started <= call.started <= call.ended <= request.ended
    assert {each.attributes["hypercache.chain"] for each in spans} == {chain}
    assert len({each.attributes["hypercache.peer"] for each in calls}) == 2
    assert not any("db.operation.batch.size" in each.attributes for each in spans), "it is no batch"
    assert request.attributes["hypercache.level"] == "ALL"
    assert "secret" not in repr(spans)


@pytest.mark.slow
@virtual()
async def test_a_batch_says_how_many_operations_it_has():
    async with traced_cluster() as (cluster, spans), cluster.client() as cache:
        ASKED_IN.set(CONTEXT)
        await cache.set_many({"a": 1, "b": 2, "c": 3}, consistency=Consistency.ALL)
    sizes = {each.name: 0 for each in spans}
    for each in spans:
        assert each.attributes["hypercache.keys"] == each.attributes["db.operation.batch.size"]
        sizes[each.name] += each.attributes["hypercache.keys"]
    assert sizes == {"Set": 3, "ReplicaFanout": 6, "ReplicaWrite": 6}


@pytest.mark.slow
@virtual()
async def test_callers_of_different_spans_have_their_own_answers_told():
    async with traced_cluster() as (cluster, spans), cluster.client() as cache:
        await cache.set("k", 1)

        async def ask(number):
            ASKED_IN.set(CONTEXT[:-1] + bytes([number]))
            await cache.get("k")

        async with trio.open_nursery() as nursery:
            for number in (1, 1, 2, 3):
                nursery.start_soon(ask, number)
    reads = of_trace(spans)["Get"]
    assert sorted(each.parent[-1] for each in reads) == [1, 2, 3], "equal ones go as one request"


@pytest.mark.slow
@virtual()
async def test_registers_are_followed_too():
    async with traced_cluster() as (cluster, spans), cluster.client() as cache:
        ASKED_IN.set(CONTEXT)
        assert await cache.incr("n") == 1
    found = of_trace(spans)
    assert [each.attributes["db.operation.name"] for each in found["Incr"]] == ["INCR"]
    assert {"RegisterPrepare", "RegisterAccept"} <= found.keys()


@pytest.mark.slow
@virtual()
async def test_a_request_that_fails_says_so():
    async with traced_cluster() as (cluster, spans):
        async with cluster.only("n1") as cache:
            cluster.kill("n2")
            cluster.kill("n3")
            await trio.sleep(1)
            ASKED_IN.set(CONTEXT)
            await cluster.note("alone", cache, "set", "k", 1, None, timeout=1.0)
        (request,) = of_trace(spans)["Set"]
        assert request.error in {"unavailable", "timeout"}


@pytest.mark.slow
@virtual()
async def test_a_share_of_untraced_requests_begins_a_trace():
    tracing = traced_cluster(otlp_sample=0.5)
    async with tracing as (cluster, spans), cluster.client(direct=False) as cache:
        for number in range(100):
            await cache.set(f"k{number}", 1)
    requests = [each for each in spans if each.name == "Set"]
    assert 30 < len(requests) < 70
    assert {each.parent for each in requests} == {b""}
    assert len({each.context[:TRACE_ID_BYTES] for each in requests}) == len(requests)


@pytest.mark.slow
@virtual()
async def test_the_own_work_of_nodes_is_told():
    options = {"no_anti_entropy": False, "sync_interval_s": 2.0}
    async with traced_cluster(**options) as (cluster, spans), cluster.client("n1") as cache:
        cluster.kill("n3")
        await trio.sleep(1)
        for number in range(20):
            await cache.set(f"k{number}", number)
        await cluster.start("n3", seeds=("n1",), otlp_sample=0.0)
        await trio.sleep(20)
    names = {each.name for each in spans}
    assert {"HintReplay", "MerkleSync", "Rebalance"} <= names
    replays = [each for each in spans if each.name == "HintReplay"]
    assert {each.attributes["hypercache.peer"] for each in replays} == {"n3"}


@pytest.mark.slow
@virtual()
async def test_an_exporter_that_fails_costs_the_spans_and_no_node():
    async with empty_cluster() as cluster:
        taken = []

        def fails(span):
            taken.append(span)
            raise RuntimeError("no memory")

        cluster.emit_span = fails
        await cluster.found(3, otlp_sample=1.0)
        async with cluster.client() as cache:
            for number in range(20):
                await cache.set(f"key-{number}", number)
            assert await cache.get("key-7") == 7
        told = [line for line in cluster.log if "spans are lost: RuntimeError: no memory" in line]
        assert len(taken) > len(told) == len(cluster.names)
        events = cluster["n1"].node.events.after(0)
        assert [each.kind for each in events].count("spans") == 1
