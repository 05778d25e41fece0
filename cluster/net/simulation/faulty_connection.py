"""Injects faults into a real connection by also routing its frames over simulated lines.

The program uses one end of a simulated connection (see `connection`), whose lines apply the faults.
Two tasks forward frames between its other end and the real connection. Delayed frames queue on the
lines until the send window is full; then senders block and reading stops.
"""

import heapq
import math
import random
from collections.abc import Callable
from functools import partial
from itertools import chain
from typing import Final

import trio

from cluster.core.progress import PROGRESS_S
from cluster.errors import ConnectionLost
from cluster.net.close_codes import CLOSE_NORMAL
from cluster.net.dial_causes import NoAnswer
from cluster.net.interface import CLOSE_TIMEOUT_S, Connection
from cluster.net.signs import Sign
from cluster.net.simulation.connection import WINDOW_BYTES, MemoryConnection
from cluster.net.simulation.fault_rules import FaultTable, Host
from cluster.net.simulation.frame_delivery import FrameDelivery

FLUSH_S: Final = CLOSE_TIMEOUT_S / 2
"""The maximum time that closing waits for frames in flight."""


class FaultyConnection(MemoryConnection):
    """The end of the simulated connection that the program uses.

    Args:
        lines: the simulated lines that carry its frames.
        inner: the real connection.
        frame_bytes_max: largest frame that may be sent.
    """

    def __init__(self, lines: "FaultyLines", inner: Connection, frame_bytes_max: int) -> None:
        super().__init__(
            lines, number=0, host="", remote=inner.remote, frame_bytes_max=frame_bytes_max
        )
        self.peer = MemoryConnection(
            lines, number=1, host="", remote=inner.remote, frame_bytes_max=frame_bytes_max
        )
        self.peer.peer = self
        self.certificate_names = inner.certificate_names
        self._inner: Final = inner
        self._passing: Final = trio.Lock()
        inner.watch(self.peer.send_sign)
        self.peer.watch(self._pass_on_progress)
        self._receipt_at = -math.inf

    def _pass_on_progress(self, _sign: Sign) -> None:
        """Report simulated progress to the real peer, staying well within its pong rate limit."""
        if trio.current_time() >= self._receipt_at:
            self._receipt_at = trio.current_time() + 2 * PROGRESS_S
            self._inner.send_receipt()

    def ping(self) -> bool:
        """Ping over the real connection, unless a fault drops the ping; see `Connection.ping`."""

        def ping_inner() -> None:
            self._inner.ping()

        self._carrier.carry_signal(self, ping_inner)
        return not self._inner.has_unsent

    def abort(self, reason: str) -> None:
        """Close the connection immediately; see `Connection.abort`."""
        super().abort(reason)
        self._inner.abort(reason)

    async def aclose(self, reason: str = "", code: int = CLOSE_NORMAL) -> None:
        """Close the connection; see `Connection.aclose`. Frames that do not drain are lost."""
        await self.drain()
        self.shut(reason, code)
        await self._inner.aclose(reason, code)

    async def drain(self) -> None:
        """Wait up to `FLUSH_S` for the frames in flight."""
        with trio.move_on_after(FLUSH_S, shield=True):
            await self.wait_received(0)
            async with self._passing:  # the last frame may still be being sent
                pass

    async def pass_on(self) -> None:
        """Forward frames from the simulated lines to the real connection."""
        inner = self._inner
        try:
            while True:
                frame = await self.peer.receive()
                async with self._passing:
                    await self._send_arrived(frame)
        except ConnectionLost as lost:
            self.end_from_afar(self._reason(lost))
        await inner.aclose()

    async def _send_arrived(self, first: bytes) -> None:
        """Send a frame and those queued behind it, yielding only if the socket is full."""
        for frame in chain((first,), iter(self.peer.take_arrived, None)):
            if not self._inner.send_now(frame):
                await self._inner.send(frame)
        if self._inner.has_unsent:
            await self._inner.flush()

    async def read(self) -> None:
        """Forward frames from the real connection to the simulated lines."""
        try:
            while True:
                await self.peer.wait_received(WINDOW_BYTES - 1)
                self.peer.send_now(await self._inner.receive())
                while self.peer.has_room and (frame := self._inner.take_arrived()) is not None:
                    self.peer.send_now(frame)
        except ConnectionLost as lost:
            self._carrier.carry_end(self.peer, self._reason(lost))

    def _reason(self, lost: ConnectionLost) -> str:
        return str(lost).removeprefix(f"connection to {self.remote} ended: ")


