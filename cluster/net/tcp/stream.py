"""A TCP stream that calls the kernel first, and trio's scheduler only if it has to wait.

`trio.SocketStream` passes through the scheduler on every call, even if the kernel answers at once.
It also asks for more data right after each piece, only to learn that there is none. For each frame
of a request that wastes two turns of the event loop and one system call: about a third of the cost
of a frame. Here a call that need not wait returns without a checkpoint. After a read that did not
fill its buffer, the next read waits for data before it calls the kernel.

A task that calls this in a loop has to reach a checkpoint elsewhere, as trio-websocket does with
every message and an actor with every batch. One task may send and one may receive at a time.
"""

import contextlib
import os
import socket
import sys
from collections.abc import Awaitable
from typing import Final

import trio

from cluster.core.progress import STALL_S
from cluster.net.addresses import format_address
from cluster.net.forking import FORKED, notify_after_fork
from cluster.net.interface import SEND_TIMEOUT_S
from cluster.net.tcp.counters import TcpCounters, read_counters
from cluster.net.tcp.keep_alive import keep_alive

RECEIVE_BYTES_DEFAULT: Final = 64 * 1024

LINGER_BYTES: Final = 64 * 1024


class UntakenError(trio.BrokenResourceError):
    """Raised if the other side accepts no bytes for too long. It may still be sending."""


class TcpStream:
    """One TCP connection; see the module. Made by `take_over`.

    Args:
        sock: the connected socket.
        untaken_s: the connection ends if the other side accepts no bytes for this long; None stands
            for `SEND_TIMEOUT_S`.
        remote: the other end, if the socket only leads to a relay.
    """

    def __init__(
        self, sock: socket.socket, untaken_s: float | None = None, remote: str = ""
    ) -> None:
        sock.setblocking(False)
        keep_alive(sock)
        self._socket: Final = sock
        self._untaken_s: Final = untaken_s
        self._drained = True
        """Whether the last read has emptied the kernel's buffer, so that the next waits first."""
        self._put_back = b""
        self._sending = False
        self._rest: memoryview | None = None
        self._closed = False
        self.remote: Final = remote or _remote_of(sock)
        """The other end as `host:port`; `unknown:0` if it had closed already."""
        self.certificate_names: Final[tuple[str, ...]] = ()
        """Empty: without TLS there is no certificate."""
        self.trouble = ""
        """Why the relay behind the socket has ended the connection; empty if none has."""

    @property
    def has_unsent(self) -> bool:
        """Whether the kernel has not yet accepted all bytes that `send_now` accepted."""
        return self._rest is not None

    @property
    def is_sending(self) -> bool:
        """Whether a task is in `send_all`."""
        return self._sending

    @property
    def is_free(self) -> bool:
        """Whether data can be sent now without overtaking earlier data."""
        return not (self._sending or self._rest is not None or self._closed)

    @property
    def is_closed(self) -> bool:
        """Whether this side has closed it."""
        return self._closed

    def take(self, data: bytes) -> None:
        """Sends data without waiting; call it only if `is_free`. Some may stay (`has_unsent`)."""
        sent = self._send(data)
        if sent < len(data):
            self._rest = memoryview(data)[sent:]

    def send_now(self, data: bytes | bytearray | memoryview) -> bool:
        """Accepts all data if the kernel accepts some of it at once.

        The next `send_all`, even of no data, first sends the bytes that the kernel did not accept;
        see `has_unsent`. Raises as `send_all`.

        Returns:
            Whether the data was accepted. If not, nothing was sent.
        """
        if self._sending or self._rest is not None:
            return False
        sent = self._send(data)
        if 0 < sent < len(data):
            self._rest = memoryview(data)[sent:]
        return sent > 0

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Sends everything; a checkpoint only if the kernel's buffer is full.

        Raises:
            trio.BrokenResourceError: the connection broke.
            trio.BusyResourceError: another task is sending.
            trio.ClosedResourceError: this stream was closed.
        """
        if self._sending:
            raise trio.BusyResourceError("another task is sending")
        self._sending = True
        try:
            await self._send_rest()
            sent = self._send(data)
            if sent < len(data):
                self._rest = memoryview(data)[sent:]
                await self._send_rest()
        finally:
            self._sending = False

    async def _send_rest(self) -> None:
        """Send the bytes that the kernel has not accepted yet.

        Each part is dropped as soon as it is sent, so a cancelled call sends nothing twice.
        """
        while self._rest is not None:
            if self._closed:
                raise trio.ClosedResourceError("the stream was closed")
            await self._wait_room()
            self._rest = self._rest[self._send(self._rest) :] or None

    async def _wait_room(self) -> None:
        """Wait until the kernel accepts more.

        It does so once a third of its buffer, perhaps 1 MB, is acknowledged. A slow reader may need
        minutes for that, so the timeout starts again if any byte was acknowledged.
        """
        limit_s = SEND_TIMEOUT_S if self._untaken_s is None else self._untaken_s
        untaken = _untaken_bytes(self._socket)
        give_up_at = trio.current_time() + limit_s
        while True:
            with trio.move_on_at(min(give_up_at, trio.current_time() + STALL_S)):
                await trio.lowlevel.wait_writable(self._socket)
                return
            before, untaken = untaken, _untaken_bytes(self._socket)
            if untaken < before:
                give_up_at = trio.current_time() + limit_s
            elif trio.current_time() >= give_up_at:
                raise UntakenError(f"the other side accepted no bytes for {limit_s:g} s")

    def _send(self, data: bytes | bytearray | memoryview) -> int:
        if self._closed:
            raise trio.ClosedResourceError("the stream was closed")
        try:
            return self._socket.send(data)
        except BlockingIOError:
            return 0
        except OSError as error:
            raise trio.BrokenResourceError(f"the connection broke: {error}") from error

    async def send_eof(self) -> None:
        """Tells the other side that no more data follows. Raises as `send_all`."""
        await trio.lowlevel.checkpoint()
        if self._closed:
            raise trio.ClosedResourceError("the stream was closed")
        try:
            self._socket.shutdown(socket.SHUT_WR)
        except OSError as error:
            raise trio.BrokenResourceError(f"the connection broke: {error}") from error

    @property
    def has_unread(self) -> bool:
        """Whether received data is still unread. Closing now would reset the connection."""
        if self._put_back or self._closed:
            return bool(self._put_back)
        try:
            return bool(self._socket.recv(1, socket.MSG_PEEK))
        except OSError:  # nothing is unread, or the connection broke
            return False

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Reads the available data, up to `max_bytes`; empty at the end of the stream.

        Raises:
            trio.BrokenResourceError: the other side broke the connection.
            trio.BusyResourceError: another task is receiving.
            trio.ClosedResourceError: this stream was closed.
        """
        limit = max_bytes or RECEIVE_BYTES_DEFAULT
        while True:
            if self._drained and not (self._put_back or self._closed):
                await trio.lowlevel.wait_readable(self._socket)
            if (data := self.receive_now(limit)) is not None:
                return data

    def receive_now(self, max_bytes: int) -> bytes | None:
        """Reads as `receive_some` does, but returns None instead of waiting."""
        if self._put_back:
            data, self._put_back = self._put_back[:max_bytes], self._put_back[max_bytes:]
            return data
        if self._closed:
            raise trio.ClosedResourceError("the stream was closed")
        try:
            data = self._socket.recv(max_bytes)
        except BlockingIOError:
            self._drained = True
            return None
        except OSError as error:
            raise trio.BrokenResourceError(f"the connection broke: {error}") from error
        self._drained = 0 < len(data) < max_bytes
        return data

    @property
    def has_buffered(self) -> bool:
        """Whether there is something to receive that the socket does not report."""
        return bool(self._put_back)

    def fileno(self) -> int:
        """The descriptor of the socket, to wait for several of them at once."""
        return self._socket.fileno()

    def tcp_counters(self) -> TcpCounters:
        """Return the kernel's counters for this connection."""
        return read_counters(self._socket)

    def wake_receiver(self) -> None:
        """Interrupt the task that receives, with `ClosedResourceError`; the stream stays open.

        No other task may be sending.
        """
        trio.lowlevel.notify_closing(self._socket)

    async def linger(self) -> None:
        """Closes the sending side, and discards all further data of the other side.

        A close with unread data would reset the connection, and the last sent data would be lost.
        Raises as `send_all` and `receive_some`.
        """
        await self.send_eof()
        while await self.receive_some(LINGER_BYTES):
            await trio.lowlevel.checkpoint()

    def put_back(self, data: bytes) -> None:
        """Returns data to the stream, to be received before everything else."""
        self._put_back = data + self._put_back

    def close(self) -> None:
        """Closes at once; tasks that wait in other calls get `ClosedResourceError`."""
        if not self._closed:
            self._closed = True
            if self._rest is not None:  # freed now, since a cycle may keep this stream alive
                self._rest = memoryview(b"")
            with contextlib.suppress(RuntimeError):  # outside of trio no task waits
                trio.lowlevel.notify_closing(self._socket)
            self._socket.close()

    def forked(self, in_trio: bool) -> None:
        """Closes the socket in a forked process without telling the other side; see `forking`."""
        if in_trio:
            self.close()
        else:
            self._closed = True
            self._socket.close()

    async def aclose(self) -> None:
        """Closes at once; a checkpoint."""
        self.close()
        await trio.lowlevel.checkpoint()


