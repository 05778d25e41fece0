"""Long pipelines: they are executed in turns, and their rest is received meanwhile.

`PipelineTurns` follows the rule of all ports, see `gateway.scheduling.turns`.

Many clients send a whole pipeline before they read any answer. If the node stopped to receive while
it waits to send, both sides would wait for ever. So it keeps the commands that it cannot execute
yet. They are the bytes that the client has sent, however large their answers will be.

All connections of a node share the room for them. Half of it is given freely, so that a client can
finish sending within its timeout. The rest is for clients that take no answers. If that is not
enough, the connection that holds the most is closed. The room is part of `KeptBytes`.
"""

from collections import deque
from collections.abc import Callable, Sequence
from math import inf
from typing import Final

import trio

from cluster.core.scheduling.fair_queue import (
    BYTES_PER_WORK,
    READ_WORK,
    TURN_WORK,
    FairAccount,
    LinePlace,
)
from cluster.gateway.scheduling.buffer_limit import Held, KeptBytes, Reservation
from cluster.gateway.scheduling.turns import ClientTurns
from cluster.net.tcp.counters import counters_of
from cluster.redis.core.ordered.transactions import Words
from cluster.redis.port.parsing import Parsed
from cluster.redis.port.port import RespStream
from cluster.services.stalls import has_closed_promptly

PORT: Final = "redis"
"""The name of this port in metrics of turns."""

WORD_WORK: Final = 2
"""The work of one word of a command."""

RECEIVE_BYTES: Final = 64 * 1024
LONG_BYTES: Final = RECEIVE_BYTES // 2
"""After this many bytes in one read, more are expected."""
CHUNK_BYTES: Final = 64
"""Memory that the bytes of one read take in addition."""
LOOK_AGAIN_S: Final = 0.05
"""How often a connection without room looks for some."""
BLOCKED_S: Final = 0.25
STUCK_S: Final = 3.0
"""After answers have waited this long, their connection may use all room, and then make room."""
PRESUMED_S: Final = 4.0
"""How long a prompt close passes for a half-close, if no reply has tested it."""


class OverrunError(Exception):
    """Raised in place of commands that were dropped for lack of room."""


class PipelineRoom:
    """The commands that wait at one node.

    Attributes:
        kept: counts them among the bytes that the node keeps for clients.
        taken_bytes: their bytes now.
        streams: the open connections that have held some.
    """

    def __init__(self, bytes_max: int, kept: KeptBytes) -> None:
        self.bytes_max = bytes_max
        self.kept: Final = kept
        self.taken_bytes = 0
        self.streams: Final[dict[PipelineStream, None]] = {}

    @property
    def size_bytes(self) -> int:
        """Most bytes of them now, beyond one read for each connection."""
        return min(self.bytes_max, self.taken_bytes + self.kept.free_bytes)

    def make_room(self, stuck: Reservation) -> bool:
        """Make room for a connection whose answers are not taken; True if it may read once more."""
        if self.taken_bytes < self.bytes_max and stuck.grow(RECEIVE_BYTES):
            stuck.shrink(RECEIVE_BYTES)
            return True
        max(self.streams, key=lambda each: each.held_bytes).overrun()
        return False


