"""One end of a simulated connection: its inbox, its send window, and the reason of its end.

Whatever comes from the other end comes by a plain call of the clock (`deliver`, `end_from_afar`),
outside of any task. A task that waits is woken.

If the processor of its host has a limit, an end behaves like a socket: frames wait until the reader
gets a turn, which reads those that have arrived by then. The processor is charged for all frames.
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
"""Most bytes of frames that are sent but not received yet; beyond it the sender waits."""
_FRAME_COST_BYTES: Final = 64
READ_BYTES: Final = 64 * 1024
"""A read ends with the frame that reaches this size."""


class Carrier(Protocol):
    """The part of the network that a connection uses."""

    @property
    def faults(self) -> FaultTable:
        """The active faults."""

    def carry_signal(self, end: "MemoryConnection", event: Callable[[], None]) -> None:
        """Runs `event` when a control frame of this end reaches the other one."""

    def carry(self, end: "MemoryConnection", frame: bytes) -> None:
        """Sends a frame to the other end; `booked` and `received` count what is on its way."""

    def carry_end(self, end: "MemoryConnection", reason: str) -> None:
        """Tells the other end, after all frames, that this end is closed."""

    def forget(self, end: "MemoryConnection") -> None:
        """Removes this end, which is closed."""


class MemoryConnection:
    """A `Connection` over the simulated network.

    Attributes:
        number: number of this end in its network; it has no other meaning.
        host: name of the host of this end.
        peer: the other end.
        last_arrival: when the last frame sent so far arrives; later frames do not arrive earlier.
        greeting: the first frame that either end has sent.
        generation: decides which blackholes affect it; see `FaultTable`.
        processor: that of its host; None if the host is real.
        contents_of: counts what a frame carries, for the processor.
    """

    has_unsent: Final = False
    """`send_now` accepts whole frames only, so no part of one is ever left."""

    certificate_names: tuple[str, ...] = ()
    """There are no certificates, as nothing is encrypted here."""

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
        """How many frames of the inbox a limited processor has read already."""
        self._reader: trio.lowlevel.Task | None = None
        """The task that waits for a frame or the end; None if there is none."""
        self.on_readable: Callable[[], object] | None = None
        """Called when a frame or the end has come, for users that wait for several connections."""
        self._room: trio.Event | None = None
        self._unreceived_bytes = 0
        self._ended: str | None = None
        self._ignores_inbox = False

    # ----------------------------------------------------------------------- for its user

    async def send(self, frame: bytes) -> None:
        """Sends a whole frame; see `Connection.send`."""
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
        """The processor of its host, while that has a limit."""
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
        """Waits until no more than this is on its way, or the connection has ended."""
        while self._ended is None and self._unreceived_bytes > left_bytes_max:
            if self._room is None:
                self._room = trio.Event()
            await self._room.wait()

    @property
    def has_room(self) -> bool:
        """Whether the window takes another frame."""
        return self._unreceived_bytes < WINDOW_BYTES

    def send_now(self, frame: bytes) -> bool:
        """Sends a whole frame if there is room for it; see `Connection.send_now`."""
        fits = self.has_room and len(frame) <= self._frame_bytes_max
        if self._ended is not None or not fits:
            return False
        self._carry(frame)
        return True

    async def flush(self) -> None:
        """Returns at once: there are never unsent bytes."""
        await trio.lowlevel.checkpoint()

    def limit_frames(self, bytes_max: int | None) -> None:
        """Accepts no larger frames from now on; see `AcceptedConnection.limit_frames`."""
        self._received_bytes_max = bytes_max or self._frame_bytes_max

    async def receive(self) -> bytes:
        """Waits for the next frame; see `Connection.receive`."""
        if self._inbox:
            await trio.lowlevel.checkpoint()  # waiting for the event below is a checkpoint, too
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
        """Whether a frame or the end has come."""
        return bool(self._inbox) or self._ended is not None

    def receive_now(self) -> bytes | None:
        """Returns the next frame, or None if none has come; raises as `receive`."""
        if not self._read_frames:
            self.read_ahead()
        frame = self.take_arrived()
        if frame is None and self._ended is not None:
            raise self._lost()
        return frame

    def take_arrived(self) -> bytes | None:
        """Returns the next frame if it has come; see `Connection.take_arrived`."""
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
        """Reads the frames that have come; only a limited processor leaves any unread."""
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
        """Forget the waiting reader, which is cancelled."""
        self._reader = None
        return trio.lowlevel.Abort.SUCCEEDED

    async def aclose(self, reason: str = "", code: int = CLOSE_NORMAL) -> None:
        """Ends the connection; see `Connection.aclose`."""
        self.shut(reason, code)

    def abort(self, reason: str) -> None:
        """Ends the connection at once; see `Connection.abort`."""
        self._ignores_inbox = True
        self._end(reason)

    def watch(self, on_sign: OnSign) -> None:
        """Reports signs of life other than frames; see `Connection.watch`."""
        self._on_sign = on_sign

    def ping(self) -> bool:
        """Asks the other end for a pong; see `Connection.ping`."""
        self._carrier.carry_signal(self, partial(self.peer.send_sign, Sign.PONG))
        return True

    def send_receipt(self) -> None:
        """Reports progress to the other end; see `Connection.send_receipt`."""
        self.send_sign(Sign.PROGRESS)

    def shut(self, reason: str, code: int) -> None:
        """Ends the connection by a plain call, as there is nothing to wait for."""
        self._ignores_inbox = True
        if self._ended is None:
            text = f"closed by the other side ({code})" + (f": {reason}" if reason else "")
            self._end(f"closed here: {reason}", text)

    # ----------------------------------------------------------------------- for the network

    def send_sign(self, sign: Sign) -> None:
        """Sends a pong or a receipt to the other end."""
        if self._ended is None:
            self._carrier.carry_signal(self, partial(self.peer.deliver_sign, sign))

    def deliver_sign(self, sign: Sign) -> None:
        """Accepts a sign of life of the other end."""
        if self._ended is None:
            self._receipts += sign is Sign.PROGRESS
            self._on_sign(sign)

    def progressed(self) -> None:
        """Tells both ends that another part of a large frame of this end has arrived."""
        self.peer.deliver_sign(Sign.PROGRESS)
        self.peer.send_receipt()

    def booked(self, frame: bytes) -> None:
        """Counts a frame that is on its way to the other end."""
        self._unreceived_bytes += len(frame) + _FRAME_COST_BYTES

    def received(self, frame: bytes) -> None:
        """Stops counting a frame that the other end has received, or that was lost."""
        self._unreceived_bytes -= len(frame) + _FRAME_COST_BYTES
        if self._room is not None and self._unreceived_bytes < WINDOW_BYTES:
            self._room.set()
            self._room = None

    def deliver(self, frame: bytes) -> None:
        """Accepts a frame that has arrived from the other end."""
        if self._ended is not None:
            self._carrier.carry_end(self, "reset: the other side had closed")
        elif len(frame) > self._received_bytes_max:
            text = f"message too big ({CLOSE_TOO_BIG}): at most {self._received_bytes_max} bytes"
            self._end(text, text)
        else:
            self._inbox.append(frame)
            self._wake()

    def end_from_afar(self, reason: str) -> None:
        """Ends this end after the other one has closed. Earlier frames can still be received."""
        if self._ended is None:
            self._ended = reason
            self._carrier.forget(self)
            self._wake()

    def fence(self) -> None:
        """Ends without sending anything or waking any task, as the host was killed."""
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
