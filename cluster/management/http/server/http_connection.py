"""One accepted HTTP connection: its bytes, and how long it may be silent."""

import contextlib
import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

import trio

from cluster.net.addresses import parse_address
from cluster.net.tcp.counters import unread_s
from cluster.net.tcp.stream import TcpStream, UntakenError
from cluster.net.tls.certificates import Certificates
from cluster.net.tls.stream import ByteStream
from cluster.net.websocket.tls_accepting import accepted
from cluster.services.stalls import Stalls

OPENING_S: Final = 5.0
"""Longest silence on a new connection."""
KEEP_ALIVE_S: Final = 120.0
"""Longest silence after a request. Common client pools close idle connections sooner (Go after 90
s), so they seldom send a request on a connection that is just being closed."""
UNTAKEN_S: Final = 60.0
"""A connection ends if the client accepts no bytes of its answer for this long. Within one machine,
TCP reports progress in steps of up to 130 kB, so a client that reads less than 3 kB/s may be taken
for dead."""
RECEIVE_BYTES: Final = 64 * 1024
AHEAD_BYTES_MAX: Final = 128 * 1024
"""How far to read ahead after a stall, to find out whether the client has left."""
LINGER_S: Final = 2.0
"""How long data from the client is discarded after the last answer, so that it can read that
answer."""
AT_WORK_S: Final = 0.5
"""At a stop, a client that was answered less than this time ago may be sending its next request.
That one is answered, too."""

LAST_CALL_S: Final = 0.5
"""Clients should begin no more requests this long before a stop gives up unfinished ones."""


class Disconnected(Exception):
    """The client has left, or accepts no bytes, so it cannot be answered."""