class PipelineStream:
    """A stream that goes on receiving while its owner executes commands or sends answers.

    Args:
        stream: the connection.
        room: of the node.
        nursery: for the task that receives ahead; most connections never need it.
        is_known: returns whether the client has authenticated; only then it gets room.
        on_overrun: called when its commands are dropped. Further ones are discarded, so that the
            client gets to read why.
        tenant: returns the identity or address that the commands count for.
        is_delayed: returns whether the bytes that are being read have waited through a stall.

    Attributes:
        held_bytes: of the commands that wait.
        is_reset: whether an answer has failed since the client has left. Its commands can still
            be received.
        is_input_ended: whether `end_input` was called.
        is_held_up: whether a command or a stall has taken so long that the client may have timed
            out. `has_closed` clears it.
    """

    def __init__(
        self,
        stream: RespStream,
        room: PipelineRoom,
        nursery: trio.Nursery,
        is_known: Callable[[], bool],
        on_overrun: Callable[[], None],
        tenant: Callable[[], str] = str,
        is_delayed: Callable[[], bool] = bool,
    ) -> None:
        self.stream: Final = stream
        self._room: Final = room
        self._nursery: Final = nursery
        self._is_known: Final = is_known
        self._on_overrun: Final = on_overrun
        self.is_delayed: Final = is_delayed
        self.held_bytes = 0
        self.is_reset = False
        self.is_input_ended = False
        self.is_held_up = False
        self._reservation: Final = room.kept.reservation(Held.PIPELINE, tenant, self.overrun)
        self._chunks: Final = deque[bytes]()
        self._ahead: tuple[trio.CancelScope, trio.Event] | None = None
        """The scope of the task that receives ahead, and whether it has ended."""
        self._error: Exception | None = None
        """What `receive_some` raises after the commands that wait."""
        self._was_open = True
        """The last that `is_open` could know before the input ended."""
        self._has_eof = False
        self._is_probed = False
        """Whether a reply has followed the EOF. A client that has left answers it with a reset."""
        self._is_receiving = False
        self._sending_since = inf

    @property
    def has_unsent(self) -> bool:
        """Whether bytes that `send_now` has accepted are still unsent."""
        return self.stream.has_unsent

    def send_now(self, data: bytes) -> bool:
        """Accept all data if some can be sent at once; returns whether it was accepted."""
        self._is_probed = self._has_eof
        return self.stream.send_now(data)

    async def send_all(self, data: bytes) -> None:
        """Send everything, and receive meanwhile."""
        self._sending_since = trio.current_time()
        self._start()
        try:
            await self.stream.send_all(data)
        finally:
            self._sending_since = inf

    async def receive_some(self) -> bytes:
        """Return the next bytes; none at the end of the stream, or of the input (`end_input`).

        Raises:
            OverrunError: commands were dropped.
            trio.BrokenResourceError: the connection broke.
            trio.ClosedResourceError: see `TcpStream`.
        """
        if self._chunks:
            await trio.lowlevel.checkpoint()
        if self._ahead is not None and not self._chunks:
            await self.stop()
        if self._chunks:
            data = self._next_chunk()
        elif self._error is not None:
            raise self._error
        elif self.is_input_ended:
            return b""
        else:
            data = await self._wait_for_bytes()
        if len(data) >= LONG_BYTES or self._sending_since < inf:
            self._start()
        return data

    async def _wait_for_bytes(self) -> bytes:
        """Receive from the stream; returns no bytes if `end_input` interrupts the wait."""
        self._is_receiving = True
        try:
            # A larger read would let new bytes in, and hide how long the first ones have waited.
            first = await self.stream.receive_some(1)
            self.is_held_up |= self.is_delayed()
            return first and first + (self.stream.receive_now(RECEIVE_BYTES - 1) or b"")
        except trio.ClosedResourceError:
            if not self.is_input_ended:
                raise
            return b""
        finally:
            self._is_receiving = False

    def receive_now(self) -> bytes:
        """Return the next bytes if they have arrived. An error is left to `receive_some`."""
        if self._chunks:
            return self._next_chunk()
        if self._ahead is not None or self._error is not None or self.is_input_ended:
            return b""
        try:
            data = self.stream.receive_now(RECEIVE_BYTES) or b""
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._error = error
            return b""
        if len(data) >= LONG_BYTES:
            self._start()
        return data

    def is_open(self) -> bool:
        """Whether the client has not closed the connection, as far as this node can know now.

        Any task may call this while the owner waits for something else than the stream.
        """
        if self.is_input_ended:
            return self._was_open and self._error is None and not self.is_reset
        try:
            while self._ahead is None and self._error is None:
                data = self.stream.receive_now(RECEIVE_BYTES)
                if not data:
                    self._has_eof = data is not None
                    return data is None
                self._chunks.append(data)
                self._count(len(data) + CHUNK_BYTES)
                if self.held_bytes >= LONG_BYTES:
                    self._start()
                    return not self.is_reset
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._error = error
        is_receiving = self._ahead is not None and not self._ahead[1].is_set()
        return is_receiving and self._error is None and not self.is_reset

    def may_read(self, *, is_first_request: bool) -> bool:
        """Whether the client is connected, or has only closed its sending side; see `is_open`.

        Until a reply has tested that, only a prompt close tells. A pooled connection may have
        carried new requests until its timeout, so this counts only behind the first request.
        """
        if self.is_open():
            return True
        counters = counters_of(self.stream)
        if self.is_reset or self._error is not None or counters.is_broken:
            return False
        is_presumed = is_first_request and counters.quiet_s < PRESUMED_S
        return self._is_probed or (is_presumed and has_closed_promptly(self.stream))

    async def wait_for_receipt(self) -> None:
        """Wait until a closed client has acknowledged the replies just sent, or else `is_reset`."""
        self._is_probed = True
        while self.may_read(is_first_request=False):
            await trio.sleep(LOOK_AGAIN_S)  # a proxy acknowledges before it learns of a reset
            if not counters_of(self.stream).unacknowledged:
                break
        self.is_reset = not self.may_read(is_first_request=False)

    async def has_closed(self, *, expects_more: bool = False) -> bool:
        """Whether the client has closed the connection, or its sending side.

        After a delay, the close may lie behind many bytes. So these are received first.
        With `expects_more`, some are known to be missing.
        """
        seen_bytes = -LONG_BYTES if expects_more else 0
        looks_ahead = self.is_held_up and self._is_known()
        while self.is_open() and looks_ahead and self.held_bytes >= seen_bytes + LONG_BYTES:
            seen_bytes = self.held_bytes
            await trio.sleep(LOOK_AGAIN_S)
        self.is_held_up = False
        return not (self.is_open() or self.is_overrun)

    @property
    def is_overrun(self) -> bool:
        """Whether this node has dropped the client's commands, and is closing the connection."""
        return isinstance(self._error, OverrunError)

    def has_more(self) -> bool:
        """Whether bytes have arrived that nobody has taken yet."""
        if not (self._chunks or self._is_receiving):
            self.is_open()  # it takes them from the socket
        return bool(self._chunks)

    @property
    def is_idle(self) -> bool:
        """Whether nothing is received ahead, so that another task may read the stream."""
        is_held = self._chunks or self.stream.has_buffered
        return self._ahead is None and self._error is None and not is_held

    def _next_chunk(self) -> bytes:
        self._count(-len(self._chunks[0]) - CHUNK_BYTES)
        return self._chunks.popleft()

    async def stop(self) -> None:
        """Stop to receive ahead, so that the stream can be read directly."""
        if self._ahead is not None:
            scope, has_ended = self._ahead
            scope.cancel("nothing is executed now")
            await has_ended.wait()
            self._ahead = None

    def end_input(self) -> None:
        """Take the bytes that have arrived, and no later ones. Any task may call this.

        Later bytes are discarded while answers wait, since their client may read none until it has
        sent all.
        """
        if self._is_receiving:
            self.stream.wake_receiver()
        else:
            self._was_open = self.is_open()  # it empties the socket, so few pipelines are cut
        self.is_input_ended = True

    def close(self) -> None:
        """Drop the commands that wait, and discard further ones."""
        self._error = OverrunError()
        self._chunks.clear()
        self._count(-self.held_bytes)
        self._room.streams.pop(self, None)

    def overrun(self) -> None:
        """Make room for others, or end a wait that cannot end otherwise."""
        self.close()
        self._on_overrun()

    def _count(self, size_bytes: int) -> None:
        """Count bytes as held here and at the node; a negative size releases them."""
        self.held_bytes += size_bytes
        self._room.taken_bytes += size_bytes
        if size_bytes > 0:
            self._reservation.add(size_bytes)
        else:
            self._reservation.shrink(-size_bytes)

    def _start(self) -> None:
        """Start to receive ahead, if the client has authenticated and no task is receiving."""
        is_idle = self._ahead is None and self._error is None and not self._is_receiving
        if is_idle and self._is_known():
            self._ahead = trio.CancelScope(), trio.Event()
            self._nursery.start_soon(self._receive_ahead, *self._ahead)

    async def _receive_ahead(self, scope: trio.CancelScope, has_ended: trio.Event) -> None:
        try:
            with scope:
                await trio.lowlevel.checkpoint_if_cancelled()
                while data := await self.stream.receive_some(RECEIVE_BYTES):
                    if self._error is None and not self.is_input_ended:
                        self._room.streams[self] = None
                        self._chunks.append(data)
                        self._count(len(data) + CHUNK_BYTES)
                    await self._wait_for_room()
                self._has_eof = True
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._error = self._error or error
        finally:
            has_ended.set()

    async def _wait_for_room(self) -> None:
        """Wait until more may be received: up to half of the room, or all if answers block."""
        room = self._room
        await trio.lowlevel.checkpoint()
        while self._error is None and not self.is_input_ended:
            waited_s = trio.current_time() - self._sending_since
            if room.taken_bytes < room.size_bytes // (1 if waited_s >= BLOCKED_S else 2):
                return
            if waited_s >= STUCK_S:
                if room.make_room(self._reservation):
                    return
            else:
                await trio.sleep(LOOK_AGAIN_S)


