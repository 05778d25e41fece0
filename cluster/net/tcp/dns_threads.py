"""Resolves host names in dedicated threads.

A lookup cannot be cancelled, and can take a minute during a DNS outage. Each lookup therefore has
its own thread, shared by all callers in the process that need the same host and port. This blocks
neither the callers nor an event loop's thread pool.
"""

import errno
import os
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

LOOKUPS_MAX: Final = 64
"""Maximum number of concurrent lookups. Further lookups fail."""

SocketAddress: TypeAlias = "tuple[socket.AddressFamily, Any]"
"""An address family, and an address in the form that its sockets take."""

LookupResult: TypeAlias = "list[SocketAddress] | OSError"


class _Lookups:
    """The lookups in progress in this process."""

    def __init__(self) -> None:
        self.begin()

    def begin(self) -> None:
        """Discard all lookups and replace the lock."""
        self.lock = threading.Lock()
        self.asked: dict[tuple[str, int], list[Callable[[LookupResult], None]]] = {}
        """The functions to call with the result, by host and port."""


_lookups: Final = _Lookups()


def find(host: str, port: int, then: Callable[[LookupResult], None]) -> None:
    """Look up a host, and pass the result to `then`.

    For a numeric address `then` is called at once, otherwise from a thread.
    """
    try:
        places = _places(host, port, socket.AI_NUMERICHOST)
    except OSError, UnicodeError:
        with _lookups.lock:
            asked = _lookups.asked.setdefault((host, port), [])
            asked.append(then)
            is_first, is_full = len(asked) == 1, len(_lookups.asked) > LOOKUPS_MAX
        if is_first and is_full:
            _pass_result(
                host, port, OSError(errno.EAGAIN, "too many host name lookups are in progress")
            )
        elif is_first:
            name = f"lookup of {host}"
            thread = threading.Thread(target=_look_up, args=(host, port), name=name)
            with suppress(RuntimeError):  # a subinterpreter waits for its threads instead
                thread.daemon = True
            try:
                thread.start()
            except RuntimeError as error:  # no more threads can be started
                _pass_result(host, port, OSError(errno.EAGAIN, str(error)))
    else:
        then(places)


def _look_up(host: str, port: int) -> None:
    found: LookupResult
    try:
        found = _places(host, port)
    except OSError as error:
        found = error
    except UnicodeError as error:
        found = socket.gaierror(socket.EAI_NONAME, f"invalid host name: {error}")
    _pass_result(host, port, found)


def _pass_result(host: str, port: int, found: LookupResult) -> None:
    """Pass the result of a lookup to all functions that wait for it."""
    with _lookups.lock:
        asked = _lookups.asked.pop((host, port))
    for then in asked:
        then(found)


def _places(host: str, port: int, flags: int = 0) -> list[SocketAddress]:
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    return [(family, place) for family, _, _, _, place in found]


def forked() -> None:
    """Forget all lookups in a forked process, since their threads do not exist there."""
    _lookups.begin()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=forked)
