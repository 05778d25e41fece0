"""A websocket connection whose socket is read directly by the task that calls `receive`.

There is no reader task, queue or lock: `receive` reads from the kernel, decodes frames, and returns
the first one in the same event loop step. `take_arrived` returns further frames from the same read
immediately, while `receive` returns each after a checkpoint that lets other tasks run.

Two limits protect a node. The other end may send `CONTROL_FRAMES_PER_S` pings and pongs per second
on average, and may not pause for more than `REST_WITHIN_S` in the middle of a message.
"""

import contextlib
from collections import deque
from typing import TYPE_CHECKING, Final

import trio

from cluster.core.progress import PROGRESS_S
from cluster.errors import ConnectionLost
from cluster.net.close_codes import CLOSE_NORMAL
from cluster.net.dial_causes import NoRoom
from cluster.net.forking import FORKED, notify_after_fork
from cluster.net.interface import CLOSE_TIMEOUT_S, BadFrame, Keep
from cluster.net.signs import OnSign, Sign, ignore_sign
from cluster.net.websocket.dialled_opening import ClientWebSocket
from cluster.net.websocket.protocol import ServerWebSocket, WebSocketProtocol

if TYPE_CHECKING:
    from cluster.net.tls.stream import ByteStream

CONTROL_FRAMES_MAX: Final = 1000
CONTROL_FRAMES_PER_S: Final = 100.0
"""The burst size and sustained rate allowed for incoming pings and pongs."""

REST_WITHIN_S: Final = 30.0
"""A connection is closed if the other end pauses for this long in the middle of a message."""

KEPT_BYTES_MIN: Final = 16 * 1024
"""Smaller messages are exempt from the shared memory limit; see `AcceptedConnection.keep`."""

READ_BYTES: Final = 64 * 1024
LARGE_READ_BYTES: Final = 256 * 1024
"""The normal read size, and the size used after a read fills its buffer. Allocating more than 128
KiB costs a system call, but small reads make large frames three times as slow.
"""

_DROPPED: Final = "dropped by the other side or the network"
STREAM_ERRORS: Final = (
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.BusyResourceError,
)


