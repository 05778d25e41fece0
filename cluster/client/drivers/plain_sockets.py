"""Non-blocking sockets for the driver of threads, in which the callers do all the work.

`PlainSockets` provides the sockets that an `Exchange` needs from its driver. Only `wait` blocks;
one thread at a time may call it, while others send.
"""

import contextlib
import errno
import os
import select
import socket
from collections import deque
from functools import partial
from math import ceil, inf
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.client.drivers import host
from cluster.client.drivers.limits import ATTEMPT_S
from cluster.net.addresses import parse_address
from cluster.net.tcp.dns_threads import LookupResult, SocketAddress, find
from cluster.net.tcp.keep_alive import keep_alive

if TYPE_CHECKING:
    from cluster.client.drivers.client_connections import ClientConnections
    from cluster.net.tls.session import TlsSession
    from cluster.net.tls.trust import Trust

RECEIVE_BYTES: Final = 64 * 1024
_UNDER_WAY: Final = (0, errno.EINPROGRESS, errno.EWOULDBLOCK)
_WAITS_MAX_S: Final = 60.0
_CONNECTED, _SENDABLE = select.POLLOUT, select.POLLOUT
_READABLE: Final = select.POLLIN
_GONE: Final = "dropped by the other side or the network"


class _SocketConnection:
    """A connection to an address, or the attempt to get one."""

    __slots__ = ("address", "is_up", "next_at", "places", "reason", "session", "sock", "unsent")

    def __init__(self, address: str) -> None:
        self.address = address
        self.sock: socket.socket | None = None
        self.session: TlsSession | None = None
        """The TLS session; None: the connection is not encrypted, or does not exist yet."""
        self.is_up = False
        self.places: list[SocketAddress] = []
        """Further addresses of the host."""
        self.next_at = inf
        """When the next of these addresses is tried."""
        self.reason = ""
        """Why connecting has failed; empty: it has not."""
        self.unsent = bytearray()


_Polled: TypeAlias = tuple["select.poll", dict[int, _SocketConnection], float]
"""The argument of a wait: the poll object, the lines by file descriptor, and the time limit."""


