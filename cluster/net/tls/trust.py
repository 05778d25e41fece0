"""Chooses the TLS context of dialled connections: trusted authorities and own certificate."""

import contextlib
import os
import ssl
from typing import Protocol

from cluster.errors import ConfigError
from cluster.net.tls.files import TlsFiles, dialling_context
from cluster.parsing.values import with_home


class Trust(Protocol):
    """Provides the TLS context for each connection."""

    def context_for(self, address: str) -> ssl.SSLContext:
        """The context to use now for a connection to `host:port`."""


class ClientTrust:
    """The `Trust` of a client, made from the `tls` argument of `connect`.

    The file is read again when it has changed, so that a program that runs for years uses the
    current authorities. While the new content cannot be used, the old one stays valid.

    Args:
        given: the path of a file of authorities, or a context.

    Raises:
        ConfigError: `given` cannot be used.
    """

    def __init__(self, given: "str | os.PathLike[str] | ssl.SSLContext") -> None:
        self.is_context = isinstance(given, ssl.SSLContext)
        self._path = ""
        self._seen: tuple[int, int, int] | None = None
        if isinstance(given, ssl.SSLContext):
            if given.protocol is ssl.PROTOCOL_TLS_SERVER:
                raise ConfigError(
                    "tls: this context is for servers: make it with "
                    "ssl.create_default_context(cafile=...) and no purpose"
                )
            self._context = given
        elif isinstance(given, str | os.PathLike):
            self._path = with_home(os.fspath(given))
            self._seen = _state_of(self._path)
            self._context = self._read()
        else:
            raise ConfigError(
                f"tls: takes the path of a CA file or an ssl.SSLContext, not {given!r:.80}"
            )

    def context_for(self, address: str) -> ssl.SSLContext:
        """The context to use now; see `Trust`."""
        del address
        if self._path and (seen := _state_of(self._path)) != self._seen:
            self._seen = seen
            with contextlib.suppress(Exception):  # the file is half written: it will change again
                self._context = self._read()
        return self._context

    def _read(self) -> ssl.SSLContext:
        return dialling_context(TlsFiles(ca=self._path), "tls")


def _state_of(path: str) -> tuple[int, int, int] | None:
    try:
        found = os.stat(path)  # noqa: PTH116 - before each connection
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino
