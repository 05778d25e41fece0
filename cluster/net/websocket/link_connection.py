"""The dialling end of a link between nodes, built on trio-websocket.

The library opens the connection, sends, receives, answers pings and closes. It cannot send without
yielding to the event loop, so `send_now` writes its frame directly to the stream, between the
library's writes. No extension is negotiated, so frames share no state. Unlike in the library:

* a reader task that fails ends its connection, but not the task that uses the connection;
* a send that was cancelled or failed drops the connection, as half a frame may be on the wire.
"""

import contextlib
import random
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, cast

import trio
import trio_websocket

from cluster.errors import ConnectionLost
from cluster.net.close_codes import CLOSE_NORMAL, CLOSE_TOO_BIG, CLOSE_UNSUPPORTED
from cluster.net.dial_causes import NoRoom
from cluster.net.forking import FORKED, notify_after_fork
from cluster.net.interface import CLOSE_TIMEOUT_S
from cluster.net.signs import OnSign, Sign, ignore_sign
from cluster.net.tcp.counters import TcpCounters
from cluster.net.websocket.connection import STREAM_ERRORS
from cluster.net.websocket.frames import (
    PING,
    PONG,
    RECEIPT,
    RECEIPT_PAYLOAD,
    dialled_frame,
    frame_of,
)
from cluster.net.websocket.protocol import REASON_BYTES_MAX

if TYPE_CHECKING:
    from cluster.net.tls.stream import ByteStream

MESSAGE_QUEUE_FRAMES: Final = 16
"""The number of frames queued for `receive` before TCP applies backpressure."""

RECEIVE_BUFFER_BYTES: Final = 64 * 1024

REASON_SHOWN_BYTES: Final = 200
RESOURCE: Final = "/"

_ABNORMAL: Final = 1006
_REFUSED: Final = 503
_MASKS: Final = random.Random()  # noqa: S311 - no secret, but what proxies must not take for HTTP


class _Authority(str):
    """The value of the `Host` header.

    wsproto treats the port as part of the host name, which can make it too long for IDNA encoding.
    """

    __slots__ = ()

    def encode(self, encoding: str = "ascii", errors: str = "strict") -> bytes:
        """Encode the address as ASCII, whichever encoding is requested."""
        del encoding
        return super().encode("ascii", errors)


class _Reader:
    """Runs trio-websocket's reader task, recording its failure instead of raising it.

    The task is shielded from cancellation, because a connection cannot be closed cleanly without
    it. The connection's owner ends it with `stop`. `opening` is cancelled when the task ends, since
    trio-websocket would otherwise wait forever for the upgrade response.
    """

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._scope = trio.CancelScope(shield=True)
        self.opening: Final = trio.CancelScope()
        self.failure: Exception | None = None

    def as_nursery(self) -> trio.Nursery:
        """Return this object as a nursery for trio-websocket, which only uses `start_soon`."""
        return cast("trio.Nursery", self)

    def start_soon(self, read: Callable[[], Awaitable[Any]]) -> None:
        """Start the reader task."""
        self._nursery.start_soon(self._run, read)

    def stop(self) -> None:
        """Cancel the task."""
        self._scope.cancel()

    @trio.lowlevel.enable_ki_protection  # deliver Ctrl-C to the main task, not this one
    async def _run(self, read: Callable[[], Awaitable[Any]]) -> None:
        try:
            with self._scope:
                await read()
        except Exception as error:  # noqa: BLE001 - whatever it is, it ends this connection only
            self.failure = error
        finally:
            self.opening.cancel()


class _SharedStream(trio.abc.Stream):
    """The stream given to trio-websocket. It writes after any bytes that `send_now` left unsent."""

    def __init__(self, stream: "ByteStream") -> None:
        self._stream: Final = stream
        self._sending: Final = trio.Lock()
        self.on_sign: OnSign = ignore_sign
        self.failure = ""
        """The reason for the first failed write, if any. trio-websocket does not report it."""

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send all data, after any frame that is currently being sent."""
        try:
            self._sending.acquire_nowait()  # the library's lock was already a checkpoint
        except trio.WouldBlock:
            await self._sending.acquire()
        try:
            await self._stream.send_all(data)
        except STREAM_ERRORS as error:
            self.failure = self.failure or self._stream.trouble or str(error)
            raise
        finally:
            self._sending.release()

    async def wait_send_all_might_not_block(self) -> None:
        """Only yield to other tasks. trio-websocket never calls this."""
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Wait for some bytes and return them. Return empty bytes at the end of the stream."""
        data = await self._stream.receive_some(max_bytes)
        if data:  # The library hides pongs, but a link receives nothing else after its handshake.
            self.on_sign(Sign.PROGRESS if RECEIPT in data else Sign.PONG)
        return data

    async def aclose(self) -> None:
        """Close the underlying stream."""
        await self._stream.aclose()


async def open_link(
    nursery: trio.Nursery, stream: "ByteStream", address: str, frame_bytes_max: int
) -> "LinkConnection":
    """Upgrade a stream to a websocket connection with the node at its other end.

    Raises:
        ConnectionLost: the node refuses, or the connection failed; the message says why.
    """
    reader, shared = _Reader(nursery), _SharedStream(stream)
    try:
        with reader.opening:
            websocket = await trio_websocket.wrap_client_stream(
                reader.as_nursery(),
                cast("trio.SocketStream", shared),
                _Authority(address),
                RESOURCE,
                message_queue_size=MESSAGE_QUEUE_FRAMES,
                max_message_size=frame_bytes_max,
                receive_buffer_size=RECEIVE_BUFFER_BYTES,
            )
            return LinkConnection(stream, shared, websocket, reader, address, frame_bytes_max)
    except BaseException:
        reader.stop()
        raise
    kind = NoRoom if _is_full(reader.failure) else ConnectionLost
    raise kind(stream.trouble or _why_not_open(reader.failure))


