"""Adapts any trio stream to a `TcpStream`.

The socket of a plain `trio.SocketStream` is taken over directly. Any other stream is relayed to one
end of a socket pair, and the connection uses the other end.
"""

import math
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeAlias

import trio

from cluster.net.forking import notify_after_fork
from cluster.net.interface import CLOSE_TIMEOUT_S, SEND_TIMEOUT_S
from cluster.net.plugged.calls import TransportFailed, call
from cluster.net.tcp.stream import RECEIVE_BYTES_DEFAULT, TcpStream
from cluster.parsing.plugin_errors import described

OnFailure: TypeAlias = Callable[[TransportFailed], None]

_ENDED: Final = (trio.BrokenResourceError, trio.ClosedResourceError)
"""The exceptions with which a stream reports an ordinary disconnect."""


async def adopt(
    nursery: trio.Nursery, stream: trio.abc.Stream, remote: str, on_failure: OnFailure
) -> TcpStream:
    """Take ownership of a stream and return it as a `TcpStream`.

    Args:
        nursery: runs the relay task, which ends soon after it is cancelled.
        stream: a stream created by a transport plug-in.
        remote: the name of the other end. A TCP socket uses its peer address instead.
        on_failure: called if a method of the stream fails.

    Raises:
        OSError: no descriptors are left, or the socket is closed. The stream has been closed.
    """
    try:
        if type(stream) is trio.SocketStream and stream.socket.fileno() >= 0:
            sock = socket.socket(fileno=stream.socket.detach())
            is_tcp = sock.family in (socket.AF_INET, socket.AF_INET6)
            taken = TcpStream(sock, remote="" if is_tcp else remote)
            notify_after_fork(taken)
            return taken
        relay = _Relay(stream, remote, on_failure)
    except OSError:
        await close(stream, on_failure)
        raise
    nursery.start_soon(relay.run)
    return relay.far_end


async def close(resource: trio.abc.AsyncResource, on_failure: OnFailure) -> None:
    """Close a stream or listener within `CLOSE_TIMEOUT_S`, even if the caller is cancelled."""
    with trio.CancelScope(shield=True):
        try:
            await call(resource, "aclose", within_s=CLOSE_TIMEOUT_S)
        except TransportFailed as failure:
            if not isinstance(failure.__cause__, _ENDED):
                on_failure(failure)


class _Relay:
    """Copies bytes between a stream and a socket pair, whose `far_end` the connection uses."""

    def __init__(self, stream: trio.abc.Stream, remote: str, on_failure: OnFailure) -> None:
        near, far = socket.socketpair()
        self._stream: Final = stream
        self._on_failure: Final = on_failure
        self._near_end: Final = TcpStream(near, math.inf, remote)  # no timeout: readers may pause
        self.far_end: Final = TcpStream(far, None, remote)
        self._copying: Final = trio.CancelScope(shield=True)
        """Shielded, because a cancelled connection still sends its close reason."""
        notify_after_fork(self.far_end)
        notify_after_fork(self)

    @trio.lowlevel.enable_ki_protection  # deliver Ctrl-C to the main task, not this one
    async def run(self) -> None:
        """Relay until the connection ends and close the stream, then wait to be cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._copy_both_ways)
            try:
                await trio.sleep_forever()
            finally:
                self._end_soon()

    def forked(self, in_trio: bool) -> None:
        """Stop relaying in a forked child, since the data belongs to the parent; see `forking`."""
        self._near_end.forked(in_trio)
        if in_trio:
            self._copying.cancel()

    def _end_soon(self) -> None:
        soon = trio.current_time() + CLOSE_TIMEOUT_S
        self._copying.deadline = min(self._copying.deadline, soon)

    @trio.lowlevel.enable_ki_protection
    async def _copy_both_ways(self) -> None:
        with self._copying:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._copy, self._send)
                await self._copy(self._receive)
                with suppress(*_ENDED):  # the connection has closed its end already
                    await self._near_end.send_eof()
        self._near_end.close()
        await close(self._stream, self._on_failure)

    @trio.lowlevel.enable_ki_protection
    async def _copy(self, direction: Callable[[], Awaitable[None]]) -> None:
        """Relay one direction. After an ordinary disconnect, give the other one time to finish."""
        try:
            await direction()
        except _ENDED:
            self._end_soon()
        except TransportFailed as failure:
            if isinstance(failure.__cause__, _ENDED):
                if reason := failure.__cause__.__cause__:  # trio chains the underlying error
                    self.far_end.trouble = f"{failure} ({described(reason)})"
                self._end_soon()
                return
            self.far_end.trouble = str(failure)
            self._on_failure(failure)
            self._copying.cancel()

    async def _send(self) -> None:
        with suppress(trio.BrokenResourceError):  # the far end was closed with unread bytes
            while data := await self._near_end.receive_some():
                await call(self._stream, "send_all", data, within_s=SEND_TIMEOUT_S)
        if self.far_end.is_closed:
            self._copying.cancel()
        elif isinstance(self._stream, trio.abc.HalfCloseableStream):
            await call(self._stream, "send_eof", within_s=SEND_TIMEOUT_S)

    async def _receive(self) -> None:
        size, kinds = RECEIVE_BYTES_DEFAULT, (bytes, bytearray)
        while data := await call(self._stream, "receive_some", size, returns=kinds):
            await self._near_end.send_all(data)