class HttpConnection:
    """A connection. One task may send and one may receive at a time.

    Args:
        stream: a connection on which nothing was sent yet.
        certificates: TLS of this node; None for plain text.
        stalls: detects delayed requests.

    Attributes:
        stopping: whether it ends with the next answer, or soon if no request comes.
        keep_alive_s: longest silence between two requests; 0 allows only one request.
        busy: whether requests are being handled; a clean shutdown waits for them.
        idle_since: when it was last busy, by trio's clock.
        is_held_up: whether requests have waited through a stall; `catch_up` clears it.
        may_half_close: whether a client that has closed its side may still wait for answers.
        task_scope: surrounds everything that is done for it; cancelled when it has to end at once.
    """

    def __init__(
        self,
        stream: TcpStream,
        certificates: Certificates | None = None,
        stalls: Stalls | None = None,
    ) -> None:
        self._stalls: Final = stalls or Stalls()
        self._answered_at = self._sent_at = -math.inf
        self.is_held_up = False
        self.may_half_close = True
        self.is_untaken = False
        """Whether a response was given up, because the client did not read it."""
        self._tcp: Final = stream
        self._stream: ByteStream = stream
        self._certificates: Final = certificates
        self._quiet = trio.CancelScope()
        self.remote: Final = stream.remote
        self._working: Final[set[trio.CancelScope]] = set()
        self._work_until = math.inf
        self.stopping = False
        self.keep_alive_s = KEEP_ALIVE_S
        self.busy = False
        self.idle_since = trio.current_time()
        self.task_scope: Final = trio.CancelScope()

    @property
    def scope(self) -> Mapping[str, Any]:
        """The fields of its connection for the ASGI scope of each request."""
        return {
            "scheme": "http" if self._stream is self._tcp else "https",
            "certificate_names": self._stream.certificate_names,
            "client": parse_address(self.remote),
            "unread_s": unread_s(self._tcp),
        }

    async def encrypt(self) -> None:
        """Agree on TLS if this node has it.

        Raises:
            TlsFailed: there is no agreement; the other side has been told.
            Disconnected: the connection broke.
        """
        if self._certificates is not None:
            try:
                own = self._certificates
                self._stream = await accepted(self._tcp, own.current.http, own.plain)
            except trio.BrokenResourceError as error:
                raise Disconnected(str(error)) from None

    def close(self) -> None:
        """End the connection at once."""
        self._stream.close()
        self._tcp.close()

    async def receive(self, bytes_max: int = RECEIVE_BYTES) -> bytes:
        """Receive bytes; empty at the end. Always lets other tasks run first.

        Raises:
            Disconnected: the connection broke.
        """
        await trio.lowlevel.checkpoint()
        try:
            data = await self._stream.receive_some(bytes_max)
        except trio.BrokenResourceError as error:
            raise Disconnected(str(error)) from None
        self.is_held_up |= self._is_delayed()
        return data

    def _is_delayed(self) -> bool:
        return self._stalls.has_delayed(
            self._stream, self._answered_at, may_half_close=self.may_half_close
        )

    def is_given_up(self) -> bool:
        """Whether requests have waited, and the client has closed. No task may be receiving."""
        if not (self.is_held_up or self._is_delayed()):
            return False
        ahead = b""
        try:
            while (data := self._tcp.receive_now(RECEIVE_BYTES)) and len(ahead) < AHEAD_BYTES_MAX:
                ahead += data
        except trio.BrokenResourceError:
            return True
        self._tcp.put_back(ahead + (data or b""))
        return data == b""

    def catch_up(self) -> None:
        """Clear `is_held_up` if neither bytes nor a close are unread. No task may be receiving."""
        if self.is_held_up:
            self.is_held_up = self.is_given_up() or self._stream.has_buffered

    async def send(self, data: bytes) -> None:
        """Sends everything.

        Raises:
            Disconnected: the connection broke, or the client accepted no byte for `UNTAKEN_S`.
        """
        self._sent_at = trio.current_time()
        try:
            await self._stream.send_all(data)
        except trio.BrokenResourceError as error:
            self.is_untaken |= isinstance(error, UntakenError)
            raise Disconnected(str(error)) from None

    @property
    def has_unread(self) -> bool:
        """Whether received data is still unread."""
        return self._tcp.has_unread

    @property
    def is_late(self) -> bool:
        """Whether a stop will soon give up unfinished requests."""
        return trio.current_time() >= self._work_until - LAST_CALL_S

    @contextlib.contextmanager
    def quiet(self, limit_s: float) -> Iterator[trio.CancelScope]:
        """Limit the time without a request; a stop shortens it.

        Requests that begin and end meanwhile restart the time; see `work` and `rest`.
        """
        with trio.move_on_after(limit_s) as scope:
            self._quiet = scope
            if self.stopping:
                self._shorten_idle_time()
            yield scope

    def hear(self) -> None:
        """Note that a request has begun to arrive, so that a stop waits for the rest of it."""
        self.idle_since = trio.current_time()

    def work(self) -> None:
        """Note that a request is being handled."""
        self.busy = True
        self._quiet.deadline = math.inf

    def rest(self) -> None:
        """Note that no request is being handled any more."""
        self.busy = False
        self.idle_since, self._answered_at = trio.current_time(), self._sent_at
        self._quiet.deadline = self.idle_since + self.keep_alive_s
        if self.stopping:
            self._shorten_idle_time()

    def let_finish(self) -> None:
        """End the connection once no request is under way: the client is to begin no more."""
        self.keep_alive_s = 0.0
        if not self.busy:
            self.rest()

    def stop(self, work_until: float = math.inf) -> None:
        """End the connection soon. Requests under way, or just arriving, are answered.

        Args:
            work_until: when unfinished requests are given up, by trio's clock.
        """
        self.stopping = True
        self._work_until = work_until
        for scope in self._working:
            scope.deadline = work_until
        if not self.busy:
            self._shorten_idle_time()

    def give_way(self) -> None:
        """End the connection, even if a request is on its way: its place is needed."""
        if self.busy:
            self.drop()
        self.idle_since = -math.inf  # so that `stop` waits for no further request
        self.stop()

    def drop(self) -> None:
        """End the connection at once."""
        self.task_scope.cancel("other clients needed its place")

    def _shorten_idle_time(self) -> None:
        self._quiet.deadline = min(self._quiet.deadline, self.idle_since + AT_WORK_S)

    @contextlib.contextmanager
    def working(self) -> Iterator[trio.CancelScope]:
        """Handle a request in this block. A stop cancels it at its time limit; see `let_answer`."""
        with trio.CancelScope(deadline=self._work_until) as scope:
            self._working.add(scope)
            try:
                yield scope
            finally:
                self._working.discard(scope)

    def let_answer(self, working: trio.CancelScope) -> None:
        """Exempt an answer that has begun from the stop's time limit: no error could follow it."""
        self._working.discard(working)
        working.deadline = math.inf

    async def linger(self) -> None:
        """Announce the end, and discard for a while what the client still sends."""
        if self.has_unread:  # closing now would reset the connection and lose the answer
            self.hear()
        with self.quiet(LINGER_S), contextlib.suppress(trio.BrokenResourceError):
            await self._stream.linger()
