"""Each failed call has a reason, whoever has called, and no reason has a key or a value."""

from contextlib import suppress

import httpx2
import pytest
import trio

from actors.testing import virtual
from cluster import errors
from cluster.client.values import PassOn
from cluster.errors import BatchError, ClusterError, reason_for_trace
from cluster.management.http.app import make_app
from cluster.management.http.data_endpoints import DataEndpoints
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.redis.port.ordered.kit import ask, ordered
from tests.services.context import context_of

KEY = "secret-key"
VALUE = "secret-value"
NUMBER = 9_111_111_111_111_111_111
SMALL = {"memory_max_bytes": 1 << 20, "value_max_bytes": 30_000, "eviction": "none"}
KINDS = [getattr(errors, name) for name in errors.__all__ if name not in {"Effect", "error_for"}]
ABOUT_THE_CLUSTER = {
    *("ClockSkew", "Contended", "Draining", "NotOwner", "Overloaded", "StoreFull", "Timeout"),
    *("Unauthorized", "Unavailable", "ValueTooLarge"),
}


@pytest.mark.parametrize("kind", [*KINDS, KeyError, KeyboardInterrupt])
def test_only_the_messages_of_errors_about_the_cluster_are_reasons(kind):
    error = BatchError(KEY, {}, {KEY: errors.InvalidKey(KEY)}) if kind is BatchError else kind(KEY)
    assert reason_for_trace(error)
    assert (KEY in reason_for_trace(error)) is (kind.__name__ in ABOUT_THE_CLUSTER)


def failures_in(*traces):
    """Return (outcome, reason) of each failed call, and check that no reason reveals a secret."""
    reasons = {}
    for record in (each for trace in traces for each in trace.where(type="Reason")):
        assert "secret" not in record.outcome
        assert str(NUMBER) not in record.outcome
        reasons[record.actor, record.chain_id] = record.outcome
    calls = [each for trace in traces for each in trace.where(kind="call") if each.outcome != "ok"]
    return [(each.outcome, reasons[each.actor, each.chain_id]) for each in calls]


def traces_of(cluster):
    return [cluster[name].node.system.trace for name in cluster.names]


def raise_with_value(value):
    raise KeyError(value)


@pytest.fixture(autouse=True)
def long_memory(monkeypatch):
    monkeypatch.setattr("cluster.assembly.node.TRACE_RECORDS", 50_000)


@pytest.mark.slow
@pytest.mark.parametrize("direct", [True, False])
@virtual()
async def test_reasons_of_a_python_client(direct):
    async with (
        memory_cluster(**SMALL, **QUIET) as cluster,
        cluster.client(direct=direct, timeout=0.3) as cache,
    ):
        await cache.set_many({KEY: VALUE, f"{KEY}-sum": NUMBER})
        for key in (KEY, f"{KEY}-sum"):
            with pytest.raises(errors.WrongValue):
                await cache.incr(key, NUMBER)
        with pytest.raises(KeyError):
            await cache.update(KEY, raise_with_value)
        with pytest.raises(errors.InvalidValue):
            await cache.update(KEY, lambda _: object())
        async with cache.lock(f"{KEY}-lock"):
            with pytest.raises(errors.Contended):
                async with cache.lock(f"{KEY}-lock", timeout=0.1):
                    pass
        for number in range(45):
            with suppress(errors.StoreFull):
                await cache.set(f"{KEY}{number}", VALUE * 2_000)
        with pytest.raises(BatchError):
            await cache.set_many({f"{KEY}-{at}": VALUE * 2_000 for at in range(2)})
        cluster.network.faults.drop(cluster.names, (*cluster.names, "client-1"), 1.0)
        with trio.move_on_after(0.1):
            await cache.get(KEY)
        for call in (cache.get, cache.delete, cache.incr, cache.get):
            with suppress(ClusterError):
                await call(KEY)
        cluster.network.faults.clear()
        await trio.sleep(20)
        assert {outcome for outcome, _ in failures_in(*traces_of(cluster))} == {
            *("wrong_value", "key_error", "invalid_value", "contended", "store_full"),
            *("cancelled", "timeout", "unavailable"),
        }


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 16])
@virtual()
async def test_reasons_of_redis_commands(database):
    async with ordered(**SMALL) as (cluster, connect):
        link = await connect("n1", database)
        await ask(link, "SET", KEY, VALUE)
        await ask(link, "LPUSH", KEY, VALUE)
        await ask(link, "EVAL", "return redis.error_reply('OOM ' .. ARGV[1])", 0, VALUE)
        await ask(link, VALUE)
        for number in range(50):
            await ask(link, "SET", f"{KEY}{number}", VALUE * 2_000)
        cluster.kill("n2")
        cluster.kill("n3")
        await trio.sleep(1)
        await ask(link, "GET", KEY)
        wrong_type, script, unknown, *_, full, away = failures_in(cluster["n1"].node.system.trace)
        assert [wrong_type[0], script[0], unknown[0], full[0]] == [
            "wrongtype",
            "full",
            "error",
            "full",
        ]
        assert ("no memory or disk space left" if database else "--eviction") in full[1]
        assert ("database ordered 0" if database else "unreachable: n2, n3") in away[1]


@pytest.mark.slow
@virtual()
async def test_reasons_of_http_requests():
    async with memory_cluster(**QUIET) as cluster, cluster.client(serializer=PassOn()) as cache:

        async def client():
            return cache

        n1 = cluster["n1"].node
        node = context_of(lambda name: n1.system.find(f"/n1/{name}", beside=""), n1.environment)
        app = make_app(n1.control, DataEndpoints(client, 1 << 20), node)
        transport = httpx2.ASGITransport(app)
        async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1") as http:
            await http.put(f"/v1/cache/{KEY}", content=VALUE, headers={"if-match": VALUE})
            cluster.kill("n2")
            cluster.kill("n3")
            await trio.sleep(1)
            await http.get(f"/v1/cache/{KEY}")
            await http.post("/v1/get_many", json={"keys": [KEY]})
        invalid, *unavailable = failures_in(node.trace)
        assert invalid == ("invalid_value", "a value or an argument is not valid")
        assert ["unreachable: n2, n3" in reason for _, reason in unavailable] == [True, True]
        rows = (await cluster.ask("n1", "slow_requests"))["requests"]
        assert all(bool(row["reason"]) is (row["outcome"] != "ok") for row in rows)
        assert unavailable[0][1] in [row["reason"] for row in rows]