class FaultyLines:
    """The simulated lines that carry one connection's frames to and from another host.

    Args:
        me: this host's name in fault rules.
        other: returns the other host's names.
        table: the active faults.
        rng: the source of randomness for faults.
    """

    def __init__(
        self, me: str, other: Callable[[], Host], table: FaultTable, rng: random.Random
    ) -> None:
        self.faults: Final = table
        self._me: Final = me
        self._other: Final = other
        self._timers: Final = LineTimers()
        self._delivery: Final = FrameDelivery(self._timers, rng, table, self)
        self.keep_time: Final = self._timers.run
        """Delivers delayed frames when they are due, until cancelled."""
        self.close: Final = self._delivery.close
        """Unsubscribes from changes to the fault table."""

    async def ask(self, address: str, timeout_s: float) -> None:
        """Wait while the connection request travels to the other side.

        Raises:
            ConnectionLost: the request does not arrive in time.
        """
        await self._travel(self._me, self._other(), address, timeout_s, timeout_s)

    async def answer(self, address: str, left_s: float, timeout_s: float) -> None:
        """Wait while the answer travels back. Raises the same error as `ask`."""
        await self._travel(self._other(), self._me, address, left_s, timeout_s)

    async def _travel(
        self, source: Host, target: Host, address: str, left_s: float, timeout_s: float
    ) -> None:
        arrived = trio.Event()
        self._delivery.run_after_latency(source, target, arrived.set)
        with trio.move_on_after(left_s):
            await arrived.wait()
            return
        raise NoAnswer.of(address, timeout_s)

    def _way(self, end: MemoryConnection) -> tuple[Host, Host]:
        """Return the source and target hosts of a frame sent from `end`."""
        is_own = isinstance(end, FaultyConnection)
        return (self._me, self._other()) if is_own else (self._other(), self._me)

    # ----------------------------------------------------------------------- as `Carrier`

    def carry(self, end: MemoryConnection, frame: bytes) -> None:
        """Send a frame to the other end."""
        self._delivery.send(*self._way(end), end, frame)

    def carry_signal(self, end: MemoryConnection, event: Callable[[], None]) -> None:
        """Run `event` when a control frame from `end` reaches the other end."""
        self._delivery.signal(*self._way(end), end, event)

    def carry_end(self, end: MemoryConnection, reason: str) -> None:
        """Notify the other end that `end` has closed, once all earlier frames have arrived."""
        self._delivery.follow(*self._way(end), end, partial(end.peer.end_from_afar, reason))

    def forget(self, end: MemoryConnection) -> None:
        """Do nothing, since the ends are not registered anywhere."""

    # ----------------------------------------------------------------------- as `Owner`

    def booked(self, end: MemoryConnection, frame: bytes) -> None:
        """Record that a frame from `end` is in flight."""
        end.booked(frame)

    def deliver(self, end: MemoryConnection, frame: bytes) -> None:
        """Deliver a frame from `end` to its peer."""
        end.peer.deliver(frame)

    def lose(self, end: MemoryConnection, frame: bytes, why: str) -> None:  # noqa: ARG002 - the table counts
        """Record that a frame from `end` was lost."""
        end.received(frame)


class LineTimers:
    """A `frame_delivery.Scheduler` whose timer heap is run by a trio task."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Callable[[], None]]] = []
        self._count = 0
        self._sooner = trio.Event()

    def current_time(self) -> float:
        """Return the time on trio's clock, in seconds."""
        return trio.current_time()

    def call_at(self, when: float, fn: Callable[[], None], /) -> None:
        """Call `fn` at `when`. Calls for the same time run in the order they were scheduled."""
        self._count += 1
        heapq.heappush(self._heap, (when, self._count, fn))
        _, first_booking, _ = self._heap[0]
        if first_booking == self._count:
            self._sooner.set()

    async def run(self) -> None:
        """Run each callback when it is due, until cancelled."""
        while True:
            while self._next_due_at() <= trio.current_time():
                _, _, call = heapq.heappop(self._heap)
                call()
            self._sooner = trio.Event()
            with trio.move_on_at(self._next_due_at()):
                await self._sooner.wait()

    def _next_due_at(self) -> float:
        if not self._heap:
            return math.inf
        due_at, _, _ = self._heap[0]
        return due_at
