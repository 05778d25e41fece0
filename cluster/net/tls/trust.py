"""Chooses the TLS context, with its trusted CAs and client certificate, for dialled connections."""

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
        """Return the current context for a connection to `host:port`."""


class ClientTrust:
    """A client's `Trust`, created from the `tls` argument of `connect`.

    The CA file is reloaded when it changes, so that a long-running program trusts the current CAs.
    If the new content is unusable, the old context stays in use.

    Args:
        given: the path of a CA file, or an SSL context.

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
        """Return the current context for this address; see `Trust`."""
        del address
        if self._path and (seen := _state_of(self._path)) != self._seen:
            self._seen = seen
            with contextlib.suppress(Exception):  # a partly written file will change again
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