async def take_over(
    opening: Awaitable[trio.SocketStream], untaken_s: float | None = None
) -> TcpStream:
    """Waits for a trio stream to open and makes a `TcpStream` of its socket.

    Raises:
        trio.ClosedResourceError: this process was forked meanwhile; its parent has the stream.
    """
    process = os.getpid()
    plain = (await opening).socket
    family, kind, protocol = plain.family, plain.type, plain.proto
    sock = socket.socket(family, kind, protocol, fileno=plain.detach())
    if os.getpid() != process:
        sock.close()
        raise trio.ClosedResourceError(FORKED)
    taken = TcpStream(sock, untaken_s)
    notify_after_fork(taken)
    return taken


def _untaken_bytes(sock: socket.socket) -> int:
    """Sent bytes that the other side has not acknowledged; 0 on systems that do not tell."""
    if sys.platform != "linux":
        return 0
    import fcntl  # noqa: PLC0415 - few connections are ever so slow, and other systems have none
    import termios  # noqa: PLC0415

    answer = fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4))
    return int.from_bytes(answer, sys.byteorder)


def _remote_of(sock: socket.socket) -> str:
    try:
        host, port, *_ = sock.getpeername()
    except OSError:
        return "unknown:0"
    return format_address(host.removeprefix("::ffff:"), port)  # IPv4 at an IPv6 port
