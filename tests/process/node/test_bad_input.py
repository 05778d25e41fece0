"""Bad input to a real node ends only its own connection, with a reason."""

import socket
import struct

import msgpack
import pytest
import trio

from cluster.client import Consistency, connect
from cluster.core.messages.operations import WriteReply
from cluster.wire.client_messages import ProtocolFailure, RingState
from cluster.wire.handshake import Reject, client_hello
from tests.process.kit.raw import (
    CODEC,
    NOBODY,
    PATIENCE_S,
    ending,
    frame,
    gauge,
    greeted,
    log_size,
    peer_hello,
    reset,
    resident_bytes,
    wait_connections,
    wait_gauge,
    wait_logged,
    websocket,
)

pytestmark = pytest.mark.process

GROWTH_BYTES_MAX = 8 << 20
PROTOCOL_ERROR, UNSUPPORTED, REFUSED, TOO_BIG = 1002, 1003, 1008, 1009
DEEP = 2_000


def write_row(keys, bodies, *, request_id=1, level=1, budget_ms=1000, ttl_ms=0):
    """Return a `Write` as it lies in a frame: its tag 1, then its fields, which are not checked."""
    return [1, request_id, level, budget_ms, keys, bodies, ttl_ms]


BAD_FRAMES = {
    "not valid msgpack": (b"\x95\xc1\xc1\xc1\xc1\xc1", PROTOCOL_ERROR, "not valid msgpack"),
    "cut off": (frame(write_row([b"k"], [b"\x01v"]))[:-3], PROTOCOL_ERROR, "ends early"),
    "something behind": (frame() + b"\x00", PROTOCOL_ERROR, "1 bytes after the frame"),
    "empty": (b"", PROTOCOL_ERROR, "ends early"),
    "no frame": (msgpack.packb({"a": 1}), PROTOCOL_ERROR, "a frame is a list of 5 fields"),
    "other version": (frame(version=9), PROTOCOL_ERROR, "protocol version 9"),
    "unknown tag": (frame([200, 1]), PROTOCOL_ERROR, "unknown message type 200"),
    "no tag": (frame([]), PROTOCOL_ERROR, "begins with its tag"),
    "message of a peer": (
        frame([22, 1, 1, [], 0]),
        PROTOCOL_ERROR,
        "a client must not send ReplicaWriteReply",
    ),
    "int for bytes": (frame(write_row([1 << 30], [b"\x01v"])), PROTOCOL_ERROR, "expected bytes"),
    "int for list": (frame(write_row(1 << 30, [b"\x01v"])), PROTOCOL_ERROR, "Write.keys"),
    "str for bytes": (frame(write_row(["k"], [b"\x01v"])), PROTOCOL_ERROR, "expected bytes"),
    "bool for int": (
        frame(write_row([b"k"], [b"\x01v"], request_id=True)),
        PROTOCOL_ERROR,
        "Write.request_id",
    ),
    "too few bodies": (frame(write_row([b"k", b"l"], [b"\x01v"])), PROTOCOL_ERROR, "1 items for 2"),
    "negative budget": (
        frame(write_row([b"k"], [b"\x01v"], budget_ms=-1)),
        PROTOCOL_ERROR,
        "budget of 0 to",
    ),
    "announced list": (
        b"\x95\x01\x00\x00\x00\xdd\xff\xff\xff\xff",
        PROTOCOL_ERROR,
        "ends early",
    ),
    "announced bytes": (
        b"\x95\x01\x00\x00\x00\x91\xc6\xff\xff\xff\xff",
        PROTOCOL_ERROR,
        "ends early",
    ),
    "list of lists of lists": (b"\x91" * DEEP + b"\x00", PROTOCOL_ERROR, "nested too deep"),
    "lists announced in lists": (
        b"\xdd\x00\x01\x86\xa0" * 500,
        PROTOCOL_ERROR,
        "ends early",
    ),
    "text": ('["hello"]', UNSUPPORTED, "frames are binary"),
    "larger than a frame": (
        b"\x95" * ((4 << 20) + 1),
        TOO_BIG,
        "at most 4194304 bytes are accepted",
    ),
}


async def settled_links(cache):
    """Return the client's links once none is being dialled, so that later changes have another
    cause.
    """
    while True:
        links = cache.statistics().links
        if all(link.state != "dialling" for link in links):
            return links
        await trio.sleep(0.02)


def ends_of(links):
    """Return the links without their load, which varies."""
    return [(link.address, link.node_id, link.state, link.reason) for link in links]


