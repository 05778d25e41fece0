"""The simulated network: carries encoded frames between hosts of one process on a virtual clock.

Sending is a plain call that picks a latency and schedules the delivery on the clock's timer heap,
so there is no task per message. As in TCP, each direction keeps its order. A frame is never partly
lost. All random numbers come from one generator, so the same seed gives the same run. `faults`
holds the active faults (see `fault_rules`).

Hosts are identified by name. `kill` does to a host what SIGKILL does to a process: its connections
and listeners vanish immediately, without running any of its code. A new `transport` with the same
name is its next boot. Faults apply to frames. Cuts, clogs, slow links and delays also affect
opening and closing, and blackholes affect closing.
"""

import errno
import random
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import trio

from cluster.errors import ConnectionLost
from cluster.net.addresses import format_address, parse_address
from cluster.net.close_codes import CLOSE_GOING_AWAY
from cluster.net.dial_causes import NoAnswer, NotListening
from cluster.net.handlers import ErrorLog, run_handler
from cluster.net.interface import DEFAULT_LIMITS, Connection, ConnectionLimits, Handler, OnError
from cluster.net.simulation.connection import MemoryConnection
from cluster.net.simulation.fault_rules import FaultTable
from cluster.net.simulation.frame_delivery import FrameDelivery, LatencyS, Scheduler
from cluster.net.simulation.processor import ACCEPT_S, Processor
from cluster.net.tcp.accept_loop import turned_away

LATENCY_S_DEFAULT: Final[LatencyS] = (0.0002, 0.001)
_EPHEMERAL_PORT_MIN: Final = 49_152
SYN_RETRANSMIT_S: Final = 1.0
"""TCP retransmits a lost connection request after this time (RFC 6298)."""


