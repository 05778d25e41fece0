"""The HTTP application of a node: what it costs to refuse a request."""

from actors.testing import virtual
from tests.management.http.test_batch_endpoints import asked


@virtual()
async def test_a_refusal_needs_no_thread(monkeypatch):
    monkeypatch.setattr("anyio.to_thread.run_sync", None)
    async with asked(1) as (_, _, ask):
        status, body = await ask("/nothing")
    assert status == 404
    assert "no endpoint /nothing" in body["message"]
