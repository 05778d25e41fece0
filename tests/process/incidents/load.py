"""A modest application that uses every port, and remembers how each of its calls went."""

import itertools
import random
import time
from functools import partial

import attrs
import trio

from cluster.client import connect
from cluster.errors import ClusterError

PYTHON_PAUSE_S = 0.15
PORT_PAUSE_S = 0.5
SHORT_LIVED_PAUSE_S = 2.0
PORT_TIMEOUT_S = 60.0


@attrs.frozen
class MadeCall:
    """One call as its caller saw it. `error` is empty if it succeeded."""

    port: str
    operation: str
    key: str
    since_s: float
    seconds: float
    error: str

    @property
    def was_refused(self):
        """Whether a Redis or HTTP port answered it with an error."""
        return self.error.startswith(PortError.__name__)


class PortError(Exception):
    """An error reply from a Redis or HTTP port."""


class Load:
    """About 40 calls per second. Each key is written once and then read once."""

    def __init__(self, nodes, addresses):
        self.calls = []
        self._nodes = nodes
        self._addresses = addresses
        self._numbers = itertools.count()
        self._rng = random.Random(1)
        self._is_stopping = False

    async def run(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._long_lived, "QUORUM", None)
            nursery.start_soon(self._long_lived, "ALL", None)
            nursery.start_soon(self._long_lived, "ALL", False)
            nursery.start_soon(self._short_lived)
            for node in self._nodes:
                nursery.start_soon(self._port, "redis", partial(_redis_call, node.resp))
                nursery.start_soon(self._port, "ordered", partial(_redis_call, node.resp_ordered))
                nursery.start_soon(self._port, "http", partial(_http_call, node.http))

    def stop(self):
        """Let `run` return once the open calls have ended."""
        self._is_stopping = True

    def connect(self, **options):
        return connect(*self._addresses, required=False, **options)

    async def record(self, port, operation, key, call):
        """Make a call, and add it to `calls`."""
        since_s, error = time.time(), ""
        try:
            await call()
        except (ClusterError, PortError, OSError, trio.BrokenResourceError) as failure:
            error = f"{type(failure).__name__}: {failure}"
        self.calls.append(MadeCall(port, operation, key, since_s, time.time() - since_s, error))

    async def _long_lived(self, consistency, direct):
        async with self.connect(consistency=consistency, direct=direct) as cache:
            await self._port("python", partial(_python_call, cache), PYTHON_PAUSE_S)

    async def _short_lived(self):
        """Connect for each write, as a cron job or a command does."""
        while not self._is_stopping:
            key = f"job:{next(self._numbers)}"
            async with self.connect() as cache:
                await self.record("python", "set", key, partial(cache.set, key, "done"))
            await trio.sleep(SHORT_LIVED_PAUSE_S)

    async def _port(self, port, call, pause_s=PORT_PAUSE_S):
        while not self._is_stopping:
            key = f"cart:{next(self._numbers)}"
            for operation in ("set", "get"):
                await self.record(port, operation, key, partial(call, operation, key))
                await trio.sleep(self._rng.uniform(0, 2 * pause_s))


async def _python_call(cache, operation, key):
    await (cache.set(key, "tea") if operation == "set" else cache.get(key))


async def _redis_call(address, operation, key):
    await redis_command(address, *(("SET", key, "tea") if operation == "set" else ("GET", key)))


async def redis_command(address, *words):
    """Send one command over a new connection, and return the start of its reply."""
    parts = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    reply = await _exchange(address, f"*{len(words)}\r\n{parts}")
    if reply.startswith("-"):
        raise PortError(reply.strip())
    return reply


async def _http_call(address, operation, key):
    method, body = ("PUT", "tea") if operation == "set" else ("GET", "")
    head = f"{method} /v1/cache/{key} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {len(body)}"
    reply = await _exchange(address, f"{head}\r\n\r\n{body}")
    if not reply.startswith(("HTTP/1.1 2", "HTTP/1.1 404")):
        raise PortError(reply.partition("\r")[0])


async def _exchange(address, request):
    host, port = address.rsplit(":", 1)
    with trio.fail_after(PORT_TIMEOUT_S):
        async with await trio.open_tcp_stream(host, int(port)) as stream:
            await stream.send_all(request.encode())
            reply = await stream.receive_some()
    if not reply:
        raise ConnectionResetError("closed without a reply")
    return reply.decode(errors="replace")
