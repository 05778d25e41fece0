"""HTTP requests count towards the limits of their identity, and delay no other."""

from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace

import pytest
import trio

from actors.testing import virtual
from cluster.core.scheduling import fair_queue
from cluster.core.scheduling.fair_queue import TURN_WORK
from cluster.core.scheduling.usage import DEFAULT_QUOTA, Usages
from cluster.core.telemetry.metrics import Registry
from cluster.management.http import app
from cluster.management.http import in_flight as module
from tests.client.kit.fake_cluster import town_of
from tests.gateway.access.test_turns import flood, turns_of
from tests.gateway.kit.h2_client import h2_client
from tests.gateway.kit.identities import known
from tests.kit.waiting import until
from tests.management.http.test_actor import VALUE_MAX, served

OTHER = "Authorization: Bearer all\r\n"


@asynccontextmanager
async def limited(limit):
    """Yield the usage at a node whose anonymous clients have this limit, and two ways to ask it."""
    more = f'[anonymous]\nscopes = ["read", "write"]\n{limit}'
    async with (
        town_of("websocket", 1) as town,
        served(cluster=town.addresses[0], identities=known(more=more)) as (node, get),
        h2_client(get.address) as client,
    ):
        usages = node.control.access_control.usages
        yield usages, get, client
        assert len(usages) == 0


async def in_flight(usages, requests):
    """Wait until there are this many requests."""
    await until(lambda: sum(each.requests for each in usages._by_name.values()) == requests)


@pytest.mark.slow
@pytest.mark.parametrize(
    "limit", ["requests_max = 2", f"request_bytes_max = {2 * VALUE_MAX}"], ids=["requests", "bytes"]
)
async def test_an_identity_at_its_in_flight_limit_waits_and_others_do_not(monkeypatch, limit):
    monkeypatch.setattr(app, "WAIT_S", 60)
    async with limited(limit) as (usages, get, client):
        uploads = [await client.begin("PUT", "/v1/cache/k", last=False) for _ in range(2)]
        await in_flight(usages, 2)
        late = await client.begin("GET", "/v1/cache/k")
        assert (await get("/v1/cache/k", headers=OTHER)).status == 404
        assert client.answers == {}
        client.h2.send_data(uploads[0], b"v", end_stream=True)
        assert await client.answer(late) == (200, b"v")
        client.h2.send_data(uploads[1], b"v", end_stream=True)
        await client.flush()
        assert (await client.answer(uploads[1]))[0] == 204


async def test_a_request_that_waits_too_long_gets_429_with_the_reason(monkeypatch):
    monkeypatch.setattr(app, "WAIT_S", 0.1)
    async with limited("requests_max = 1") as (usages, get, client):
        upload = await client.begin("PUT", "/v1/cache/k", last=False)
        await in_flight(usages, 1)
        late = await get("/v1/cache/k")
        assert (late.status, late.headers["retry-after"]) == (429, "1")
        assert "127.0.0.1 has reached its limit of requests" in late.json["message"]
        client.h2.send_data(upload, b"v", end_stream=True)
        await client.flush()
        await client.answer(upload)
        assert (await get("/v1/cache/k")).body == b"v"


@pytest.mark.slow
async def test_uploads_that_never_end_leave_places_for_others(monkeypatch):
    monkeypatch.setattr(app, "DATA_REQUESTS_MAX", 4)
    monkeypatch.setattr(app, "WAIT_S", 60)
    async with limited("requests_max = 100") as (usages, get, client):
        uploads = [await client.begin("PUT", "/v1/cache/k", last=False) for _ in range(10)]
        await in_flight(usages, 10)
        assert (await get("/v1/cache/k", headers=OTHER)).status == 404
        for upload in uploads:
            client.h2.send_data(upload, b"v", end_stream=True)
            await client.flush()
        assert {(await client.answer(each))[0] for each in uploads} == {204}


@pytest.mark.slow
@virtual()
async def test_many_requests_of_an_identity_get_its_share_of_the_turns(monkeypatch):
    async def wait_until_idle():
        await trio.sleep(0.001)

    async def page(_):
        served.append(trio.current_time())

    async def ask():
        while True:
            await guarded(request)

    monkeypatch.setattr(module, "standing_clock", lambda _: nullcontext())
    (turns, _, _), served, others = turns_of(wait_until_idle), [], []
    turns.line.room = 0
    monkeypatch.setattr(fair_queue, "CYCLE_WORK", TURN_WORK)
    guarded = module.HttpInFlight(Usages(), turns, Registry(), app.WAIT_S, VALUE_MAX).guard(page)
    identity = SimpleNamespace(quota=DEFAULT_QUOTA)
    principal = SimpleNamespace(counts_as="web", shown_as="web", identity=identity)
    request = SimpleNamespace(state=SimpleNamespace(principal=principal), headers={}, method="GET")
    async with trio.open_nursery() as nursery:
        for _ in range(50):
            nursery.start_soon(ask)
        await flood(turns, others, "other", times=200)
        nursery.cancel_scope.cancel()
    assert len(served) * module.HTTP_WORK == pytest.approx(len(others) * TURN_WORK, rel=0.1)
