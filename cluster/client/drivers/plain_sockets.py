"""Non-blocking sockets for the thread driver.

`PlainSockets` provides what `ClientConnections` needs from its driver. Only `wait` blocks. One
thread at a time may call it, and others may send meanwhile.
"""

import contextlib
import errno
import select
import socket
from collections import deque
from functools import partial
from math import ceil, inf
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.client.drivers import host
from cluster.client.drivers.limits import ATTEMPT_S
from cluster.client.machine.output import AT_ONCE
from cluster.core.types import MS_PER_S
from cluster.net.addresses import parse_address
from cluster.net.tcp.dns_threads import LookupResult, SocketAddress, find
from cluster.net.tcp.error_texts import text_of
from cluster.net.tcp.keep_alive import keep_alive
from cluster.net.tcp.polling import READABLE, WRITABLE, SelectPoll

if TYPE_CHECKING:
    from cluster.client.drivers.client_connections import ClientConnections
    from cluster.net.tls.session import TlsSession
    from cluster.net.tls.trust import Trust

RECEIVE_BYTES: Final = 120 * 1024
"""The read size. Allocating a buffer of 128 KiB or more would cost an extra system call."""
_UNDER_WAY: Final = (0, errno.EINPROGRESS, errno.EWOULDBLOCK)
_WAITS_MAX_S: Final = 60.0
_GONE: Final = "dropped by the other side or the network"


class _SocketConnection:
    """An open connection or a connection attempt."""

    __slots__ = ("address", "is_up", "next_at", "places", "reason", "session", "sock", "unsent")

    def __init__(self, address: str) -> None:
        self.address = address
        self.sock: socket.socket | None = None
        self.session: TlsSession | None = None
        """The TLS session, or None if the connection is unencrypted or not open yet."""
        self.is_up = False
        self.places: list[SocketAddress] = []
        """The host's addresses that have not been tried yet."""
        self.next_at = inf
        """When to try the next address."""
        self.reason = ""
        """The reason why connecting failed, or empty if it has not failed."""
        self.unsent = bytearray()


class _Polled(NamedTuple):
    """A cached poll set. It is valid while `changes` matches the counter in `PlainSockets`."""

    changes: int
    poll: "select.poll | SelectPoll"
    by_descriptor: dict[int, _SocketConnection]
    next_attempt_at: float


