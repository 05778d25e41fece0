"""One end of a simulated connection, with its inbox, send window and close reason.

The clock delivers everything from the other end through plain calls (`deliver`, `end_from_afar`),
outside any task. These calls wake any waiting task.

If the host has a CPU limit, the end behaves like a socket: frames wait until the reader gets a turn
and reads those that have arrived by then. Every frame is charged to the host's processor.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

import trio

from cluster.errors import ConnectionLost
from cluster.net.close_codes import CLOSE_NORMAL, CLOSE_TOO_BIG
from cluster.net.interface import SEND_TIMEOUT_S, Keep
from cluster.net.signs import OnSign, Sign, ignore_sign
from cluster.net.simulation.fault_rules import FaultTable
from cluster.net.simulation.processor import READ_S, FrameCosts, Processor, contents_of

WINDOW_BYTES: Final = 1024 * 1024
"""The sender blocks once this many bytes have been sent but not yet received."""
_FRAME_COST_BYTES: Final = 64
READ_BYTES: Final = 64 * 1024
"""A read stops after the frame that brings its total to this size."""


class Carrier(Protocol):
    """The part of the network that a connection uses."""

    @property
    def faults(self) -> FaultTable:
        """The active faults."""

    def carry_signal(self, end: "MemoryConnection", event: Callable[[], None]) -> None:
        """Run `event` when a control frame from `end` reaches the other end."""

    def carry(self, end: "MemoryConnection", frame: bytes) -> None:
        """Send a frame to the other end. `booked` and `received` track the bytes in flight."""

    def carry_end(self, end: "MemoryConnection", reason: str) -> None:
        """Notify the other end that `end` has closed, once all earlier frames have arrived."""

    def forget(self, end: "MemoryConnection") -> None:
        """Unregister a closed end."""


class MemoryConnection:
    """A `Connection` over the simulated network.

    Attributes:
        number: identifies this end within its network.
        host: the name of this end's host.
        peer: the other end.
        last_arrival: the arrival time of the last frame sent. Later frames cannot arrive earlier.
        greeting: the first frame sent by either end.
        generation: determines which blackholes affect the connection; see `FaultTable`.
        processor: the host's simulated processor, or None on a real host.
        contents_of: counts a frame's messages and keys, to calculate its CPU cost.
    """

    has_unsent: Final = False
    """Always false, because `send_now` never sends part of a frame."""

    certificate_names: tuple[str, ...] = ()
    """Empty, because simulated connections are not encrypted."""

    def __init__(
        self,
        carrier: Carrier,
        number: int,
        host: str,
        remote: str,
        frame_bytes_max: int,
        processor: Processor | None = None,
    ) -> None:
        self.number: Final = number
        self.host: Final = host
        self.peer: MemoryConnection
        self.last_arrival = 0.0
        self.greeting = b""
        self.generation = carrier.faults.generation
        self._on_sign: OnSign = ignore_sign
        self._receipts = 0
        self.processor: Final = processor
        self.contents_of = contents_of
        self._costs: Final = FrameCosts()
        self._carrier = carrier
        self.remote: Final = remote
        """The other end, as `host:port`."""
        self._frame_bytes_max = frame_bytes_max
        self._received_bytes_max = frame_bytes_max
        self.keep: Keep | None = None
        """Unused, since frames arrive whole here; see `AcceptedConnection`."""
        self._inbox: deque[bytes] = deque()
        self._read_frames = 0
        """The number of inbox frames already read from the "socket". Used only with a CPU limit."""
        self._reader: trio.lowlevel.Task | None = None
        """The task blocked in `receive`, if any."""
        self.on_readable: Callable[[], object] | None = None
        """Called when a frame arrives or the connection ends, for code that polls connections."""
        self._room: trio.Event | None = None
        self._unreceived_bytes = 0
        self._ended: str | None = None
        self._ignores_inbox = False

    # ----------------------------------------------------------------------- as `Connection`

    async def send(self, frame: bytes) -> None:
        """Send a whole frame; see `Connection.send`."""
        if len(frame) > self._frame_bytes_max:
            raise ValueError(f"a frame of {len(frame)} bytes, at most {self._frame_bytes_max}")
        try:
            await trio.lowlevel.checkpoint()
            if self._unreceived_bytes >= WINDOW_BYTES:
                await self._wait_for_room()
        except trio.Cancelled:
            self._end("a send was interrupted")
            raise
        if self._ended is not None:
            raise self._lost()
        self._carry(frame)

    def _carry(self, frame: bytes) -> None:
        if not self.greeting:
            self.greeting = self.peer.greeting = frame
        if processor := self.limited_processor:
            processor.charge(self._costs.sending_s(self.contents_of(frame)))
        self._carrier.carry(self, frame)

    @property
    def limited_processor(self) -> Processor | None:
        """The host's processor if it currently has a CPU limit, otherwise None."""
        processor = self.processor
        return None if processor is None or processor.share is None else processor

    async def _wait_for_room(self) -> None:
        receipts = None
        while receipts != self._receipts:
            receipts = self._receipts
            with trio.move_on_after(SEND_TIMEOUT_S):
                await self.wait_received(WINDOW_BYTES - 1)
                return
        self._end(f"the other side accepted no bytes for {SEND_TIMEOUT_S:g} s")

    async def wait_received(self, left_bytes_max: int) -> None:
        """Wait until at most `left_bytes_max` bytes are in flight, or the connection ends."""
        while self._ended is None and self._unreceived_bytes > left_bytes_max:
            if self._room is None:
                self._room = trio.Event()
            await self._room.wait()

    @property
    def has_room(self) -> bool:
        """Whether the send window has room for another frame."""
        return self._unreceived_bytes < WINDOW_BYTES

    def send_now(self, frame: bytes) -> bool:
        """Send a whole frame if there is room for it; see `Connection.send_now`."""
        fits = self.has_room and len(frame) <= self._frame_bytes_max
        if self._ended is not None or not fits:
            return False
        self._carry(frame)
        return True

    async def flush(self) -> None:
        """Only yield to other tasks, since there are never unsent bytes."""
        await trio.lowlevel.checkpoint()

    def limit_frames(self, bytes_max: int | None) -> None:
        """Set the maximum size of received frames; see `AcceptedConnection.limit_frames`."""
        self._received_bytes_max = bytes_max or self._frame_bytes_max

    async def receive(self) -> bytes:
        """Wait for the next frame; see `Connection.receive`."""
        if self._inbox:
            await trio.lowlevel.checkpoint()  # an empty inbox checkpoints in the wait below
        while True:
            if self._inbox and (processor := self.limited_processor):
                await processor.wait_for_turn()
            if (frame := self.receive_now()) is not None:
                return frame
            self._reader = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(self._abort_wait)

    @property
    def is_half_open(self) -> bool:
        """Whether the other end is closed, and this one has not learned that yet."""
        return self._ended is None and self.peer._ended is not None  # noqa: SLF001 - same class

    @property
    def is_readable(self) -> bool:
        """Whether a frame has arrived or the connection has ended."""
        return bool(self._inbox) or self._ended is not None

    def receive_now(self) -> bytes | None:
        """Return the next frame, or None if none has arrived. Errors are as in `receive`."""
        if not self._read_frames:
            self.read_ahead()
        frame = self.take_arrived()
        if frame is None and self._ended is not None:
            raise self._lost()
        return frame

    def take_arrived(self) -> bytes | None:
        """Return the next frame if it has arrived; see `Connection.take_arrived`."""
        if self._ignores_inbox or not self._inbox:
            return None
        if processor := self.limited_processor:
            if not self._read_frames:
                return None
            processor.charge(self._costs.receiving_s(self.contents_of(self._inbox[0])))
        self._read_frames = max(self._read_frames - 1, 0)
        frame = self._inbox.popleft()
        self.peer.received(frame)
        return frame

    def read_ahead(self) -> bool:
        """Mark arrived frames as read. Without a CPU limit, all frames already count as read."""
        processor = self.limited_processor
        if processor is None or self._ignores_inbox or self._read_frames == len(self._inbox):
            return False
        processor.charge(READ_S)
        read_bytes = 0
        while self._read_frames < len(self._inbox) and read_bytes < READ_BYTES:
            read_bytes += len(self._inbox[self._read_frames])
            self._read_frames += 1
        return True

    def _abort_wait(self, _: object) -> trio.lowlevel.Abort:
        """Unregister the waiting reader when it is cancelled."""
        self._reader = None
        return trio.lowlevel.Abort.SUCCEEDED

    async def aclose(self, reason: str = "", code: int = CLOSE_NORMAL) -> None:
        """Close the connection; see `Connection.aclose`."""
        self.shut(reason, code)

    def abort(self, reason: str) -> None:
        """Close the connection immediately; see `Connection.abort`."""
        self._ignores_inbox = True
        self._end(reason)

    def watch(self, on_sign: OnSign) -> None:
        """Report signs of life other than frames; see `Connection.watch`."""
        self._on_sign = on_sign

    def ping(self) -> bool:
        """Ask the other end for a pong; see `Connection.ping`."""
        self._carrier.carry_signal(self, partial(self.peer.send_sign, Sign.PONG))
        return True

    def send_receipt(self) -> None:
        """Report progress to the other end; see `Connection.send_receipt`."""
        self.send_sign(Sign.PROGRESS)

    def shut(self, reason: str, code: int) -> None:
        """Close the connection synchronously, since there is nothing to wait for."""
        self._ignores_inbox = True
        if self._ended is None:
            text = f"closed by the other side ({code})" + (f": {reason}" if reason else "")
            self._end(f"closed here: {reason}", text)

    # ----------------------------------------------------------------------- for the network

    def send_sign(self, sign: Sign) -> None:
        """Send a pong or a receipt to the other end."""
        if self._ended is None:
            self._carrier.carry_signal(self, partial(self.peer.deliver_sign, sign))

    def deliver_sign(self, sign: Sign) -> None:
        """Handle a sign of life from the other end."""
        if self._ended is None:
            self._receipts += sign is Sign.PROGRESS
            self._on_sign(sign)

    def progressed(self) -> None:
        """Notify both ends that another part of a large frame from this end has arrived."""
        self.peer.deliver_sign(Sign.PROGRESS)
        self.peer.send_receipt()

    def booked(self, frame: bytes) -> None:
        """Count a frame against the send window."""
        self._unreceived_bytes += len(frame) + _FRAME_COST_BYTES

    def received(self, frame: bytes) -> None:
        """Free the send window space of a frame that was received or lost."""
        self._unreceived_bytes -= len(frame) + _FRAME_COST_BYTES
        if self._room is not None and self._unreceived_bytes < WINDOW_BYTES:
            self._room.set()
            self._room = None

    def deliver(self, frame: bytes) -> None:
        """Handle a frame that has arrived from the other end."""
        if self._ended is not None:
            self._carrier.carry_end(self, "reset: the other side had closed")
        elif len(frame) > self._received_bytes_max:
            text = f"message too big ({CLOSE_TOO_BIG}): at most {self._received_bytes_max} bytes"
            self._end(text, text)
        else:
            self._inbox.append(frame)
            self._wake()

    def end_from_afar(self, reason: str) -> None:
        """Handle the other end's close. Frames that arrived earlier can still be received."""
        if self._ended is None:
            self._ended = reason
            self._carrier.forget(self)
            self._wake()

    def fence(self) -> None:
        """Close without sending anything or waking any task, because the host was killed."""
        self._ended = "the host was killed"
        self._ignores_inbox = True
        self._reader = self._room = self.on_readable = None

    def _end(self, reason: str, reason_there: str = "dropped by the other side") -> None:
        if self._ended is None:
            self._ended = reason
            self._carrier.carry_end(self, reason_there)
            self._carrier.forget(self)
            self._wake()

    def _wake(self) -> None:
        if self.on_readable is not None:
            self.on_readable()
        if self._reader is not None:
            trio.lowlevel.reschedule(self._reader)
            self._reader = None
        if self._room is not None and self._ended is not None:
            self._room.set()
            self._room = None

    def _lost(self) -> ConnectionLost:
        return ConnectionLost(f"connection to {self.remote} ended: {self._ended}")
