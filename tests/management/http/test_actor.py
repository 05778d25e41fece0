"""The HTTP server over a real socket, with real actors that give plain answers."""

import contextlib
import json
import socket
import struct
from contextlib import asynccontextmanager

import attrs
import pytest
import trio

from actors import ChildSpec
from cluster.core.storage import record as records
from cluster.core.storage.clock import stamp
from cluster.core.types import COUNTER_BITS
from cluster.gateway.own_client import HttpDataClient
from cluster.management.http import app, event_stream
from cluster.management.http.actor import HttpActor, open_http
from cluster.management.http.app import make_app, time_limit
from cluster.management.http.data_endpoints import DataEndpoints
from cluster.management.http.endpoints import ENDPOINTS
from cluster.management.http.openapi import openapi
from cluster.management.http.server import http_exchange, server
from cluster.management.http.server.http_connection import HttpConnection
from cluster.net.tcp.bind import bound_address
from cluster.net.tcp.stream import TcpStream
from cluster.services.messages.ring_keeper import RingStatus
from tests.gateway.kit.fake_node import WALL_MS, fake_node, member
from tests.gateway.kit.identities import known

STAMP = stamp(WALL_MS << COUNTER_BITS, 9)
VALUE_MAX = 1000
NO_CLUSTER_S = 0.02
"""The timeout of data requests where no cluster can answer them: each waits it out."""


@attrs.frozen
class Reply:
    status: int
    headers: dict
    body: bytes

    @property
    def json(self):
        assert self.headers["content-type"] == "application/json"
        return json.loads(self.body)


def parse(data):
    head, _, body = data.partition(b"\r\n\r\n")
    first, *lines = head.decode().split("\r\n")
    headers = dict(line.lower().split(": ", 1) for line in lines)
    return Reply(int(first.split()[1]), headers, body)


async def send(address, data):
    host, _, port = address.rpartition(":")
    stream = await trio.open_tcp_stream(host.strip("[]"), int(port))
    async with stream:
        await stream.send_all(data)
        return b"".join([chunk async for chunk in stream])


@asynccontextmanager
async def served(
    bind="127.0.0.1:0",
    listener=None,
    cluster=None,
    levels=(),
    timeout_s=30.0,
    identities=None,
    **options,
):
    """Run a fake node with its HTTP server; yield the node and a function that requests a path.

    `cluster` is the address for data requests, and `levels` their defaults. The default timeout is
    long, so that a busy machine does not matter.
    """
    with contextlib.ExitStack() as stack:
        listener = listener or stack.enter_context((await open_http(bind))[0])
        address = bound_address(listener)
        data_timeout_s = timeout_s
        if cluster is None:
            not_listening = stack.enter_context(trio.socket.socket())
            await not_listening.bind(("127.0.0.1", 0))
            cluster = f"127.0.0.1:{not_listening.getsockname()[1]}"
            data_timeout_s = NO_CLUSTER_S

        def children(made):
            def control():
                node = made[0]
                node.control.timeout_s = timeout_s
                client = HttpDataClient(lambda: cluster, data_timeout_s)
                data = DataEndpoints(client.cache, VALUE_MAX, *levels)
                return HttpActor(
                    make_app(node.control, data),
                    client,
                    listener,
                    peers=node.system.ref("peers"),
                    events=node.control.events,
                    registry=node.registry,
                )

            return (ChildSpec("http", control),)

        async def get(path, method="GET", headers="", body=b""):
            if body and "Content-Length" not in headers:
                headers += f"Content-Length: {len(body)}\r\n"
            if "Host: " not in headers:
                headers += "Host: x\r\n"
            request = f"{method} {path} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n"
            return parse(await send(address, request.encode("latin-1") + body))

        get.address = address
        async with fake_node(children, identities, **options) as node:
            yield node, get


def test_a_decision_about_the_ring_may_take_longer_than_other_requests():
    """The members may need 10 s for it, and it counts even if the request has timed out."""
    assert {time_limit(topic, 2.0) for topic in ("change", "cancel")} == {12.0}
    assert time_limit("plan", 2.0) == 2.0


