"""Queues new connections for their turn, so that they cannot crowd out established ones.

When a command times out, a Redis client closes its connection and opens another, which costs the
node as much as ten commands. A busy node that opened these in arrival order would work only for
clients that have already left, and never recover. All new connections therefore share the turns of
one client (see `turns`). Under a backlog, the newest usually go first, and those whose clients have
left are dropped without being opened.

Turns are not enough for ordered databases. Their commands take many cycles on two nodes, and each
new connection both slows those cycles and adds a command. So while these databases are congested,
opening gets only a small share of the node's time, and the excess load waits here.

A node cannot tell whether a client has closed its connection or only its sending side, and some
clients send commands and leave immediately. A single command is therefore refused only when it is
overdue, as on an open connection, and a pipeline is kept much longer. Both get an error reply.
"""

import enum
from collections import deque
from collections.abc import Callable
from typing import Final, NoReturn, Protocol

import attrs
import trio

from cluster.core.scheduling.fair_queue import TURN_WORK, FairAccount, LinePlace
from cluster.core.telemetry.metrics import Counter
from cluster.gateway.scheduling.turns import ClientTurns

OPENING_WORK: Final = 2 * TURN_WORK
"""The work units charged for setting up and closing one connection."""
IN_ORDER_S: Final = 0.25
"""Connections are opened in arrival order as long as none has waited longer than this."""
OLDEST_EVERY: Final = 4
"""Under a backlog, one in this many openings takes the oldest connection, to prevent starvation."""
LEFT_AFTER_S: Final = 1.0
REFUSED_AFTER_S: Final = 10.0
"""A connection that its client has closed is dropped after `LEFT_AFTER_S` if it has no commands or
a single overdue one, and otherwise after `REFUSED_AFTER_S`.
"""
PAUSE_FACTOR: Final = 10
PAUSE_MAX_S: Final = 0.5
"""After each opening, a congested port pauses for `PAUSE_FACTOR` times as long as the node took to
become idle. A node that is only waiting for a disk or a distant peer therefore hardly pauses.
"""
DROPPED_AT_ONCE: Final = 64
FIRST_BYTES: Final = 16 * 1024
"""Reading ahead to detect a closed connection stops after this many bytes."""


class FirstBytes(enum.Enum):
    """What a client has sent on a connection that has not been opened yet."""

    GREETING = enum.auto()
    """Only the setup commands that client libraries send when they connect."""
    COMMAND = enum.auto()
    PIPELINE = enum.auto()


class NewStream(Protocol):
    """A connection from which nothing has been consumed yet; see `TcpStream`."""

    @property
    def remote(self) -> str: ...  # noqa: D102

    def receive_now(self, bytes_max: int, /) -> bytes | None: ...  # noqa: D102

    def send_now(self, data: bytes, /) -> bool: ...  # noqa: D102

    def put_back(self, data: bytes, /) -> None: ...  # noqa: D102


@attrs.define(eq=False)
class _Arrival:
    stream: NewStream
    serve: Callable[[], None]
    drop: Callable[[], None]
    since: float