class WebSocketConnection:
    """A `Connection` over a websocket; see the module docstring.

    Args:
        stream: the underlying byte stream.
        websocket: the protocol state. Its opening handshake may still be incomplete.
        remote: the other end, as `host:port`.
        frame_bytes_max: largest frame that may be sent.
    """

    def __init__(
        self, stream: "ByteStream", websocket: WebSocketProtocol, remote: str, frame_bytes_max: int
    ) -> None:
        self._stream: Final = stream
        self._websocket: Final = websocket
        self._frame_bytes_max: Final = frame_bytes_max
        self.remote: Final = remote
        """The other end, as `host:port`."""
        self.certificate_names: Final = stream.certificate_names
        """The names in the other side's verified certificate, or () if it presented none."""
        self.keep: Keep | None = None
        """The shared memory limit for partly received messages, if any."""
        self._frames: Final = deque[bytes]()
        """Frames that have been decoded but not yet returned."""
        self._read_bytes = READ_BYTES
        self._counted_at = trio.current_time()
        """When the allowance for pings and pongs was last refilled."""
        self._ended = ""
        """Why the connection has ended, or "" while it is usable."""
        self._is_closed = False
        self._is_reset = False
        """Whether the other end has stopped accepting data. What it sent can still be received."""
        self._sending: Final = trio.Lock()
        self._receiving = False
        self._received: trio.Event | None = None
        """Created by `aclose` if another task is receiving, and set when that task has stopped."""
        self._on_sign: OnSign = ignore_sign
        self._receipt_at: float | None = None
        """When the next receipt for the incoming message is due, or None before any progress."""
        self._signs: Final = set[Sign]()
        """The signs of life found in the current read."""
        websocket.on_sign = self._signs.add
        notify_after_fork(self)

    async def open(self) -> None:
        """Wait until the other end accepts the connection.

        Raises:
            ConnectionLost: the other end refuses, or the connection broke; the message says why.
        """
        websocket, stream = self._websocket, self._stream
        try:
            while not websocket.is_open and not websocket.ended:
                await self._write_outgoing()
                data = await stream.receive_some(READ_BYTES)
                if not data:
                    raise ConnectionLost(
                        stream.trouble
                        or "closed by the other side before the websocket handshake was done"
                    )
                self._frames.extend(websocket.receive(data))
        except STREAM_ERRORS as error:
            raise ConnectionLost(stream.trouble or str(error)) from None
        if not websocket.is_open:
            is_full = isinstance(websocket, ClientWebSocket) and websocket.lacks_room
            raise (NoRoom if is_full else ConnectionLost)(websocket.ended)

    # ------------------------------------------------------------------ receiving

    def limit_frames(self, bytes_max: int | None) -> None:
        """Set the maximum size of received frames; see `AcceptedConnection.limit_frames`."""
        self._websocket.frame_bytes_max = bytes_max or self._frame_bytes_max

    async def receive(self) -> bytes:
        """Wait for the next frame; see `Connection.receive`."""
        if self._frames or self._websocket.has_more:
            await trio.lowlevel.checkpoint()
            if self._frames:  # another task may have closed it meanwhile
                return self._frames.popleft()
        websocket, stream = self._websocket, self._stream
        self._receiving = True
        try:
            while not (self._ended or websocket.ended):
                if websocket.has_more or websocket.is_in_message:
                    data = b"" if websocket.has_more else await self._receive_rest()
                else:
                    data = await stream.receive_some(self._read_bytes)
                    if (frame := websocket.only_message(data)) and not self._ended:
                        self._read_bytes = READ_BYTES
                        return frame
                if frames := self._frames_in(data) or await self._receive_large():
                    self._frames.extend(frames)
                    return self._frames.popleft()
        except STREAM_ERRORS:
            if not self._ended:  # otherwise another task is closing the connection
                self.abort(stream.trouble or _DROPPED)
        finally:
            self._receiving = False
            if self._received is not None:
                self._received.set()
        raise self._lost()

    def take_arrived(self) -> bytes | None:
        """Return the next frame if it has been read already; see `Connection.take_arrived`."""
        frames = self._frames
        if not frames and self._websocket.has_more and not self._ended:
            frames.extend(self._frames_in(b""))
        return frames.popleft() if frames else None

    def read_ahead(self) -> bool:
        """Read once without waiting; see `AcceptedConnection.read_ahead`."""
        websocket = self._websocket
        if self._ended or websocket.ended or websocket.unfinished_bytes > LARGE_READ_BYTES:
            return False
        try:
            data = self._stream.receive_now(self._read_bytes)
        except STREAM_ERRORS:
            self.abort(self._stream.trouble or _DROPPED)
            return False
        if data:  # leave EOF to `receive`, which sees it again and reports it
            self._frames.extend(self._frames_in(data))
        return bool(data)

    def _frames_in(self, data: bytes) -> list[bytes]:
        """Decode received bytes into frames, and answer pings.

        If `data` is empty, decode buffered frames. If there are none, the stream has ended.
        """
        websocket = self._websocket
        if data:
            self._read_bytes = LARGE_READ_BYTES if len(data) == self._read_bytes else READ_BYTES
        elif not websocket.has_more:
            self._ended = self._ended or self._stream.trouble or _DROPPED
            return []
        if websocket.control_frames_left < CONTROL_FRAMES_MAX:
            self._allow_control_frames()
        frames = websocket.receive(data)
        if websocket.outgoing:
            self._write_outgoing_now()
        if frames:
            self._receipt_at = None
        while self._signs:
            self._pass_on(self._signs.pop())
        return [] if self._ended else frames

    def watch(self, on_sign: OnSign) -> None:
        """Report signs of life other than frames; see `Connection.watch`."""
        self._on_sign = on_sign

    def _pass_on(self, sign: Sign) -> None:
        """Report a sign of life. The accepting end throttles progress, and sends receipts."""
        if sign is Sign.PROGRESS and isinstance(self._websocket, ServerWebSocket):
            now = trio.current_time()
            if self._receipt_at is None:
                self._receipt_at = now + PROGRESS_S
            if now < self._receipt_at:
                return
            self._receipt_at = now + PROGRESS_S
            self.send_receipt()
        self._on_sign(sign)

    async def _receive_large(self) -> list[bytes]:
        """Let other tasks run. If a large message has begun, reserve memory and receive the rest.

        Return the frames that were completed.
        """
        await trio.lowlevel.checkpoint()  # a stream of fragments or pings must not starve others
        websocket, frames = self._websocket, list[bytes]()
        if self.keep is None or websocket.unfinished_bytes < KEPT_BYTES_MIN:
            return frames
        async with self.keep(websocket.unfinished_bytes) as kept:
            while websocket.is_in_message and not (frames or self._ended or websocket.ended):
                await trio.lowlevel.checkpoint()
                frames = self._frames_in(b"" if websocket.has_more else await self._receive_rest())
        if kept.cancelled_caught:
            self._ended = "its large message took too long, and other clients needed the memory"
        return frames

    async def _receive_rest(self) -> bytes:
        """Receive more of a partly received message. Return empty bytes on timeout."""
        with trio.move_on_after(REST_WITHIN_S):
            return await self._stream.receive_some(self._read_bytes)
        self._ended = f"the rest of a message did not come within {REST_WITHIN_S:g} s"
        return b""

    def _allow_control_frames(self) -> None:
        websocket, now = self._websocket, trio.current_time()
        gained = (now - self._counted_at) * CONTROL_FRAMES_PER_S
        self._counted_at = now
        websocket.control_frames_left = min(
            websocket.control_frames_left + gained, CONTROL_FRAMES_MAX
        )

    # ------------------------------------------------------------------ sending

    async def send(self, frame: bytes) -> None:
        """Send a whole frame; see `Connection.send`."""
        if len(frame) > self._frame_bytes_max:
            raise ValueError(f"a frame of {len(frame)} bytes, at most {self._frame_bytes_max}")
        await self._send_all(self._websocket.framed(frame))

    def send_now(self, frame: bytes) -> bool:
        """Send a whole frame if that is possible without waiting; see `Connection.send_now`."""
        websocket = self._websocket
        if self._ended or websocket.ended or websocket.outgoing:
            return False
        if len(frame) > self._frame_bytes_max:
            return False
        try:
            return self._stream.send_now(websocket.framed(frame))
        except STREAM_ERRORS:
            return False

    def ping(self) -> bool:
        """Ask the other end for a pong; see `Connection.ping`."""
        return self._send_control_now(self._websocket.ping_frame())

    def send_receipt(self) -> None:
        """Report progress to the other end; see `Connection.send_receipt`."""
        self._send_control_now(self._websocket.receipt_frame())

    def _send_control_now(self, frame: bytes) -> bool:
        try:
            return not (self._ended or self._websocket.ended) and self._stream.send_now(frame)
        except STREAM_ERRORS:  # the reader reports the failure
            return False

    @property
    def has_unsent(self) -> bool:
        """Whether any bytes accepted by `send_now` are still unsent."""
        return self._stream.has_unsent and not self._ended

    async def flush(self) -> None:
        """Wait until all accepted bytes are sent; see `Connection.flush`."""
        await self._send_all(b"")

    async def _send_all(self, data: bytes) -> None:
        """Send data after any pending bytes. A failure or cancellation ends the connection."""
        try:
            async with self._sending:
                if not (self._ended or self._websocket.ended or self._is_reset):
                    self._websocket.outgoing += data
                    await self._write_outgoing()
                    return
        except STREAM_ERRORS as error:
            self._is_reset = isinstance(error.__cause__, ConnectionError)
            if not self._is_reset:
                self.abort(self._stream.trouble or str(error))
        except BaseException:
            self.abort("a send was interrupted")
            raise
        raise self._lost()

    async def _write_outgoing(self) -> None:
        websocket, stream = self._websocket, self._stream
        while websocket.outgoing or stream.has_unsent:
            data, websocket.outgoing = websocket.outgoing, bytearray()
            await stream.send_all(data)

    def _write_outgoing_now(self) -> None:
        """Send pending control frames now if that would not block, or else with the next frame."""
        websocket = self._websocket
        with contextlib.suppress(*STREAM_ERRORS):
            if self._stream.send_now(websocket.outgoing):
                websocket.outgoing = bytearray()

    # ------------------------------------------------------------------ closing

    async def aclose(self, reason: str = "", code: int = CLOSE_NORMAL) -> None:
        """Close the connection; see `Connection.aclose`."""
        if self._is_closed:
            return
        self._is_closed = True
        self._ended = self._ended or f"closed here: {reason}"
        self._frames.clear()
        with (
            trio.move_on_after(CLOSE_TIMEOUT_S, shield=True),
            contextlib.suppress(*STREAM_ERRORS),
        ):
            async with self._sending:
                self._websocket.close(code, reason)
                await self._write_outgoing()
            if self._receiving:
                self._received = trio.Event()
                self._stream.wake_receiver()
                await self._received.wait()
            await self._receive_close()
        self._stream.close()
        self._websocket.forget()

    async def _receive_close(self) -> None:
        """Keep reading until the other end also closes, so that it can read the close reason."""
        websocket, stream = self._websocket, self._stream
        if websocket.is_broken:
            await stream.linger()
        while not websocket.ended:
            data = b"" if websocket.has_more else await stream.receive_some(LARGE_READ_BYTES)
            if not data and not websocket.has_more:
                return
            websocket.receive(data)
            await trio.lowlevel.checkpoint()

    def forked(self, in_trio: bool) -> None:  # noqa: ARG002 - see `Inherited`
        """Mark the connection closed after a fork. Its stream closes the socket; see `forking`."""
        self._ended = self._ended or FORKED
        self._is_closed = True
        self._frames.clear()  # the parent will process them

    def abort(self, reason: str) -> None:
        """Close the connection without sending a close frame."""
        self._ended = self._ended or reason
        self._is_closed = True
        self._frames.clear()
        self._stream.close()
        self._websocket.forget()

    def _lost(self) -> ConnectionLost:
        kind = BadFrame if self._websocket.is_broken else ConnectionLost
        why = self._ended or self._websocket.ended or _DROPPED
        return kind(f"connection to {self.remote} ended: {why}")
