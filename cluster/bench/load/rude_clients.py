"""Badly behaved clients: `python -m cluster.bench.load.rude_clients KIND HOST:PORT...`.

The kinds `flood`, `deaf` and `idle` speak the protocol, so the node accepts them. `pipeline` is a
client of the Redis port. The others do not complete the handshake.

* `flood` sends requests as fast as the node takes them, and discards the answers;
* `pipeline` does the same with commands of Redis;
* `deaf` sends requests with large answers, and reads none;
* `idle` completes the handshake, and sends nothing more;
* `silent` opens a connection and sends nothing, not even its handshake;
* `stranger` begins an HTTP request, and never ends it.

A client whose connection is refused or closed dials again. The process prints `ready` when all
clients have dialled once. It answers each line of its input with the number of requests sent and of
connections that have ended. It ends when its input ends.
"""

import argparse
import functools
import itertools
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Final, TypeAlias

import attrs
import trio

from cluster.bench.load.process import lines_of_stdin, say
from cluster.core.messages.operations import Read
from cluster.core.types import Level
from cluster.environment import RealEnvironment
from cluster.errors import ClusterError
from cluster.net.addresses import parse_address
from cluster.net.compressed_connection import compressed
from cluster.net.handshake import dial_handshake
from cluster.net.interface import Connection
from cluster.net.tls.trust import ClientTrust
from cluster.net.websocket.transport import WebSocketTransport
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec
from cluster.wire.formats.limits import offered
from cluster.wire.handshake import client_hello

DIAL_S: Final = 10.0
AGAIN_S: Final = 0.1
"""Seconds between the end of a connection and the next one that replaces it."""

DIALLING_MAX: Final = 32
REQUESTS: Final = 50
"""Number of requests in each frame."""

FRAMES: Final = 20
"""Number of different frames, which are sent again and again."""

KEYS: Final = 1_000
VALUE_BYTES: Final = 2_000
"""Size of the values that are read."""

REQUEST_S: Final = 2.0
NOBODY: Final = FrameHeader(0, 0, 0)


@attrs.define
class Counts:
    """The requests sent, and the connections that have ended."""

    requests: int = 0
    ended: int = 0


Behave: TypeAlias = Callable[[Connection, Counts], Awaitable[None]]
"""What a client does on its connection after the handshake, until the connection ends."""


@functools.cache
def frames() -> list[bytes]:
    """Encode frames full of reads.

    Deadlines are sent as remaining time, so the frames stay valid.
    """
    codec = Codec()
    numbers = itertools.count(1)
    return [
        codec.encode(
            NOBODY,
            [
                Read(number, Level.QUORUM, REQUEST_S, [key_of(number % KEYS)])
                for number in itertools.islice(numbers, REQUESTS)
            ],
            now=0.0,
        )
        for _ in range(FRAMES)
    ]


def key_of(number: int) -> bytes:
    """Return one of the keys that are read."""
    return b"rude-%d" % number


def pipeline(number: int) -> bytes:
    """Encode commands of Redis that write one key, and then read it again and again."""
    key = key_of(number)
    return b"SET %b %b\r\n" % (key, b"x" * VALUE_BYTES) + b"GET %b\r\n" % key * (REQUESTS - 1)


async def flood_redis(stream: trio.abc.Stream, database: int, counts: Counts) -> None:
    """Send pipelines without end, and discard the answers."""
    await stream.send_all(b"SELECT %d\r\n" % database)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_hear, stream)
        for commands in itertools.cycle(map(pipeline, range(FRAMES))):
            await stream.send_all(commands)
            counts.requests += REQUESTS


async def send_all(connection: Connection, counts: Counts) -> None:
    """Send requests without end, and read nothing."""
    for frame in itertools.cycle(frames()):
        await connection.send(frame)
        counts.requests += REQUESTS
        await trio.lowlevel.checkpoint()


async def hear_all(connection: Connection, _counts: Counts) -> None:
    """Read without end, and send nothing."""
    while True:
        await connection.receive()


