"""Values over HTTP, with fake nodes behind the server."""

import tracemalloc
from contextlib import asynccontextmanager

import msgpack
import pytest
import trio
from starlette.requests import Request

from cluster.client import Consistency
from cluster.core.messages.operations import Delete, Expire, Read, Write
from cluster.management.http import app
from cluster.management.http.request import body_of
from tests.client.kit.fake_cluster import town_of
from tests.client.kit.fakes import WALL_MS
from tests.gateway.kit.h2_client import h2_client
from tests.management.http.test_actor import VALUE_MAX, served


@asynccontextmanager
async def pages(*levels):
    """Yield a fake cluster (the town), a client of it, and a function that requests a path.

    `levels` are the node's default levels for reads and for writes.
    """
    async with (
        town_of("websocket", 1) as town,
        town.connect() as cache,
        served(cluster=town.addresses[0], levels=levels) as (_, get),
    ):
        yield town, cache, get


@pytest.mark.slow
async def test_a_value_goes_and_comes():
    async with pages() as (town, cache, get):
        put = await get("/v1/cache/a%2Fb?ttl=60&consistency=all", "PUT", body=b"\x00\xff")
        assert (put.status, put.body) == (204, b"")
        entry = await cache.get_entry("a/b")
        assert entry.value == b"\x00\xff"
        assert put.headers["x-hypercache-stamp"] == str(entry.stamp)
        reply = await get("/v1/cache/a/b?consistency=ONE")
        assert (reply.status, reply.body) == (200, b"\x00\xff")
        assert reply.headers["etag"] == f'"{entry.stamp}"'
        assert reply.headers["x-hypercache-expires"] == f"{entry.expires_at:.3f}"
        assert (await get("/v1/cache/a/b", "HEAD")).body == b""
        assert (await get("/v1/cache/a/b", "DELETE")).status == 204
        assert (await get("/v1/cache/a/b")).status == 404
        assert (await get("/v1/cache/a/b", "DELETE")).status == 204, "there or not"
        assert {message.level for message in town.requests(Write)} == {Consistency.ALL}
        assert Consistency.ONE in {message.level for message in town.requests(Read)}


@pytest.mark.slow
async def test_a_browser_gets_values_as_plain_text_and_never_as_a_download():
    """Otherwise a web page could tell a download from an error, and so find out which keys
    exist.
    """
    opens = "Upgrade-Insecure-Requests: 1\r\n"
    async with pages() as (_, cache, get):
        for value in (b"\x00\xff", "text", ["a", 1]):
            await cache.set("k", value)
            program, browser = await get("/v1/cache/k"), await get("/v1/cache/k", headers=opens)
            assert browser.headers["content-type"] == "text/plain; charset=utf-8"
            assert browser.body == program.body
            if value != "text":
                assert program.headers["content-type"].startswith("application/")
        absent = await get("/v1/cache/none", headers=opens)
        assert (absent.status, absent.headers["content-type"]) == (404, "application/json")


async def test_requests_that_name_no_level_have_that_of_the_node():
    async with pages(Consistency.ONE, Consistency.ALL) as (town, _, get):
        assert (await get("/v1/cache/k", "PUT", body=b"v")).status == 204
        assert (await get("/v1/cache/k")).body == b"v"
        assert (await get("/v1/cache/k", "DELETE")).status == 204
        assert [message.level for message in town.requests(Write)] == [Consistency.ALL]
        assert [message.level for message in town.requests(Delete)] == [Consistency.ALL]
        assert [message.level for message in town.requests(Read)] == [Consistency.ONE]
        await get("/v1/cache/k?consistency=QUORUM")
        assert town.requests(Read)[-1].level == Consistency.QUORUM


