"""Where the connections of Redis clients come from: sockets, or a simulated network."""

import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, Protocol, TypeAlias

import trio

from cluster.core.telemetry.metrics import Counter
from cluster.net.tcp.accept_loop import Listeners
from cluster.net.tcp.bind import bound_address, open_port

BACKLOG: Final = 511
"""Most connections that the system queues until they are accepted, as at Redis."""
UNTAKEN_S: Final = 60.0
"""A connection ends if the client accepts no bytes of its answers for this long."""


class SendingStream(Protocol):
    """The sending half of a connection; see `TcpStream`."""

    @property
    def has_unsent(self) -> bool: ...  # noqa: D102

    def send_now(self, data: bytes, /) -> bool: ...  # noqa: D102

    async def send_all(self, data: bytes, /) -> None: ...  # noqa: D102


class RespStream(SendingStream, Protocol):
    """The connection of one client; see `TcpStream`."""

    @property
    def remote(self) -> str: ...  # noqa: D102

    @property
    def certificate_names(self) -> tuple[str, ...]: ...  # noqa: D102

    async def receive_some(self, bytes_max: int, /) -> bytes: ...  # noqa: D102

    def wake_receiver(self) -> None: ...  # noqa: D102

    async def linger(self) -> None: ...  # noqa: D102

    def close(self) -> None: ...  # noqa: D102


Handle: TypeAlias = Callable[[RespStream], Awaitable[None]]
"""Serves one connection, and closes it. Raises no `Exception`."""


class RespPort(Protocol):
    """Accepts connections. It outlives the actor that serves them."""

    @property
    def address(self) -> str:
        """Where it listens, as `host:port`."""

    async def accept(self, connections: trio.Nursery, handle: Handle, failures: Counter) -> None:
        """Start `handle` in the nursery for each connection, until cancelled."""

    def refuse(self) -> None:
        """Refuse all further connections, so that clients find another node."""


class SocketPort:
    """A `RespPort` of listening sockets, which their owner closes."""

    def __init__(self, listeners: Sequence[socket.socket]) -> None:
        self._listeners: Final = listeners
        self.address: Final = bound_address(listeners[0])

    async def accept(self, connections: trio.Nursery, handle: Handle, failures: Counter) -> None:
        """Start `handle` in the nursery for each connection, until cancelled."""
        acceptor = Listeners(failures, UNTAKEN_S)
        async with trio.open_nursery() as accepting:
            for each in self._listeners:
                # trio closes the sockets that it is given.
                own = trio.SocketListener(trio.socket.from_stdlib_socket(each.dup()))
                accepting.start_soon(acceptor.run, own, connections, handle)

    def refuse(self) -> None:
        """Shut down the listening sockets, so that clients find another node."""
        for each in self._listeners:
            with suppress(OSError):  # not every system can do this
                each.shutdown(socket.SHUT_RDWR)


async def open_resp(address: str) -> list[socket.socket]:
    """Open listening sockets at `host:port`, on one port; port 0 picks a free one.

    Raises:
        OSError: the port is taken, or the name is unknown; `strerror` is a message for users.
    """
    return await open_port(address, BACKLOG, "clients of Redis", "--resp")