class MemoryNetwork:
    """All hosts, the connections between them and the active faults.

    Attributes:
        faults: the active faults; may change at any time.
        frames_sent: number of frames that are in flight, delivered or lost.
        frames_carried: number of delivered frames.
        frames_lost: number of lost frames.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        *,
        latency_s: LatencyS = LATENCY_S_DEFAULT,
        on_frame: Callable[[float, str, str, bytes], None] | None = None,
        on_lost: Callable[[float, str, str, bytes, str], None] | None = None,
    ) -> None:
        """Create a network without hosts.

        Args:
            scheduler: provides the clock and timers.
            rng: the source of randomness for latencies and faults.
            latency_s: the minimum and maximum latency of a frame.
            on_frame: called for each delivery with time, source, target and frame.
            on_lost: called for each loss with time, source, target, frame and reason.
        """
        self.faults: Final = FaultTable()
        self._scheduler = scheduler
        self.delivery: Final = FrameDelivery(scheduler, rng, self.faults, self, latency_s)
        self._on_frame = on_frame
        self._on_lost = on_lost
        self._hosts: dict[str, MemoryTransport] = {}
        self._processors: dict[str, Processor] = {}
        self._numbers = 0
        self.frames_sent = 0
        self.frames_carried = 0
        self.frames_lost = 0

    def transport(
        self,
        host: str,
        limits: ConnectionLimits = DEFAULT_LIMITS,
        *,
        on_error: OnError | None = None,
    ) -> "MemoryTransport":
        """Create the transport of `host` for its first boot, or for the next one after `kill`."""
        living = self._hosts.get(host)
        assert living is None or not living.alive, f"host {host} is alive"
        self._hosts[host] = transport = MemoryTransport(self, host, limits, on_error or ErrorLog())
        return transport

    def processor(self, host: str) -> Processor:
        """Return the processor of a host, which need not have booted."""
        if host not in self._processors:
            self._processors[host] = Processor(self._scheduler)
        return self._processors[host]

    def kill(self, host: str) -> None:
        """Kill a host without running any of its code."""
        transport = self._hosts[host]
        for end in transport.fence():
            self.carry_end(end, "reset: the other side is gone")

    # ----------------------------------------------------------------------- as `Carrier`

    def carry(self, end: MemoryConnection, frame: bytes) -> None:
        """Send a frame to the other end."""
        self.delivery.send(end.host, end.peer.host, end, frame)

    def carry_signal(self, end: MemoryConnection, event: Callable[[], None]) -> None:
        """Run `event` when a control frame from `end` reaches the other end."""
        self.delivery.signal(end.host, end.peer.host, end, event)

    def carry_end(self, end: MemoryConnection, reason: str) -> None:
        """Notify the other end that `end` has closed, once all earlier frames have arrived."""
        self.delivery.follow(end.host, end.peer.host, end, partial(end.peer.end_from_afar, reason))

    def forget(self, end: MemoryConnection) -> None:
        """Remove a closed connection from its host."""
        self._hosts[end.host].forget(end)

    # ----------------------------------------------------------------------- as `Owner`

    def booked(self, end: MemoryConnection, frame: bytes) -> None:
        """Record that a frame from `end` is in flight."""
        self.frames_sent += 1
        end.booked(frame)

    def deliver(self, end: MemoryConnection, frame: bytes) -> None:
        """Deliver a frame from `end` to its peer."""
        self.frames_carried += 1
        if self._on_frame is not None:
            self._on_frame(self._scheduler.current_time(), end.host, end.peer.host, frame)
        end.peer.deliver(frame)

    def lose(self, end: MemoryConnection, frame: bytes, why: str) -> None:
        """Record that a frame from `end` was lost."""
        self.frames_lost += 1
        if self._on_lost is not None:
            self._on_lost(self._scheduler.current_time(), end.host, end.peer.host, frame, why)
        end.received(frame)

    # ----------------------------------------------------------------------- opening

    def open(self, dialler: "MemoryTransport", address: str, dial: "_Dial") -> None:
        """Send a connection request to the host at `address`."""
        host, port = parse_address(address)
        if host not in self._hosts:
            dial.fail(f"no host named {host}")
            return
        arrive = partial(self._arrive, dialler, host, port, dial)
        send = partial(self.delivery.run_after_latency, dialler.host, host, arrive)
        send()
        if self.faults.path(dialler.host, host).is_cut:
            self.call_later(SYN_RETRANSMIT_S, send)

    def _arrive(self, dialler: "MemoryTransport", host: str, port: int, dial: "_Dial") -> None:
        """Refuse a dial that has reached its host, or create both ends of its connection."""
        source = dialler.host
        target = self._hosts[host]
        refusal = target.refusal(port)
        if refusal is not None:
            self.delivery.run_after_latency(host, source, partial(dial.fail, *refusal))
            return
        if dial.decided.is_set() or dial.end is not None or not dialler.alive:
            return
        here = self._new_end(dialler, format_address(host, port))
        there = self._new_end(target, format_address(source, _EPHEMERAL_PORT_MIN + here.number))
        here.peer, there.peer = there, here
        dialler.adopt(here)
        target.adopt(there)
        dial.end = here
        target.accept(port, there)
        self.delivery.run_after_latency(host, source, dial.succeed)

    def _new_end(self, transport: "MemoryTransport", remote: str) -> MemoryConnection:
        self._numbers += 1
        limit = transport.limits.frame_bytes_max
        processor = transport.processor
        return MemoryConnection(self, self._numbers, transport.host, remote, limit, processor)

    def call_later(self, delay_s: float, event: Callable[[], None]) -> None:
        """Schedule `event` on the network's clock."""
        self._scheduler.call_at(self._scheduler.current_time() + delay_s, event)


class _Dial:
    """A dial in progress. The first result wins, and a killed host's dial never completes."""

    def __init__(self, dialler: "MemoryTransport") -> None:
        self._dialler = dialler
        self.decided: Final = trio.Event()
        self.reason: str | None = None
        self.error = ConnectionLost
        self.end: MemoryConnection | None = None

    def fail(self, reason: str, error: type[ConnectionLost] = ConnectionLost) -> None:
        if not self.decided.is_set() and self._dialler.alive:
            self.reason, self.error = reason, error
            self.decided.set()

    def succeed(self) -> None:
        if self._dialler.alive:
            self.decided.set()


class _Listener:
    """A bound port and its backlog of connections."""

    def __init__(self, processor: Processor) -> None:
        self._processor: Final = processor
        self._waiting: deque[MemoryConnection] = deque()
        self._arrived = trio.Event()

    def put(self, end: MemoryConnection) -> None:
        self._waiting.append(end)
        self._arrived.set()

    def drain(self) -> list[MemoryConnection]:
        waiting = list(self._waiting)
        self._waiting.clear()
        return waiting

    async def next(self, at_once: int) -> list[MemoryConnection]:
        """Accept up to `at_once` connections, as a real port does in one event loop pass."""
        while not self._waiting:
            self._arrived = trio.Event()
            await self._arrived.wait()
        if self._processor.share is not None:
            await self._processor.wait_for_turn()
        accepted = [self._waiting.popleft() for _ in range(min(at_once, len(self._waiting)))]
        self._processor.charge(ACCEPT_S * len(accepted))
        return accepted


