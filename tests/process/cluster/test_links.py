"""Nodes on real sockets send by trio-websocket, except requests and answers on an idle link."""

import pytest
import trio
import trio_websocket

from cluster import local
from cluster.client import connect
from cluster.core.messages.operations import Origin, ReplicaWrite
from cluster.errors import Unavailable
from cluster.launch import launch_cluster
from cluster.net.websocket.connection import WebSocketConnection
from cluster.wire.codec import Codec
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

PROBES = {"Ping", "Ack"}
RING_CHANGES = {"RingPrepare", "RingPromise", "RingAccept", "RingAccepted"}
HINTS = {"HINT"}
COMPARISONS = {"DigestRequest", "DigestReply"}
TRANSFERS = {"TransferRead", "TransferReply"}


class ArrivedKinds:
    """The kinds of messages that have arrived in this process, by the way that they were sent."""

    def __init__(self, monkeypatch):
        self.by_library, self.otherwise = set(), set()
        sent = set()
        send, receive = trio_websocket.WebSocketConnection.send_message, WebSocketConnection.receive
        take_arrived = WebSocketConnection.take_arrived

        async def sending(websocket, frame):
            sent.add(frame)
            await send(websocket, frame)

        async def receiving(connection):
            return noted(await receive(connection))

        def taking(connection):
            frame = take_arrived(connection)
            return frame and noted(frame)

        def noted(frame):
            kinds = self.by_library if frame in sent else self.otherwise
            for each in Codec().decode(frame, 0.0).messages:
                kind = type(each)
                kinds.add(Origin(each.origin).name if kind is ReplicaWrite else kind.__name__)
            return frame

        monkeypatch.setattr(trio_websocket.WebSocketConnection, "send_message", sending)
        monkeypatch.setattr(WebSocketConnection, "receive", receiving)
        monkeypatch.setattr(WebSocketConnection, "take_arrived", taking)

    async def wait_for(self, kinds):
        """Wait until messages of all these kinds have arrived; check that the library sent them."""
        with trio.move_on_after(PATIENCE_S):
            while kinds - self.by_library - self.otherwise:  # noqa: ASYNC110 - in other threads
                await trio.sleep(0.02)
        assert kinds <= self.by_library


async def change_the_ring(cache):
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                return await cache.control("change", node="n1", weights="n1=2")
            except Unavailable:  # the nodes have just started
                await trio.sleep(0.02)


async def test_probes_ring_changes_hints_comparisons_and_transfers_pass_the_library(monkeypatch):
    arrived = ArrivedKinds(monkeypatch)
    with local.nodes(3, sync_interval="1s", probe_interval="3s", probe_timeout="3s") as cluster:
        async with connect(cluster.addresses[0], timeout=PATIENCE_S, direct=False) as cache:
            for number in range(20):
                await cache.set(f"key-{number}", number, consistency="ALL")
            await change_the_ring(cache)
            await arrived.wait_for(RING_CHANGES)
            await trio.to_thread.run_sync(cluster.nodes[2].stop)
            with trio.fail_after(PATIENCE_S):
                while not (await cache.control("hints", node="n1"))["total"]:
                    number += 1
                    await cache.set(f"key-{number}", number)
        await trio.to_thread.run_sync(cluster.nodes[2].start)
        wanted = PROBES | RING_CHANGES | HINTS | COMPARISONS | TRANSFERS
        await arrived.wait_for(wanted)
    assert not wanted & arrived.otherwise
    assert {"CLIENT", "ReplicaWriteReply"} <= arrived.otherwise


async def test_the_metric_of_the_read_loop_stays_at_0():
    async with launch_cluster(1) as nodes, connect(*nodes.addresses, timeout=PATIENCE_S) as cache:
        metrics = (await cache.control("stats"))["metrics"]
    (series,) = metrics["hypercache_dist_read_loop_reads_total"]["series"]
    assert series["value"] == 0
