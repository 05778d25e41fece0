"""The processor of a simulated host: it does one thing at a time, and its work takes virtual time.

Code takes no virtual time, so connections charge for it: for each turn, read and frame that is
received or sent. The tasks of the host see the time at which the work charged so far ends (see
`VirtualClock.follow`). So their frames leave, and their timers begin, no earlier than that.

Meanwhile frames wait unread. When the work has ended, a *pass* begins, as in trio's loop: all tasks
that wait for a turn run, and those that ask again wait for the next pass.

A processor without a share has no limit. It charges nothing, and no task waits for it.
"""

import json
from typing import Any, Final

import attrs
import msgpack
import trio

from cluster.core.messages import operations as op
from cluster.net.simulation.frame_delivery import Scheduler
from cluster.wire.client_messages import CLIENT_MESSAGES
from cluster.wire.formats.frame_compression import decompressed

MICROSECOND_S: Final = 1e-6

_COORDINATED: Final = (op.Write, op.Delete, op.Read, op.Touch, op.Atomic, op.Expire)
_OUTCOMES: Final = (op.WriteReply, op.ReadReply, op.TouchReply, op.AtomicReply)


@attrs.frozen
class Contents:
    """What a frame carries.

    Attributes:
        requested: the keys of each request that a node is to coordinate, by its id.
        answered: the ids of such requests whose outcomes it has.
        refused: the ids of those that it refuses.
    """

    messages: int
    keys: int
    size_bytes: int
    requested: dict[int, int] = attrs.field(factory=dict)
    answered: list[int] = attrs.field(factory=list)
    refused: list[int] = attrs.field(factory=list)


@attrs.frozen(kw_only=True)
class Prices:
    """The microseconds of a whole core that a frame takes, and each thing in it."""

    frame_us: float
    message_us: float
    key_us: float
    byte_us: float

    def seconds(self, contents: Contents) -> float:
        """Return the time for one frame."""
        items_us = contents.messages * self.message_us + contents.keys * self.key_us
        return (self.frame_us + items_us + contents.size_bytes * self.byte_us) * MICROSECOND_S


RECEIVING: Final = Prices(frame_us=15.0, message_us=10.0, key_us=4.0, byte_us=0.002)
SENDING: Final = Prices(frame_us=110.0, message_us=20.0, key_us=2.0, byte_us=0.002)
"""They include the work that a frame causes. `tests/net/simulation/compare_prices.py` compares
them with real nodes."""

DECODED_KEY_US: Final = 0.2
"""The part of the price of a received key that is due even if its request is refused."""

TURN_S: Final = 100 * MICROSECOND_S
"""The time to wake a task, and to pass what it reads through the actors as one batch."""
READ_S: Final = 50 * MICROSECOND_S
"""The time to read from a socket, however many frames have arrived."""
ACCEPT_S: Final = 100 * MICROSECOND_S
OPENING_S: Final = 400 * MICROSECOND_S
"""The time to accept a connection, and to open that of a Redis client."""

SLICE_S: Final = 1000 * MICROSECOND_S
"""A host works at full speed until it is this far ahead of its share, and then stands still."""


def contents_of(frame: bytes) -> Contents:
    """Count what a frame of the protocol carries; any other bytes count as one message."""
    plain = decompressed(frame)
    try:
        fields = json.loads(plain) if plain.startswith(b"[") else msgpack.unpackb(plain)
    except (ValueError, RecursionError, msgpack.UnpackException):
        fields = None
    match fields:
        case [_, _, _, _, list(messages), *_]:
            return _count(messages, len(frame))
    return Contents(messages=1, keys=0, size_bytes=len(frame))


