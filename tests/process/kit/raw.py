"""Talks to a node without the client library: frames as bytes over a plain websocket.

It also reads metrics, logs and memory of a node.
"""

import socket
import struct
from contextlib import asynccontextmanager
from pathlib import Path

import msgpack
import trio
import trio_websocket

from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec
from cluster.wire.handshake import PROTOCOL_VERSION, RELEASE, Hello, Welcome, client_hello

NOBODY = FrameHeader(0, 0, 0)
CODEC = Codec("msgpack")
PATIENCE_S = 180.0
"""Only a test that hangs takes this long, even on a busy machine."""

PATIENT = str(Path(__file__).with_name("patient"))
"""A directory for PYTHONPATH that gives programs of the manual long timeouts."""

PATIENT_HTTP = ("--request-timeout", f"{PATIENCE_S:g}s")
"""Options of nodes that give requests over HTTP a long timeout."""

UNHURRIED = ("--probe-interval", "3s", "--probe-timeout", "3s", *PATIENT_HTTP)
"""Options of nodes that declare a silent peer dead after six seconds instead of one.

On a busy machine any node may stand still for a while, and most tests are not about that. A node
that has ended is noticed at once all the same.
"""


def peer_hello(**changes):
    """Return the `Hello` of a node that fits a cluster with default options."""
    fields = {
        "version_min": PROTOCOL_VERSION,
        "version_max": PROTOCOL_VERSION,
        "cluster": "default",
        "role": "peer",
        "id": "stranger",
        "boot": 1,
        "virtual_nodes": 1024,
        "replication_factor": 3,
        "address": "127.0.0.1:1",
        "release": list(RELEASE),
    }
    return Hello(**(fields | changes))


def frame(*rows, version=PROTOCOL_VERSION, epoch=0, digest=0):
    """Return a frame with these rows, unchecked."""
    return msgpack.packb([version, 0, epoch, digest, list(rows)])


@asynccontextmanager
async def websocket(address):
    """Open a plain websocket that has sent nothing yet."""
    host, port = address.rsplit(":", 1)
    stream = await trio.open_tcp_stream(host, int(port))
    try:
        async with trio.open_nursery() as nursery:
            with trio.fail_after(PATIENCE_S):
                yield await trio_websocket.wrap_client_stream(
                    nursery, stream, host, "/", max_message_size=1 << 26
                )
            nursery.cancel_scope.cancel("the test has seen enough")
    finally:
        stream.socket.close()


async def reset(opened):
    """Reset the TCP connection of a websocket, as a process that dies may do."""
    tcp = opened._stream.socket
    tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    tcp.close()
    await trio.lowlevel.checkpoint()


@asynccontextmanager
async def greeted(address, hello=None):
    """Open a websocket and complete the handshake."""
    async with websocket(address) as opened:
        await opened.send_message(CODEC.encode(NOBODY, [hello or client_hello(99)], 0.0))
        [answer] = CODEC.decode(await opened.get_message(), 0.0).messages
        assert isinstance(answer, Welcome), answer
        yield opened


async def ending(opened):
    """Return code and reason of the close frame, and all messages before it."""
    messages = []
    with trio.fail_after(PATIENCE_S):
        while True:
            try:
                messages.append(await opened.get_message())
            except trio_websocket.ConnectionClosed as closed:
                return closed.reason.code, closed.reason.reason or "", messages


async def gauge(cache, node, name, **labels):
    """Return the value of a node's metric."""
    body = await cache.control("stats", node=node)
    return sum(
        series["value"]
        for series in body["metrics"][name]["series"]
        if labels.items() <= series["labels"].items()
    )


async def wait_gauge(cache, node, name, value, **labels):
    """Wait until a metric has a value."""
    with trio.fail_after(PATIENCE_S):
        while await gauge(cache, node, name, **labels) != value:  # noqa: ASYNC110 - a process
            await trio.sleep(0.02)


async def wait_connections(cache, node, most):
    """Wait until a node has at most this many connections of clients."""
    with trio.fail_after(PATIENCE_S):
        name = "hypercache_dist_connections"
        while await gauge(cache, node, name, kind="client") > most:  # noqa: ASYNC110 - a process
            await trio.sleep(0.02)


def log_size(node):
    """Return the present size of a node's log."""
    return node.log_path.stat().st_size


async def wait_logged(node, text, since=0):
    """Wait until a node has logged a text, which may happen after it has sent the close frame."""
    with trio.fail_after(PATIENCE_S):
        while text.encode() not in node.log_path.read_bytes()[since:]:  # noqa: ASYNC110 - a process
            await trio.sleep(0.02)


def resident_bytes(pid):
    """Return the resident memory of a process."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) * 1024 for line in lines if line.startswith("VmRSS"))