@pytest.mark.parametrize(
    ("content_type", "body", "value", "answered"),
    [
        ("", b"\xff", b"\xff", "application/octet-stream"),
        ("application/json", b"{}", b"{}", "application/octet-stream"),
        ("text/plain", "hé".encode(), "hé", "text/plain; charset=utf-8"),
        ("application/msgpack", msgpack.packb({"a": 1}), {"a": 1}, "application/msgpack"),
    ],
)
async def test_content_types(content_type, body, value, answered):
    async with pages() as (_, cache, get):
        headers = f"Content-Type: {content_type}\r\n" if content_type else ""
        assert (await get("/v1/cache/%ff", "PUT", headers, body)).status == 204
        assert await cache.get(b"\xff") == value
        reply = await get("/v1/cache/%ff")
        assert (reply.headers["content-type"], reply.body) == (answered, body)


KEYS = [
    ("/v1/c%61che/key", b"key"),
    ("/v1/cache/a%0Ab%0a", b"a\nb\n"),
    ("/v1/cache/a%2Fb/c", b"a/b/c"),
    ("/v1/cache//a//", b"/a//"),
    ("/v1/cache/a/../b/.", b"a/../b/."),
    ("/v1/cache/%00", b"\0"),
    ("/v1/cache/%C3%A9+%E6%97%A5", "é+日".encode()),
    ("/v1/cache/%ff%fe", b"\xff\xfe"),
    ("/v1/cache/a%3Fttl=1%23x", b"a?ttl=1#x"),
    ("/v1/cache/%0A", b"\n"),
]


@pytest.mark.slow
async def test_any_key_is_the_key_of_other_clients():
    async with pages() as (_, cache, get):
        for path, key in KEYS:
            assert (await get(path, "PUT", body=b"v")).status == 204
            assert await cache.get(key) == b"v", key
            await cache.set(key, b"w")
            assert (await get(path)).body == b"w", key
            assert (await get(path, "DELETE")).status == 204
            assert await cache.get(key) is None, key
            counter = path.replace("/c%61che/", "/incr/").replace("/cache/", "/incr/")
            assert (await get(counter, "POST", body=b'{"ttl": null}')).json == {"value": 1}
            assert await cache.get(key) == 1, key


async def test_an_encoded_slash_before_the_key_is_another_path():
    async with pages() as (town, _, get):
        assert (await get("/v1%2Fcache/key", "PUT", body=b"v")).status == 404
        assert town.requests(Write) == []


TEXTS = [
    ("", "hé".encode(), "hé"),
    ("; charset=UTF-8", "hé".encode(), "hé"),
    ('; x=y; charset="ISO-8859-1"', b"h\xe9", "hé"),
    ("; charset=windows-1252", b"\x80", "€"),
    ("; charset=utf-16", "hé".encode("utf-16"), "hé"),
]


@pytest.mark.slow
async def test_a_text_is_read_by_its_charset():
    async with pages() as (_, cache, get):
        for charset, body, text in TEXTS:
            kind = f"Content-Type: text/plain{charset}\r\n"
            assert (await get("/v1/cache/k", "PUT", kind, body)).status == 204
            assert await cache.get("k") == text, charset
            assert (await get("/v1/cache/k")).body == text.encode()


NESTED = b"\xdd\x00\x0f\xff\xff" * 200
"""Nested lists that announce a million items each: gigabytes if the parser trusted them."""


NO_MSGPACK = (b"\xc1", b"", b"\x01\x02", b"\x81\x90\x01", b"\x91" * 900, NESTED, b"\xa1\xff")


@pytest.mark.slow
async def test_invalid_msgpack_is_refused_without_large_allocations():
    async with pages() as (town, _, get):
        for body in NO_MSGPACK:
            kind = f"Content-Type: application/msgpack\r\nContent-Length: {len(body)}\r\n"
            tracemalloc.start()
            try:
                reply = await get("/v1/cache/k", "PUT", kind, body)
                _, peak = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
            assert (reply.status, reply.json["error"]) == (400, "InvalidValue"), body[:9]
            assert "not valid application/msgpack: " in reply.json["message"]
            assert peak < 4 << 20, body[:9]
        assert town.requests(Write) == []


