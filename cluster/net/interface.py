"""The transport interface: connections that carry whole frames, and how to open and accept them.

A frame is `bytes`. It arrives whole and in order, or not at all. A connection has one writer and
one reader task. It ends once, with a reason; from then on `send` and `receive` raise
`ConnectionLost` with that reason. If the other end has closed it, `receive` first returns the
frames that have arrived, even after a `send` has failed. Callers decide what frames contain, which
host is at the other end and when to dial again.
"""

from collections.abc import Awaitable, Callable, Mapping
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
"""Longest time that closing a connection takes, whatever the other side does."""

SEND_TIMEOUT_S: Final = 5.0
"""A connection ends if the other side accepts no bytes for this long."""


class BadFrame(ConnectionLost, ProtocolError):
    """Raised by `receive` when the transport itself ended the connection because of invalid input.

    The input was a frame over the limit, a text frame, or bytes that are no frames. The other side
    has been told.
    """


class Connection(Protocol):
    """One open connection."""

    @property
    def remote(self) -> str:
        """The other end, as `host:port`."""

    @property
    def certificate_names(self) -> tuple[str, ...]:
        """Names in the certificate that the other side has proven to own; empty without one."""

    async def send(self, frame: bytes) -> None:
        """Sends a whole frame; waits up to `SEND_TIMEOUT_S` while the other side accepts no bytes.

        If this is cancelled, the connection is dropped: half a frame may be on the wire.

        Raises:
            ConnectionLost: the connection has ended.
            ValueError: the frame exceeds the frame limit.
        """

    def send_now(self, frame: bytes) -> bool:
        """Sends a whole frame if that is possible without waiting.

        Afterwards the connection may have bytes left to send (`has_unsent`). Then call `flush`, or
        `send` another frame.

        Returns:
            Whether the frame was accepted. If not, nothing was sent: use `send`.
        """

    @property
    def has_unsent(self) -> bool:
        """Whether bytes that `send_now` has accepted are still unsent."""

    async def flush(self) -> None:
        """Waits until all accepted bytes are sent. Errors and cancellation are as in `send`."""

    async def receive(self) -> bytes:
        """Waits for the next frame.

        Raises:
            ConnectionLost: the connection has ended; the message says why.
        """

    def take_arrived(self) -> bytes | None:
        """Returns the next frame if it has been read already, without a checkpoint.

        None means that `receive` has to go on. Only that reports the end of the connection.
        """

    def watch(self, on_sign: OnSign) -> None:
        """Calls `on_sign` for signs of life other than whole frames, while a task receives."""

    def ping(self) -> bool:
        """Asks the other end for a `Sign.PONG`; returns False if that would have to wait."""

    def send_receipt(self) -> None:
        """Gives the other end a `Sign.PROGRESS`, unless that would have to wait."""

    def abort(self, reason: str) -> None:
        """Ends the connection at once, without waiting for the other end."""

    async def aclose(self, reason: str = "", code: int = CLOSE_NORMAL) -> None:
        """Ends the connection and tells the other side why, within `CLOSE_TIMEOUT_S`.

        Completes even if the caller is cancelled. Returns at once if the connection has ended.
        """


Keep: TypeAlias = Callable[[int], AbstractAsyncContextManager[trio.CancelScope]]
"""Waits until this many bytes of memory are available, and reserves them during the block. The
block is cancelled if the memory goes to others."""


class AcceptedConnection(Connection, Protocol):
    """A connection from the accepting side.

    Attributes:
        keep: limits the unfinished messages of many connections together; None does not. It is of
            no use where frames arrive whole.
    """

    keep: Keep | None

    def limit_frames(self, bytes_max: int | None) -> None:
        """Accepts no larger frames from now on; None restores the limit of the transport."""

    def read_ahead(self) -> bool:
        """Reads once without waiting, for `take_arrived`; returns whether there was something.

        Only `receive` reads the rest of a large message, since it waits for room (`keep`).
        """


Handler: TypeAlias = Callable[[AcceptedConnection], Awaitable[None]]
OnError: TypeAlias = Callable[[str, Exception], None]
"""Called with the remote address and the exception that a handler raised."""


@attrs.frozen(kw_only=True)
class ConnectionLimits:
    """Limits of a transport.

    Attributes:
        frame_bytes_max: largest frame in either direction.
        connections_max: most accepted connections open at a time; further ones are told that there
            is no room, and closed.
        handshakes_max: most accepted connections that are still opening at a time.
        handshake_timeout_s: longest time that opening may take on the accepting side.
    """

    frame_bytes_max: int = 4 * 1024 * 1024
    connections_max: int = 10_000
    handshakes_max: int = 256
    handshake_timeout_s: float = 5.0


DEFAULT_LIMITS: Final = ConnectionLimits()


class Transport(Protocol):
    """Opens and accepts connections for one host."""

    @property
    def turned_away(self) -> "Mapping[str, Counter]":
        """Counters of connections that failed to open here, by the reasons in `accept_loop`."""

    def dial(self, address: str, *, timeout_s: float) -> AbstractAsyncContextManager[Connection]:
        """Opens a connection to `host:port`; leaving the context closes it.

        The host name is resolved at every dial and all its addresses are tried.

        Raises:
            ConnectionLost: no connection within `timeout_s`; the message says why.
        """

    async def serve(
        self,
        address: str,
        handler: Handler,
        *,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accepts connections at `host:port` until cancelled; port 0 picks a free one.

        A connection lives as long as its handler runs. `ConnectionLost` from a handler is the
        ordinary end. Any other exception ends only its connection: `handlers.run_handler` tells the
        other side, and the exception goes to the transport's `on_error` hook. `task_status` is
        started with the bound `host:port`.

        Raises:
            OSError: the address cannot be bound; the message names it.
            ValueError: `address` is no address.
        """
