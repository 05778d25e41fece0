"""The transport interface: connections that carry whole frames, and how to open and accept them.

A frame is `bytes`. It arrives whole and in order, or not at all. A connection has one writer task
and one reader task. It ends once, with a reason, and from then on `send` and `receive` raise
`ConnectionLost` with that reason. If the other end closed it, `receive` first returns the frames
that have already arrived, even after a `send` has failed. Frame contents, peer identification and
reconnecting are left to the caller.
"""

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Final, Protocol, TypeAlias

import attrs
import trio

from cluster.errors import ConnectionLost, ProtocolError
from cluster.net.close_codes import CLOSE_NORMAL
from cluster.net.signs import OnSign

if TYPE_CHECKING:
    from cluster.core.telemetry.metrics import Counter

CLOSE_TIMEOUT_S: Final = 1.0
"""The maximum time to close a connection, whatever the other side does."""

SEND_TIMEOUT_S: Final = 5.0
"""A connection ends if the other side accepts no bytes for this long."""


class BadFrame(ConnectionLost, ProtocolError):
    """Raised by `receive` when the transport closed the connection because of invalid input.

    The input was an oversized frame, a text frame, or malformed data. The other side has been
    notified.
    """


class Connection(Protocol):
    """One open connection."""

    @property
    def remote(self) -> str:
        """The other end, as `host:port`."""

    @property
    def certificate_names(self) -> tuple[str, ...]:
        """The names in the other side's verified certificate, or () if it presented none."""

    async def send(self, frame: bytes) -> None:
        """Send a whole frame, failing if the other side accepts no bytes for `SEND_TIMEOUT_S`.

        Cancellation drops the connection, because half a frame may be on the wire.

        Raises:
            ConnectionLost: the connection has ended.
            ValueError: the frame exceeds the frame limit.
        """

    def send_now(self, frame: bytes) -> bool:
        """Send a whole frame if that is possible without waiting.

        Afterwards the connection may have bytes left to send (`has_unsent`). Then call `flush`, or
        `send` another frame.

        Returns:
            Whether the frame was accepted. If not, nothing was sent: use `send`.
        """

    @property
    def has_unsent(self) -> bool:
        """Whether bytes that `send_now` has accepted are still unsent."""

    async def flush(self) -> None:
        """Wait until all accepted bytes are sent. Errors and cancellation are as in `send`."""

    async def receive(self) -> bytes:
        """Wait for the next frame.

        Raises:
            ConnectionLost: the connection has ended; the message says why.
        """

    def take_arrived(self) -> bytes | None:
        """Return the next frame if it has already been read, without a checkpoint.

        If this returns None, call `receive`. Only `receive` reports the end of the connection.
        """

    def watch(self, on_sign: OnSign) -> None:
        """Call `on_sign` for signs of life other than whole frames, while a task is receiving."""

    def ping(self) -> bool:
        """Ask the other end for a `Sign.PONG`. Return False if sending the ping would block."""

    def send_receipt(self) -> None:
        """Send the other end a `Sign.PROGRESS`, unless that would block."""

    def abort(self, reason: str) -> None:
        """Close the connection immediately, without waiting for the other end."""

    async def aclose(self, reason: str = "", code: int = CLOSE_NORMAL) -> None:
        """Close the connection and send the other side the reason, within `CLOSE_TIMEOUT_S`.

        This completes even if the caller is cancelled. It does nothing if already closed.
        """


Keep: TypeAlias = Callable[[int], AbstractAsyncContextManager[trio.CancelScope]]
"""Waits until the given number of bytes of memory is available, and reserves it for the duration of
the block. The block is cancelled if the memory is reclaimed for other connections.
"""


class AcceptedConnection(Connection, Protocol):
    """The accepting side of a connection.

    Attributes:
        keep: enforces a memory limit, shared by many connections, on partly received messages. None
            means no limit. Transports that deliver whole frames do not use it.
    """

    keep: Keep | None

    def limit_frames(self, bytes_max: int | None) -> None:
        """Set the maximum size of received frames. None restores the transport's limit."""

    def read_ahead(self) -> bool:
        """Read once without blocking, to feed `take_arrived`. Return whether anything was read.

        Only `receive` reads the rest of a large message, since that waits for memory (`keep`).
        """


Handler: TypeAlias = Callable[[AcceptedConnection], Awaitable[None]]
OnError: TypeAlias = Callable[[str, Exception], None]
"""Called with the remote address and the exception that a handler raised."""


@attrs.frozen(kw_only=True)
class ConnectionLimits:
    """The limits of a transport.

    Attributes:
        frame_bytes_max: the maximum frame size in either direction.
        connections_max: the maximum number of open accepted connections. Further ones are sent a
            refusal and closed.
        handshakes_max: the maximum number of accepted connections that are still opening.
        handshake_timeout_s: the timeout for opening a connection on the accepting side.
    """

    frame_bytes_max: int = 4 * 1024 * 1024
    connections_max: int = 10_000
    handshakes_max: int = 256
    handshake_timeout_s: float = 5.0


DEFAULT_LIMITS: Final = ConnectionLimits()


class TurnedAway(dict[str, "Counter"]):
    """Counts connections that failed to open. `on_refused` gets a refusal's reason and address."""

    on_refused: Callable[[str, str], None] = staticmethod(lambda _reason, _remote: None)


class Transport(Protocol):
    """Opens and accepts connections for one host."""

    @property
    def turned_away(self) -> TurnedAway:
        """Counters of incoming connections that failed to open, by reason; see `accept_loop`."""

    def dial(self, address: str, *, timeout_s: float) -> AbstractAsyncContextManager[Connection]:
        """Open a connection to `host:port`. Leaving the context closes it.

        The host name is resolved on every dial, and all its addresses are tried.

        Raises:
            ConnectionLost: the attempt failed or timed out; the message says why.
        """

    async def serve(
        self,
        address: str,
        handler: Handler,
        *,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept connections at `host:port` until cancelled. Port 0 picks a free port.

        A connection stays open as long as its handler runs. A handler normally ends by raising
        `ConnectionLost`. Any other exception closes only that connection: `handlers.run_handler`
        notifies the other side and calls the transport's `on_error` hook. `task_status.started`
        receives the bound `host:port`.

        Raises:
            OSError: the address cannot be bound; the message names it.
            ValueError: `address` is malformed.
        """
