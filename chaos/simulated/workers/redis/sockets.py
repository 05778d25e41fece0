"""The socket and the asyncio transport that redis-py gets instead of real ones."""

import abc
import asyncio
import errno
import os
from collections.abc import Iterable, Sequence
from typing import Any, Final

from chaos.simulated.workers.loop_bridge import in_trio

ADDRESS: Final = ("127.0.0.1", 6379)
"""Only reported to redis-py, and never dialled."""


class RedisEndpoint(abc.ABC):
    """The client's end of a connection.

    Attributes:
        inbox: the bytes that have arrived.
        is_reset: whether the server has ended the connection.
        is_closed: whether the client has.
    """

    def __init__(self) -> None:
        self.inbox: Final = bytearray()
        self.is_reset = self.is_closed = False

    @property
    def is_readable(self) -> bool:
        """Whether a read would return at once."""
        return bool(self.inbox) or self.is_reset or self.is_closed

    def take(self, size: int) -> bytes:
        """Remove bytes from the inbox."""
        data = bytes(self.inbox[:size])
        del self.inbox[:size]
        return data

    @abc.abstractmethod
    def send(self, commands: Sequence[Any]) -> None:
        """Send what redis-py has written, without blocking."""

    @abc.abstractmethod
    def wait(self, timeout_s: float | None) -> None:
        """Block the calling thread until the connection is readable, or the timeout ends."""

    async def readable(self) -> None:
        """Wait on trio until the connection is readable."""
        raise NotImplementedError

    def close(self) -> None:
        """Close the connection."""
        self.is_closed = True


class Socket:
    """The part of `socket.socket` that redis-py uses."""

    def __init__(self, end: RedisEndpoint, timeout_s: float | None) -> None:
        self.end: Final = end
        self._timeout_s = timeout_s

    def sendall(self, data: Any) -> None:
        """As over TCP, only the next read reports a reset."""
        self.end.send([data])

    def poll(self, timeout_s: float | None) -> bool:
        """Return whether the socket becomes readable within a timeout."""
        if timeout_s != 0 and not self.end.is_readable:
            self.end.wait(timeout_s)
        return self.end.is_readable

    def recv(self, size: int) -> bytes:
        """Return the next bytes, or none at the end of the stream."""
        if self.poll(self._timeout_s):
            return self.end.take(size)
        if self._timeout_s == 0:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        raise TimeoutError("timed out")

    def recv_into(self, buffer: bytearray) -> int:
        """Like `recv`, for the hiredis parser."""
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def settimeout(self, timeout_s: float | None) -> None:
        """Set the timeout of reads."""
        self._timeout_s = timeout_s

    def gettimeout(self) -> float | None:
        """Return the timeout of reads."""
        return self._timeout_s

    def getpeername(self) -> tuple[str, int]:
        """Return a placeholder."""
        return ADDRESS

    def shutdown(self, _how: int = 0) -> None:
        """Close the connection."""
        self.end.close()

    getsockname, close = getpeername, shutdown


class RedisTransport(asyncio.Transport):
    """Connects an endpoint to asyncio's streams.

    Args:
        end: the connection.
        is_immediate: whether replies are there as soon as a command is sent, as in fixtures.
    """

    def __init__(self, end: RedisEndpoint, *, is_immediate: bool) -> None:
        super().__init__({"peername": ADDRESS, "sockname": ADDRESS})
        self.end: Final = end
        self._is_immediate: Final = is_immediate
        self._loop: Final = asyncio.get_running_loop()
        self._is_lost = False
        self.reader: Final = asyncio.StreamReader()
        self._protocol: Final = asyncio.StreamReaderProtocol(self.reader)
        self._protocol.connection_made(self)
        self._deliver()

    def open_writer(self) -> asyncio.StreamWriter:
        """Return the writer of this connection."""
        return asyncio.StreamWriter(self, self._protocol, self.reader, self._loop)

    def writelines(self, commands: Iterable[Any]) -> None:
        """Send commands."""
        self.end.send([*commands])
        if self._is_immediate:
            self._deliver()

    def _deliver(self, _: object = None) -> None:
        if self.end.is_closed:
            return
        if self.end.inbox:
            self._protocol.data_received(self.end.take(len(self.end.inbox)))
        if self.end.is_reset:
            self._protocol.eof_received()
        elif not self._is_immediate:
            in_trio(self.end.readable).add_done_callback(self._deliver)

    def pause_reading(self) -> None:
        """Do nothing: the replies are in memory either way."""

    resume_reading = pause_reading

    def is_closing(self) -> bool:
        """Whether the client has closed the connection, or its process has ended."""
        return self.end.is_closed

    def close(self) -> None:
        """Close the connection. As with a real transport, this raises if the loop is closed."""
        if not self._is_lost:
            self._is_lost = True
            self.end.close()
            self._loop.call_soon(self._protocol.connection_lost, None)

    abort = close