@pytest.mark.slow
async def test_pages():
    async with served() as (node, get):
        assert (await get("/healthz")).json == {"status": "ok"}
        assert (await get("/readyz")).json == {"status": "ready"}
        members = (await get("/cluster/members")).json["members"]
        assert [each["id"] for each in members] == ["n1", "n2", "n3"]
        ring = (await get("/cluster/ring?key=a%20b")).json
        assert ring["owners"] == list(node.world.ring.view.owners_of(b"a b"))
        assert (await get("/dist/status")).json["node"] == "n1"
        assert (await get("/dist/config")).json == node.config.as_json()
        assert (await get("/dist/latency")).json == {}
        assert (await get("/dist/stats")).json["replicator"]["requests"] == 3
        assert (await get("/actors")).json["path"] == "/n1"
        assert (await get("/actors/trace?chain=1f")).json["records"] == []
        assert (await get("/openapi.json")).json == openapi()


@pytest.mark.slow
async def test_every_endpoint_answers_and_is_described():
    async with served() as (node, get):
        node.world.members = (member("n1"),)  # there are no others to ask for an overview
        for endpoint in ENDPOINTS:
            if endpoint.content == event_stream.CONTENT_TYPE:
                continue  # it does not end
            body = b"[]" if endpoint.method == "POST" else b""
            status = (await get(endpoint.path, endpoint.method, body=body)).status
            described = openapi()["paths"][endpoint.path][endpoint.method.lower()]
            assert str(status) in described["responses"]
            assert status in ({503, 504, 400} if endpoint.is_data else {200, 400})
        described = openapi()["paths"].values()
        names = [each["operationId"] for methods in described for each in methods.values()]
        assert len(set(names)) == len(ENDPOINTS)


@pytest.mark.slow
async def test_the_description_names_the_arguments_that_each_endpoint_takes():
    """Each endpoint gets an unknown argument; its refusal lists the known ones."""
    async with served() as (_, get):
        for endpoint in ENDPOINTS:
            described = openapi()["paths"][endpoint.path][endpoint.method.lower()]
            names = {each["name"] for each in described["parameters"] if each["in"] == "query"}
            path, body = endpoint.path.replace("{key}", "k"), b""
            if endpoint.method == "POST" and endpoint.content != "*/*":
                [content] = described["requestBody"]["content"].values()
                names, body = set(content["schema"].get("properties", {})), b'{"unheard": 1}'
            else:
                path += "?unheard=1"
            reply = await get(path, endpoint.method, body=body)
            if reply.status == 200 or endpoint.topic == "faults":
                # `/readyz` has always ignored unknown arguments, so it cannot list its own
                optional = {"quorum"} if endpoint.path == "/readyz" else set()
                assert names - {"member"} == optional, endpoint.path
                continue
            known = reply.json["message"].partition("'unheard'; known: ")[2]
            assert set(known.split(", ")) - {"none"} == names - {"member"}, endpoint.path


async def test_metrics_are_text_for_prometheus():
    async with served() as (node, get):
        node.registry.counter("hypercache_dist_things_total", "Things.").labels().add(2)
        reply = await get("/metrics")
        assert reply.status == 200
        assert reply.headers["content-type"].startswith("text/plain; version=0.0.4")
        assert b"hypercache_dist_things_total 2\n" in reply.body


@pytest.mark.parametrize(("beyond_half", "status"), [(0, 200), (1, 503)])
async def test_a_balancer_can_ask_whether_the_node_is_cut_off(beyond_half, status):
    async with served() as (node, get):
        lacking = node.world.ring.view.virtual_nodes // 2 + beyond_half
        node.world.recovery = attrs.evolve(
            node.world.recovery, availability=("unavailable",) * lacking
        )
        assert (await get("/readyz?quorum=1")).status == status
        assert (await get("/readyz?quorum=perhaps")).status == 400
        assert (await get("/readyz?other=1")).status == 200


async def test_a_check_that_was_reset_while_the_node_stood_still_has_a_client():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        with socket.create_connection(listener.getsockname()) as balancer:
            balancer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            accepted, _ = listener.accept()
        with accepted:
            await trio.lowlevel.wait_readable(accepted)
            assert HttpConnection(TcpStream(accepted), None).scope["client"] == ("unknown", 0)


async def test_not_ready_says_why_but_is_healthy():
    async with served() as (node, get):
        node.world.ring = RingStatus(view=None, expected=3, known=1, conflict="")
        reply = await get("/readyz")
        assert reply.status == 503
        assert reply.json["error"] == "Unavailable"
        assert "1 members known, 3 expected" in reply.json["message"]
        assert (await get("/healthz")).status == 200


