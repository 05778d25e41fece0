"""TLS over a `TcpStream`, with the same methods and no additional scheduling overhead.

`trio.SSLStream` takes two locks and several event loop iterations per call. Here TLS is a pure
transformation between the caller and the TCP stream, and adds no waiting of its own.
"""

import contextlib
import ssl
from typing import Final, TypeAlias

import trio

from cluster.net.interface import CLOSE_TIMEOUT_S
from cluster.net.tcp.counters import TcpCounters
from cluster.net.tcp.stream import RECEIVE_BYTES_DEFAULT, TcpStream
from cluster.net.tls.session import TlsFailed, TlsSession, names_in

RECORD_BYTES: Final = 17 * 1024
"""The size of a full TLS record including overhead. A smaller read is not worth a system call."""


class TlsStream:
    """One TLS connection. Create it with `encrypted`."""

    def __init__(self, tcp: TcpStream, session: TlsSession, plain: bytes) -> None:
        self._tcp: Final = tcp
        self._session: Final = session
        self._plain = plain
        """Decrypted data that the caller has not read yet."""
        self.remote: Final = tcp.remote
        """The other end as `host:port`, or `unknown:0` if it had already closed."""
        self.certificate_names: Final = names_in(session.certificate)
        """The names in the other side's verified certificate, or () if it presented none."""
        self._trouble = ""

    @property
    def trouble(self) -> str:
        """Why TLS or a transport plug-in has ended the connection; empty if neither has."""
        return self._trouble or self._tcp.trouble

    @property
    def has_unsent(self) -> bool:
        """Whether the kernel has not yet accepted all bytes that `send_now` accepted."""
        return self._tcp.has_unsent

    def send_now(self, data: bytes | bytearray | memoryview) -> bool:
        """Accept all of `data` unless earlier data is still unsent; see `TcpStream.send_now`."""
        if not self._tcp.is_free:
            return False
        self._tcp.take(self._encrypt(data))
        return True

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send everything; see `TcpStream.send_all`."""
        if self._tcp.is_sending:
            raise trio.BusyResourceError("another task is sending")
        await self._tcp.send_all(self._encrypt(data))

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Read the available data; see `TcpStream.receive_some`."""
        limit = max_bytes or RECEIVE_BYTES_DEFAULT
        while not (self._plain or self._session.has_ended):
            self._decrypt(await self._tcp.receive_some(max(limit, RECORD_BYTES)))
            if not self._plain:
                await trio.lowlevel.checkpoint()  # let other tasks run between TLS messages
        return self._take(limit)

    def receive_now(self, max_bytes: int) -> bytes | None:
        """Read like `receive_some`, but return None instead of blocking."""
        if not (self._plain or self._session.has_ended):
            sealed = self._tcp.receive_now(max(max_bytes, RECORD_BYTES))
            if sealed is not None:
                self._decrypt(sealed)
        return self._take(max_bytes) if self._plain or self._session.has_ended else None

    @property
    def has_buffered(self) -> bool:
        """Whether buffered data or an EOF is available that polling the socket would not report."""
        return bool(self._plain) or self._session.has_ended or self._tcp.has_buffered

    def fileno(self) -> int:
        """Return the socket's descriptor; see `TcpStream.fileno`."""
        return self._tcp.fileno()

    def tcp_counters(self) -> TcpCounters:
        """Return the kernel's counters for this connection."""
        return self._tcp.tcp_counters()

    def wake_receiver(self) -> None:
        """Interrupt the receiving task; see `TcpStream.wake_receiver`."""
        self._tcp.wake_receiver()

    async def linger(self) -> None:
        """Close the sending side, and discard all further data from the other side."""
        await self._tcp.send_all(self._session.end())
        await self._tcp.linger()

    def put_back(self, data: bytes) -> None:
        """Push data back onto the stream, so that the next read returns it first."""
        self._plain = data + self._plain

    def close(self) -> None:
        """Close immediately, first sending `close_notify` if that would not block."""
        if self._tcp.is_free:
            with contextlib.suppress(trio.BrokenResourceError):  # the other side has closed already
                self._tcp.take(self._session.end())
        self._tcp.close()

    async def aclose(self) -> None:
        """Close immediately, then execute a checkpoint."""
        self.close()
        await trio.lowlevel.checkpoint()

    def _decrypt(self, sealed: bytes) -> None:
        try:
            self._plain = self._session.receive(sealed)
        except TlsFailed as error:
            self._trouble = str(error)
            raise trio.BrokenResourceError(self.trouble) from None
        finally:
            self._send_tls_messages()

    def _take(self, limit: int) -> bytes:
        data, self._plain = self._plain[:limit], self._plain[limit:]
        return data

    def _encrypt(self, data: bytes | bytearray | memoryview) -> bytes:
        try:
            return self._session.seal(data)
        except TlsFailed as error:
            raise trio.BrokenResourceError(str(error)) from None

    def _send_tls_messages(self) -> None:
        """Send pending TLS protocol messages now if possible, or else with the next data."""
        if self._tcp.is_free and (outgoing := self._session.take_outgoing()):
            self._tcp.take(outgoing)


ByteStream: TypeAlias = TcpStream | TlsStream
"""The stream that carries the bytes of a connection."""


async def encrypted(tcp: TcpStream, context: ssl.SSLContext, host: str | None = None) -> TlsStream:
    """Perform the TLS handshake and return the encrypted stream.

    Args:
        tcp: the connection, on which nothing has been sent yet.
        context: holds this side's certificate and trusted CAs.
        host: the dialled host, or None on the accepting side.

    Raises:
        TlsFailed: the handshake failed. The other side has been sent an alert.
        trio.BrokenResourceError: the other side has closed.
    """
    session = TlsSession(context, host)
    plain = b""
    while True:
        await tcp.send_all(session.take_outgoing())
        if session.is_open:
            return TlsStream(tcp, session, plain)
        sealed = await tcp.receive_some(RECORD_BYTES)
        try:
            plain = session.receive(sealed)
        except TlsFailed:
            with trio.move_on_after(CLOSE_TIMEOUT_S), contextlib.suppress(trio.BrokenResourceError):
                await tcp.send_all(session.take_outgoing())
                await tcp.linger()  # closing with unread data could lose the alert
            raise
