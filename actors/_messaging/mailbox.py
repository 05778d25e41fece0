"""An actor's mailbox: a bounded user lane and a priority control lane, on trio memory channels.

A task cannot wait on two channels at once. If the owner is waiting, a control message therefore
puts a wake token into the user channel, which reserves one slot for it. Both lanes are drained with
`receive_nowait`, which is sixteen times cheaper than awaiting each message.

The mailbox belongs to the cell, so queued messages survive a restart. The control lane needs no
limit, because its messages are few by construction: one stop, one notification per watch, one tick
per timer key and one result per helper task.
"""

import enum
import math
from collections.abc import Callable
from typing import Any, Final, TypeAlias

import attrs
import trio
from attrs.validators import ge, optional

from actors._messaging.envelope import ControlItem, Directive, Envelope

MAILBOX_CAPACITY: Final = 1024


class Overflow(enum.Enum):
    """The policy for a full mailbox. No policy blocks the sender; to wait, use `Ref.offer`."""

    REJECT = "reject"
    """Shed load: `tell` returns False and `ask` raises."""
    DROP_NEW = "drop_new"
    """Like REJECT, but counted as dropped. For messages that will be resent or superseded."""
    DROP_OLD = "drop_old"
    """Drop the oldest queued message."""


@attrs.frozen(kw_only=True)
class MailboxSpec:
    """A mailbox's limits."""

    capacity: int = attrs.field(default=MAILBOX_CAPACITY, validator=ge(1))
    """Maximum number of user messages."""
    overflow: Overflow = Overflow.REJECT
    weigh: Callable[[Any], int] | None = None
    """Returns a message's weight, which is traced as `bytes`."""
    weight_max: int | None = attrs.field(default=None, validator=optional(ge(1)))
    """Maximum total weight. An empty mailbox accepts even a message that exceeds this limit."""


class _Wake(enum.Enum):
    """The token that wakes an owner whose user lane is empty."""

    WAKE = "wake"


WAKE: Final = _Wake.WAKE

_ControlLane: TypeAlias = tuple[
    trio.MemorySendChannel[ControlItem], trio.MemoryReceiveChannel[ControlItem]
]