@pytest.mark.parametrize(
    ("flags", "value", "content_type"),
    [
        (records.BYTES, b"\x00\xff", "application/octet-stream"),
        (records.STR, "hé".encode(), "text/plain; charset=utf-8"),
        (records.MSGPACK, b"\x93\x01\x02\x03", "application/msgpack"),
        (records.CUSTOM, b"x", "application/octet-stream"),
    ],
)
async def test_internal_get(flags, value, content_type):
    async with served() as (node, get):
        body = bytes([flags]) + value
        node.world.table.apply(b"a/\xff", records.make(STAMP, body, WALL_MS + 1500))
        reply = await get("/internal/get?key=a/%ff")
        assert (reply.status, reply.body) == (200, value)
        assert reply.headers["content-type"] == content_type
        assert reply.headers["x-hypercache-stamp"] == f"{WALL_MS << COUNTER_BITS:016x}-{9:016x}"
        assert reply.headers["x-hypercache-expires"] == "1700000001.500"
        opened = await get("/internal/get?key=a/%ff", headers="Upgrade-Insecure-Requests: 1\r\n")
        assert opened.headers["content-type"] == "text/plain; charset=utf-8", "never a download"


async def test_internal_get_of_nothing():
    async with served() as (node, get):
        node.world.table.apply(b"deleted", records.tombstone(STAMP))
        node.world.table.apply(b"expired", records.make(STAMP, b"\x01v", WALL_MS - 1))
        for key in ("absent", "deleted", "expired"):
            reply = await get(f"/internal/get?key={key}")
            assert reply.status == 404
            assert reply.json["error"] == "NotFound"
        node.world.table.apply(b"for ever", records.make(STAMP, b"\x01v"))
        assert "x-hypercache-expires" not in (await get("/internal/get?key=for+ever")).headers


async def test_internal_keys():
    async with served() as (node, get):
        for key in (b"a", b"b", b"\xff"):
            node.world.table.apply(key, records.make(STAMP, b"\x01v"))
        body = (await get("/internal/keys")).json
        assert sorted(map(str, body["keys"])) == ["a", "b", "{'b64': '/w=='}"]
        assert body["cursor"] is None
        assert (await get("/internal/keys?prefix=%ff")).json["keys"] == [{"b64": "/w=="}]
        assert (await get("/internal/keys?match=[b-z]")).json["keys"] == ["b"]
        assert len((await get("/internal/keys?limit=1")).json["keys"]) == 1


@pytest.mark.parametrize(
    ("path", "status", "error", "part"),
    [
        ("/nothing", 404, "NotFound", "/openapi.json"),
        ("/internal/get", 400, "InvalidKey", "needs key="),
        ("/internal/get?key=", 400, "InvalidKey", "empty"),
        ("/internal/get?key=a&key=b", 400, "InvalidValue", "given twice"),
        ("/internal/get?kye=a", 400, "InvalidValue", "unknown argument 'kye'"),
        ("/internal/keys?limit=x", 400, "InvalidValue", "limit"),
        ("/internal/keys?cursor=x", 400, "InvalidValue", "cursor"),
        (f"/internal/keys?cursor={'1' * 5000}/", 400, "InvalidValue", "cursor"),
        ("/actors/trace", 400, "InvalidValue", "chain"),
        ("/actors/trace?from_seq=0&until_ms=5", 400, "InvalidValue", "until_ms"),
        ("/healthz?" + "&".join(f"a{n}=" for n in range(30)), 200, "", ""),
        ("/actors?" + "&".join(f"a{n}=" for n in range(30)), 400, "InvalidValue", "query"),
    ],
)
async def test_refusals(path, status, error, part):
    async with served() as (_, get):
        reply = await get(path)
        assert reply.status == status
        if error:
            assert reply.json["error"] == error
            assert part in reply.json["message"]


@pytest.mark.slow
async def test_no_cache_repeats_how_things_were():
    async with served() as (_, get):
        for path in ("/healthz", "/readyz", "/metrics", "/cluster/members", "/nowhere"):
            assert (await get(path)).headers["cache-control"] == "no-store", path
        assert (await get("/v1/cache/k", "POST")).headers["cache-control"] == "no-store"


