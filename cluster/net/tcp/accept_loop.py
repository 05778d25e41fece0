"""Accepts connections for as long as a port is open, whatever errors the system reports.

`trio.serve_listeners` stops the server on unknown errors, and logs a traceback ten times a second
while the process is out of file descriptors. Here every failure is counted and followed by a pause,
and logging is throttled.
"""

import contextlib
import errno
import io
import os
import socket
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

import trio

from cluster.core.telemetry.metrics import Counter
from cluster.net.forking import notify_after_fork
from cluster.net.interface import TurnedAway
from cluster.net.tcp.stream import TcpStream, take_over
from cluster.net.throttled_log import ThrottledLog

PAUSE_S: Final = 0.1
"""Pause after a failed accept. The usual cause, a lack of file descriptors, takes time to clear."""

_MENDS: Final = {
    errno.EMFILE: "; close connections or raise the limit on open files (ulimit -n)",
    errno.ENFILE: "; too many files are open on this machine: close some, or raise its limit",
}


TURNED_AWAY: Final = ("accept", "full", "silent", "stranger")
"""Metric labels for the reasons why a connection fails to open.

"accept": the system returned an error. "full": no capacity. "silent": no complete request arrived
in time. "stranger": anything else, mostly clients that do not speak websocket.
"""


def turned_away() -> TurnedAway:
    """Return a new counter for each reason in `TURNED_AWAY`."""
    return TurnedAway({reason: Counter() for reason in TURNED_AWAY})


class _Port:
    """A listener that is closed in forked children; see `forking`."""

    def __init__(self, listener: trio.SocketListener, untaken_s: float | None) -> None:
        self._listener: Final = listener
        self._untaken_s: Final = untaken_s
        notify_after_fork(self)

    async def accept(self) -> TcpStream:
        """Wait for a connection. In a forked process, wait for ever."""
        with contextlib.suppress(trio.ClosedResourceError):
            return await take_over(self._listener.accept(), self._untaken_s)
        return await trio.sleep_forever()

    def forked(self, in_trio: bool) -> None:
        """Close the listener in a forked process, so that the parent gets all connections."""
        if in_trio:
            self._listener.socket.close()
        else:
            os.close(self._listener.socket.detach())


class Listeners:
    """Accepts connections on any number of listeners.

    Args:
        failures: counts failed accepts.
        untaken_s: the send timeout of accepted connections; see `TcpStream`.
        refuse: tells a client why it is refused, and closes its stream. With this, each listener
            reserves a descriptor, so that a process that has no others left can still say so.
    """

    def __init__(
        self,
        failures: Counter,
        untaken_s: float | None = None,
        refuse: Callable[[TcpStream, str], Awaitable[None]] | None = None,
    ) -> None:
        self._refuse: Final = refuse
        self._failures: Final = failures
        self._untaken_s: Final = untaken_s
        self._log: Final = ThrottledLog()

    async def run(
        self,
        listener: trio.SocketListener,
        nursery: trio.Nursery,
        handle: Callable[[TcpStream], Awaitable[None]],
    ) -> NoReturn:
        """Start `handle` in the nursery for each connection, until cancelled.

        `handle` owns the stream and must not raise an `Exception`. The listener is closed on exit.
        """

        async def start(stream: TcpStream) -> None:
            nursery.start_soon(handle, stream)

        await self.pass_on(listener, start)

    async def pass_on(
        self, listener: trio.SocketListener, take: Callable[[TcpStream], Awaitable[None]]
    ) -> NoReturn:
        """Pass each connection to `take`, until cancelled. The listener is closed at the end."""
        port = _Port(listener, self._untaken_s)
        async with listener, contextlib.AsyncExitStack() as reserve:
            has_reserve = False
            while True:
                try:
                    if self._refuse and not has_reserve:
                        reserve.enter_context(io.FileIO(os.devnull))
                        has_reserve = True
                    stream = await port.accept()
                except OSError as error:
                    text = self._note(error)
                    if (
                        self._refuse
                        and has_reserve
                        and error.errno in _MENDS
                        and listener.socket.is_readable()
                    ):
                        await reserve.aclose()
                        has_reserve = False
                        with contextlib.suppress(OSError):  # another thread took the descriptor
                            await self._refuse(await port.accept(), text)
                    else:
                        await trio.sleep(PAUSE_S)
                else:
                    await take(stream)

    def accept_now(self, listener: socket.socket) -> TcpStream | None:
        """Accept a pending connection on a non-blocking socket, if there is one.

        Errors are ignored here. If one persists, `pass_on` reports it.
        """
        try:
            accepted, _ = listener.accept()
        except OSError:
            return None
        with contextlib.suppress(OSError):  # fails on some systems if the peer has closed
            accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream = TcpStream(accepted, self._untaken_s)
        notify_after_fork(stream)
        return stream

    def _note(self, error: OSError) -> str:
        """Count and log a failure, and return its description."""
        self._failures.value += 1
        reason = os.strerror(error.errno).lower() if error.errno else str(error)
        mend = _MENDS.get(error.errno or 0, "")
        text = f"cannot accept connections: {reason}{mend}"
        self._log.say(reason, text)
        return text
