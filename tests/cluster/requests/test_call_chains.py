"""A call is one chain in the traces of the nodes, with the time that its caller saw."""

import traceback
from contextlib import suppress
from functools import partial
from types import SimpleNamespace

import httpx2
import pytest
import trio
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from actors.testing import virtual
from cluster.client.machine.call_log import OTHERS_MAX, SLOWEST, CallLog
from cluster.client.machine.heartbeat import HEARTBEAT_S
from cluster.client.values import PassOn
from cluster.core.telemetry.calls import Call
from cluster.errors import BatchError, ClusterError, Contended, Timeout, WrongValue
from cluster.gateway.websocket import call_reports
from cluster.management.http.app import make_app
from cluster.management.http.data_endpoints import DataEndpoints
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.cluster.requests.test_spans import traced_cluster
from tests.services.context import context_of

NODES = ("n1", "n2", "n3")
CALLS = {
    "set": ("a", 1),
    "get": ("a",),
    "get_entry": ("a",),
    "exists": ("a",),
    "ttl": ("a",),
    "touch": ("a", 99),
    "expire": ("a", 99),
    "delete": ("a",),
    "set_many": ({"a": 1, "b": 2},),
    "get_many": (["a", "b"],),
    "delete_many": (["a", "b"],),
    "add": ("r", 1),
    "replace": ("r", 2),
    "incr": ("r",),
    "add_many": ({"r": 1, "s": 1},),
    "incr_many": ({"r": 1, "s": 1},),
    "update": ("r", lambda _: 5),
    "pop": ("s",),
    "get_or_load": ("l", partial(trio.sleep, 0.1)),
    "clear": ("",),
}


def records(cluster, **wanted):
    """Return the trace records of all nodes that have the wanted fields."""
    return [each for name in NODES for each in cluster[name].node.system.trace.where(**wanted)]


@pytest.mark.slow
@pytest.mark.parametrize("direct", [True, False])
@pytest.mark.parametrize("fault", ["none", "drop", "delay"])
@virtual()
async def test_every_call_has_the_time_that_its_caller_saw(direct, fault):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=direct) as cache:
        faults, seen = cluster.network.faults, {}
        await cache.get("first")
        if fault == "drop":  # not on the way from the client, where reports would be lost
            faults.drop(NODES, (*NODES, "client-1"), 0.3)
        elif fault == "delay":
            faults.delay((*NODES, "client-1"), NODES, 0.02, 0.2)
        for name, arguments in CALLS.items():
            began, is_ok = trio.current_time(), False
            with suppress(ClusterError):
                await getattr(cache, name)(*arguments)
                is_ok = True
            seen[cache.last_chain] = name, pytest.approx(trio.current_time() - began), is_ok
        faults.clear()
        await trio.sleep(10)
        calls = [each for each in records(cluster, kind="call") if each.chain_id in seen]
        assert len(seen) == len(CALLS)
        assert {e.chain_id: (e.type, e.took, e.outcome == "ok") for e in calls} == seen
        # Each attempt has a note at the node that it went to; an attempt's `outcome` names that
        # node.
        noted = {
            (e.actor.split("/")[1], e.chain_id)
            for e in records(cluster, kind="note")
            if "/" in e.actor
        }
        for each in records(cluster, kind="attempt"):
            assert each.type == "ControlRequest" or (each.outcome, each.message_id) in noted


@pytest.mark.slow
@virtual()
async def test_a_direct_write_has_every_owner_and_answer_but_no_value():
    async with memory_cluster(**QUIET) as cluster:
        async with cluster.client(direct=True) as cache:
            await trio.sleep(0.1)
            await cache.get("first")
            await cache.set("a", "secret")
            chain = cache.last_chain
            await trio.sleep(1)
        for kind in ("attempt", "answer"):
            assert sorted(e.outcome for e in records(cluster, kind=kind, chain=chain)) == [*NODES]
        served = records(cluster, kind="note", type="DirectWrite", chain=chain)
        assert [each.outcome for each in served] == ["ok"] * 3
        assert [each.outcome for each in records(cluster, type="Key")] == ["a"]
        assert "secret" not in repr(records(cluster))


