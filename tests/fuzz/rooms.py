"""A simulated cluster, and foreign callers that send nonsense to one of its nodes.

Everything is real except time and network, so no outside address is ever dialled, whatever the
input says.
"""

from functools import partial
from itertools import count

import attrs
import trio

from actors.testing import run_virtual
from cluster.client.values import PassOn
from cluster.errors import ConnectionLost, HandshakeRefused, ProtocolError
from cluster.management.http.app import make_app
from cluster.management.http.data_endpoints import DataEndpoints
from cluster.management.http.endpoints import ENDPOINTS
from cluster.management.http.server.http1 import serve_http1
from cluster.management.http.server.http_connection import Disconnected, HttpConnection
from cluster.net.handshake import dial_handshake
from cluster.wire.codec import Codec
from cluster.wire.handshake import client_hello
from tests.cluster.kit.memory_cluster import ALL, memory_cluster
from tests.fuzz.changes import spoilt
from tests.fuzz.parser import Parser
from tests.fuzz.samples import WALL_MS
from tests.fuzz.texts import CONTEXTS
from tests.fuzz.wire import AMONG_NODES, MINE, REQUESTS, frame

SAID = 100
"""The number of frames or requests in one simulated run."""
PAUSE_S = 0.005
MISTAKES = ("crashed", "error connection of", "page failed", "the control topic")
"""Words in log lines that report an error of the node itself."""


def is_well(cluster):
    """Check that nothing has failed: bad input causes only refusals."""
    failures = [life.failure for life in (*cluster.lives.values(), *cluster.past) if life.failure]
    assert not failures, failures
    bad = [line for line in cluster.log if any(word in line for word in MISTAKES)]
    assert not bad, bad[:3]


# --------------------------------------------------------------------------- frames


async def visited(hello, frames):
    """Send these frames to a node, and dial again whenever one has ended the connection.

    A caller that claims to be a node replaces that node.
    """
    async with memory_cluster(3) as cluster:
        if hello.id:
            cluster.kill(hello.id)
        left, calls = list(frames), count(1)
        while left:
            number = next(calls)
            host = f"stranger-{number}"
            transport = cluster.network.transport(host)
            caller = attrs.evolve(hello, boot=hello.boot + number)
            try:
                async with transport.dial("n1:7946", timeout_s=5) as connection:
                    await dial_handshake(connection, caller, Codec(), 5)
                    while left:
                        await connection.send(left[-1])
                        left.pop()
                        await trio.sleep(PAUSE_S)
            except ConnectionLost, ProtocolError, HandshakeRefused:
                pass
            cluster.network.kill(host)
            is_well(cluster)
            assert number <= 3 * len(frames), "it is not let in any more"
        await trio.sleep(5)
        is_well(cluster)
        if not hello.id:  # a node is trusted, and may announce a ring that no node serves
            async with cluster.client("n1") as cache:
                await cache.set("key", "value", consistency=ALL)
                assert await cache.get("key") == "value"
            assert (await cluster.ask("n1", "stats"))["replicator"]["requests_pending"] == 0


def frames_of(rng, kinds):
    """Create frames, half of them valid but meaningless."""
    return [frame(rng, kinds, intact=0.5) for _ in range(SAID)]


NODE = attrs.evolve(MINE, node_id="n3", boot=(WALL_MS + 60_000) << 16, address="n3:7946").hello()
CLIENTS = Parser(
    name="sessions",
    make=partial(frames_of, kinds=REQUESTS),
    parse=lambda frames: run_virtual(visited, client_hello(5), frames),
    is_measured=False,
)
PEERS = Parser(
    name="peers",
    make=partial(frames_of, kinds=AMONG_NODES),
    parse=lambda frames: run_virtual(visited, NODE, frames),
    is_measured=False,
)

# --------------------------------------------------------------------------- requests

