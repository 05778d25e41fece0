"""Opens a node's listening sockets.

`[::]` also accepts IPv4, on every platform. If a name has several addresses, all local ones are
bound, on the same port.
"""

import errno
import os
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any, Final, TypeAlias

import trio

from cluster.net.addresses import format_address, parse_address
from cluster.net.tcp.error_texts import system_text

ATTEMPTS_MAX: Final = 16
"""Maximum number of attempts to find a port that is free on every address of a name."""

_NOT_HERE: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
"""Errors for an address that this machine does not have, such as `::1` without IPv6."""

_MENDS: Final = {
    errno.EADDRINUSE: "; stop the process that uses it, or choose another port with {}",
    errno.EADDRNOTAVAIL: "; no interface of this machine has the address in {}",
    errno.EACCES: "; this user may not use that port; choose one above 1023 with {}",
}

_Place: TypeAlias = "tuple[int, Any]"
"""Address family and socket address."""


async def open_listeners(address: str, backlog: int) -> list[socket.socket]:
    """Open listening sockets at `host:port`, all on one port; port 0 picks a free one.

    Raises:
        OSError: the port is taken, the name is unknown, or the address belongs to another machine.
        ValueError: `address` is malformed.
    """
    host, port = parse_address(address)
    found = await trio.socket.getaddrinfo(
        host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    places: list[_Place] = list(dict.fromkeys((family, place) for family, *_, place in found))
    _, (first_ip, *_) = places[0]
    if first_ip == "::" and not socket.has_dualstack_ipv6():
        places.append((socket.AF_INET, ("0.0.0.0", port)))  # noqa: S104 - as was asked for
    attempts = 1 if port else ATTEMPTS_MAX
    while True:
        attempts -= 1
        try:
            return _listen(places, backlog)
        except OSError as error:
            if not attempts or error.errno != errno.EADDRINUSE:
                raise


async def open_port(address: str, backlog: int, serves: str, option: str) -> list[socket.socket]:
    """Open listening sockets for one of a node's ports; see `open_listeners`.

    Raises:
        OSError: the port cannot be opened. `strerror` is a user-facing message that names the
            service and, if there is a known fix, the option to change.
    """
    try:
        return await open_listeners(address, backlog)
    except OSError as error:
        why = system_text(error) + fix_of(error, option)
        raise OSError(error.errno, f"cannot serve {serves} at {address}: {why}") from None


def _listen(places: Sequence[_Place], backlog: int) -> list[socket.socket]:
    """Listen on each address that is local, reusing the port of the first socket."""
    opened: list[socket.socket] = []
    missing: OSError | None = None
    with ExitStack() as stack:
        for family, (host, port, *scope) in places:
            shared_port = opened[0].getsockname()[1] if opened else port
            try:
                listener = _bound(family, (host, shared_port, *scope))
            except OSError as error:
                if error.errno not in _NOT_HERE:
                    raise
                missing = error
                continue
            opened.append(stack.enter_context(listener))
            listener.listen(backlog)
        if missing is not None and not opened:
            raise missing
        stack.pop_all()
    return opened


def _bound(family: int, where: tuple[Any, ...]) -> socket.socket:
    listener = socket.socket(family, socket.SOCK_STREAM)
    try:
        if os.name == "posix":  # on Windows it would let two programs share a port
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            both = where[0] == "::" and socket.has_dualstack_ipv6()
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not both)
        listener.bind(where)
    except BaseException:
        listener.close()
        raise
    return listener


def is_taken(address: str) -> bool:
    """Whether `host:port` is already in use. Blocks during name resolution."""
    host, port = parse_address(address)
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except socket.gaierror:
        return False  # `open_listeners` reports that
    for family, _, _, _, where in found:
        try:
            _bound(family, where).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return True
    return False


def fix_of(error: OSError, option: str) -> str:
    """Return advice to append to the error message, or "" if there is none."""
    return _MENDS.get(error.errno or 0, "").format(option)


def bound_address(listener: socket.socket) -> str:
    """Return a listener's address as `host:port`."""
    host, port = listener.getsockname()[:2]
    return format_address(host, port)