class PlainSockets:
    """The sockets of one client.

    Args:
        trust: the TLS settings, or None for unencrypted connections.

    Attributes:
        has_changed: whether the set of events to wait for has changed.
    """

    def __init__(self, trust: "Trust | None" = None) -> None:
        self.has_changed = False
        self._trust: Final = trust
        self._by_address: dict[str, _SocketConnection] = {}
        self._may_poll = hasattr(select, "poll")
        self._changes = 0
        """A counter of changes to the poll set."""
        self._polled: _Polled | None = None
        """The poll set of the last `wait`."""
        self._found: deque[tuple[_SocketConnection, LookupResult]] = deque()
        """DNS lookup results, which other threads may append."""
        self._bell, self._ringer = socket.socketpair()
        self._bell.setblocking(False)
        self._ringer.setblocking(False)

    # ---------------------------------------------------------------- Sockets interface

    def dial(self, address: str) -> None:
        """Start to connect; see `Sockets.dial`."""
        connection = self._by_address[address] = _SocketConnection(address)
        self._change()
        find(*parse_address(address), then=partial(self._note, connection))

    def send(self, address: str, data: bytes | bytearray, *, is_sealed: bool = False) -> bool:
        """Send data, and buffer what the kernel does not accept yet; see `Sockets.send`."""
        connection = self._by_address[address]
        assert connection.sock is not None, "it is connected"
        if connection.session is not None and not is_sealed:
            data = connection.session.seal(data)
        if connection.unsent:
            connection.unsent += data
            return False
        try:
            sent = connection.sock.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            return True  # the next read reports the error
        if sent < len(data):
            connection.unsent += memoryview(data)[sent:]
            self._change()
        return not connection.unsent

    def hang_up(self, address: str) -> None:
        """Close a connection; see `Sockets.hang_up`."""
        connection = self._by_address[address]
        self._change()
        if connection.sock is not None:
            if connection.session is not None:
                self.send(address, connection.session.end(), is_sealed=True)
            connection.sock.close()
        del self._by_address[address]  # last: if this is interrupted, `close` does the rest
        self._changes += 1

    def _change(self) -> None:
        """Note that the set of events to wait for has changed."""
        self.has_changed = True
        self._changes += 1

    # ---------------------------------------------------------------- events

    def wait(self, until: float) -> list[tuple[_SocketConnection, int]]:
        """Block until a socket event, `wake_waiter` or the deadline, and return the events."""
        bell = self._bell.fileno()
        if bell < 0:  # closed by another thread
            return []
        polled, self._polled = self._polled, None  # a signal handler may call `wait` too
        if polled is None or polled.changes != self._changes:
            polled = self._to_poll()
            polled.poll.register(bell, READABLE)
        wait_s = 0.0
        if until != AT_ONCE:
            left_s = min(until, polled.next_attempt_at) - host.now()
            wait_s = min(max(0.0, left_s), _WAITS_MAX_S)
        try:
            ready = polled.poll.poll(ceil(wait_s * MS_PER_S))
        except OSError as error:
            self._fall_back_to_select(error)
            return []
        found = []
        for descriptor, events in ready:
            if descriptor in polled.by_descriptor:
                found.append((polled.by_descriptor[descriptor], events))
            elif descriptor == bell:
                with contextlib.suppress(OSError):  # closed by another thread
                    self._bell.recv(RECEIVE_BYTES)
        self._polled = polled
        return found

    def has_pending_events(self) -> bool:
        """Whether there are events that the thread in `wait` has to handle."""
        polled = self._to_poll()
        try:
            return bool(self._found or polled.next_attempt_at <= host.now() or polled.poll.poll(0))
        except OSError as error:
            self._fall_back_to_select(error)
            return True

    def _fall_back_to_select(self, error: OSError) -> None:
        """Replace `poll`, which refuses more sockets than the process's descriptor limit."""
        if error.errno != errno.EINVAL:
            raise error
        self._may_poll = False

    def _to_poll(self) -> _Polled:
        """Build a poll set for the current connections."""
        changes = self._changes  # first, since another thread may make a change meanwhile
        poll = select.poll() if self._may_poll else SelectPoll()
        by_descriptor: dict[int, _SocketConnection] = {}
        until = inf
        for connection in list(self._by_address.values()):
            until = min(until, connection.next_at)
            sock = connection.sock
            if connection.reason:
                until = AT_ONCE
            elif sock is not None and (number := sock.fileno()) >= 0:
                by_descriptor[number] = connection
                wants = READABLE if connection.is_up else WRITABLE
                poll.register(number, wants | WRITABLE if connection.unsent else wants)
        return _Polled(changes, poll, by_descriptor, until)

    def wake_waiter(self) -> None:
        """Make the `wait` of another thread return."""
        with contextlib.suppress(OSError):  # the buffer is full, or the socket was closed
            self._ringer.send(b"!")

    def handle(
        self, happened: list[tuple[_SocketConnection, int]], connections: "ClientConnections"
    ) -> None:
        """Handle the events that `wait` returned, and pass them to `ClientConnections`."""
        if self._found:
            self._handle_lookups()
        for connection, what in happened:
            if self._by_address.get(connection.address) is not connection:
                continue
            if not connection.is_up:
                self._connected(connection, connections)
                continue
            if what & WRITABLE and connection.unsent:
                self._send_rest(connection, connections)
                if self._by_address.get(connection.address) is not connection:
                    continue
            if what & ~WRITABLE:
                self._read(connection, connections)
        known = self._polled
        if known is None or known.changes != self._changes or known.next_attempt_at <= host.now():
            self._continue_attempts(connections)

    def _continue_attempts(self, connections: "ClientConnections") -> None:
        """Move slow connection attempts to their next address, and report failed ones."""
        now = host.now()
        for connection in list(self._by_address.values()):
            if connection.next_at <= now:
                self._try_next(connection)
            if connection.reason and self._by_address.get(connection.address) is connection:
                self._drop(
                    connection,
                    connections,
                    f"cannot connect to {connection.address}: {connection.reason}",
                )

    def close(self) -> None:
        """Close all sockets, including the pair that `wake_waiter` uses."""
        for connection in self._by_address.values():
            if connection.sock is not None:
                connection.sock.close()
        self._by_address = {}
        self._bell.close()
        self._ringer.close()

    # ---------------------------------------------------------------- internals

    def _handle_lookups(self) -> None:
        while self._found:
            connection, found = self._found.popleft()
            if isinstance(found, OSError):
                connection.reason = found.strerror or str(found)
                self._changes += 1
            else:
                connection.places = found
                self._try_next(connection)

    def _note(self, connection: _SocketConnection, found: LookupResult) -> None:
        """Queue the result of a DNS lookup. This may be called from another thread."""
        self._found.append((connection, found))
        self.wake_waiter()

    def _try_next(self, connection: _SocketConnection) -> None:
        """Start to connect to the next address of a host."""
        if connection.sock is not None:
            connection.sock.close()
            connection.sock = None
            connection.reason = "no answer"
        while connection.places:
            family, place = connection.places.pop(0)
            try:
                connection.sock = socket.socket(family, socket.SOCK_STREAM)
                connection.sock.setblocking(False)
                failure = connection.sock.connect_ex(place)
            except OSError as error:
                failure = error.errno or errno.EINVAL
            if failure in _UNDER_WAY:
                connection.reason = ""
                connection.next_at = host.now() + ATTEMPT_S if connection.places else inf
                self._changes += 1
                return
            connection.reason = _text_of_errno(failure)
            if connection.sock is not None:
                connection.sock.close()
                connection.sock = None
        connection.next_at = inf
        self._changes += 1

    def _connected(self, connection: _SocketConnection, connections: "ClientConnections") -> None:
        """Handle a connection attempt that has succeeded or failed."""
        assert connection.sock is not None, "it was polled"
        failure = connection.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if failure:
            self._try_next(connection)
            connection.reason = connection.reason and _text_of_errno(failure)
            return
        connection.is_up, connection.next_at = True, inf
        self._changes += 1
        with contextlib.suppress(OSError):
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        keep_alive(connection.sock)
        if self._trust is None:
            connections.opened(connection.address)
            return
        from cluster.net.tls.session import TlsSession  # noqa: PLC0415 - most clients do without

        host, _ = parse_address(connection.address)
        connection.session = TlsSession(self._trust.context_for(connection.address), host)
        self.send(connection.address, connection.session.take_outgoing(), is_sealed=True)

    def _send_rest(self, connection: _SocketConnection, connections: "ClientConnections") -> None:
        assert connection.sock is not None, "it was polled"
        try:
            sent = connection.sock.send(connection.unsent)
        except OSError:
            return  # the next read reports the error
        del connection.unsent[:sent]
        if not connection.unsent:
            self._changes += 1
            connections.writable(connection.address)

    def _read(self, connection: _SocketConnection, connections: "ClientConnections") -> None:
        assert connection.sock is not None, "it was polled"
        try:
            data = connection.sock.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self._drop(
                connection, connections, _ended(connection, _text_of_errno(error.errno or 0))
            )
            return
        if connection.session is not None:
            self._read_sealed(connection, connection.session, data, connections)
        elif not data:
            self._drop(connection, connections, _ended(connection, _GONE))
        elif connections.received(connection.address, data):
            connections.send_held_back(connection.address)

    def _read_sealed(
        self,
        connection: _SocketConnection,
        session: "TlsSession",
        data: bytes,
        connections: "ClientConnections",
    ) -> None:
        from cluster.net.tls.session import TlsFailed  # noqa: PLC0415 - already imported

        was_open, plain, failure = session.is_open, b"", ""
        try:
            plain = session.receive(data)
        except TlsFailed as error:
            failure = str(error)
        if outgoing := session.take_outgoing():
            self.send(connection.address, outgoing, is_sealed=True)
        if failure:
            reason = f"cannot connect to {connection.address}: {failure}"
            self._drop(connection, connections, _ended(connection, failure) if was_open else reason)
            return
        if session.is_open and not was_open:
            connections.opened(connection.address)
        if plain and connections.received(connection.address, plain):
            connections.send_held_back(connection.address)
        if session.has_ended and self._by_address.get(connection.address) is connection:
            self._drop(connection, connections, _ended(connection, _GONE))

    def _drop(
        self, connection: _SocketConnection, connections: "ClientConnections", reason: str
    ) -> None:
        self.hang_up(connection.address)
        connections.lost(connection.address, reason)


def _ended(connection: _SocketConnection, reason: str) -> str:
    return f"connection to {connection.address} ended: {reason}"


def _text_of_errno(number: int) -> str:
    return text_of(number).lower()
