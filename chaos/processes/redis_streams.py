"""Connections to the Redis ports of real nodes, with the run's faults applied in this process."""

import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final

import trio

from cluster.net.dial_causes import NoAnswer
from cluster.net.simulation.fault_rules import FaultTable
from cluster.net.simulation.faulty_stream import serve_with_faults
from cluster.net.tcp.stream import TcpStream
from cluster.net.tls.stream import ByteStream
from cluster.net.tls.trust import Trust
from cluster.net.websocket.transport import encrypted_for, open_tcp

type Detour = Callable[[str], Awaitable[TcpStream]]
"""Replaces `open_tcp`."""

OPEN_S: Final = 3.0
SEGMENT_BYTES: Final = 500
"""A send of at most this size arrives in one piece."""


class RealRedisStream:
    """A `LinkStream` over TCP or TLS."""

    session: Final = 0

    def __init__(self, stream: ByteStream) -> None:
        self._stream: Final = stream
        self.frame_sizes: list[int] = []

    async def send_all(self, data: bytes) -> None:
        """Send everything. A large send may be cut after any byte."""
        self.frame_sizes = [len(data)] if len(data) <= SEGMENT_BYTES else [1] * len(data)
        await self._stream.send_all(data)

    async def receive_some(self, bytes_max: int) -> bytes:
        """Return the next bytes. Here, an end may be a close, a reset or a fault."""
        if data := await self._stream.receive_some(bytes_max):
            return data
        raise trio.BrokenResourceError("the connection has ended")


@asynccontextmanager
async def dial_redis(
    address: str, trust: Trust | None, detour: Detour | None = None
) -> AsyncIterator[RealRedisStream]:
    """Connect to a Redis port, or raise `ConnectionLost`."""
    tcp = None
    try:
        with trio.move_on_after(OPEN_S) as opening:
            tcp = await (detour or open_tcp)(address)
            stream = await encrypted_for(tcp, trust, address) if trust else tcp
        if opening.cancelled_caught:
            raise NoAnswer.of(address, OPEN_S)
        yield RealRedisStream(stream)
    finally:
        if tcp is not None:
            tcp.close()


async def open_with_faults(
    table: FaultTable, rng: random.Random, spawn: Callable[..., None], client: str, node: str,
    address: str,
) -> TcpStream:  # fmt: skip
    """A `Detour` through the faults between a client and a node. `spawn` runs its task."""
    if not (table.path(client, node).is_cut or table.path(node, client).is_cut):
        send, receive = trio.open_memory_channel[TcpStream](1)
        spawn(serve_with_faults, client, table, rng, send.send, await open_tcp(address), node)
        with trio.move_on_after(OPEN_S, shield=True):  # the caller has to close the stream
            return await receive.receive()
    raise NoAnswer.of(address, OPEN_S)