@pytest.mark.slow
@pytest.mark.parametrize("direct", [True, False])
@virtual()
async def test_slow_calls_in_one_request_have_chains_of_their_own(direct):
    async with memory_cluster(**QUIET) as cluster, cluster.client(direct=direct) as cache:
        await trio.sleep(0.1)
        await cache.get("first")
        cluster.network.faults.delay(NODES, "client-1", 0.03, 0.03)
        async with trio.open_nursery() as nursery:
            for number in range(SLOWEST):
                nursery.start_soon(cache.set, f"k{number}", 1)
        await trio.sleep(1)
        chains = {f"{each.chain_id:x}" for each in records(cluster, kind="call")}
        assert (
            len({e.message_id for e in records(cluster, kind="attempt")}) < len(chains) == SLOWEST
        )
        rows = [e for name in NODES for e in (await cluster.ask(name, "slow_requests"))["requests"]]
        assert {each["chain"] for each in rows if each["took_s"] >= 0.03} == chains


@pytest.mark.slow
@virtual()
async def test_errors_name_their_chains():
    async with memory_cluster(**QUIET) as cluster, cluster.client() as cache:
        async with cache.lock("job"):
            with pytest.raises(Contended) as lock:
                async with cache.lock("job", timeout=0.2):
                    pass
        fault = cluster.network.faults.drop(NODES, "client-1", 1.0, message="WriteReply")
        with pytest.raises(Timeout) as one:
            await cache.set("a", 1, ttl=None, timeout=0.2)
        with pytest.raises(BatchError) as batch:
            await cache.set_many({"a": 1, "b": 1}, ttl=None, timeout=0.2)
        with trio.move_on_after(0.2):
            await cache.delete("a")
        fault.stop()
        await trio.sleep(HEARTBEAT_S + 2)
        failed = [each for each in records(cluster, kind="call") if each.outcome != "ok"]
        assert {each.chain_id: (each.type, each.outcome) for each in failed} == {
            lock.value.chain: ("lock", "contended"),
            one.value.chain: ("set", "timeout"),
            batch.value.chain: ("set_many", "timeout"),
            cache.last_chain: ("delete", "cancelled"),
        }
        assert [each.took for each in failed] == pytest.approx([0.2] * 4, abs=0.01)
        assert records(cluster, kind="wait", type="contention", chain=lock.value.chain)
        assert f"{one.value.chain:x}" in "".join(traceback.format_exception(one.value))


@pytest.mark.slow
@virtual()
async def test_clients_and_nodes_limit_reports(monkeypatch):
    monkeypatch.setattr(call_reports, "PER_SECOND_MAX", 10)
    async with memory_cluster(**QUIET) as cluster, cluster.only("n1") as cache:
        await cache.set("a", "text")
        for _ in range(OTHERS_MAX + 7):
            with pytest.raises(WrongValue):
                await cache.incr("a")
        await trio.sleep(1)
        dropped = cluster["n1"].total("hypercache_dist_call_reports_dropped_total")
        assert len(records(cluster, kind="call")) == 10
        assert 0 < cache.statistics().unreported_calls == OTHERS_MAX + 7 - 10 - dropped


@pytest.mark.slow
@virtual()
async def test_waits_for_the_disk_and_for_a_key_are_noted():
    async with (
        memory_cluster(data_dir="data", fsync_interval_s=0, **QUIET) as cluster,
        cluster.client() as cache,
    ):
        for name in NODES:
            cluster.break_disk(name, delay_s=0.1, failure=0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cache.incr, "a")
            await trio.sleep(0.01)
            await cache.incr("a")
            chain = cache.last_chain
        [behind] = records(cluster, kind="wait", type="contention", chain=chain)
        assert behind.took > 0.05
        rounds = {each.message_id for each in records(cluster, chain=chain)}
        disk = records(cluster, kind="wait", type="disk")
        assert max(each.took for each in disk if each.cause_id in rounds) > 0.05


