"""The HTTP application of a node: refusals, stalled actors and latency figures."""

import pytest
import trio

from actors.testing import virtual
from cluster.services.hint_queue.hint_queue import HintQueue
from tests.management.control.test_overview import with_history  # noqa: F401 - a fixture
from tests.management.http.test_batch_endpoints import asked


@virtual()
async def test_a_refusal_needs_no_thread(monkeypatch):
    monkeypatch.setattr("anyio.to_thread.run_sync", None)
    async with asked(1) as (_, _, ask):
        status, body = await ask("/nothing")
    assert status == 404
    assert "no endpoint /nothing" in body["message"]


@pytest.mark.slow
@pytest.mark.parametrize("member", ["n1", "n2"])
@virtual()
async def test_status_routes_of_a_stuck_node_fail_with_the_partial_body(member):
    async with asked(2) as (cluster, _, ask):
        cluster[member].node.system.suspend("replicator")
        for route in ("/dist/status", "/dist/report", "/dist/stats", "/cluster/members"):
            status, part = await ask(f"{route}?member={member}&partial=1")
            assert (status, part["node"], part["unanswered"]) == (200, member, ["replicator"])
            for query in ("", "&partial=0"):
                status, body = await ask(f"{route}?member={member}{query}")
                assert (status, body["error"], body["unanswered"]) == (
                    504,
                    "Timeout",
                    ["replicator"],
                )
                assert body.keys() == {*part, "error", "message"}
        cluster[member].node.system.resume("replicator")


@pytest.mark.slow
@virtual()
async def test_a_status_route_waits_for_an_actor_that_is_only_slow(monkeypatch):
    receive = HintQueue.receive

    def receive_slowly(self, ctx, message):
        return trio.sleep(0.6) if message is None else receive(self, ctx, message)  # noqa: ASYNC105

    monkeypatch.setattr(HintQueue, "receive", receive_slowly)
    async with asked(1) as (cluster, _, ask):
        _, whole = await ask("/dist/report")
        for _ in range(3):
            cluster["n1"].node.system.ref("hint_queue").tell(None)
        await trio.sleep(0.55)
        assert (await ask("/dist/report?partial=1"))[1]["unanswered"] == ["hint_queue"]
        status, body = await ask("/dist/report")
    assert (status, body.keys()) == (200, whole.keys())


@pytest.mark.slow
@pytest.mark.usefixtures("with_history")
@pytest.mark.parametrize("source", ["replica", "call"])
@virtual()
async def test_latency_is_that_of_calls_or_else_that_of_direct_requests(source):
    async with asked() as (cluster, _, ask), cluster.client(direct=True) as direct:
        async with cluster.client(direct=False) as coordinated:
            await trio.sleep(1)
            for number in range(300):
                await direct.set(f"k{number}", 1)
                for _ in range(3 * (source == "call")):
                    await coordinated.set(f"k{number}", 1)
                await trio.sleep(0.1)
        _, overview = await ask("/cluster/overview")
        bodies = [(await ask(f"/dist/latency?member={name}"))[1]["set"] for name in cluster.names]
        reports = [(await ask(f"/dist/report?member={name}"))[1] for name in cluster.names]

    def sources_of(rows, call, either, replica):
        """Check that `either` is never missing, and return where it came from."""
        assert all(x[either] and x[either] == (x[call] or x[replica]) for x in rows)
        return {"call" if x[call] else "replica" for x in rows}

    for rows in (overview["nodes"], overview["history"][-3:-1]):
        assert source in sources_of(rows, "call_p99_s", "p99_s", "replica_p99_s")
    samples = [each["history"]["samples"][-2] for each in reports]
    assert source in sources_of(samples, "call_latency", "latency", "replica_latency")
    rows = [x | {name: x[name]["p99_s"] for name in ("call", "replica")} for x in bodies]
    assert source in sources_of(rows, "call", "p99_s", "replica")
    assert all(any(each["counts"]) for each in bodies)
