"""Clean shutdown of client connections, so that clients notice nothing when a node stops.

A client keeps sending until it has heard that the node drains. If the connection closed at once,
the outcome of requests on their way would be unknown. So the node first waits until every active
client was refused a request, and has had the time to read that. Then it stops reading and writes
all answers. Its very last message is a refusal of request 0, which no client ever sends: all
requests without an answer by then were never read, and can safely go to other nodes. Finally it
closes the websocket, and keeps reading until the client has closed it, too.

A client whose credentials are no longer valid is disconnected in the same way, except that nothing
more is read from that moment on. So it gets the answers to its earlier requests, and knows that all
others were not read. If it has a new token, it shows that on its next connection.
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
"""Time after which a refused client has read the refusal, and sends to other nodes."""

ACTIVE_S: Final = 0.5
"""A client that has sent a request within this time counts as active."""

ACTIVE_WAIT_MAX_S: Final = 1.0
"""Longest wait for active clients: those that know no other node keep sending."""

CLOSE_MAX_S: Final = 2.0
"""A client that has not read its answers by then is cut off."""

ANSWERED_MAX_S: Final = 1.0
"""Longest wait for the answers to a client whose credentials are no longer valid."""


class GracefulClose:
    """The client connections of a node, by number, and their shutdown."""

    def __init__(self) -> None:
        self._readers: Final[dict[int, tuple[ClientReader, trio.CancelScope]]] = {}
        self._reason: str | None = None
        """The last message to clients when the node stops; None while it does not.

        Empty if admitted requests are still unanswered: then there is no such message.
        """
        self._client_left = trio.Event()

    def __len__(self) -> int:
        return len(self._readers)

    @property
    def is_closed(self) -> bool:
        """Whether all clients were disconnected. A new one might get no last message any more."""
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
        """Write the remaining answers to a client and close its connection.

        Args:
            session: the actor that writes the connection.
            connection: the connection to close.
            reader: the reader of that connection.
            is_exact: whether all its answers belong to its own requests. If not, counting them does
                not tell which requests are still pending.
        """
        reason = last_words = reader.invalid_reason or self._reason or ""
        if reader.invalid_reason and not (await reader.wait_answered(ANSWERED_MAX_S) and is_exact):
            last_words = ""  # they would claim that all unanswered requests were never read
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
        """Disconnect all clients; returns once they have left, or their time has passed.

        Args:
            context: the shared state of the readers.
            idle: whether no admitted request is unanswered; see `DisconnectClients`.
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
        """When all clients will have read that the node drains, or will no longer be active."""
        return max(
            (
                reader.heard_at + ACTIVE_S
                if reader.refused_at == -math.inf
                else reader.refused_at + REFUSAL_READ_S
                for reader, _ in self._readers.values()
            ),
            default=-math.inf,
        )