async def test_other_methods():
    async with served() as (_, get):
        reply = await get("/cluster/members", "POST", "Content-Length: 0\r\n")
        assert (reply.status, reply.json["error"]) == (405, "MethodNotAllowed")
        assert reply.headers["allow"] == "get, head"
        assert reply.json["message"] == "/cluster/members does not allow POST; allowed: GET, HEAD"
        value = await get("/v1/cache/k", "POST", "Content-Length: 0\r\n")
        assert value.headers["allow"] == "delete, get, head, put"
        head = await get("/healthz", "HEAD")
        assert (head.status, head.body) == (200, b"")
        events = await get("/cluster/events", "HEAD")
        assert (events.status, events.headers["content-type"][:17]) == (200, "text/event-stream")
        assert (await get("*", "OPTIONS")).status == 204, "is anybody there?"
        options = await get("/v1/cache/k", "OPTIONS")
        assert (options.status, options.headers["allow"]) == (204, "delete, get, head, put")


@pytest.mark.parametrize(
    ("path", "body", "status", "part"),
    [
        ("", b'{"action": "list"}', 400, "start the node with --chaos"),
        ("", b"", 400, "start the node with --chaos"),
        ("", b"[1]", 400, "JSON object"),
        ("", b"\xff", 400, "JSON object"),
        ("", b"[" * 60_000, 400, "JSON object"),
        ("", b'{"action": "\\ud800"}', 400, "JSON object"),
        ("", b'{"action": NaN}', 400, "NaN is not a number in JSON"),
        ("", b'{"action": "list", "id": "a", "action": "stop"}', 400, "'action' is given twice"),
        ("", b" " * 70_000, 413, "65536 bytes"),
        ("?action=list", b"{}", 400, "body"),
    ],
)
async def test_posts_that_are_refused(path, body, status, part):
    async with served() as (_, get):
        reply = await get(f"/dist/faults{path}", "POST", body=body)
        assert reply.status == status
        assert part in reply.json["message"]
        assert (await get("/dist/faults")).status == 405


async def test_a_post_is_a_question_with_its_body_as_arguments():
    asked = []

    async def answer(topic, arguments, timeout_s, _asker):
        asked.append((topic, arguments, timeout_s))
        return {"ended": 0}

    async with served() as (node, get):
        node.control.answer = answer
        reply = await get("/dist/faults", "POST", body=b'{"action": "stop", "id": "a"}')
        assert (reply.status, reply.json) == (200, {"ended": 0})
    assert asked == [("faults", {"action": "stop", "id": "a"}, 30.0)]


async def test_a_change_of_the_ring_is_planned_and_begun_by_post():
    async with served() as (node, get):
        node.world.members = (member("n1"),)
        for path in ("/dist/commit", "/dist/cancel"):
            assert (await get(path, "POST", "Origin: null\r\n", b"{}")).status == 403
        for path in ("/dist/plan", "/dist/commit"):
            refused = await get(path, "POST", body=b'{"leave": ["n9"]}')
            assert refused.status == 400
            assert refused.json["message"] == "n9 is not a member; the members are: n1, n2, n3"
        late = await get("/dist/commit", "POST", body=b'{"join": ["n4"], "epoch": 9}')
        assert late.status == 503
        assert "plan it again" in late.json["message"]
        assert (await get("/dist/cancel", "POST", body=b"{}")).status == 400


async def test_a_node_ends_by_a_post_that_no_web_page_can_send():
    async with served() as (node, get):
        by_page = await get("/dist/drain", "POST", "Origin: null\r\n", b'{"force": true}')
        assert (by_page.status, by_page.json["error"]) == (403, "Forbidden")
        assert (await get("/dist/drain")).status == 405
        needed = await get("/dist/drain", "POST", body=b"{}")
        assert (needed.status, needed.json["error"]) == (503, "Unavailable")
        assert "n3 cannot be reached" in needed.json["message"]
        assert not node.world.drained.is_set()
        ends = await get("/dist/drain", "POST", body=b'{"force": true}')
        assert (ends.status, ends.json) == (200, {"node": "n1", "ending": True})
        assert node.world.drained.is_set()


@pytest.mark.slow
async def test_a_question_without_answer_is_a_504():
    async with served(timeout_s=0.5) as (node, get):
        node.world.mute = True
        reply = await get("/cluster/ring")
        assert (reply.status, reply.json["error"]) == (504, "Timeout")


