"""Where the connections of Redis clients come from: sockets, or a simulated network."""

import selectors
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, Protocol, TypeAlias

import trio

from cluster.config.redis_ports import PortKind
from cluster.core.telemetry.metrics import Counter
from cluster.core.types import hash_of
from cluster.gateway.scheduling.arrivals import Arrivals
from cluster.net.tcp.accept_loop import Listeners
from cluster.net.tcp.bind import bound_address, open_port
from cluster.net.tcp.stream import TcpStream
from cluster.net.tls.stream import ByteStream

BACKLOG: Final = 511
"""Most connections that the system queues until they are accepted, as at Redis."""
ACCEPTED_AT_ONCE: Final = 64
UNTAKEN_S: Final = 60.0
"""A connection ends if the client accepts no bytes of its answers for this long."""


class RespStream(Protocol):
    """The connection of one client; see `TcpStream`."""

    @property
    def has_unsent(self) -> bool: ...  # noqa: D102

    def send_now(self, data: bytes, /) -> bool: ...  # noqa: D102

    async def send_all(self, data: bytes, /) -> None: ...  # noqa: D102

    @property
    def remote(self) -> str: ...  # noqa: D102

    @property
    def certificate_names(self) -> tuple[str, ...]: ...  # noqa: D102

    async def receive_some(self, bytes_max: int, /) -> bytes: ...  # noqa: D102

    def receive_now(self, bytes_max: int, /) -> bytes | None: ...  # noqa: D102

    @property
    def has_buffered(self) -> bool: ...  # noqa: D102

    def wake_receiver(self) -> None: ...  # noqa: D102

    async def linger(self) -> None: ...  # noqa: D102

    def close(self) -> None: ...  # noqa: D102


Handle: TypeAlias = Callable[[RespStream], Awaitable[None]]
"""Serves one connection, and closes it. Raises no `Exception`."""


class Poller(Protocol):
    """Lets one task wait for many connections."""

    can_wait: bool
    """False on Windows. Each connection is then read by its own task, which is only slower."""

    def add(self, stream: RespStream) -> None:
        """Watch a connection; this is cheap if it is watched already."""

    def remove(self, stream: RespStream) -> None:
        """Stop to watch a connection, if it is watched. It may be closed already."""

    async def wait(self) -> Sequence[RespStream]:
        """Wait until connections have unread data or have ended, and return them, or none."""

    def close(self) -> None:
        """Stop to watch any connection."""


class RespPort(Protocol):
    """Accepts connections. It outlives the actor that serves them."""

    @property
    def address(self) -> str:
        """Where it listens, as `host:port`."""

    async def accept(
        self, connections: trio.Nursery, handle: Handle, arrivals: Arrivals, failures: Counter
    ) -> None:
        """Start `handle` in the nursery for each connection at its turn, until cancelled."""

    def poller(self) -> Poller:
        """Return a new poller for the connections of all Redis ports of this node."""

    def session_of(self, remote: str) -> int:
        """Return the session in the chains of a new connection from an address."""

    def refuse(self) -> None:
        """Refuse all further connections, so that clients find another node."""


class SocketPoller:
    """A `Poller` by epoll or kqueue, whose descriptor is readable when one of the sockets is."""

    def __init__(self) -> None:
        self._selector: Final = selectors.DefaultSelector()
        self.can_wait = hasattr(self._selector, "fileno")
        self._watched: Final[dict[RespStream, int]] = {}
        """The descriptor that each stream had when it was added."""

    def add(self, stream: RespStream) -> None:
        """Watch a connection; this is cheap if it is watched already."""
        if stream in self._watched:
            return
        assert isinstance(stream, ByteStream), "this port has made it"
        descriptor = stream.fileno()
        if closed := self._selector.get_map().get(descriptor):  # the system has reused the number
            self.remove(closed.data)
        self._selector.register(descriptor, selectors.EVENT_READ, stream)
        self._watched[stream] = descriptor

    def remove(self, stream: RespStream) -> None:
        """Stop to watch a connection, if it is watched. It may be closed already."""
        if stream in self._watched:
            self._selector.unregister(self._watched.pop(stream))

    async def wait(self) -> Sequence[RespStream]:
        """Wait until connections have unread data or have ended, and return them, or none."""
        await trio.lowlevel.wait_readable(self._selector)
        return [key.data for key, _ in self._selector.select(0)]

    def close(self) -> None:
        """Stop to watch any connection."""
        self._watched.clear()
        trio.lowlevel.notify_closing(self._selector)
        self._selector.close()


class SocketPort:
    """A `RespPort` of listening sockets, which their owner closes."""

    def __init__(self, listeners: Sequence[socket.socket]) -> None:
        self._listeners: Final = listeners
        self.address: Final = bound_address(listeners[0])

    async def accept(
        self, connections: trio.Nursery, handle: Handle, arrivals: Arrivals, failures: Counter
    ) -> None:
        """Start `handle` in the nursery for each connection at its turn, until cancelled."""
        acceptor = Listeners(failures, UNTAKEN_S)

        def add(stream: TcpStream) -> None:
            arrivals.add(stream, partial(connections.start_soon, handle, stream), stream.close)

        async def take_all(listener: socket.socket, first: TcpStream) -> None:
            """Empty the queue of the system, which does not tell how long connections wait."""
            add(first)
            for _ in range(ACCEPTED_AT_ONCE):
                stream = acceptor.accept_now(listener) if arrivals.has_room else None
                if stream is None:
                    break
                add(stream)
            await arrivals.wait_for_room()

        async with trio.open_nursery() as accepting:
            for each in self._listeners:
                # trio closes the sockets that it is given.
                own = trio.SocketListener(trio.socket.from_stdlib_socket(each.dup()))
                each.setblocking(False)
                accepting.start_soon(acceptor.pass_on, own, partial(take_all, each))

    def poller(self) -> Poller:
        """Return a new poller for the connections of this port."""
        return SocketPoller()

    def session_of(self, remote: str) -> int:
        """Return a new session, since addresses are used again."""
        return hash_of(f"{remote} {trio.current_time()}".encode())

    def refuse(self) -> None:
        """Shut down the listening sockets, so that clients find another node."""
        for each in self._listeners:
            with suppress(OSError):  # not every system can do this
                each.shutdown(socket.SHUT_RDWR)


async def open_resp(address: str, kind: PortKind = PortKind.ALL) -> list[socket.socket]:
    """Open listening sockets at `host:port`, on one port; port 0 picks a free one.

    Raises:
        OSError: the port is taken, or the name is unknown; `strerror` is a message for users.
    """
    return await open_port(address, BACKLOG, "Redis clients", kind.flag)