class MemoryTransport:
    """One boot of a host on a simulated network."""

    def __init__(
        self, network: MemoryNetwork, host: str, limits: ConnectionLimits, on_error: OnError
    ) -> None:
        self.host: Final = host
        self.limits: Final = limits
        self.processor: Final = network.processor(host)
        self.alive = True
        self._network = network
        self._on_error = on_error
        self._listeners: dict[int, _Listener] = {}
        self._ends: dict[int, MemoryConnection] = {}
        self._open = 0
        self.turned_away: Final = turned_away()

    @asynccontextmanager
    async def dial(self, address: str, *, timeout_s: float) -> AsyncIterator[Connection]:
        """Open a connection; see `Transport.dial`."""
        connection = await self._connect(address, timeout_s)
        try:
            yield connection
        finally:
            await connection.aclose()

    async def serve(
        self,
        address: str,
        handler: Handler,
        *,
        at_once: int = 1,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept up to `at_once` connections per pass until cancelled; see `Transport.serve`."""
        host, port = parse_address(address)
        port = port or self._free_port()
        if port in self._listeners or not self.alive:
            reason = "address already in use" if self.alive else "the host was killed"
            raise OSError(errno.EADDRINUSE, f"cannot listen on {address}: {reason}")
        self._listeners[port] = listener = _Listener(self.processor)
        try:
            async with trio.open_nursery() as nursery:
                task_status.started(format_address(host, port))
                while True:
                    for end in await listener.next(at_once):
                        nursery.start_soon(self._handle, end, handler)
        finally:
            self._listeners.pop(port, None)
            for end in listener.drain():
                self._open -= 1
                end.shut("going away", CLOSE_GOING_AWAY)

    async def _handle(self, end: MemoryConnection, handler: Handler) -> None:
        try:
            await run_handler(end, handler, self._on_error)
        finally:
            self._open -= 1

    async def _connect(self, address: str, timeout_s: float) -> MemoryConnection:
        if not self.alive:
            raise ConnectionLost(f"cannot connect to {address}: the host was killed")
        dial = _Dial(self)
        try:
            self._network.open(self, address, dial)
        except ValueError as error:
            raise ConnectionLost(f"cannot connect: {error}") from None
        late = partial(dial.fail, f"no answer within {timeout_s:g} s", NoAnswer)
        self._network.call_later(timeout_s, late)
        try:
            await dial.decided.wait()
        except BaseException:
            self._abandon(dial)
            raise
        if dial.reason is not None:
            self._abandon(dial)
            raise dial.error(f"cannot connect to {address}: {dial.reason}")
        assert dial.end is not None, "a dial succeeds with an end"
        return dial.end

    def _abandon(self, dial: _Dial) -> None:
        dial.fail("abandoned")
        if dial.end is not None:
            dial.end.shut("abandoned", CLOSE_GOING_AWAY)

    def _free_port(self) -> int:
        port = _EPHEMERAL_PORT_MIN
        while port in self._listeners:
            port += 1
        return port

    # ----------------------------------------------------------------------- for the network

    def refusal(self, port: int) -> tuple[str, type[ConnectionLost]] | None:
        """Return the reason and error type if a connection to `port` is refused, else None."""
        if not self.alive or port not in self._listeners:
            return "connection refused", NotListening
        if self._open >= self.limits.connections_max:
            self.turned_away["full"].value += 1
            return "closed by the other side: too many connections", ConnectionLost
        return None

    def accept(self, port: int, end: MemoryConnection) -> None:
        """Queue an incoming connection for its listener."""
        self._open += 1
        self._listeners[port].put(end)

    def adopt(self, end: MemoryConnection) -> None:
        """Register an open connection of this host."""
        self._ends[end.number] = end

    def forget(self, end: MemoryConnection) -> None:
        """Unregister a closed connection of this host."""
        self._ends.pop(end.number, None)

    def fence(self) -> list[MemoryConnection]:
        """End this boot, and return the connections that were open."""
        self.alive = False
        self._listeners.clear()
        ends = list(self._ends.values())
        self._ends.clear()
        for end in ends:
            end.fence()
        return ends