CONDITIONS = [
    ("GET", 'If-None-Match: "{tag}"', True, 304),
    ("HEAD", 'If-None-Match: "{tag}"', True, 304),
    ("GET", 'If-None-Match: W/"{tag}"', True, 304),
    ("GET", 'If-None-Match: "x", , W/"{tag}"', True, 304),
    ("GET", "If-None-Match: *", True, 304),
    ("GET", 'If-None-Match: "x"', True, 200),
    ("GET", 'If-None-Match: "{tag}"', False, 404),
    ("GET", 'If-Match: "x"', True, 412),
    ("GET", 'If-Match: "x", "{tag}"', True, 200),
    ("PUT", 'If-Match: "x","{tag}"', True, 204),
    ("PUT", 'If-Match: "x"\r\nIf-Match: "{tag}"', True, 204),
    ("PUT", 'If-Match: W/"{tag}"', True, 412),
    ("PUT", 'If-Match: "{tag}"', False, 412),
    ("PUT", 'If-None-Match: "{tag}"', True, 412),
    ("PUT", 'If-None-Match: W/"{tag}"', True, 412),
    ("PUT", 'If-None-Match: "x"', True, 204),
    ("PUT", 'If-None-Match: "x"', False, 204),
    ("PUT", 'If-Match: "{tag}"\r\nIf-None-Match: "x"', True, 204),
    ("DELETE", "If-Match: *", True, 204),
    ("DELETE", "If-Match: *", False, 412),
    ("DELETE", 'If-Match: "x", "{tag}"', True, 204),
    ("DELETE", 'If-None-Match: "{tag}"', True, 412),
    ("DELETE", "If-None-Match: *", True, 412),
    ("DELETE", 'If-None-Match: "x"', False, 204),
]
"""A method, its headers, whether the key exists, and the expected status."""


async def test_a_body_gives_its_request_the_time_that_it_takes():
    pieces = [b"x" * 100_000, b"x" * 50_000, b""]

    async def receive():
        piece = pieces.pop(0)
        return {"type": "http.request", "body": piece, "more_body": bool(pieces)}

    request = Request({"type": "http", "headers": [], "state": {}}, receive)
    request.state.limit = trio.CancelScope(deadline=1_000)
    assert len(await body_of(request, 150_000)) == 150_000
    assert request.state.limit.deadline == 1_003, "a second for every 50,000 bytes"


@pytest.mark.slow
async def test_a_body_in_tiny_pieces_takes_little_more_than_its_size():
    pieces = 20_000

    async def receive():
        nonlocal pieces
        pieces -= 1
        return {"type": "http.request", "body": b"%02d" % (pieces % 100), "more_body": pieces > 0}

    request = Request({"type": "http", "headers": [], "state": {}}, receive)
    request.state.limit = trio.CancelScope()
    tracemalloc.start()
    try:
        assert len(await body_of(request, 40_000)) == 40_000
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 200_000


@pytest.mark.slow
async def test_many_requests_at_once_have_their_turn(monkeypatch):
    monkeypatch.setattr(app, "DATA_REQUESTS_MAX", 2)
    async with pages() as (_, cache, get):
        await cache.set("k", b"v")
        async with h2_client(get.address) as client:
            numbers = [await client.begin("GET", "/v1/cache/k") for _ in range(50)]
            assert {await client.answer(number) for number in numbers} == {(200, b"v")}


async def test_a_request_gets_429_when_too_many_are_waiting(monkeypatch):
    monkeypatch.setattr(app, "DATA_REQUESTS_MAX", 0)
    monkeypatch.setattr(app, "WAITING_MAX", 2)
    async with pages() as (_, _, get), h2_client(get.address) as client:
        for _ in range(3):
            await client.begin("GET", "/v1/cache/k")
        with trio.fail_after(60):
            while not client.over:
                await client.hear()
        assert [status for status, _ in client.answers.values()] == [429]


