"""A real node that gets nonsense at both of its ports: it continues to work, and does not grow.

The node runs on this machine, alone and with identities, and is started by the caller. Bad input
comes from clients, with a token or without. They never claim to be nodes, so the node dials no
address because of it.
"""

import contextlib
import json
import random
import socket
import urllib.request
from collections import Counter
from functools import partial
from pathlib import Path

import attrs
import trio

from cluster.client import connect
from cluster.core.identity.proofs import digest_of
from cluster.launch import launch_cluster
from cluster.net.dialler_handshake import DiallerHandshake
from cluster.net.websocket.dialled_opening import ClientWebSocket
from cluster.wire.client_messages import FrameHeader, RingRequest, RingState
from cluster.wire.codec import Codec
from cluster.wire.credentials import TokenCredential
from cluster.wire.handshake import client_hello
from tests.fuzz.changes import spoilt
from tests.fuzz.rooms import request
from tests.fuzz.wire import REQUEST, REQUESTS, frame, stream
from tests.process.kit.raw import PATIENCE_S, PATIENT_HTTP

TOKENS = {"visitor": ["read", "write"], "watcher": ["read", "write", "admin"]}
"""The names of identities, which are also their tokens, and their permissions. Only the visitor
sends nonsense.
"""
WARM_UP = 0.3
"""The part of the input that is sent before the node is measured for the first time."""
GROWTH_BYTES_MAX = 8 << 20
LINES_MAX = 2000
"""Most lines in the log: foreign callers cause 256 kinds of lines, each repeated ever more
rarely.
"""
CODEC = Codec()
NOBODY = FrameHeader(0, 0, 0)
LOOK = CODEC.encode(NOBODY, [RingRequest()], 0.0)
"""A frame that is answered as long as the caller is connected."""


@attrs.frozen
class Size:
    """The resources of a node that may grow."""

    resident_bytes: int
    descriptors: int
    actors: int


class Caller:
    """Sends nonsense to the node at these addresses."""

    def __init__(self, ws, http, rng):
        self._ws = ws
        self._http = http
        self._rng = rng
        # Requests are the same however many bytes the websockets draw meanwhile.
        self._request_rng = random.Random(rng.random())
        self._open = None
        self.outcomes = Counter()

    def say(self, count):
        """Send this many frames and bodies."""
        kinds = (self._frame, self._hello, self._bytes, self._opening, self._request)
        for _ in range(count):
            say = self._rng.choices(kinds, (60, 10, 5, 5, 20))[0]
            self.outcomes[f"{say.__name__[1:]}: {say()}"] += 1
        self._hang_up()

    def _frame(self):
        """Send a frame as a client with a valid token."""
        if self._open is None:
            self._open = self._greeted()
        sock, websocket = self._open
        with contextlib.suppress(ConnectionError):  # its earlier answers are still to be read
            sock.sendall(websocket.framed(frame(self._rng, REQUESTS)) + websocket.framed(LOOK))
        while not websocket.ended:
            for message in _heard(sock, websocket):
                if any(type(each) is RingState for each in CODEC.decode(message, 0.0).messages):
                    return "taken"
        self._hang_up()
        return "refused"

    def _hello(self):
        """Send a damaged handshake, which still claims to be from a client."""
        sock, websocket = self._let_in()
        hello = CODEC.encode(NOBODY, [client_hello(5)], 0.0)
        return self._answered(sock, websocket.framed(spoilt(self._rng, hello, (LOOK,))))

    def _bytes(self):
        """Send damaged websocket frames after a correct handshake."""
        sock, _ = self._greeted()
        return self._answered(sock, stream(self._rng, is_client=True))

    def _opening(self):
        """Open a connection that may never become a websocket."""
        return self._answered(_dialled(self._ws), spoilt(self._rng, REQUEST))

    def _request(self):
        """Send an HTTP request, with or without the token."""
        data = request(self._request_rng)
        if self._request_rng.randrange(2):
            data = data.replace(b"\r\n", b"\r\nAuthorization: Bearer visitor\r\n", 1)
        answer = self._answered(_dialled(self._http), data)
        assert "500" not in answer, data
        return answer

    # ------------------------------------------------------------------ connections

    def _let_in(self):
        sock = _dialled(self._ws)
        websocket = ClientWebSocket(self._ws, self._rng, 1 << 26)
        sock.sendall(websocket.outgoing)
        websocket.outgoing.clear()
        while not websocket.is_open:
            _heard(sock, websocket)
        return sock, websocket

    def _greeted(self):
        sock, websocket = self._let_in()
        credential = TokenCredential(lambda: self._rng.randbytes(32), "visitor")
        dialler = DiallerHandshake(client_hello(5), CODEC, self._ws, credential)
        answer = dialler.begin(0.0)
        while isinstance(answer, bytes):
            sock.sendall(websocket.framed(answer))
            messages = []
            while not messages:
                messages = _heard(sock, websocket)
            answer = dialler.answered(messages[0], 0.0)
        return sock, websocket

    def _answered(self, sock, data):
        """Send all data and hang up; return the beginning of the answer."""
        heard = b""
        with sock:
            try:
                sock.sendall(data)
                sock.shutdown(socket.SHUT_WR)
                while piece := sock.recv(1 << 16):
                    heard = heard or piece
            except TimeoutError:
                raise  # it neither answers nor hangs up
            except OSError:
                return "reset"
        return heard[9:12].decode() if heard.startswith(b"HTTP/") else "closed"

    def _hang_up(self):
        if self._open is not None:
            self._open[0].close()
            self._open = None


