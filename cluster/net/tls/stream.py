"""TLS over a `TcpStream`, with the same methods, and as rarely through the scheduler.

`trio.SSLStream` takes two locks and several turns of the event loop for each call. Here TLS is a
calculation between the caller and the TCP stream: it adds no waiting of its own.
"""

import contextlib
import ssl
from typing import Final, TypeAlias

import trio

from cluster.net.interface import CLOSE_TIMEOUT_S
from cluster.net.tcp.stream import RECEIVE_BYTES_DEFAULT, TcpStream
from cluster.net.tls.session import TlsFailed, TlsSession, names_in

RECORD_BYTES: Final = 17 * 1024
"""Size of a whole TLS record with its overhead; reading less is not worth a call."""


class TlsStream:
    """One TLS connection; see the module. Made by `encrypted`."""

    def __init__(self, tcp: TcpStream, session: TlsSession, plain: bytes) -> None:
        self._tcp: Final = tcp
        self._session: Final = session
        self._plain = plain
        """Decrypted data that was not received yet."""
        self.remote: Final = tcp.remote
        """The other end as `host:port`; `unknown:0` if it had closed already."""
        self.certificate_names: Final = names_in(session.certificate)
        """Names in the certificate that the other side has shown; empty if it has shown none."""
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
        """Accepts all data unless earlier data is behind; see `TcpStream.send_now`."""
        if not self._tcp.is_free:
            return False
        self._tcp.take(self._encrypt(data))
        return True

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Sends everything; see `TcpStream.send_all`."""
        if self._tcp.is_sending:
            raise trio.BusyResourceError("another task is sending")
        await self._tcp.send_all(self._encrypt(data))

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Reads the available data; see `TcpStream.receive_some`."""
        limit = max_bytes or RECEIVE_BYTES_DEFAULT
        while not (self._plain or self._session.has_ended):
            self._decrypt(await self._tcp.receive_some(max(limit, RECORD_BYTES)))
            if not self._plain:
                await trio.lowlevel.checkpoint()  # let other tasks run between TLS messages
        return self._take(limit)

    def receive_now(self, max_bytes: int) -> bytes | None:
        """Reads as `receive_some` does, but returns None instead of waiting."""
        if not (self._plain or self._session.has_ended):
            sealed = self._tcp.receive_now(max(max_bytes, RECORD_BYTES))
            if sealed is not None:
                self._decrypt(sealed)
        return self._take(max_bytes) if self._plain or self._session.has_ended else None

    @property
    def has_buffered(self) -> bool:
        """Whether there is something to receive that the socket does not report."""
        return bool(self._plain) or self._session.has_ended or self._tcp.has_buffered

    def fileno(self) -> int:
        """The descriptor of the socket; see `TcpStream.fileno`."""
        return self._tcp.fileno()

    def wake_receiver(self) -> None:
        """Interrupt the task that receives; see `TcpStream.wake_receiver`."""
        self._tcp.wake_receiver()

    async def linger(self) -> None:
        """Closes the sending side, and discards all further data of the other side."""
        await self._tcp.send_all(self._session.end())
        await self._tcp.linger()

    def put_back(self, data: bytes) -> None:
        """Returns data to the stream, to be received before everything else."""
        self._plain = data + self._plain

    def close(self) -> None:
        """Closes at once; ends TLS first if that can be sent without waiting."""
        if self._tcp.is_free:
            with contextlib.suppress(trio.BrokenResourceError):  # the other side has closed already
                self._tcp.take(self._session.end())
        self._tcp.close()

    async def aclose(self) -> None:
        """Closes at once; a checkpoint."""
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
        """Send the messages of TLS itself now if possible, or else with the next data."""
        if self._tcp.is_free and (outgoing := self._session.take_outgoing()):
            self._tcp.take(outgoing)


ByteStream: TypeAlias = TcpStream | TlsStream
"""The stream that carries the bytes of a connection."""


async def encrypted(tcp: TcpStream, context: ssl.SSLContext, host: str | None = None) -> TlsStream:
    """Agrees on TLS with the other side.

    Args:
        tcp: the connection, on which nothing was sent yet.
        context: own certificate, and trusted authorities.
        host: the dialled host; None on the side that accepts.

    Raises:
        TlsFailed: there is no agreement; the other side has been told.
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
                await tcp.linger()  # closed with unread data, it would be lost
            raise
