"""TLS for one connection, without I/O: decrypts received bytes and encrypts outgoing ones.

This lets callers drive sockets in the same way with and without TLS. No method blocks, and no
decrypted data is kept here, where `select` would not report it.
"""

import contextlib
import ssl
from collections.abc import Mapping
from typing import Any, Final

from cluster.net.tls.errors import why_not

_READ_BYTES: Final = 16 * 1024
"""The maximum payload of a TLS record, so that each read returns a whole record."""


class TlsFailed(Exception):
    """TLS failed on this connection. The message is a clause about the other side."""


class TlsSession:
    """The TLS state of one connection.

    Args:
        context: holds this side's certificate and trusted CAs.
        host: the dialled name or address, which the other side's certificate must match, or None on
            the accepting side.

    Attributes:
        is_open: whether the handshake is complete. Nothing can be encrypted until then.
        has_ended: whether the other side has finished sending.
    """

    __slots__ = ("_incoming", "_outgoing", "_tls", "has_ended", "is_open")

    def __init__(self, context: ssl.SSLContext, host: str | None) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        name = None if host is None else host.removesuffix(".")  # certificates omit the final dot
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=host is None, server_hostname=name
        )
        self.is_open = self.has_ended = False
        if host is not None:
            self._continue_handshake()

    @property
    def certificate(self) -> dict[str, Any]:
        """The other side's certificate in `getpeercert` format, or {} if it presented none.

        Raises:
            TlsFailed: the certificate cannot be decoded.
        """
        try:
            return self._tls.getpeercert() or {}
        except ValueError:
            raise TlsFailed("its certificate has a name that is not valid UTF-8") from None

    def take_outgoing(self) -> bytes:
        """Return any pending TLS protocol messages, which must be sent before other data."""
        return self._outgoing.read() if self._outgoing.pending else b""

    def receive(self, data: bytes) -> bytes:
        """Decrypt received bytes. Empty `data` signals the end of the stream.

        Call `take_outgoing` afterwards, even if this raises: the alert tells the other side why.

        Returns:
            The decrypted data.

        Raises:
            TlsFailed: the handshake failed, or the data is invalid.
        """
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()
        if not self.is_open and not self._continue_handshake():
            return b""
        pieces = []
        try:
            while self._incoming.pending or not data:  # at EOF, read until TLS reports the end
                piece = self._tls.read(_READ_BYTES)
                if not piece:
                    self.has_ended = True
                    break
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass  # the rest of the record has not arrived yet
        except ssl.SSLZeroReturnError, ssl.SSLEOFError:
            self.has_ended = True  # the application protocol detects truncation
        except ssl.SSLError as error:
            raise TlsFailed(why_not(error)) from None
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def seal(self, data: bytes | bytearray | memoryview) -> bytes:
        """Encrypt data, and return the bytes to send: any pending TLS messages, then the data.

        Raises:
            TlsFailed: the session can no longer send.
        """
        try:
            if data:
                self._tls.write(data)
        except ssl.SSLError as error:
            raise TlsFailed(why_not(error)) from None
        return self._outgoing.read()

    def end(self) -> bytes:
        """Shut down the sending side, and return the `close_notify` alert to send."""
        with contextlib.suppress(ssl.SSLError):  # the other side has not shut down yet
            self._tls.unwrap()
        return self._outgoing.read()

    def _continue_handshake(self) -> bool:
        """Advance the handshake with the bytes received so far. Return whether it is complete."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            raise TlsFailed(why_not(error, accepts=self._tls.server_side)) from None
        self.is_open = True
        return True


def names_in(certificate: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the names in a `getpeercert` certificate: alternative names, then the common name."""
    names = [name for _, name in certificate.get("subjectAltName", ())]
    for part in certificate.get("subject", ()):
        names += [value for key, value in part if key == "commonName"]
    return tuple(dict.fromkeys(names))