@pytest.mark.slow
async def test_a_body_that_never_comes_is_a_504_and_keeps_nobody_out(monkeypatch):
    monkeypatch.setattr(app, "REQUESTS_MAX", 1)
    monkeypatch.setattr(http_exchange, "DISCARD_SILENCE_S", 0.1)
    async with served(timeout_s=0.5) as (_, get):
        reply = await get("/dist/faults", "POST", headers="Content-Length: 100\r\n")
        assert (reply.status, reply.json["error"]) == (504, "Timeout")
        assert (await get("/healthz")).status == 200


async def test_a_page_that_fails_costs_one_response():
    async with served() as (node, get):
        node.world.members = None  # the page raises a TypeError
        reply = await get("/cluster/members")
        assert (reply.status, reply.json["error"]) == (500, "InternalError")
        assert (await get("/healthz")).status == 200


@pytest.mark.slow
async def test_too_many_requests_are_refused_and_monitoring_goes_on(monkeypatch):
    monkeypatch.setattr(app, "REQUESTS_MAX", 1)
    monkeypatch.setattr(app, "WAIT_S", 0.1)
    monkeypatch.setattr(server, "GRACE_S", 0.1)
    async with served() as (node, get):
        node.world.mute = True
        async with trio.open_nursery() as nursery:
            nursery.start_soon(get, "/cluster/ring")
            await wait_inside(node)
            reply = await get("/cluster/members")
            assert (await get("/healthz")).status == 200
            assert (await get("/metrics")).status == 200
            nursery.cancel_scope.cancel("nobody will answer it")
        assert (reply.status, reply.json["error"]) == (429, "Overloaded")
        assert reply.headers["retry-after"] == "1"


async def wait_inside(node):
    """Wait until the ring keeper has received a request."""
    while not node.system.trace.where(kind="deliver", actor="/n1/ring_keeper"):
        await trio.lowlevel.checkpoint()


async def test_a_huge_head_is_refused_and_the_node_lives():
    async with served() as (_, get):
        assert (await get("/healthz?" + "x" * 200_000)).status >= 400
        garbage = await send(get.address, b"\x16\x03\x01\x00\xa5garbage\r\n\r\n")
        assert b" 400 " in garbage.split(b"\r\n", 1)[0] or garbage == b""
        assert (await get("/healthz")).status == 200


async def test_a_client_that_leaves_in_the_middle_costs_nothing():
    async with served() as (_, get):
        host, _, port = get.address.rpartition(":")
        stream = await trio.open_tcp_stream(host, int(port))
        await stream.send_all(b"GET /healthz HT")
        await stream.aclose()
        assert (await get("/healthz")).status == 200


async def test_an_ordered_stop_lets_a_request_finish():
    async with served() as (node, get):
        replies = []

        async def ask():
            replies.append(await get("/cluster/ring"))

        async with trio.open_nursery() as nursery:
            node.system.suspend("ring_keeper")
            nursery.start_soon(ask)
            while not node.system.trace.where(kind="send", actor="/n1/ring_keeper"):
                await trio.lowlevel.checkpoint()
            node.system.stop()
            await trio.lowlevel.checkpoint()
            node.system.resume("ring_keeper")
        assert replies[0].status == 200


async def test_it_comes_back_at_the_same_port_after_a_crash():
    async with served() as (node, get):
        node.system.ref("http").tell("it takes no such message")
        while not node.system.trace.where(kind="restart", actor="/n1/http"):
            await trio.lowlevel.checkpoint()
        assert (await get("/healthz")).status == 200


async def test_nothing_is_left_of_it_after_a_stop():
    [listener] = await open_http("127.0.0.1:0")
    with listener:
        async with served(listener=listener) as (node, get):
            assert (await get("/healthz")).status == 200
            node.system.stop()
            while node.system.introspect().running:
                await trio.lowlevel.checkpoint()
        # Only the listener is left, and no task accepts its connections.
        assert listener.fileno() >= 0
    with pytest.raises(OSError, match="connect"):
        await get("/healthz")


async def test_ipv6():
    try:
        [probe] = await open_http("[::1]:0")
    except OSError:
        pytest.skip("this machine has no IPv6 loopback")
    probe.close()
    async with served("[::1]:0") as (_, get):
        assert get.address.startswith("[::1]:")
        assert (await get("/healthz")).status == 200


async def test_a_taken_port_is_told_in_one_line():
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        with pytest.raises(OSError, match="cannot serve HTTP at") as caught:
            await open_http(f"127.0.0.1:{port}")
        assert "--http" in caught.value.strerror
    with pytest.raises(OSError, match="cannot serve HTTP at no"):
        await open_http("no.such.host.invalid:1")


@asynccontextmanager
async def reading(address, path="/cluster/events", headers=""):
    """Open a stream of events; yields a function that waits for certain words."""
    host, _, port = address.rpartition(":")
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        await stream.send_all(f"GET {path} HTTP/1.1\r\nHost: x\r\n{headers}\r\n".encode())
        seen = b""

        async def until(words):
            nonlocal seen
            with trio.fail_after(60):
                while words not in seen:
                    piece = await stream.receive_some()
                    assert piece, f"it ended after {seen!r}"
                    seen += piece
            return seen

        yield until


async def test_events_are_streamed_as_they_happen():
    async with served() as (node, get):
        events = node.control.events
        events.add(7, "ring", "", "first")
        async with reading(get.address) as until:
            head = await until(b'"text": "first"}\n\n')
            assert b"content-type: text/event-stream" in head.lower()
            assert b"id: 7\nevent: ring\ndata: {" in head
            events.add(8, "member", "n2", "second")
            assert b"id: 8\nevent: member\n" in await until(b"second")


@pytest.mark.parametrize(
    ("path", "headers"),
    [
        ("/cluster/events?after=2", ""),
        ("/cluster/events", "Last-Event-ID: 2\r\n"),
        ("/cluster/events?after=1", "Last-Event-ID: 2\r\n"),
    ],
)
async def test_a_stream_goes_on_where_it_ended(path, headers):
    async with served() as (node, get):
        for number in range(1, 5):
            node.control.events.add(number, "ring", "", f"number {number}")
        async with reading(get.address, path, headers) as until:
            seen = await until(b"number 4")
            assert b"number 3" in seen
            assert b"number 2" not in seen


async def test_a_stream_of_an_earlier_life_of_the_node_begins_anew():
    async with served() as (node, get):
        node.control.events.add(WALL_MS, "ring", "", "founded again")
        for last in (57, WALL_MS + 57):  # the clock of that life may have been ahead
            async with reading(get.address, headers=f"Last-Event-ID: {last}\r\n") as until:
                await until(b"founded again")


async def test_streams_are_bounded_and_given_back(monkeypatch):
    """The loop ends once the server has noticed the closed stream, and accepts another."""
    monkeypatch.setattr(event_stream, "STREAMS_MAX", 1)
    async with served() as (node, get):
        async with reading(get.address) as until:
            await until(b": events")
            refused = await get("/cluster/events")
            assert (refused.status, refused.json["error"]) == (429, "Overloaded")
            assert "retry-after" in refused.headers
        while True:
            node.control.events.add(1, "ring", "", "changed")
            await trio.sleep(0.01)
            async with reading(get.address) as until:
                if b"200 " in await until(b"\r\n\r\n"):
                    break


async def test_one_identity_cannot_take_all_streams(monkeypatch):
    monkeypatch.setattr(event_stream, "STREAMS_MAX", 2)
    identities = known(more='[anonymous]\nscopes = ["read"]')
    async with served(identities=identities) as (_, get), reading(get.address) as first:
        await first(b": events")
        async with reading(get.address) as second:
            await second(b": events")
            async with reading(get.address, headers="Authorization: Bearer all\r\n") as other:
                await other(b": events")
                with pytest.raises(AssertionError, match="it ended after"):
                    await first(b"more")


async def test_streams_end_when_the_node_stops():
    async with served() as (node, get), reading(get.address) as until:
        await until(b": events")
        node.control.events.end()
        await until(b"\r\n0\r\n\r\n")  # the last chunk of a response


async def test_a_quiet_stream_is_kept_alive(monkeypatch):
    monkeypatch.setattr(event_stream, "KEEP_ALIVE_S", 0.02)
    async with served() as (_, get), reading(get.address) as until:
        await until(b": still here")


async def test_events_are_a_topic_too():
    async with served() as (node, _):
        node.control.events.add(7, "ring", "", "first")
        body = await node.control.answer("events", {"after": 0}, 60)
        assert body["last"] == 7
        assert body["events"][0]["text"] == "first"
        assert (await node.control.answer("events", {"after": 7}, 60))["events"] == []