class LinkConnection:
    """A `Connection` over trio-websocket. Create it with `open_link`."""

    def __init__(
        self,
        stream: "ByteStream",
        shared: _SharedStream,
        websocket: trio_websocket.WebSocketConnection,
        reader: _Reader,
        remote: str,
        frame_bytes_max: int,
    ) -> None:
        self._stream: Final = stream
        self._shared: Final = shared
        self._is_sending = False
        """Whether the library is sending a frame, which `send_now` must not overtake."""
        self._websocket: Final = websocket
        self._reader: Final = reader
        self.remote: Final = remote
        """The other end, as `host:port`."""
        self.certificate_names: Final = stream.certificate_names
        """The names in the other side's verified certificate, or () if it presented none."""
        self._frame_bytes_max: Final = frame_bytes_max
        self._ended = ""
        """Why the connection has ended on this side, or "" if it has not."""
        notify_after_fork(self)

    def tcp_counters(self) -> TcpCounters:
        """Return the kernel's counters for this connection."""
        return self._stream.tcp_counters()

    async def send(self, frame: bytes) -> None:
        """Send a whole frame through trio-websocket; see `Connection.send`."""
        if len(frame) > self._frame_bytes_max:
            raise ValueError(f"a frame of {len(frame)} bytes, at most {self._frame_bytes_max}")
        await self._send_by(self._websocket.send_message, frame)

    def send_now(self, frame: bytes) -> bool:
        """Send a whole frame if that is possible without waiting; see `Connection.send_now`."""
        is_ended = self._ended or self._websocket.closed
        if is_ended or self._is_sending or len(frame) > self._frame_bytes_max:
            return False
        try:
            return self._stream.send_now(dialled_frame(frame, _MASKS))
        except STREAM_ERRORS:
            return False

    def watch(self, on_sign: OnSign) -> None:
        """Report signs of life other than frames; see `Connection.watch`."""
        self._shared.on_sign = on_sign

    def ping(self) -> bool:
        """Ask the other end for a pong; see `Connection.ping`."""
        return self._send_control_now(PING, b"")

    def send_receipt(self) -> None:
        """Report progress to the other end; see `Connection.send_receipt`."""
        self._send_control_now(PONG, RECEIPT_PAYLOAD)

    def _send_control_now(self, opcode: int, payload: bytes) -> bool:
        try:
            return not self._ended and self._stream.send_now(frame_of(opcode, payload, mask=0))
        except STREAM_ERRORS:  # the reader reports the failure
            return False

    @property
    def has_unsent(self) -> bool:
        """Whether any bytes accepted by `send_now` are still unsent."""
        return not self._ended and self._stream.has_unsent

    async def flush(self) -> None:
        """Wait until all accepted bytes are sent; see `Connection.flush`."""
        await self._send_by(self._shared.send_all, b"")

    async def _send_by(self, send: Callable[[bytes], Awaitable[None]], data: bytes) -> None:
        if self._ended or self._websocket.closed:
            await trio.lowlevel.checkpoint()
            raise self._lost()
        self._is_sending = True
        try:
            await send(data)
        except (trio_websocket.ConnectionClosed, *STREAM_ERRORS):
            self.abort(self._why_closed())
            raise self._lost() from None
        except BaseException:
            self.abort("a send was interrupted")
            raise
        finally:
            self._is_sending = False

    async def receive(self) -> bytes:
        """Wait for the next frame; see `Connection.receive`."""
        if self._ended:
            raise self._lost()
        try:
            frame = await self._websocket.get_message()
        except trio_websocket.ConnectionClosed:
            raise self._lost() from None
        if not isinstance(frame, bytes):
            await self.aclose("frames are binary messages", CLOSE_UNSUPPORTED)
            raise self._lost()
        return frame

    def take_arrived(self) -> bytes | None:
        """Return None: the library cannot poll, and a link receives only handshake frames."""
        return None

    async def aclose(self, reason: str = "", code: int = CLOSE_NORMAL) -> None:
        """Close the connection; see `Connection.aclose`."""
        if self._ended:
            return
        closed = self._websocket.closed
        self._ended = self._why_closed() if closed else f"closed here: {reason}"
        with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
            if closed is not None and closed.code == CLOSE_TOO_BIG:
                with contextlib.suppress(*STREAM_ERRORS):
                    await self._stream.linger()  # let the peer finish sending and read the reason
            else:
                text = reason.encode()[:REASON_BYTES_MAX].decode(errors="ignore")
                await self._websocket.aclose(code, text)
        self._stream.close()
        self._reader.stop()

    def forked(self, in_trio: bool) -> None:
        """Mark the connection closed after a fork. Its stream closes the socket; see `forking`."""
        self._ended = self._ended or FORKED
        if in_trio:
            self._reader.stop()

    def abort(self, reason: str) -> None:
        """Close the connection immediately; see `Connection.abort`."""
        if not self._ended:
            self._ended = reason
            self._stream.close()
            self._reader.stop()

    def _lost(self) -> ConnectionLost:
        return ConnectionLost(
            f"connection to {self.remote} ended: {self._ended or self._why_closed()}"
        )

    def _why_closed(self) -> str:
        closed, failure = self._websocket.closed, self._reader.failure
        if failure is not None:
            return f"it broke the websocket protocol: {failure!r}"
        if closed is None or (closed.code == _ABNORMAL and not closed.reason):
            trouble = self._shared.failure or self._stream.trouble
            return trouble or "dropped by the other side or the network"
        name = closed.name.lower().replace("_", " ")
        return f"{name} ({closed.code})" + (f": {closed.reason}" if closed.reason else "")


def _is_full(failure: Exception | None) -> bool:
    """Return whether a node has no room. Its other refusals have no `Retry-After` header."""
    return (
        isinstance(failure, trio_websocket.ConnectionRejected)
        and failure.status_code == _REFUSED
        and b"retry-after" in dict(failure.headers)
    )


def _why_not_open(failure: Exception | None) -> str:
    """Describe why the websocket handshake failed."""
    if isinstance(failure, trio_websocket.ConnectionRejected):
        reason = (failure.body or b"")[:REASON_SHOWN_BYTES].decode(errors="replace").strip()
        if failure.status_code == _REFUSED and reason:
            return f"refused: {reason.removesuffix('.')}"
        return f"got HTTP status {failure.status_code}; check that this is a node's --bind port"
    if failure is None:
        return "closed by the other side before the websocket handshake was done"
    return f"websocket handshake failed: {failure}"
