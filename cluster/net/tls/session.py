"""TLS on one connection without I/O: decrypts received bytes and encrypts those to send.

Sockets are driven in the same way with TLS as without. Nothing here waits, and no received data
stays here while `select` would report nothing to read.
"""

import contextlib
import ssl
from collections.abc import Mapping
from typing import Any, Final

from cluster.net.tls.errors import why_not

_READ_BYTES: Final = 16 * 1024
"""Most bytes in one record of TLS, so that each read returns all of it."""


class TlsFailed(Exception):
    """TLS ended the connection; the message is half a sentence about the other side."""


class TlsSession:
    """One TLS connection, from its first byte to its last.

    Args:
        context: own certificate, and trusted authorities.
        host: the dialled name or address, which the other side's certificate must be for; None on
            the side that accepts.

    Attributes:
        is_open: whether the handshake is complete; before that nothing can be encrypted.
        has_ended: whether the other side sends no more data.
    """

    __slots__ = ("_incoming", "_outgoing", "_tls", "has_ended", "is_open")

    def __init__(self, context: ssl.SSLContext, host: str | None) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        name = None if host is None else host.removesuffix(".")  # no certificate has the last dot
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=host is None, server_hostname=name
        )
        self.is_open = self.has_ended = False
        if host is not None:
            self._continue_handshake()

    @property
    def certificate(self) -> dict[str, Any]:
        """The other side's certificate, as `ssl` describes it; empty if it has shown none.

        Raises:
            TlsFailed: it cannot be read.
        """
        try:
            return self._tls.getpeercert() or {}
        except ValueError:
            raise TlsFailed("its certificate has a name that is not valid UTF-8") from None

    def take_outgoing(self) -> bytes:
        """Messages of TLS itself, to be sent before all other data; often empty."""
        return self._outgoing.read() if self._outgoing.pending else b""

    def receive(self, data: bytes) -> bytes:
        """Decrypt received bytes; no bytes mean the end of the stream.

        TLS may have messages to send afterwards. If this raises, they tell the other side why.

        Returns:
            The decrypted data.

        Raises:
            TlsFailed: TLS with the other side is impossible.
        """
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()
        if not self.is_open and not self._continue_handshake():
            return b""
        pieces = []
        try:
            while self._incoming.pending or not data:  # without data: until TLS reports the end
                piece = self._tls.read(_READ_BYTES)
                if not piece:
                    self.has_ended = True
                    break
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass  # the rest of a record has yet to come
        except (ssl.SSLZeroReturnError, ssl.SSLEOFError):
            self.has_ended = True  # the protocol inside TLS detects whether data is missing
        except ssl.SSLError as error:
            raise TlsFailed(why_not(error)) from None
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def seal(self, data: bytes | bytearray | memoryview) -> bytes:
        """Encrypt data; returns it together with all pending messages of TLS, ready to send.

        Raises:
            TlsFailed: nothing may be sent any more.
        """
        try:
            if data:
                self._tls.write(data)
        except ssl.SSLError as error:
            raise TlsFailed(why_not(error)) from None
        return self._outgoing.read()

    def end(self) -> bytes:
        """End the sending side of TLS; returns the bytes to send for that."""
        with contextlib.suppress(ssl.SSLError):  # the other side has not ended its part yet
            self._tls.unwrap()
        return self._outgoing.read()

    def _continue_handshake(self) -> bool:
        """Take the handshake as far as the received bytes allow; returns whether it is complete."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            raise TlsFailed(why_not(error, accepts=self._tls.server_side)) from None
        self.is_open = True
        return True


def names_in(certificate: Mapping[str, Any]) -> tuple[str, ...]:
    """The names that a certificate, as described by `ssl`, is for; the common name comes last."""
    names = [name for _, name in certificate.get("subjectAltName", ())]
    for part in certificate.get("subject", ()):
        names += [value for key, value in part if key == "commonName"]
    return tuple(dict.fromkeys(names))