def _count(messages: list[Any], size_bytes: int) -> Contents:
    contents = Contents(len(messages), sum(map(_keys_in, messages)), size_bytes)
    for message in messages:
        match message:
            case [int(tag), int(request_id), *_]:
                kind = CLIENT_MESSAGES.get(tag)
                if kind in _COORDINATED:
                    contents.requested[request_id] = _keys_in(message)
                elif kind in _OUTCOMES:
                    contents.answered.append(request_id)
                elif kind is op.Refused:
                    contents.refused.append(request_id)
    return contents


def _keys_in(message: Any) -> int:
    """Return the length of the longest list of a message, which has an item for each key."""
    fields = message if isinstance(message, list) else ()
    return max((len(field) for field in fields if isinstance(field, list)), default=0)


class FrameCosts:
    """Prices the frames of one end of a connection.

    A node only decodes a request that it refuses. So the work on the keys of a request is charged
    with its outcome, and not when it is received.
    """

    def __init__(self) -> None:
        self._owed_s: Final[dict[int, float]] = {}
        """By the id of each request that has no answer yet."""

    def receiving_s(self, contents: Contents) -> float:
        """Return the time to charge for a frame that is received."""
        key_s = (RECEIVING.key_us - DECODED_KEY_US) * MICROSECOND_S
        owed_s = {request_id: keys * key_s for request_id, keys in contents.requested.items()}
        self._owed_s.update(owed_s)
        return RECEIVING.seconds(contents) - sum(owed_s.values())

    def sending_s(self, contents: Contents) -> float:
        """Return the time to charge for a frame that is sent."""
        for request_id in contents.refused:
            self._owed_s.pop(request_id, None)
        owed_s = sum(self._owed_s.pop(request_id, 0.0) for request_id in contents.answered)
        return SENDING.seconds(contents) + owed_s


class Processor:
    """The processor of one host, through all its boots; see the module.

    Attributes:
        share: the part of a core that the host gets; None: no limit. It may change at any time.
        busy_until: when the work that was charged so far ends.
        worked_s: the seconds of a whole core that were charged so far.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self.share: float | None = None
        self.busy_until = 0.0
        self.worked_s = 0.0
        self._scheduler: Final = scheduler
        self._earned_at = 0.0
        """When the share has made up for all work so far."""
        self._next_pass: trio.Event | None = None
        self._idle: trio.Event | None = None
        """Events that tasks wait for; None if no task does."""
        self._is_pass_booked = False

    def current_time(self) -> float:
        """Return the time as the code of the host sees it."""
        return max(self._scheduler.current_time(), self.busy_until)

    def charge(self, work_s: float) -> None:
        """Keep the host busy with work for which a whole core takes this time."""
        share = self.share
        if share is None:
            return
        now = self.current_time()
        self.worked_s += work_s
        self._earned_at = max(self._earned_at, now) + work_s / share
        is_throttled = (self._earned_at - now) * share > SLICE_S
        self.busy_until = self._earned_at if is_throttled else now + work_s

    async def wait_for_turn(self) -> None:
        """Wait for the next pass."""
        if self._next_pass is None:
            self._next_pass = trio.Event()
        self._book_pass()
        await self._next_pass.wait()
        self.charge(TURN_S)

    async def wait_until_idle(self) -> None:
        """Wait for a pass in which no other task wants a turn; without a limit, only yield."""
        if self.share is None:
            await trio.lowlevel.checkpoint()
            return
        if self._idle is None:
            self._idle = trio.Event()
        self._book_pass()
        await self._idle.wait()

    def _book_pass(self) -> None:
        if not self._is_pass_booked:
            self._is_pass_booked = True
            self._scheduler.call_at(self.current_time(), self._finish_work)

    def _finish_work(self) -> None:
        """Put off the pass, only once, until the work that was charged since its booking ends."""
        self._scheduler.call_at(self.current_time(), self._begin_pass)

    def _begin_pass(self) -> None:
        self._is_pass_booked = False
        if self._next_pass is not None:
            self._next_pass.set()
            self._next_pass = None
            if self._idle is not None:
                self._book_pass()
        elif self._idle is not None:
            self._idle.set()
            self._idle = None
