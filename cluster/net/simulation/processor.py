"""The processor of a simulated host, which does one thing at a time and consumes virtual time.

Running code takes no virtual time, so connections charge an estimated cost for each turn, read and
frame. The host's tasks see the time at which the work charged so far ends (see
`VirtualClock.follow`), so they send frames and start timers no earlier than that.

Meanwhile, incoming frames stay unread. When the work ends, a *pass* begins, as in trio's event
loop: every task that is waiting for a turn runs, and any that asks again waits for the next pass.

A processor whose `share` is None is unlimited. It charges nothing, and no task waits for it.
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
    """A summary of a frame's contents, used to calculate its CPU cost.

    Attributes:
        requested: maps the id of each request that a node must coordinate to its number of keys.
        answered: the ids of the coordinated requests that the frame answers.
        refused: the ids of the requests that the frame refuses.
    """

    messages: int
    keys: int
    size_bytes: int
    requested: dict[int, int] = attrs.field(factory=dict)
    answered: list[int] = attrs.field(factory=list)
    refused: list[int] = attrs.field(factory=list)


@attrs.frozen(kw_only=True)
class Prices:
    """The CPU cost of a frame and of each message, key and byte in it, in microseconds."""

    frame_us: float
    message_us: float
    key_us: float
    byte_us: float

    def seconds(self, contents: Contents) -> float:
        """Return the CPU time for one frame."""
        items_us = contents.messages * self.message_us + contents.keys * self.key_us
        return (self.frame_us + items_us + contents.size_bytes * self.byte_us) * MICROSECOND_S


RECEIVING: Final = Prices(frame_us=15.0, message_us=10.0, key_us=4.0, byte_us=0.002)
SENDING: Final = Prices(frame_us=110.0, message_us=20.0, key_us=2.0, byte_us=0.002)
"""These prices include the work that a frame causes. `tests/net/simulation/compare_prices.py`
compares them with real nodes.
"""

DECODED_KEY_US: Final = 0.2
"""The part of a received key's cost that is charged even if its request is refused."""

TURN_S: Final = 100 * MICROSECOND_S
"""The time to wake a task, and to pass what it reads through the actors as one batch."""
READ_S: Final = 50 * MICROSECOND_S
"""The time to read from a socket, however many frames have arrived."""
ACCEPT_S: Final = 100 * MICROSECOND_S
OPENING_S: Final = 400 * MICROSECOND_S
"""The time to accept a connection, and the time to set up a Redis client's connection."""

SLICE_S: Final = 1000 * MICROSECOND_S
"""A host runs at full speed until it exceeds its CPU share by this much, and is then throttled."""


def contents_of(frame: bytes) -> Contents:
    """Count the contents of a protocol frame. Any other data counts as one message."""
    plain = decompressed(frame)
    try:
        fields = json.loads(plain) if plain.startswith(b"[") else msgpack.unpackb(plain)
    except ValueError, RecursionError, msgpack.UnpackException:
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
    """Count a message's keys as the length of its longest list, which has one item per key."""
    fields = message if isinstance(message, list) else ()
    return max((len(field) for field in fields if isinstance(field, list)), default=0)


class FrameCosts:
    """Calculates the CPU cost of the frames at one end of a connection.

    A refused request costs a node only the decoding. The rest of the per-key work is therefore
    charged when the reply is sent, not when the request is received.
    """

    def __init__(self) -> None:
        self._owed_s: Final[dict[int, float]] = {}
        """The CPU time still to be charged for each unanswered request, by request id."""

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
    """The processor of one host, shared by all its boots; see the module docstring.

    Attributes:
        share: the host's fraction of a core, or None for no limit. It may change at any time.
        busy_until: when the work charged so far ends.
        worked_s: the total CPU time charged so far.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self.share: float | None = None
        self.busy_until = 0.0
        self.worked_s = 0.0
        self._scheduler: Final = scheduler
        self._earned_at = 0.0
        """When all work so far would end if the host never ran faster than its CPU share."""
        self._next_pass: trio.Event | None = None
        self._idle: trio.Event | None = None
        """These events exist only while a task is waiting for them."""
        self._is_pass_booked = False

    def current_time(self) -> float:
        """Return the current time as seen by the host's code."""
        return max(self._scheduler.current_time(), self.busy_until)

    def charge(self, work_s: float) -> None:
        """Keep the host busy with `work_s` seconds of CPU time."""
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
        """Wait for a pass in which no other task wants a turn. Without a CPU limit, just yield."""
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
        """Postpone the pass once, until the work charged since it was scheduled has ended."""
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