async def test_a_part_of_a_value_is_not_taken_for_all_of_it():
    async with pages() as (_, cache, get):
        await cache.set("k", b"whole")
        reply = await get("/v1/cache/k", "PUT", "Content-Range: bytes 0-1/5\r\n", b"wh")
        assert (reply.status, reply.json["error"]) == (400, "InvalidValue")
        assert await cache.get("k") == b"whole"
        reply = await get("/v1/cache/k", headers="Range: bytes=0-1\r\nAccept: application/json\r\n")
        assert (reply.status, reply.body) == (200, b"whole")
        assert reply.headers["accept-ranges"] == "none"
        assert reply.headers["content-type"] == "application/json"


async def test_a_value_from_a_custom_serializer_is_returned_as_raw_bytes():
    class Reversed:
        def dumps(self, value):
            return repr(value).encode()[::-1]

        def loads(self, data):
            raise AssertionError(f"nobody reads {data}")

    async with pages() as (town, _, get), town.connect(serializer=Reversed()) as cache:
        await cache.set("k", 123)
        reply = await get("/v1/cache/k")
        assert (reply.headers["content-type"], reply.body) == ("application/octet-stream", b"321")


@pytest.mark.slow
async def test_conditions_of_each_method():
    async with pages() as (_, cache, get):
        for number, (method, header, held, status) in enumerate(CONDITIONS):
            case = (method, header, held)
            key = f"k{number}"
            stamp = await cache.set(key, b"old")
            if not held:
                await cache.delete(key)
            headers = header.format(tag=stamp) + "\r\n"
            body = b"new" if method == "PUT" else b""
            reply = await get(f"/v1/cache/{key}", method, headers, body)
            assert reply.status == status, case
            if status == 304:
                assert (reply.headers["etag"], reply.body) == (f'"{stamp}"', b""), case
            after = {"PUT": b"new", "DELETE": None} if status == 204 else {}
            assert await cache.get(key) == after.get(method, b"old" if held else None), case


@pytest.mark.slow
async def test_each_format_has_a_tag_of_its_own():
    async with pages() as (_, cache, get):
        stamp = await cache.set("k", {"visits": 7})
        packed, as_json = [
            await get("/v1/cache/k", headers=f"Accept: application/{kind}\r\n")
            for kind in ("msgpack", "json")
        ]
        packed_tag, json_tag = packed.headers["etag"], as_json.headers["etag"]
        assert [packed_tag, json_tag] == [f'"{stamp}"', f'"{stamp}-json"']
        for known, kind, status in (
            (packed_tag, "msgpack", 304),
            (packed_tag, "json", 200),
            (json_tag, "json", 304),
            (json_tag, "msgpack", 200),
            (f"W/{json_tag}", "json", 304),
        ):
            headers = f"Accept: application/{kind}\r\nIf-None-Match: {known}\r\n"
            reply = await get("/v1/cache/k", headers=headers)
            assert reply.status == status, headers
            assert reply.headers["vary"].startswith("accept, ")
        # A write is about the version, whatever it was shown as.
        for tag, method in ((json_tag, "PUT"), (packed_tag, "GET"), (json_tag, "DELETE")):
            stamp = await cache.set("k", {"visits": 8})
            headers = f"If-Match: {tag.replace(packed_tag[1:-1], str(stamp))}\r\n"
            assert (await get("/v1/cache/k", method, headers)).status in (200, 204), headers


@pytest.mark.slow
async def test_a_put_names_a_tag_only_for_the_body_that_it_got():
    async with pages() as (_, _, get):
        for kind, body, has_tag in (
            ("text/plain", "hé".encode(), True),
            ("text/plain; charset=latin-1", b"he", True),
            ("text/plain; charset=latin-1", b"h\xe9", False),
            ("text/plain; charset=utf-16", "he".encode("utf-16"), False),
            ("application/msgpack", msgpack.packb([1]), True),
        ):
            for condition in ("", "If-Match: *\r\n"):
                headers = f"Content-Type: {kind}\r\n{condition}"
                put = await get("/v1/cache/k", "PUT", headers, body)
                assert ("etag" in put.headers) is has_tag, kind
                shown = await get("/v1/cache/k")
                assert shown.headers["etag"] == f'"{put.headers["x-hypercache-stamp"]}"'
                assert (shown.body == body) is has_tag