@pytest.mark.slow
@virtual()
async def test_an_http_request_is_one_call():
    async with memory_cluster(**QUIET) as cluster, cluster.client(serializer=PassOn()) as cache:

        async def client():
            return cache

        n1 = cluster["n1"].node
        node = context_of(lambda name: n1.system.find(f"/n1/{name}", beside=""), n1.environment)
        app = make_app(n1.control, DataEndpoints(client, 1 << 20), node)
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app)) as http:

            async def traced(method, path, **options):
                """Send a request and check its traced time; return its outcome and attempts."""
                began = trio.current_time()
                answer = await http.request(method, f"http://127.0.0.1/v1/{path}", **options)
                *steps, call = node.trace.chain(int(answer.headers["x-hypercache-chain"], 16))
                assert call.took == pytest.approx(trio.current_time() - began)
                return call.outcome, [each.type for each in steps if each.kind == "attempt"]

            assert await traced("GET", "cache/a") == ("ok", ["Read"])
            new = {"content": b"x", "headers": {"if-none-match": "*"}}
            assert await traced("PUT", "cache/a", **new) == ("ok", ["Read", "Atomic"])
            cluster.network.faults.drop(NODES, NODES, 1.0)
            assert await traced("DELETE", "cache/b") == ("timeout", ["Delete"])
            await traced("GET", "browse/value?key=a")  # as the console does
            rows = (await cluster.ask("n1", "slow_requests"))["requests"]
            assert [
                each["op"].split()[0] for each in rows if each["client"].startswith("127.")
            ] == ["DELETE"]
            assert not any("browse" in each["op"] for each in rows)


@pytest.mark.slow
@virtual()
async def test_a_call_of_several_requests_is_one_span_of_the_program(monkeypatch):
    provider, exported = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exported))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)
    async with traced_cluster() as (cluster, spans), cluster.client() as cache:
        with provider.get_tracer("shop").start_as_current_span("page"):
            await cache.set("b", 1)
            await cache.update("a", lambda _: 1)
        one, update, page = exported.get_finished_spans()
        assert update.attributes["hypercache.chain"] == f"{cache.last_chain:x}"
    for call, names in ((one, ["Set"]), (update, ["Get", "Add"])):
        assert call.parent == page.context
        assert [e.name for e in spans if e.parent == call.context.span_id.to_bytes(8)] == names
    assert {each.context[:16] for each in spans} == {page.context.trace_id.to_bytes(16)}


@pytest.mark.slow
@virtual()
async def test_a_call_that_failed_in_a_partition_is_reported_afterwards():
    async with memory_cluster(**QUIET) as cluster, cluster.client() as cache:
        await cache.set("a", 1)
        await trio.sleep(0.2)
        cluster.network.faults.partition("client-1", NODES)
        with pytest.raises(Timeout) as failure:
            await cache.incr("a", ttl=None, timeout=0.3)
        await trio.sleep(1)
        cluster.network.faults.clear()
        await trio.sleep(20)
        (call,) = records(cluster, kind="call", chain=failure.value.chain)
        assert (call.outcome, call.took) == ("timeout", pytest.approx(0.3, abs=0.01))


def test_lock_waits_do_not_keep_a_slow_read_from_being_reported():
    log = CallLog(1)
    for _ in range(SLOWEST):
        log.end(Call("lock", 0.0, 5.0, outcome="ok"))
    log.end(Call("get", 5.0, 5.1, outcome="ok"))
    assert log.pending[-1].name == "get"


@pytest.mark.parametrize(
    ("connected_at", "setup_at", "waits"), [(1.2, None, [0.25]), (0.5, 1.0, [0.25]), (0.5, 0.7, [])]
)
def test_a_report_has_the_setup_time_and_the_distance(connected_at, setup_at, waits):
    log = CallLog(1)
    log.connected(SimpleNamespace(node_id="n1", distance_s=0.04, probed_at=3.0), connected_at)
    if setup_at:
        log.note_setup(SimpleNamespace(origin=("get", setup_at, None, None)))
    attempt = 1.25, "attempt", "Read", "n1", 7, 0.0
    log.end(Call("get", 1.0, 1.5, steps=[[attempt]], outcome="ok"))
    (report,) = log.take_reports(2.0, started_before=2.0)
    assert [step[-1] for step in report.steps if step[2] == "setup"] == waits
    trips = [step[3::2] for step in report.steps if step[2] == "RoundTrip"]
    assert trips == ([("n1", 0.04)] if connected_at < 1 else []), "too early after connecting"


def test_a_wait_for_a_lost_connection_is_not_blamed_on_the_clients_setup():
    log = CallLog(1)
    for connected_at in (0.5, 4.0):
        log.connected(SimpleNamespace(node_id="n1", distance_s=0.0), connected_at)
    attempt = 4.0, "attempt", "Read", "n1", 7, 0.0
    log.end(Call("get", 1.0, 4.1, steps=[[attempt]], outcome="ok"))
    (report,) = log.take_reports(5.0, started_before=5.0)
    assert [step[2::3] for step in report.steps if step[1] == "wait"] == [("a connection", 3.0)]