async def end_of(address, data):
    """Send `data` after a handshake; return the close code, its reason and the replies."""
    async with greeted(address) as opened:
        await opened.send_message(data)
        return await ending(opened)


@pytest.mark.nightly
async def test_each_bad_frame_ends_its_connection_and_nothing_else(shared_cluster):
    node = shared_cluster.nodes[0]
    errors, begin = "hypercache_dist_protocol_errors_total", log_size(node)
    async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
        errors_before = await gauge(cache, "n1", errors, kind="client")
        clients = await gauge(cache, "n1", "hypercache_dist_connections", kind="client")
        await cache.set_many({f"key-{number}": number for number in range(100)})
        links = ends_of(await settled_links(cache))
        before = resident_bytes(node.pid)
        for name, (data, code, reason) in BAD_FRAMES.items():
            got = await end_of(node.ws, data)
            assert got[0] == code, (name, got)
            assert reason in got[1], (name, got)
            assert await cache.get("key-1") == 1
        growth = resident_bytes(node.pid) - before
        assert growth < GROWTH_BYTES_MAX
        for _, _, reason in BAD_FRAMES.values():
            await wait_logged(node, reason, begin)
        assert "Traceback" not in node.log_path.read_text()
        assert ends_of(await settled_links(cache)) == links
        assert len(await cache.get_many(f"key-{number}" for number in range(100))) == 100
        await wait_gauge(cache, "n1", errors, errors_before + len(BAD_FRAMES), kind="client")
        await wait_connections(cache, "n1", clients)


HANDSHAKES = {
    "a request before Hello": (frame(write_row([b"k"], [b"\x01v"])), "Write before Hello"),
    "two messages": (
        CODEC.encode(NOBODY, [client_hello(1), client_hello(2)], 0.0),
        "2 messages in a frame of the handshake",
    ),
    "noise": (b"GET / HTTP/1.1", "neither a msgpack nor a JSON frame"),
    "json noise": (b'[1,2,"', "not valid JSON"),
}

REFUSED_HELLOS = {
    "client of another cluster": (
        client_hello(1, "other"),
        "belongs to cluster 'default', not 'other'",
    ),
    "peer of another cluster": (
        peer_hello(cluster="other"),
        "belongs to cluster 'default', not 'other'",
    ),
    "other partitions": (peer_hello(virtual_nodes=512), "has 1024 virtual nodes, not 512"),
    "other replicas": (peer_hello(replication_factor=2), "has replication factor 3, not 2"),
    "newer protocol": (
        peer_hello(version_min=8, version_max=9),
        "no common protocol version: 8 to 9 there",
    ),
    "bad node id": (peer_hello(id="no good"), "a node id must have 1 to 64 letters"),
    "its own name": (peer_hello(id="n1"), "node id n1 is taken by the node at"),
    "no address": (peer_hello(address=""), "advertises no usable address"),
    "no role": (peer_hello(role="boss"), "'peer' or 'client'"),
}


async def test_bad_handshakes_are_told_why_and_logged(shared_cluster):
    node = shared_cluster.nodes[0]
    begin = log_size(node)
    for name, (data, reason) in HANDSHAKES.items():
        async with websocket(node.ws) as opened:
            await opened.send_message(data)
            code, told, messages = await ending(opened)
            assert code == PROTOCOL_ERROR, name
            assert reason in told, (name, told)
            for message in messages:
                codec = CODEC if message[:1] != b"[" else None
                if codec is not None:
                    [failure] = codec.decode(message, 0.0).messages
                    assert isinstance(failure, ProtocolFailure)
                    assert reason in failure.reason
    for name, (hello, reason) in REFUSED_HELLOS.items():
        async with websocket(node.ws) as opened:
            await opened.send_message(CODEC.encode(NOBODY, [hello], 0.0))
            code, told, messages = await ending(opened)
            assert code == REFUSED, name
            [reject] = CODEC.decode(messages[0], 0.0).messages
            assert isinstance(reject, Reject)
            assert reason in reject.reason, name
            assert reason[:20] in told, name
    for _, reason in (*HANDSHAKES.values(), *REFUSED_HELLOS.values()):
        await wait_logged(node, reason, begin)
    async with connect(node.ws, timeout=PATIENCE_S) as cache:
        assert [each["id"] for each in (await cache.control("members"))["members"]] == [
            "n1",
            "n2",
            "n3",
        ]