@pytest.mark.slow
async def test_conditions():
    async with pages() as (_, cache, get):
        absent = "If-None-Match: *\r\n"
        first = await get("/v1/cache/k", "PUT", absent, b"1")
        assert first.status == 204
        refused = await get("/v1/cache/k", "PUT", absent, b"2")
        assert (refused.status, refused.json["error"]) == (412, "ConditionNotMet")
        same = f"If-Match: {first.headers['etag']}\r\n"
        second = await get("/v1/cache/k", "PUT", same, b"2")
        assert second.status == 204
        assert (await get("/v1/cache/k", "PUT", same, b"3")).status == 412
        assert (await get("/v1/cache/k", "DELETE", same)).status == 412
        assert await cache.get("k") == b"2"
        assert (await get("/v1/cache/k", "PUT", "If-Match: *\r\n", b"4")).status == 204
        newest = (await get("/v1/cache/k")).headers["etag"]
        assert (await get("/v1/cache/k", "DELETE", f"If-Match: {newest}\r\n")).status == 204
        assert (await get("/v1/cache/k", "PUT", "If-Match: *\r\n", b"5")).status == 412


async def test_increments():
    async with pages() as (_, cache, get):
        assert (await get("/v1/incr/n", "POST", "Content-Length: 0\r\n")).json == {"value": 1}
        body = b'{"amount": -5, "ttl": 60}'
        assert (await get("/v1/incr/n", "POST", body=body)).json == {"value": -4}
        await cache.set("digits", b"7")
        assert (await get("/v1/incr/digits", "POST", body=b"{}")).json == {"value": 8}
        await cache.set("text", "one")
        refused = await get("/v1/incr/text", "POST", body=b"{}")
        assert (refused.status, refused.json["error"]) == (409, "WrongValue")