class PlainSockets:
    """The sockets of one client.

    Args:
        trust: encrypts connections; None: they are not encrypted.

    Attributes:
        has_changed: whether the set of events to wait for has changed.
    """

    def __init__(self, trust: "Trust | None" = None) -> None:
        self.has_changed = False
        self._trust: Final = trust
        self._lines: dict[str, _SocketConnection] = {}
        self._changes = 0
        """How often the set of events to wait for has changed."""
        self._polled: tuple[int, _Polled] | None = None
        """The argument of the last wait, with the value of `_changes` at that time."""
        self._found: deque[tuple[_SocketConnection, LookupResult]] = deque()
        """Results of lookups, which other threads add."""
        self._bell, self._ringer = socket.socketpair()
        self._bell.setblocking(False)
        self._ringer.setblocking(False)

    # ---------------------------------------------------------------- what the connections ask for

    def dial(self, address: str) -> None:
        """Start to connect; see `Sockets.dial`."""
        line = self._lines[address] = _SocketConnection(address)
        self._change()
        find(*parse_address(address), then=partial(self._note, line))

    def send(self, address: str, data: bytes | bytearray, *, is_sealed: bool = False) -> bool:
        """Send data, and keep what the kernel does not accept yet; see `Sockets.send`."""
        line = self._lines[address]
        assert line.sock is not None, "it is connected"
        if line.session is not None and not is_sealed:
            data = line.session.seal(data)
        if line.unsent:
            line.unsent += data
            return False
        try:
            sent = line.sock.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            return True  # the next read gets the reason
        if sent < len(data):
            line.unsent += memoryview(data)[sent:]
            self._change()
        return not line.unsent

    def hang_up(self, address: str) -> None:
        """Close a connection; see `Sockets.hang_up`."""
        line = self._lines[address]
        self._change()
        if line.sock is not None:
            if line.session is not None:
                self.send(address, line.session.end(), is_sealed=True)
            line.sock.close()
        del self._lines[address]  # last: if this is interrupted, `close` does the rest
        self._changes += 1

    def _change(self) -> None:
        """Note that the set of events to wait for has changed."""
        self.has_changed = True
        self._changes += 1

    # ---------------------------------------------------------------- what happens

    def wait(self, until: float) -> list[tuple[_SocketConnection, int]]:
        """Wait for events on the sockets, a `wake_waiter` or the time limit; returns the events."""
        bell = self._bell.fileno()
        if bell < 0:  # closed by another thread
            return []
        known, self._polled = self._polled, None  # a signal handler may wait meanwhile, too
        if known is None or known[0] != self._changes:
            known = self._changes, self._to_poll()
            known[1][0].register(bell, _READABLE)
        poll, lines, next_at = known[1]
        wait_s = 0.0
        if until:
            wait_s = min(max(0.0, min(until, next_at) - host.now()), _WAITS_MAX_S)
        found = []
        for number, what in poll.poll(ceil(wait_s * 1000)):
            if number in lines:
                found.append((lines[number], what))
            elif number == bell:
                with contextlib.suppress(OSError):  # closed by another thread
                    self._bell.recv(RECEIVE_BYTES)
        self._polled = known
        return found

    def has_pending_events(self) -> bool:
        """Whether there are events that the thread in `wait` has to handle."""
        poll, _, until = self._to_poll()
        return bool(self._found) or until <= host.now() or bool(poll.poll(0))

    def _to_poll(self) -> _Polled:
        poll = select.poll()
        lines: dict[int, _SocketConnection] = {}
        until = inf
        for line in list(self._lines.values()):
            until = min(until, line.next_at)
            sock = line.sock
            if line.reason:
                until = 0.0
            elif sock is not None and (number := sock.fileno()) >= 0:
                lines[number] = line
                wants = _READABLE if line.is_up else _CONNECTED
                poll.register(number, wants | _SENDABLE if line.unsent else wants)
        return poll, lines, until

    def wake_waiter(self) -> None:
        """Make the `wait` of another thread return."""
        with contextlib.suppress(OSError):  # rung often enough, or closed meanwhile
            self._ringer.send(b"!")

    def handle(
        self, happened: list[tuple[_SocketConnection, int]], connections: "ClientConnections"
    ) -> None:
        """Handle the events of a wait, and pass them to `ClientConnections`."""
        if self._found:
            self._take_found()
        for line, what in happened:
            if self._lines.get(line.address) is not line:
                continue
            if not line.is_up:
                self._connected(line, connections)
                continue
            if what & _SENDABLE and line.unsent:
                self._send_rest(line, connections)
                if self._lines.get(line.address) is not line:
                    continue
            if what & ~_SENDABLE:
                self._read(line, connections)
        known = self._polled
        if known is None or known[0] != self._changes or known[1][2] <= host.now():
            self._continue_attempts(connections)

    def _continue_attempts(self, connections: "ClientConnections") -> None:
        """Try the next addresses that are due, and report the attempts that have failed."""
        now = host.now()
        for line in list(self._lines.values()):
            if line.next_at <= now:
                self._try_next(line)
            if line.reason and self._lines.get(line.address) is line:
                self._drop(line, connections, f"cannot connect to {line.address}: {line.reason}")

    def close(self) -> None:
        """Close all sockets."""
        for line in self._lines.values():
            if line.sock is not None:
                line.sock.close()
        self._lines = {}
        self._bell.close()
        self._ringer.close()

    # ---------------------------------------------------------------- inside

    def _take_found(self) -> None:
        """Handle the results of lookups."""
        while self._found:
            line, found = self._found.popleft()
            if isinstance(found, OSError):
                line.reason = found.strerror or str(found)
                self._changes += 1
            else:
                line.places = found
                self._try_next(line)

    def _note(self, line: _SocketConnection, found: LookupResult) -> None:
        """Note the result of a lookup, perhaps from another thread."""
        self._found.append((line, found))
        self.wake_waiter()

    def _try_next(self, line: _SocketConnection) -> None:
        """Start to connect to the next address of a host."""
        if line.sock is not None:
            line.sock.close()
            line.sock = None
            line.reason = "no answer"
        while line.places:
            family, place = line.places.pop(0)
            try:
                line.sock = socket.socket(family, socket.SOCK_STREAM)
                line.sock.setblocking(False)
                failure = line.sock.connect_ex(place)
            except OSError as error:
                failure = error.errno or errno.EINVAL
            if failure in _UNDER_WAY:
                line.reason = ""
                line.next_at = host.now() + ATTEMPT_S if line.places else inf
                self._changes += 1
                return
            line.reason = _reason_of(failure)
            if line.sock is not None:
                line.sock.close()
                line.sock = None
        line.next_at = inf
        self._changes += 1

    def _connected(self, line: _SocketConnection, connections: "ClientConnections") -> None:
        """Handle the end of an attempt to connect."""
        assert line.sock is not None, "it was polled"
        failure = line.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if failure:
            self._try_next(line)
            line.reason = line.reason and _reason_of(failure)
            return
        line.is_up, line.next_at = True, inf
        self._changes += 1
        with contextlib.suppress(OSError):
            line.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        keep_alive(line.sock)
        if self._trust is None:
            connections.opened(line.address)
            return
        from cluster.net.tls.session import TlsSession  # noqa: PLC0415 - most clients do without

        host, _ = parse_address(line.address)
        line.session = TlsSession(self._trust.context_for(line.address), host)
        self.send(line.address, line.session.take_outgoing(), is_sealed=True)

    def _send_rest(self, line: _SocketConnection, connections: "ClientConnections") -> None:
        assert line.sock is not None, "it was polled"
        try:
            sent = line.sock.send(line.unsent)
        except OSError:
            return  # the next read gets the reason
        del line.unsent[:sent]
        if not line.unsent:
            self._changes += 1
            connections.writable(line.address)

    def _read(self, line: _SocketConnection, connections: "ClientConnections") -> None:
        assert line.sock is not None, "it was polled"
        try:
            data = line.sock.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self._drop(line, connections, _ended(line, _reason_of(error.errno or 0)))
            return
        if line.session is not None:
            self._read_sealed(line, line.session, data, connections)
        elif not data:
            self._drop(line, connections, _ended(line, _GONE))
        elif connections.received(line.address, data):
            connections.send_held_back(line.address)

    def _read_sealed(
        self,
        line: _SocketConnection,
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
            self.send(line.address, outgoing, is_sealed=True)
        if failure:
            reason = f"cannot connect to {line.address}: {failure}"
            self._drop(line, connections, _ended(line, failure) if was_open else reason)
            return
        if session.is_open and not was_open:
            connections.opened(line.address)
        if plain and connections.received(line.address, plain):
            connections.send_held_back(line.address)
        if session.has_ended and self._lines.get(line.address) is line:
            self._drop(line, connections, _ended(line, _GONE))

    def _drop(self, line: _SocketConnection, connections: "ClientConnections", reason: str) -> None:
        self.hang_up(line.address)
        connections.lost(line.address, reason)


def _ended(line: _SocketConnection, reason: str) -> str:
    return f"connection to {line.address} ended: {reason}"


def _reason_of(number: int) -> str:
    return os.strerror(number).lower()
