"""The socket and the asyncio transport that lead to the simulated Redis."""

import _socket
import asyncio
import errno
import os
import socket
from functools import cache
from typing import Any, Final
from weakref import WeakValueDictionary

import attrs

from chaos.errors import NotPossible
from chaos.simulated.workers.loop_bridge import in_trio
from chaos.simulated.workers.origins import called_from_here
from chaos.simulated.workers.redis.descriptors import new_descriptor, wait_for
from chaos.simulated.workers.redis.wire import Wire, WorkerWire

PEER: Final = ("127.0.0.1", 6379)
"""Only reported to the client, and never dialled."""
GREETING_S: Final = 1.0
"""An unknown asyncio client that sends nothing for this long is waiting for another protocol."""


@attrs.define
class _State:
    socket: "RedisSocket"
    wire: Wire
    descriptor: int
    timeout_s: float | None


_states: Final = WeakValueDictionary[int, _State]()
"""By the id of each open socket, which has no room for attributes. Their hosts keep them alive."""


def _error(code: int) -> OSError:
    return OSError(code, os.strerror(code))


@cache
def _class_for(kind: type) -> type:
    return (
        RedisSocket
        if kind is socket.socket
        else type(kind.__name__, (RedisSocket, kind), {"__slots__": ()})
    )


class RedisSocket(socket.socket):
    """What a socket becomes when it connects to the simulated Redis. Options have no effect."""

    __slots__ = ()

    @staticmethod
    def adopt(end: Any, wire: Wire) -> None:
        """Connect a real socket, which gives up its descriptor."""
        __tracebackhide__ = True
        wire.connect((timeout_s := end.gettimeout()) or None)
        _socket.socket.close(end)
        end.__class__ = _class_for(end.__class__)
        state = _states[id(end)] = _State(end, wire, new_descriptor(wire.host, wire.end), timeout_s)
        wire.host.local(_State, list[_State]).append(state)

    @property
    def _state(self) -> _State:
        if id(self) not in _states:
            raise _error(errno.EBADF)
        return _states[id(self)]

    def release(self) -> Wire:
        """Hand the connection over to a transport."""
        return _states.pop(id(self)).wire

    def fileno(self) -> int:
        """Return a descriptor for `select`, `poll` and `epoll`."""
        return self._state.descriptor if id(self) in _states else -1

    def send(self, data: Any, _flags: int = 0, /) -> int:
        """Send everything at once. As over TCP, only the next read reports a reset."""
        __tracebackhide__ = True
        state = self._state
        if state.wire.end.is_closed:
            raise _error(errno.EPIPE)
        state.wire.timeout_s = state.timeout_s
        state.wire.write(data)
        return memoryview(data).nbytes

    def sendall(self, data: Any, _flags: int = 0, /) -> None:
        """See `send`."""
        __tracebackhide__ = True
        self.send(data)

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        """Return the next bytes, or none at the end of the stream."""
        __tracebackhide__ = True
        wire, timeout_s = self._state.wire, self._state.timeout_s
        timeout_s = 0 if flags & getattr(socket, "MSG_DONTWAIT", 0) else timeout_s
        if not wire.end.is_readable:
            if timeout_s != 0:
                wire.check_protocol()
            wait_for([wire.end], timeout_s)
        if not wire.end.is_readable:
            raise _error(errno.EAGAIN) if timeout_s == 0 else TimeoutError("timed out")
        return bytes(wire.end.inbox[:size]) if flags & socket.MSG_PEEK else wire.read(size)

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        """See `recv`."""
        __tracebackhide__ = True
        data = self.recv(nbytes or len(buffer), flags)
        buffer[: len(data)] = data
        return len(data)

    def settimeout(self, timeout_s: float | None, /) -> None:
        """Set the timeout of reads."""
        if timeout_s is not None and timeout_s < 0:
            raise ValueError("Timeout value out of range")
        self._state.timeout_s = timeout_s

    def gettimeout(self) -> float | None:
        """Return the timeout of reads."""
        return self._state.timeout_s

    def setblocking(self, flag: bool, /) -> None:
        """See `settimeout`."""
        self.settimeout(None if flag else 0.0)

    def getpeername(self) -> tuple[str, int]:
        """Return a placeholder."""
        return PEER

    def getsockopt(self, *_: Any) -> Any:
        """Return 0, which means no error for `SO_ERROR`."""
        return 0

    def setsockopt(self, *_: Any) -> None:
        """Do nothing."""

    def shutdown(self, _how: int, /) -> None:
        """End the connection."""
        __tracebackhide__ = True
        self._state.wire.close()

    def close(self) -> None:
        """End the connection, and give up the descriptor."""
        __tracebackhide__ = True
        if id(self) in _states:
            self.release().close()

    getsockname, do_handshake = getpeername, setsockopt


class RedisTransport(asyncio.Transport):
    """Connects a wire to an asyncio protocol."""

    def __init__(self, wire: Wire, protocol: Any) -> None:
        super().__init__({"peername": PEER, "sockname": PEER})
        self._wire: Final = wire
        self._protocol: Final = protocol
        self._loop: Final = asyncio.get_running_loop()
        self._is_lost = False
        # Messages have no request, so reports show the line that has opened the connection.
        self._read: Final = called_from_here(wire.read)
        protocol.connection_made(self)
        self._loop.call_later(GREETING_S, called_from_here(self._check_protocol))
        self._deliver()

    def _check_protocol(self) -> None:
        try:
            self._wire.check_protocol()
        except NotPossible as error:
            self._lose(error)

    def write(self, data: Any) -> None:
        """Send bytes."""
        __tracebackhide__ = True
        if not self.is_closing():
            self._wire.write(data)
            if not isinstance(self._wire, WorkerWire):  # a fixture gets its replies at once
                self._loop.call_soon(self._deliver)

    def _deliver(self, _: object = None) -> None:
        end = self._wire.end
        if end.is_closed:
            return
        if end.inbox:
            self._protocol.data_received(self._read(len(end.inbox)))
        if end.is_reset and not end.inbox:
            if not self._protocol.eof_received():
                self.close()
        elif isinstance(self._wire, WorkerWire):
            in_trio(end.readable).add_done_callback(self._deliver)

    def pause_reading(self) -> None:
        """Do nothing: the replies are in memory either way."""

    resume_reading = pause_reading

    def is_closing(self) -> bool:
        """Whether the client has closed the connection, or its process has ended."""
        return self._wire.end.is_closed

    def close(self) -> None:
        """Close the connection. As with a real transport, this raises if the loop is closed."""
        __tracebackhide__ = True
        self._wire.close()
        self._lose(None)

    def _lose(self, error: Exception | None) -> None:
        if not self._is_lost:
            self._is_lost = True
            self._loop.call_soon(self._protocol.connection_lost, error)

    abort = close