def _dialled(address):
    host, _, port = address.rpartition(":")
    return socket.create_connection((host, int(port)), timeout=PATIENCE_S)


def _heard(sock, websocket):
    """Read once, and return the messages."""
    try:
        data = sock.recv(1 << 16)
    except ConnectionError:
        data = b""
    messages = websocket.receive(data)
    if not data:
        websocket.ended = websocket.ended or "closed"
    return messages


# --------------------------------------------------------------------------- the node


def size_of(node):
    """Measure a node by the operating system and by its own report."""
    process = Path("/proc", str(node.pid))
    status = (process / "status").read_text().splitlines()
    resident = next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmRSS"))
    descriptors = sum(1 for _ in (process / "fd").iterdir())
    return Size(resident, descriptors, _actors(_asked(node, "/actors")))


def _asked(node, path, **more):
    headers = {"Authorization": "Bearer watcher", "Connection": "close"}
    asking = urllib.request.Request(f"http://{node.http}{path}", headers=headers, **more)
    with urllib.request.urlopen(asking, timeout=PATIENCE_S) as answer:
        return json.loads(answer.read() or b"{}")


def _actors(tree):
    return 1 + sum(map(_actors, tree["children"]))


async def rested(node, before=None):
    """Return the size of a node once it has freed the callers that have left."""
    size, last = None, None
    with trio.move_on_after(PATIENCE_S):
        while True:
            last, size = size, await trio.to_thread.run_sync(size_of, node)
            as_before = before is None or (
                size.descriptors <= before.descriptors and size.actors <= before.actors
            )
            if as_before and last is not None and last.actors == size.actors:
                return size
            await trio.sleep(0.5)
    raise AssertionError(f"it has grown: {size}, and before {before}")


def write_identities(folder):
    """Write the identity file that a node is started with."""
    rows = [
        f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\nscopes = {may}\n'
        for name, may in TOKENS.items()
    ]
    (folder / "peer.secret").write_text("s" * 64)
    path = folder / "auth.toml"
    path.write_text("".join(rows).replace("'", '"') + '[peer]\nsecret_file = "peer.secret"\n')
    return str(path)


async def visit(folder, count, seed):
    """Start a node, send this many frames and bodies, and return the outcome.

    Returns the counts of answers, and the size of the node before and after.
    """
    options = ("--auth-file", write_identities(folder), *PATIENT_HTTP)
    async with launch_cluster(1, options=options, log_dir=folder / "logs") as cluster:
        [node] = cluster.nodes
        principal = Caller(node.ws, node.http, random.Random(f"node {seed}"))
        # The first value by HTTP makes it connect to itself, for good.
        await trio.to_thread.run_sync(partial(_asked, node, "/v1/cache/k", method="PUT", data=b"v"))
        warm_up = round(count * WARM_UP)
        await trio.to_thread.run_sync(principal.say, warm_up)
        before = await rested(node)
        await trio.to_thread.run_sync(principal.say, count - warm_up)
        after = await rested(node, before)
        assert after.resident_bytes - before.resident_bytes < GROWTH_BYTES_MAX, (before, after)
        async with connect(node.ws, token="visitor", timeout=PATIENCE_S) as cache:
            await cache.set("key", "value")
            assert await cache.get("key") == "value"
        log = node.log_path.read_text()
        assert "Traceback" not in log
        assert log.count("\n") < LINES_MAX
    return principal.outcomes, before, after
