"""Byte streams over the simulated network, and the Redis port of a simulated node.

The network may lose, repeat, reorder and damage frames, but TCP never passes that on. So each frame
here has a number and a checksum. Repeats are dropped, and a gap or damage resets the connection.
Bytes are cut into frames at random places, so commands and answers arrive in pieces.
"""

import random
import zlib
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

from cluster.config.redis_ports import PortKind
from cluster.core.telemetry.metrics import Counter
from cluster.errors import ConnectionLost
from cluster.gateway.scheduling.arrivals import Arrivals
from cluster.net.close_codes import CLOSE_NORMAL
from cluster.net.interface import Connection, Transport
from cluster.net.simulation.connection import MemoryConnection
from cluster.net.simulation.network import MemoryNetwork, MemoryTransport
from cluster.net.simulation.processor import OPENING_S, Contents, Processor
from cluster.redis.port.port import ACCEPTED_AT_ONCE, Handle, RespStream

RESP_PORT: Final = 6379
RESP_PORTS: Final = {PortKind.ALL: RESP_PORT, PortKind.ORDERED: 6380}
"""Where simulated nodes listen, whatever addresses their options name."""
DIAL_S: Final = 0.3
"""How long a node has to accept a connection."""
CUT_RATE: Final = 0.15
"""Probability that the bytes of a send are cut once more."""
_FIELD_BYTES: Final = 4
FRAME_BYTES_MAX: Final = 64 * 1024 - 2 * _FIELD_BYTES
"""Most data in a frame. With its two fields, it fits the lowest `--frame-max`."""


class MemoryStream:
    """One end of a simulated TCP connection; see `TcpStream`."""

    has_unsent: Final = False
    certificate_names: Final[tuple[str, ...]] = ()

    def __init__(self, end: Connection, rng: random.Random) -> None:
        assert isinstance(end, MemoryConnection), "the network is simulated"
        self.end: Final = end
        end.contents_of = _contents_of
        self._rng: Final = rng
        self.remote: Final = end.remote
        self._sent = 0
        self._received = 0
        self._unread = b""
        self._receiving = trio.CancelScope()
        self.is_closed = False
        self._is_at_end = False
        self.frame_sizes: list[int] = []
        """Into which the last `send_all` has cut its data."""

    @property
    def session(self) -> int:
        """At a client's end: the upper half of the connection's trace ids."""
        return MemoryPort.session_of(self.end.peer.remote)

    def send_now(self, data: bytes) -> bool:
        """Accept nothing, so that the caller waits in `send_all`, or send a few bytes at once."""
        if len(data) > FRAME_BYTES_MAX or self._rng.random() < CUT_RATE:
            return False
        is_sent = self.end.send_now(_frame(self._sent, data))
        self._sent += is_sent
        return is_sent

    async def send_all(self, data: bytes) -> None:
        """Send everything, in one or several frames."""
        self.frame_sizes = []
        while data:
            size = min(len(data), FRAME_BYTES_MAX)
            if self._rng.random() < CUT_RATE:
                size = self._rng.randint(1, size)
            self.frame_sizes.append(size)
            await self._send(data[:size])
            data = data[size:]

    async def _send(self, data: bytes) -> None:
        self._sent += 1
        try:
            await self.end.send(_frame(self._sent - 1, data))
        except ConnectionLost as lost:
            raise self._error(str(lost)) from None

    async def receive_some(self, bytes_max: int) -> bytes:
        """Return the next bytes; none at the end of the stream."""
        with trio.CancelScope() as self._receiving:
            while not self.has_buffered:
                await self._receive()
            return self._take(bytes_max)
        raise trio.ClosedResourceError("the receiver was woken")

    def receive_now(self, bytes_max: int) -> bytes | None:
        """Return the next bytes as `receive_some` does, or None if none have come."""
        while not self.has_buffered:
            try:
                frame = self.end.receive_now()
            except ConnectionLost as lost:
                raise self._error(str(lost)) from None
            if frame is None:
                return None
            self._add(frame)
        return self._take(bytes_max)

    @property
    def has_buffered(self) -> bool:
        """Whether there is something to receive that `end` does not report."""
        return bool(self._unread) or self._is_at_end

    def put_back(self, data: bytes) -> None:
        """Return data to the stream, to be received before everything else."""
        self._unread = data + self._unread

    def _take(self, bytes_max: int) -> bytes:
        data = self._unread[:bytes_max]
        self._unread = self._unread[bytes_max:]
        return data

    async def _receive(self) -> None:
        try:
            self._add(await self.end.receive())
        except ConnectionLost as lost:
            raise self._error(str(lost)) from None

    def _add(self, frame: bytes) -> None:
        """Take the next frame. A duplicate is ignored; damage or a gap resets the connection."""
        number = int.from_bytes(frame[:_FIELD_BYTES])
        data = frame[2 * _FIELD_BYTES :]
        if frame != _frame(number, data) or number > self._received:
            self.end.shut("reset", CLOSE_NORMAL)
            raise self._error("bytes were lost on the way")
        if number == self._received:
            self._received += 1
            self._unread = data
            self._is_at_end = not data

    def _error(self, why: str) -> Exception:
        return (trio.ClosedResourceError if self.is_closed else trio.BrokenResourceError)(why)

    def wake_receiver(self) -> None:
        """Interrupt the task that receives; the stream stays open."""
        self._receiving.cancel()

    async def linger(self) -> None:
        """Close the sending side, and discard all further bytes of the other side."""
        await self._send(b"")
        while await self.receive_some(FRAME_BYTES_MAX):
            pass

    def close(self) -> None:
        """Close at once."""
        self.is_closed = True
        self.end.shut("", CLOSE_NORMAL)