def work_of(commands: Sequence[Words], size_bytes: int) -> int:
    """Return the work of one read from a connection, which has brought these commands."""
    return READ_WORK + WORD_WORK * sum(map(len, commands)) + size_bytes // BYTES_PER_WORK


class PipelineTurns:
    """The turns of one connection, while its own task executes its commands."""

    def __init__(self, turns: ClientTurns) -> None:
        self._turns: Final = turns
        self._place: Final = LinePlace()
        self._work = 0
        """The work of its present turn."""
        self._work_max = TURN_WORK
        self._has_waited = False
        """Whether the present pipeline has been in the line."""

    @property
    def is_crowded(self) -> bool:
        """Whether others wait in the line. Turns are then short, and share no batch."""
        return bool(self._turns.line)

    @property
    def is_used_up(self) -> bool:
        """Whether the present turn has had its work."""
        return self._work >= self._work_max

    async def begin(self, account: FairAccount) -> None:
        """Take the first turn of a pipeline: at once, unless the cycle is full."""
        self._work = 0
        self._work_max = TURN_WORK
        self._has_waited = self._turns.line.room <= 0
        if self._has_waited:
            await self._turns.wait(account, self._place)

    def count(self, parsed: Parsed, size_bytes: int) -> None:
        """Add a piece of the pipeline to the present turn."""
        is_within_command = parsed.has_more and not parsed.commands
        work = TURN_WORK if is_within_command else work_of(parsed.commands, size_bytes)
        self._work += work
        self._turns.use(self._place, work)
        self._place.last_work = self._work

    async def go_on(self, account: FairAccount) -> None:
        """Wait for the next turn if the present one is used up."""
        if self.is_used_up:
            entered_at = trio.current_time()
            await self._turns.wait(account, self._place, is_again=self._has_waited)
            self._work_max = self._turns.line.turn_work(trio.current_time() - entered_at)
            self._work = 0
            self._has_waited = True