class Arrivals:
    """The queue of new connections at one port; see the module docstring.

    Args:
        turns: the node's scheduler.
        free_places: returns how many more connections the port may have open.
        given_up: counts the dropped connections.
        classify: classifies the bytes that a connection has sent.
        refusal: the reply to dropped commands.
        on_refused: called with the address and the bytes of a client whose commands are dropped.
        is_congested: returns whether the open connections already cause too much work.
    """

    def __init__(
        self,
        turns: ClientTurns,
        free_places: Callable[[], int],
        given_up: Counter,
        classify: Callable[[bytes], FirstBytes],
        refusal: bytes,
        on_refused: Callable[[str, bytes], None],
        is_congested: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_congested: Final = is_congested
        self._on_refused: Final = on_refused
        self._classify: Final = classify
        self._refusal: Final = refusal
        self._turns: Final = turns
        self._free_places: Final = free_places
        self._given_up: Final = given_up
        self._account: Final = FairAccount()
        self._place: Final = LinePlace(OPENING_WORK)
        self._waiting: Final = deque[_Arrival]()
        self._has_waiting = trio.Event()
        self._listeners: Final = trio.lowlevel.ParkingLot()
        """The tasks that are blocked in `wait_for_room`."""
        self._opened = 0

    @property
    def has_room(self) -> bool:
        """Whether the port may accept another connection. A full port accepts one, to refuse it."""
        return len(self._waiting) < max(1, self._free_places())

    async def wait_for_room(self) -> None:
        """Wait until the port may accept another connection."""
        if self._waiting and self._is_congested():  # accepting many at once is cheaper
            await self._listeners.park()
        while not self.has_room:
            await self._listeners.park()

    def add(self, stream: NewStream, serve: Callable[[], None], drop: Callable[[], None]) -> None:
        """Add a new connection. Exactly one of `serve` and `drop` is called, now or later."""
        if not self._waiting and self._turns.line.room > 0 and not self._is_congested():
            self._turns.use(self._place, OPENING_WORK)
            serve()
            return
        self._waiting.append(_Arrival(stream, serve, drop, trio.current_time()))
        self._has_waiting.set()

    async def run(self) -> NoReturn:
        """Open queued connections in turn until cancelled, and then drop the rest."""
        try:
            while True:
                await self._has_waiting.wait()
                is_again = False
                while self._waiting:
                    if self._turns.line.room <= 0:
                        await self._turns.wait(self._account, self._place, is_again=is_again)
                        is_again = True
                    self._take_turn(trio.current_time())
                    self._listeners.unpark_all()
                    if self._is_congested():
                        await self._pause()
                self._has_waiting = trio.Event()
        finally:
            while self._waiting:
                self._waiting.popleft().drop()

    async def _pause(self) -> None:
        began = trio.current_time()
        await self._turns.wait(self._account, self._place, is_again=True)
        await trio.sleep(min(PAUSE_FACTOR * (trio.current_time() - began), PAUSE_MAX_S))

    def _take_turn(self, now: float) -> None:
        """Drop abandoned connections from the head of the queue, then open one connection."""
        self._turns.use(self._place, OPENING_WORK)
        waiting = self._waiting
        for _ in range(DROPPED_AT_ONCE):
            if not waiting or not self._dismiss_if_left(waiting[0], now):
                break
            self._given_up.value += 1
            waiting.popleft().drop()
        if not waiting:
            return
        self._opened += 1
        takes_oldest = now - waiting[0].since <= IN_ORDER_S or self._opened % OLDEST_EVERY == 0
        arrival = waiting.popleft() if takes_oldest else waiting.pop()
        if self._dismiss_if_left(arrival, now):
            self._given_up.value += 1
            arrival.drop()
        else:
            arrival.serve()

    def _dismiss_if_left(self, arrival: _Arrival, now: float) -> bool:
        """Return whether to drop a connection because its client has given up.

        If so, its commands are refused. Otherwise, the bytes that were read are put back.
        """
        waited_s = now - arrival.since
        if waited_s < LEFT_AFTER_S:
            return False
        try:
            received, is_closed = _first_bytes(arrival.stream)
            if is_closed and self._refuse_if_due(arrival, received, now):
                return True
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return True
        arrival.stream.put_back(received)
        return False

    def _refuse_if_due(self, arrival: _Arrival, received: bytes, now: float) -> bool:
        """Refuse a closed connection's commands if they are overdue. Return whether to drop it."""
        sent = self._classify(received)
        if sent is FirstBytes.GREETING:
            return True
        is_due = now - arrival.since >= REFUSED_AFTER_S
        if sent is FirstBytes.COMMAND:
            deadline = arrival.since + 2 * LEFT_AFTER_S
            is_due = is_due or self._turns.line.is_overdue(arrival.since, deadline, now)
        if is_due:
            self._on_refused(arrival.stream.remote, received)
            arrival.stream.send_now(self._refusal)
        return is_due


def _first_bytes(stream: NewStream) -> tuple[bytes, bool]:
    """Return the bytes that have arrived, and whether the client then closed the stream."""
    received = b""
    while len(received) < FIRST_BYTES:
        data = stream.receive_now(FIRST_BYTES)
        if not data:  # None means no data yet, and b"" means closed
            return received, data is not None
        received += data
    return received, False