class Mailbox:
    """An actor's two message lanes. Only the owner takes messages; putting one never blocks.

    Attributes:
        length: The number of user messages. `control_length` counts the control lane.
        waiting: Whether the owner is blocked in `wait`, or was woken but has not run yet.
    """

    __slots__ = (
        "_control", "_held", "_offers", "_receive", "_refuses", "_room",
        "_send", "_user_in", "_user_out", "_wake_queued", "_weight_max", "capacity", "closed",
        "control_length", "length", "peak", "squeezed", "waiting", "weight",
    )  # fmt: skip

    def __init__(self, spec: MailboxSpec) -> None:
        self.capacity = spec.capacity
        self._weight_max = math.inf if spec.weight_max is None else spec.weight_max
        # One extra slot for the wake token.
        self._user_in, self._user_out = trio.open_memory_channel[Envelope | _Wake](
            spec.capacity + 1
        )
        self._control: _ControlLane | None = None
        """Created on first use to save memory, because every idle connection has a mailbox."""
        # Cache these bound methods, because they are called for every message.
        self._send: Callable[[Envelope], None] = self._user_in.send_nowait
        self._receive: Callable[[], Envelope | _Wake] = self._user_out.receive_nowait
        self._room = trio.lowlevel.ParkingLot()
        self._held: Envelope | None = None  # fetched from the channel, not yet taken
        self._offers = 0  # senders waiting for space
        self.waiting = False
        self._wake_queued = False
        self._refuses = False  # `closed or squeezed`, cached for the hot path
        self.closed = False
        self.squeezed = False
        self.length = 0
        self.control_length = 0
        self.peak = 0
        self.weight = 0

    def put(self, envelope: Envelope) -> bool:
        """Queue a user message. Return False if the mailbox is full, squeezed or closed."""
        length = self.length
        if self._refuses or (
            length and (length >= self.capacity or self.weight + envelope[6] > self._weight_max)
        ):
            return False
        self.length = length = length + 1
        self.weight += envelope[6]
        if length > self.peak:  # noqa: PLR1730  # max() costs three times as much here
            self.peak = length
        self._send(envelope)
        return True

    def put_newest(self, envelope: Envelope) -> list[Envelope]:
        """Queue a user message, and return the oldest ones that were dropped to make room.

        Do not call this on a squeezed mailbox, where dropping messages would not make room.
        """
        dropped: list[Envelope] = []
        while not self.put(envelope):
            if self._held is None and not self._user_out.statistics().current_buffer_used:
                # The only message was passed directly to the waiting owner, which has not run
                # yet. It cannot be dropped, but it has left the channel, so a slot is free.
                self.length -= 1
                self.put(envelope)
                self.length += 1
                break
            dropped.append(self._take_oldest())
        return dropped

    def _take_oldest(self) -> Envelope:
        control = self.control_length
        self.control_length = 0  # makes `take` skip the control lane
        oldest = self.take()
        self.control_length = control
        assert type(oldest) is tuple
        return oldest

    def put_control(self, item: ControlItem) -> None:
        """Queue on the control lane, ahead of all user messages."""
        self.control_length += 1
        if self.closed:
            raise trio.ClosedResourceError
        if self._control is None:
            self._control = trio.open_memory_channel[ControlItem](math.inf)
        self._control[0].send_nowait(item)
        if self.waiting and not self._wake_queued:
            self._wake_queued = True
            self._user_in.send_nowait(WAKE)

    def take(self) -> ControlItem | None:
        """Dequeue the next item, control lane first. Return None if both lanes are empty."""
        if self.control_length:
            assert self._control is not None, "it holds so many"
            self.control_length -= 1
            return self._control[1].receive_nowait()
        if not self.length:
            return None
        envelope = self._held
        if envelope is None:
            item = self._receive()
            if item is WAKE:
                self._wake_queued = False
                item = self._receive()
            assert item is not WAKE, "two wake tokens in one mailbox"
            envelope = item
        else:
            self._held = None
        self.length -= 1
        self.weight -= envelope[6]
        if self._offers:
            self._room.unpark()
        return envelope

    def oldest_sent_at(self) -> float:
        """Return when the oldest queued message was sent.

        Return infinity if there is no message, or if the owner is still in `wait`.
        """
        if self.waiting:
            return math.inf
        while self.length and self._held is None:  # channels cannot be peeked at
            if (first := self._receive()) is WAKE:
                self._wake_queued = False
            else:
                self._held = first
        oldest = math.inf if self._held is None else self._held[4]
        for _ in range(self.control_length):  # one full rotation keeps the order
            item = self.take()
            assert item is not None
            self.put_control(item)
            if not isinstance(item, Directive):
                oldest = min(oldest, (item if isinstance(item, tuple) else item.envelope)[4])
        return oldest

    async def wait(self) -> None:
        """Wait until an item may be available. This is always a trio checkpoint.

        The received item is stored in `_held`, so that a simultaneous cancellation cannot lose it.
        """
        if self.length or self.control_length:
            await trio.lowlevel.checkpoint()
            return
        self.waiting = True
        try:
            item = await self._user_out.receive()
        finally:
            self.waiting = False
        if item is WAKE:
            self._wake_queued = False
        else:
            self._held = item

    async def wait_for_room(self) -> None:
        """Wait until the mailbox may have room, or is closed. Only `Ref.offer` uses this."""
        self._offers += 1
        try:
            await self._room.park()
        finally:
            self._offers -= 1

    def wake_next_sender(self) -> None:
        """Wake the next waiting sender, since taking a heavy message may make room for several."""
        if self._offers and self.length < self.capacity:
            self._room.unpark()

    def squeeze(self) -> None:
        """Reject new user messages as if full, until `release`. Queued ones are still handled."""
        self.squeezed = self._refuses = True

    def release(self) -> None:
        """Accept user messages again, and wake the senders that wait for room."""
        self.squeezed = False
        self._refuses = self.closed
        self._room.unpark_all()

    def close(self) -> list[ControlItem]:
        """Close both lanes permanently, and return the remaining items in dequeue order."""
        left: list[ControlItem] = []
        while (item := self.take()) is not None:
            left.append(item)
        self.closed = self._refuses = True
        self._user_in.close()
        self._user_out.close()
        for end in self._control or ():
            end.close()
        self._room.unpark_all()
        return left