@asynccontextmanager
async def dial_simulated(
    transport: Transport, rng: random.Random, node: str, port: PortKind
) -> AsyncIterator[MemoryStream]:
    """Connect to a Redis port of a simulated node."""
    async with transport.dial(f"{node}:{RESP_PORTS[port]}", timeout_s=DIAL_S) as end:
        yield MemoryStream(end, rng)


def _frame(number: int, data: bytes) -> bytes:
    head = number.to_bytes(_FIELD_BYTES)
    return head + zlib.crc32(head + data).to_bytes(_FIELD_BYTES) + data


def _contents_of(frame: bytes) -> Contents:
    """Count each array as a message, and each text and number as a key."""
    data = b"\r\n" + frame[2 * _FIELD_BYTES :]
    items = sum(data.count(b"\r\n" + kind) for kind in (b"$", b"+", b":"))
    return Contents(max(data.count(b"\r\n*"), 1), items, len(frame))


class MemoryPoller:
    """A `Poller` of simulated connections. Like a system, it does not see what streams buffer."""

    can_wait = True

    def __init__(self, processor: Processor) -> None:
        self._processor: Final = processor
        self._readable: dict[MemoryStream, None] = {}
        """The watched streams that may have data, in the order of its arrival."""
        self._has_news = trio.Event()

    def add(self, stream: RespStream) -> None:
        """Watch a stream."""
        assert isinstance(stream, MemoryStream), "this port has made it"
        stream.end.on_readable = partial(self._note, stream)
        if stream.end.is_readable:
            self._note(stream)

    def _note(self, stream: MemoryStream) -> None:
        self._readable[stream] = None
        self._has_news.set()

    def remove(self, stream: RespStream) -> None:
        """Stop to watch a stream."""
        assert isinstance(stream, MemoryStream), "this port has made it"
        stream.end.on_readable = None
        self._readable.pop(stream, None)

    async def wait(self) -> list[RespStream]:
        """Wait for streams that have data or have ended."""
        await self._has_news.wait()
        has_data = any(each.end.is_readable for each in self._readable)
        if has_data and self._processor.share is not None:
            await self._processor.wait_for_turn()
        self._readable = {each: None for each in self._readable if each.end.is_readable}
        if not self._readable:
            self._has_news = trio.Event()
        return [*self._readable]

    def close(self) -> None:
        """Do nothing: it holds nothing of the system."""


async def _has_turn(arrivals: Arrivals, stream: MemoryStream) -> bool:
    """Wait until a new connection is served; returns False if it is dropped instead."""
    is_decided = trio.Event()

    def drop() -> None:
        stream.close()
        is_decided.set()

    arrivals.add(stream, is_decided.set, drop)
    if not is_decided.is_set():
        await is_decided.wait()
    return not stream.is_closed


class MemoryPort:
    """A `RespPort` on the simulated network.

    Args:
        network: the simulated network.
        transport: of the node.
        rng: decides where bytes are cut.
        kind: which port of the node it is.
    """

    def __init__(
        self, network: MemoryNetwork, transport: Transport, rng: random.Random, kind: PortKind
    ) -> None:
        assert isinstance(transport, MemoryTransport), "the network is simulated"
        self._network: Final = network
        self._transport: Final = transport
        self._rng: Final = rng
        self.address: Final = f"{transport.host}:{RESP_PORTS[kind]}"

    async def accept(
        self, connections: trio.Nursery, handle: Handle, arrivals: Arrivals, failures: Counter
    ) -> None:
        """Run `handle` for each connection. The transport owns them, and runs until all end."""
        del failures
        serving = trio.CancelScope()
        open_ends: dict[MemoryConnection, None] = {}
        is_over = trio.Event()

        async def serve_one(end: Connection) -> None:
            if is_over.is_set():
                return
            stream = MemoryStream(end, self._rng)
            open_ends[stream.end] = None
            if await _has_turn(arrivals, stream):
                self._transport.processor.charge(OPENING_S)
                await handle(stream)
            del open_ends[stream.end]
            if is_over.is_set() and not open_ends:
                serving.cancel()

        async def serve() -> None:
            with serving, suppress(OSError):  # the host was killed before it listened
                await self._transport.serve(self.address, serve_one, at_once=ACCEPTED_AT_ONCE)

        connections.start_soon(serve)
        stop_watching = self._network.faults.watch(partial(self._retransmit_closes, open_ends))
        try:
            await trio.sleep_forever()
        finally:
            stop_watching()
            is_over.set()
            if not open_ends:
                serving.cancel()

    def _retransmit_closes(self, ends: Iterable[MemoryConnection]) -> None:
        """Resend the closes that a cut may have dropped, as TCP retransmits a FIN.

        The Redis protocol has no heartbeat, so the node would otherwise keep serving a blocked
        client until the keep-alive timeout, long after the cut has ended.
        """
        for end in ends:
            if end.is_half_open:
                self._network.carry_end(end.peer, "closed by the other side")

    def poller(self) -> MemoryPoller:
        """Return a new poller for the connections of this port."""
        return MemoryPoller(self._transport.processor)

    @staticmethod
    def session_of(remote: str) -> int:
        """Return a session that the client can know, too: no simulated address is used twice."""
        return zlib.crc32(remote.encode())

    def refuse(self) -> None:
        """Do nothing: connections are only accepted while `accept` runs."""