@pytest.mark.nightly
async def test_bad_frames_of_a_peer_end_its_connection_only(local_cluster):
    """A message begins with its tag: 21 is `ReplicaWrite`, 32 is `RingState`, 200 is unknown."""
    node = local_cluster.nodes[0]
    stranger = peer_hello(address="127.0.0.1:9")
    far_future_clock = (1 << 46) << 16
    cases = {
        "a request of a client": (frame(write_row([b"k"], [b"\x01v"])), "a peer sends no Write"),
        "int for a record": (frame([21, 1, 1000, [b"k"], [7], []]), "expected bytes"),
        "noise": (b"\x95\xc1", "not valid msgpack"),
    }
    async with connect(*local_cluster.addresses, timeout=PATIENCE_S) as cache:
        await cache.set("key", "value")
        for name, (data, reason) in cases.items():
            async with greeted(node.ws, stranger) as opened:
                await opened.send_message(data)
                code, told, _ = await ending(opened)
                assert (code, reason in told) == (PROTOCOL_ERROR, True), (name, told)
        ring = await cache.control("ring", node="n1")
        same_ring = {"epoch": ring["epoch"], "digest": int(ring["digest"], 16)}
        async with greeted(node.ws, stranger) as opened:
            stamped_ahead = far_future_clock.to_bytes(8, "big") + bytes(8) + b"\x01evil"
            await opened.send_message(
                frame([21, 1, 1000, [b"key"], [stamped_ahead], []], **same_ring)
            )
            await opened.send_message(frame([21, 2, 1000, [b"key"], [b"short"], []], **same_ring))
            await opened.send_message(frame([32, ["a", "ring", "that", "is", "none"]]))
            await opened.send_message(frame([200]))
            await ending(opened)
        assert await cache.get("key") == "value"
        stats = (await cache.control("stats", node="n1"))["replicator"]
        assert stats["replica_refused_skewed"] == 1
        assert stats["replica_refused_invalid"] == 1
        name = "hypercache_dist_connections"
        await wait_gauge(cache, "n1", name, 2, kind="peer")
        await cache.set("key", "after", consistency=Consistency.ALL)
        assert "Traceback" not in node.log_path.read_text()


async def test_clients_killed_in_the_middle_of_a_frame_leave_nothing_behind(shared_cluster):
    node = shared_cluster.nodes[0]
    host, port = node.ws.rsplit(":", 1)
    big = b"x" * 100_000
    async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
        await cache.set("untouched", "value")
        clients = await gauge(cache, "n1", "hypercache_dist_connections", kind="client")
        before = resident_bytes(node.pid)
        for turn in range(30):
            async with greeted(node.ws) as opened:
                stream = opened._stream.socket
                # The head of a masked binary message of 100,000 bytes, and less than it promises.
                await stream.send(struct.pack(">BBQI", 0x82, 0xFF, len(big), 0) + big[: turn * 900])
                await reset(opened)
        with trio.fail_after(PATIENCE_S):
            for turn in range(30):
                raw = await trio.open_tcp_stream(host, int(port))
                await raw.send_all(b"GET / HTTP/1.1\r\nUpgrade: webs"[: turn + 1])
                raw.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                await raw.aclose()
        await wait_connections(cache, "n1", clients)
        assert resident_bytes(node.pid) - before < GROWTH_BYTES_MAX
        assert await cache.get("untouched") == "value"
        assert "Traceback" not in node.log_path.read_text()


async def pending(cache, node):
    return (await cache.control("stats", node=node))["replicator"]["requests_pending"]


async def test_a_client_killed_with_requests_in_flight_leaves_nothing_behind(shared_cluster):
    async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
        clients = await gauge(cache, "n1", "hypercache_dist_connections", kind="client")
        for turn in range(20):
            async with greeted(shared_cluster.nodes[0].ws) as opened:
                rows = [
                    write_row([b"a%d" % key], [b"\x01v"], request_id=key, level=3)
                    for key in range(1, 200)
                ]
                await opened.send_message(frame(*rows))
                if turn % 2:
                    [first, *_] = CODEC.decode(await opened.get_message(), 0.0).messages
                    assert isinstance(first, RingState | WriteReply)
                await reset(opened)
        await wait_connections(cache, "n1", clients)
        with trio.fail_after(PATIENCE_S):  # the other owners may not have answered them all yet
            while await pending(cache, "n1"):  # noqa: ASYNC110 - a process
                await trio.sleep(0.02)
        await cache.set("after", 1)
        assert "Traceback" not in shared_cluster.nodes[0].log_path.read_text()
