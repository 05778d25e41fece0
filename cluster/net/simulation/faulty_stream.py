"""Injects faults into a TCP connection of another protocol, treating each read as one frame.

TCP never delivers bytes after a gap, so a lost frame closes the connection as soon as the path is
not cut. The handler gets one end of a socket pair, so that it can poll it and use TLS as usual.
"""

import math
import random
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import trio

from cluster.net.forking import notify_after_fork
from cluster.net.simulation.fault_rules import CLIENTS, FaultTable
from cluster.net.simulation.faulty_connection import LineTimers
from cluster.net.simulation.frame_delivery import FrameDelivery
from cluster.net.tcp.keep_alive import UNREACHABLE_AFTER_S
from cluster.net.tcp.stream import TcpStream

WINDOW_FRAMES: Final = 64
"""Reading pauses when this many frames are in flight in one direction."""


class _StreamLine:
    """One direction of the connection. In its queue, `b""` marks the end of the stream or a gap."""

    greeting = b""
    last_arrival = 0.0

    def __init__(self, source: str, target: str, table: FaultTable) -> None:
        self._way: Final = source, target
        self._table: Final = table
        self.generation = table.generation
        self._room: Final = trio.Semaphore(WINDOW_FRAMES)
        self._queue, self._arrived = trio.open_memory_channel[bytes](math.inf)

    def progressed(self) -> None:
        """Do nothing: other protocols have no receipts."""

    def booked(self, _order: object, _frame: bytes) -> None:
        """Do nothing: `_read` has already counted the frame."""

    def deliver(self, _order: object, frame: bytes) -> None:
        self._queue.send_nowait(frame)

    def lose(self, _order: object, _frame: bytes, _why: str) -> None:
        self._queue.send_nowait(b"")

    async def run(self, reader: TcpStream, writer: TcpStream, rng: random.Random) -> None:
        """Forward bytes until the stream ends, has a gap or fails."""
        timers = LineTimers()
        delivery = FrameDelivery(timers, rng, self._table, self)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(timers.run)
                nursery.start_soon(self._read, reader, delivery)
                with suppress(trio.BrokenResourceError):
                    while frame := await self._arrived.receive():
                        await writer.send_all(frame)
                        self._room.release()
                    await self._wait_uncut()
                    await writer.send_eof()
                nursery.cancel_scope.cancel()
        finally:
            delivery.close()

    async def _read(self, reader: TcpStream, delivery: FrameDelivery) -> None:
        with suppress(trio.BrokenResourceError):  # treated as the end of the stream
            while frame := await reader.receive_some():
                await self._room.acquire()
                delivery.send(*self._way, self, frame)
        for _ in range(WINDOW_FRAMES):  # wait until all frames have been written
            await self._room.acquire()
        self._queue.send_nowait(b"")

    async def _wait_uncut(self) -> None:
        while self._table.path(*self._way, self.generation).is_cut:
            changed = trio.Event()
            stop_watching = self._table.watch(changed.set)
            try:
                await changed.wait()
            finally:
                stop_watching()


async def serve_with_faults(
    me: str, table: FaultTable, rng: random.Random,
    handle: Callable[[TcpStream], Awaitable[None]], outer: TcpStream, other: str = CLIENTS,
) -> None:  # fmt: skip
    """Run a connection's handler, applying the faults between `me` and its `other` end."""
    try:
        ends = [TcpStream(each, UNREACHABLE_AFTER_S, outer.remote) for each in socket.socketpair()]
    except OSError:  # out of descriptors, so reject the client
        outer.close()
        return
    for each in ends:
        notify_after_fork(each)
    ours, theirs = ends
    async with trio.open_nursery() as nursery:
        nursery.start_soon(handle, theirs)
        try:
            async with trio.open_nursery() as lines:
                lines.start_soon(_StreamLine(other, me, table).run, outer, ours, rng)
                await _StreamLine(me, other, table).run(ours, outer, rng)
                lines.cancel_scope.cancel()
        finally:
            outer.close()
            ours.close()