LEFT_OUT = ("/dist/drain", "/dist/commit", "/dist/cancel", "/cluster/events")
"""Pages that stop a node, change the ring, or never end."""
KEYS = ("k", "a/b", "%ff", "%2F", "x" * 1030, "", "k?ttl=5", "k?ttl=nan", "k?consistency=ALL")
TEXTS = (
    "1",
    "0",
    "-1",
    "nan",
    "1e400",
    "%ff",
    "\u0663".encode().hex(),
    "a,b",
    "9" * 5000,
    "true",
    "",
)
HEADERS = (
    "Content-Type: text/plain; charset=latin-1", "Content-Type: text/plain; charset=utf-7",
    "Content-Type: text/plain", "Content-Type: application/msgpack", "Content-Type: a/b;c",
    "Content-Encoding: gzip", "Accept: application/json", "Accept: ;;,", 'If-Match: "x", W/"y"',
    "If-None-Match: *", "If-Match: x", "Content-Range: 1", "Transfer-Encoding: chunked",
    "Expect: 100-continue", "Authorization: Bearer x", "Authorization: \xff", "Origin: x",
    "Last-Event-ID: 99999999999999999999", *(f"traceparent: {each.decode()}" for each in CONTEXTS),
)  # fmt: skip
BODIES = (
    b"", b"text", b"\xff\xfe", b"\x93\x01\x02\x03", b"\xdd\xff\xff\xff\xff", b"{}",
    b'{"amount": 2}', b'{"amount": 1e400, "ttl": NaN}', b'{"ttl": "\\ud800"}', b'{"ttl": null}',
    b'{"key": "\\ud800"}', b'{"leave": ["n1"]}', b'{"weigh": {"n1": 1e400}}',
    b'{"join": "n4=\\ud800"}',
    b'{"a": 1, "a": 2}', b"[" * 5000, b"5\r\nhello\r\n0\r\n\r\n", b"\x81\x90\x01",
)  # fmt: skip


def request(rng):
    """Return an HTTP request to an existing page, with or without changes."""
    page = rng.choice([each for each in ENDPOINTS if each.path not in LEFT_OUT])
    path = page.path.replace("{key}", rng.choice(KEYS))
    names = [each.name for each in page.parameters if each.place == "query"]
    asked = [f"{rng.choice(names)}={rng.choice(TEXTS)}" for _ in range(rng.randrange(3)) if names]
    body = rng.choice(BODIES) if page.method in ("POST", "PUT") else b""
    lines = [
        f"{page.method} {path}{'&' if '?' in path else '?'}{'&'.join(asked)} HTTP/1.1",
        "Host: x",
        f"Content-Length: {len(body)}",
        *rng.choices(HEADERS, k=rng.randrange(3)),
    ]
    data = "\r\n".join([*lines, "", ""]).encode("latin-1") + body
    return data if rng.randrange(3) else spoilt(rng, data)


class Stream:
    """A connection with all its data already received."""

    remote = "127.0.0.1:5"
    certificate_names = ()

    def __init__(self, data):
        self.left = data
        self.answer = b""

    @property
    def has_unread(self):
        return bool(self.left)

    async def receive_some(self, bytes_max):
        data, self.left = self.left[:bytes_max], self.left[bytes_max:]
        return data

    async def send_all(self, data):
        self.answer += data

    async def linger(self):
        self.left = b""


async def asked(requests):
    """Check that each request gets an answer, and none an internal error."""
    async with memory_cluster(1) as cluster, cluster.client(serializer=PassOn()) as cache:

        async def client():
            return cache

        app = make_app(cluster["n1"].node.control, DataEndpoints(client, 1 << 20))
        for data in requests:
            stream = Stream(data)
            try:
                await serve_http1(HttpConnection(stream), app, b"")
            except Disconnected:
                continue
            status = stream.answer.partition(b" ")[2][:3]
            assert status != b"500", (data, stream.answer)
            is_well(cluster)


PAGES = Parser(
    name="pages",
    make=lambda rng: [request(rng) for _ in range(SAID)],
    parse=lambda requests: run_virtual(partial(asked, requests)),
    is_measured=False,
)

PARSERS = (CLIENTS, PEERS, PAGES)
