"""A TCP stream that tries the system call first, and yields to trio only if it has to wait.

`trio.SocketStream` yields to the scheduler on every call, even if the socket is ready. It also
tries to read again right after each chunk, only to find no data. That wastes two event loop
iterations and one system call per frame, about a third of the frame's cost. Here a call that need
not wait returns without a checkpoint, and after a short read, the next read waits for the socket to
become readable first.

A task that uses the stream in a loop must reach a checkpoint elsewhere, as trio-websocket does for
every message and an actor for every batch. One task may send and one may receive at a time.
"""

import contextlib
import os
import socket
import sys
from collections.abc import Awaitable
from math import inf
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
    """One TCP connection, usually created by `take_over`.

    Args:
        sock: the connected socket.
        untaken_s: sending fails if the other side accepts no bytes for this long. Defaults to
            `SEND_TIMEOUT_S`.
        remote: the real remote address, if the socket is connected to a relay.
    """

    def __init__(
        self, sock: socket.socket, untaken_s: float | None = None, remote: str = ""
    ) -> None:
        sock.setblocking(False)
        keep_alive(sock)
        self._socket: Final = sock
        self._untaken_s: Final = untaken_s
        self._drained = True
        """Whether the last read emptied the kernel's buffer, so the next one should wait first."""
        self._put_back = b""
        self._sending = False
        self._rest: memoryview | None = None
        self._unblocked_at = -inf
        self._closed = False
        self.remote: Final = remote or _remote_of(sock)
        """The other end as `host:port`; `unknown:0` if it had closed already."""
        self.certificate_names: Final[tuple[str, ...]] = ()
        """Empty: without TLS there is no certificate."""
        self.trouble = ""
        """Why the relay ended the connection; empty if there is no relay or it has not."""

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
        """Whether the stream was closed locally."""
        return self._closed

    def take(self, data: bytes) -> None:
        """Send without waiting. Requires `is_free`. Some data may stay buffered (`has_unsent`)."""
        sent = self._send(data)
        if sent < len(data):
            self._rest = memoryview(data)[sent:]

    def send_now(self, data: bytes | bytearray | memoryview) -> bool:
        """Send without waiting. If the kernel accepts only part of the data, buffer the rest.

        The next `send_all`, even with no data, flushes that buffer first; see `has_unsent`. Raises
        the same errors as `send_all`.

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
        """Send all data. This is a checkpoint only if it has to wait for the kernel's buffer.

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
            self._unblocked_at = trio.current_time()
            self._rest = self._rest[self._send(self._rest) :] or None

    async def _wait_room(self) -> None:
        """Wait until the socket is writable.

        That requires a third of the send buffer, perhaps 1 MB, to be acknowledged. A slow reader
        may need minutes for that, so any acknowledged byte restarts the timeout.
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
        """Shut down the sending side. Raises like `send_all` if the stream is broken or closed."""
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
        """Read the available data, up to `max_bytes`. Return b"" at the end of the stream.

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
        """Like `receive_some`, but return None instead of waiting."""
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
        """Whether `put_back` data is waiting, which polling the socket would not reveal."""
        return bool(self._put_back)

    def fileno(self) -> int:
        """Return the socket's file descriptor, for polling."""
        return self._socket.fileno()

    def tcp_counters(self) -> TcpCounters:
        """Return the kernel's counters for this connection."""
        return read_counters(self._socket)._replace(unblocked_at=self._unblocked_at)

    def wake_receiver(self) -> None:
        """Interrupt the receiving task with `ClosedResourceError`, but leave the stream open.

        No other task may be sending.
        """
        trio.lowlevel.notify_closing(self._socket)

    async def linger(self) -> None:
        """Shut down the sending side, and discard incoming data until the other side closes.

        Closing with unread data would reset the connection and lose the last data sent. Raises the
        same errors as `send_all` and `receive_some`.
        """
        await self.send_eof()
        while await self.receive_some(LINGER_BYTES):
            await trio.lowlevel.checkpoint()

    def put_back(self, data: bytes) -> None:
        """Push data back, so that the next read returns it first."""
        self._put_back = data + self._put_back

    def close(self) -> None:
        """Close immediately. Tasks waiting on the stream get `ClosedResourceError`."""
        if not self._closed:
            self._closed = True
            if self._rest is not None:  # freed now, since a cycle may keep this stream alive
                self._rest = memoryview(b"")
            with contextlib.suppress(RuntimeError):  # outside of trio no task waits
                trio.lowlevel.notify_closing(self._socket)
            self._socket.close()

    def forked(self, in_trio: bool) -> None:
        """Close the socket in a forked child without ending the connection; see `forking`."""
        if in_trio:
            self.close()
        else:
            self._closed = True
            self._socket.close()

    async def aclose(self) -> None:
        """Close immediately, then run a checkpoint."""
        self.close()
        await trio.lowlevel.checkpoint()


async def take_over(
    opening: Awaitable[trio.SocketStream], untaken_s: float | None = None
) -> TcpStream:
    """Wait for a trio stream to open, and move its socket into a `TcpStream`.

    Raises:
        trio.ClosedResourceError: the process forked meanwhile, and the parent owns the stream.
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
    """Return the number of unacknowledged bytes in the send queue. Always 0 except on Linux."""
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
    return format_address(host.removeprefix("::ffff:"), port)  # unwrap IPv4-mapped addresses
