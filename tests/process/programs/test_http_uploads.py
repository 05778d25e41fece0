"""An HTTP connection never ends a node, whose memory all guarantees depend on."""

import pytest
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.gateway.kit.h2_client import h2_client
from tests.process.kit.raw import PATIENCE_S, PATIENT_HTTP

pytestmark = pytest.mark.process

UPLOADS = 12
"""More uploads than crashes of an actor after which a node gives up."""


async def test_refused_uploads_over_http2_leave_the_node_as_it_is(tmp_path):
    async with (
        launch_cluster(1, options=PATIENT_HTTP, log_dir=tmp_path) as cluster,
        connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
    ):
        [node] = cluster.nodes
        await cache.set("kept", "value")
        for _ in range(UPLOADS):
            async with h2_client(node.http) as client:
                status, body = await client.request("PUT", "/v1/cache/a?ttl=x", body=bytes(500_000))
                assert (status, b"ttl must be a number" in body) == (400, True)
        # An aborted upload does no harm either.
        for sent in (1, 100, 60_000):
            async with h2_client(node.http) as client:
                number = await client.begin("PUT", "/v1/cache/a", last=False)
                frame_bytes = client.h2.max_outbound_frame_size
                for start in range(0, sent, frame_bytes):
                    client.h2.send_data(number, bytes(min(sent - start, frame_bytes)))
                await client.flush()
        assert await cache.get("kept") == "value"
        with trio.fail_after(PATIENCE_S):
            async with h2_client(node.http) as client:
                assert (await client.request("GET", "/healthz"))[0] == 200
        log = node.log_path.read_text()
        assert "Traceback" not in log
        assert "ERROR" not in log
