"""Closes client connections gracefully, so that stopping a node causes no client errors.

A client keeps sending until it learns that the node is draining. Closing at once would leave the
outcome of its requests in flight unknown. So the node first waits until every active client has had
a request refused, and has had time to read the refusal. Then it stops reading and writes all
replies. Its last message refuses request 0, an id that clients never use. This means that any
unanswered request was never read, and can safely be sent to another node. Finally the node closes
the websocket, and keeps reading until the client has closed it too.

A client whose credentials are no longer valid is disconnected in the same way, except that reading
stops immediately. It gets the replies to its earlier requests, and knows that the rest were not
read. If it has a new token, it presents it on its next connection.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import trio

from actors import AskError, Ref
from cluster.gateway.websocket.client_writer import ToClientWriter, WriteAndClose
from cluster.gateway.websocket.readers import ClientReader, ReaderContext
from cluster.net.close_codes import CLOSE_GOING_AWAY, CLOSE_REFUSED
from cluster.net.interface import Connection
from cluster.services.running_time import move_on_after_running

REFUSAL_READ_S: Final = 0.1
"""Time allowed for a client to read a refusal and switch to other nodes."""

ACTIVE_S: Final = 0.5
"""A client that has sent a request within this time counts as active."""

ACTIVE_WAIT_MAX_S: Final = 1.0
"""Maximum wait for active clients, since those that know no other node keep sending."""

CLOSE_MAX_S: Final = 2.0
"""A client that has not read its replies within this time is disconnected."""

ANSWERED_MAX_S: Final = 1.0
"""Maximum wait for pending replies to a client whose credentials are no longer valid."""


class GracefulClose:
    """The client connections of a node, by number, and their shutdown."""

    def __init__(self) -> None:
        self._readers: Final[dict[int, tuple[ClientReader, trio.CancelScope]]] = {}
        self._reason: str | None = None
        """The last message to send to clients, or None until shutdown.

        It is empty, and no message is sent, if admitted requests are still unanswered.
        """
        self._client_left = trio.Event()

    def __len__(self) -> int:
        return len(self._readers)

    @property
    def is_closed(self) -> bool:
        """Whether clients are being disconnected, so that a new one might miss the last message."""
        return self._reason is not None

    @contextmanager
    def reading(self, number: int, reader: ClientReader) -> Iterator[None]:
        """Register a connection while it is read. Disconnecting the client ends the block early."""
        scope = trio.CancelScope()
        self._readers[number] = reader, scope
        if self._reason is not None:
            scope.cancel("the node is stopping")
        with scope:
            yield

    def end(self, number: int, reason: str) -> bool:
        """Disconnect a client whose credentials are no longer valid.

        Returns:
            Whether that connection was being read. If not, nothing was done.
        """
        reader, scope = self._readers.get(number, (None, None))
        if reader is None or scope is None:
            return False
        reader.invalid_reason = reason
        scope.cancel("the credentials are no longer valid")
        return True

    async def close_connection(
        self,
        session: Ref[ToClientWriter],
        connection: Connection,
        reader: ClientReader,
        *,
        is_exact: bool,
    ) -> None:
        """Write the remaining replies to a client and close its connection.

        Args:
            session: the actor that writes the connection.
            connection: the connection to close.
            reader: the reader of that connection.
            is_exact: whether all replies are for requests sent on this connection. If not, the
                reply count does not show whether requests are still pending.
        """
        reason = last_words = reader.invalid_reason or self._reason or ""
        if reader.invalid_reason and not (await reader.wait_answered(ANSWERED_MAX_S) and is_exact):
            last_words = ""  # it would wrongly claim that unanswered requests were never read
        async with move_on_after_running(CLOSE_MAX_S):
            with suppress(AskError):  # it was cut off already
                await session.ask(WriteAndClose(last_words), timeout_s=math.inf)
        code = CLOSE_REFUSED if reader.invalid_reason else CLOSE_GOING_AWAY
        await connection.aclose(reason or "going away", code)

    def connection_ended(self, number: int) -> None:
        """Remove a connection that has ended."""
        del self._readers[number]
        self._client_left.set()

    async def close_all(self, context: ReaderContext, *, idle: bool) -> None:
        """Disconnect all clients, and wait until they have closed or timed out.

        Args:
            context: the readers' shared state.
            idle: whether all admitted requests are answered; see `DisconnectClients`.
        """
        now = context.node.environment.now
        latest = now() + ACTIVE_WAIT_MAX_S
        while (left_s := min(self._informed_by(), latest) - now()) > 0.0:  # noqa: ASYNC110 - time
            await trio.sleep(min(left_s, REFUSAL_READ_S))
        self._reason = f"{context.node.node_id} has stopped: ask another node" if idle else ""
        for _, scope in self._readers.values():
            scope.cancel("the node is stopping")
        async with move_on_after_running(CLOSE_MAX_S):
            while self._readers:
                self._client_left = trio.Event()
                await self._client_left.wait()

    def _informed_by(self) -> float:
        """Return the time by which every client will have read a refusal or become inactive."""
        return max(
            (
                reader.heard_at + ACTIVE_S
                if reader.refused_at == -math.inf
                else reader.refused_at + REFUSAL_READ_S
                for reader, _ in self._readers.values()
            ),
            default=-math.inf,
        )