async def flood(connection: Connection, counts: Counts) -> None:
    """Send requests without end, and discard the answers."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(hear_all, connection, counts)
        await send_all(connection, counts)


BEHAVIOURS: Final[dict[str, Behave | None]] = {
    "flood": flood,
    "deaf": send_all,
    "idle": hear_all,
    "pipeline": None,
    "silent": None,
    "stranger": None,
}

BEGINNINGS: Final = {"stranger": b"GET / HTTP/1.1\r\n"}
"""The first bytes of clients that skip the handshake."""


class Crowd:
    """Clients of one kind.

    Attributes:
        counts: their results so far.
    """

    def __init__(self, kind: str, tls: str | None, database: int = 0) -> None:
        self.counts: Final = Counts()
        self._kind: Final = kind
        self._database: Final = database
        self._trust: Final = None if tls is None else ClientTrust(tls)
        self._behave: Final = BEHAVIOURS[kind]
        self._beginning: Final = BEGINNINGS.get(kind, b"")
        self._transport: Final = WebSocketTransport(trust=self._trust)
        self._sessions: Final = RealEnvironment(None, self._transport).random("sessions")
        self._dialling: Final = trio.Semaphore(DIALLING_MAX)

    async def run(
        self, address: str, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Run one client. It counts as started after its first attempt to dial."""
        for attempt in itertools.count():
            try:
                async with AsyncExitStack() as stack:
                    try:
                        async with self._dialling:
                            misbehave = await self._enter(stack, address)
                    finally:
                        if attempt == 0:
                            task_status.started()
                    await misbehave()
            except* ClusterError, OSError, trio.BrokenResourceError:
                pass  # the node closes such connections
            self.counts.ended += 1
            await trio.sleep(AGAIN_S)

    async def _enter(self, stack: AsyncExitStack, address: str) -> Callable[[], Awaitable[None]]:
        """Open a connection, and return the function that uses it until it ends."""
        if self._behave is None:
            host, port = parse_address(address)
            stream: trio.abc.Stream = await trio.open_tcp_stream(host, port)
            await stack.enter_async_context(stream)
            if self._kind == "pipeline":
                if self._trust is not None:
                    context = self._trust.context_for(address)
                    stream = trio.SSLStream(stream, context, server_hostname=host)
                return functools.partial(flood_redis, stream, self._database, self.counts)
            await stream.send_all(self._beginning)
            return functools.partial(_hear, stream)
        dialled = self._transport.dial(address, timeout_s=DIAL_S)
        connection = await stack.enter_async_context(dialled)
        hello = client_hello(self._sessions.getrandbits(64), compression=offered())
        welcome = await dial_handshake(connection, hello, Codec())
        carrier = compressed(connection, welcome.compression, welcome.frame_max)
        return functools.partial(self._behave, carrier, self.counts)


async def _hear(stream: trio.abc.Stream) -> None:
    """Read until the node closes the connection."""
    while await stream.receive_some():
        pass


async def run(options: argparse.Namespace) -> None:
    """Run all clients until standard input ends."""
    crowd = Crowd(options.kind, options.tls_ca, options.database)
    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as dialling:
            for address in options.address * options.count:
                dialling.start_soon(nursery.start, crowd.run, address)
        say({"ready": True})
        async for _ in lines_of_stdin():
            say(attrs.asdict(crowd.counts))
        nursery.cancel_scope.cancel()


def main() -> None:
    """Entry point of the process."""
    parser = argparse.ArgumentParser(prog="python -m cluster.bench.load.rude_clients")
    parser.add_argument("kind", choices=BEHAVIOURS)
    parser.add_argument("address", nargs="+", metavar="HOST:PORT")
    parser.add_argument("--count", type=int, default=1, help="clients for each address")
    parser.add_argument("--tls-ca", help="whom to trust, where nodes speak TLS")
    parser.add_argument("--database", type=int, default=0, help="of the kind pipeline")
    trio.run(run, parser.parse_args())


if __name__ == "__main__":
    main()