async def test_expire_sets_and_removes_the_end_of_a_key():
    async with pages() as (town, cache, get):
        assert (await get("/v1/expire/k", "POST", body=b'{"ttl": 60}')).status == 404
        await cache.set("k", "v")
        assert (await get("/v1/expire/k", "POST", body=b'{"ttl": 60}')).status == 204
        assert (await cache.get_entry("k")).expires_at == WALL_MS / 1000 + 60
        body = b'{"ttl": null, "consistency": "ALL"}'
        assert (await get("/v1/expire/k", "POST", body=body)).status == 204
        assert (await cache.get_entry("k")).expires_at is None
        assert [request.level for request in town.requests(Expire)] == [
            Consistency.QUORUM,
            Consistency.QUORUM,
            Consistency.ALL,
        ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "method", "headers", "body", "status", "part"),
    [
        ("cache/", "GET", "", b"", 400, "the key is missing"),
        ("cache/?prefix=a", "GET", "", b"", 400, "without a / at its end lists keys"),
        ("cache/", "PUT", "", b"", 400, "empty"),
        ("cache/" + "k" * 1025, "GET", "", b"", 400, "1,025"),
        ("cache/k?level=ONE", "GET", "", b"", 400, "unknown argument 'level'"),
        ("cache/k?consistency=most", "GET", "", b"", 400, "one of ONE"),
        ("cache/k?ttl=0", "PUT", "", b"v", 400, "ttl"),
        ("cache/k", "PUT", "", b"v" * (VALUE_MAX + 1), 413, "1000 bytes"),
        ("cache/k", "PUT", "Content-Type: text/plain\r\n", b"\xff", 400, "not valid text/plain"),
        (
            "cache/k",
            "PUT",
            "Content-Type: application/msgpack\r\n",
            b"\xc1",
            400,
            "not valid application",
        ),
        ("cache/k", "PUT", "If-Match: 5\r\n", b"v", 400, "in quotes"),
        ("cache/k", "PUT", 'If-Match: "5"\r\n', b"v", 412, "condition"),
        ("cache/k", "PUT", 'If-None-Match: "5" "6"\r\n', b"v", 400, "commas"),
        ("cache/k", "PUT", "If-Match: *\r\nIf-None-Match: *\r\n", b"v", 412, "condition"),
        ("cache/k?consistency=ONE", "PUT", "If-Match: *\r\n", b"v", 400, "LINEARIZABLE"),
        ("cache/k", "DELETE", "If-Match: *\r\n", b"", 412, "condition"),
        ("cache/k", "PUT", "Content-Encoding: gzip\r\n", b"v", 415, "as it is, not as 'gzip'"),
        (
            "cache/k",
            "PUT",
            "Content-Type: multipart/form-data; boundary=x\r\n",
            b"v",
            415,
            "curl -T",
        ),
        ("cache/k", "PUT", "Content-Type: text/csv; charset=zip\r\n", b"v", 415, "UTF-8"),
        ("cache/k?ttl=", "PUT", "", b"v", 400, "0.001 to 3153600000"),
        ("cache/k?ttl=1e400", "PUT", "", b"v", 400, "ttl must be a number"),
        ("cache/k?ttl=1&ttl=2", "PUT", "", b"v", 400, "given twice"),
        ("incr/k", "POST", "If-Match: *\r\n", b"{}", 400, "does not accept conditions"),
        ("incr/k", "POST", "", b"amount=5", 400, "JSON object, such as"),
        ("incr/k", "POST", "", b'{"amount": "5"}', 400, "integer"),
        ("incr/k", "POST", "", b'{"by": 5}', 400, "unknown argument 'by'"),
        ("expire/k", "POST", "", b"{}", 400, "needs ttl"),
        ("expire/k", "POST", "", b'{"ttl": 0}', 400, "ttl must be a number"),
        ("expire/k", "POST", "If-Match: *\r\n", b'{"ttl": 5}', 400, "does not accept conditions"),
        ("expire/k", "POST", "", b'{"ttl": 5}', 404, "no such key"),
    ],
)
async def test_refusals(path, method, headers, body, status, part):
    async with pages() as (town, _, get):
        reply = await get(f"/v1/{path}", method, headers, body)
        assert reply.status == status
        assert part in reply.json["message"]
        assert town.requests(Write) == []


@pytest.mark.slow
async def test_without_a_cluster_it_is_unavailable_and_management_works():
    async with served() as (_, get):
        for _ in range(2):
            reply = await get("/v1/cache/k")
            assert (reply.status, reply.json["error"]) == (503, "Unavailable")
        assert (await get("/healthz")).status == 200


@pytest.mark.slow
async def test_data_does_not_keep_management_out(monkeypatch):
    monkeypatch.setattr(app, "DATA_REQUESTS_MAX", 0)
    monkeypatch.setattr(app, "WAIT_S", 0.1)
    async with served() as (_, get):
        reply = await get("/v1/cache/k")
        assert (reply.status, reply.json["error"]) == (429, "Overloaded")
        assert (await get("/healthz")).status == 200


@pytest.mark.slow
async def test_the_aliases_of_the_roadmap_are_ordinary_writes():
    async with pages() as (town, cache, get):
        put = await get("/internal/set?key=a%2Fb&ttl=60&consistency=all", "POST", body=b"tea")
        entry = await cache.get_entry("a/b")
        assert (put.status, entry.value) == (204, b"tea")
        assert entry.expires_at is not None
        assert {message.level for message in town.requests(Write)} == {Consistency.ALL}
        assert (await get("/internal/set", "POST", body=b"x")).status == 400
        assert (await get("/v1/cache/c?key=a/b", "DELETE")).status == 400
        assert (await get("/internal/del?key_b64=YS9i", "DELETE")).status == 204
        assert await cache.get("a/b") is None
