"""The timers of all actors of a system, and the one task that fires them.

Setting a key again replaces its timer and invalidates any queued tick. Each timer has a generation,
which `claim` checks just before the tick is handled. Cancelling therefore always works, and each
key has at most one valid tick.

One heap serves all actors. A postponed timer keeps its old heap entry until that entry is due. An
actor that postpones its timer after every batch therefore does not grow the heap.

The task waits for an alarm that is moved when an earlier timer is set, so a timer needs neither a
task nor a scope. An idle `never_waits` actor handles its tick in this task; other actors get it on
their control lane.
"""

import heapq
import math
from collections.abc import Callable, Hashable
from typing import Final, TypeAlias

import attrs
import trio

from actors._messaging.envelope import Tick
from actors._messaging.ref import Recipient
from actors._runtime.alarm import Alarm, new_alarm

Payload: TypeAlias = tuple[object, int]  # the message, and the id of the message that set the timer

COMPACT_FROM: Final = 64  # with fewer heap entries, removing stale ones is not worth it


@attrs.define(eq=False)
class _Timer:
    owner: Recipient
    key: Hashable
    generation: int
    due: float
    payload: Payload
    queued_at: float = math.nan
    """The time in the timer's valid heap entry; NaN once the timer has fired or was dropped."""


@attrs.frozen
class Due:
    """A timer that is due."""

    owner: Recipient
    key: Hashable
    generation: int
    payload: Payload


class TimerTable:
    """Stores timers by owner and key. It reads no clock and runs no task."""

    def __init__(self) -> None:
        self._timers: dict[Recipient, dict[Hashable, _Timer]] = {}
        self._heap: list[tuple[float, int, _Timer]] = []
        self._generation = 0
        self._queued = 0  # valid heap entries

    def set(self, owner: Recipient, key: Hashable, due: float, payload: Payload) -> None:
        """Set or move the timer for a key. `due` is in seconds on the caller's clock."""
        self._generation += 1
        timers = self._timers.setdefault(owner, {})
        timer = timers.get(key)
        if timer is None:
            timer = timers[key] = _Timer(owner, key, self._generation, due, payload)
        else:
            timer.generation, timer.due, timer.payload = self._generation, due, payload
        if not timer.queued_at <= due:  # also true for NaN, which means no heap entry
            self._push(timer)

    def cancel(self, owner: Recipient, key: Hashable) -> bool:
        """Cancel a timer, even if its tick is queued. Return False if there was none."""
        timer = self._timers.get(owner, {}).get(key)
        return timer is not None and self.claim(owner, key, timer.generation)

    def cancel_all(self, owner: Recipient) -> None:
        """Cancel all of an owner's timers."""
        for timer in self._timers.pop(owner, {}).values():
            self._drop(timer)

    def next_due(self) -> float:
        """Return a lower bound for the next due time; `math.inf` without timers."""
        while self._heap and self._stale(self._heap[0]):
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else math.inf

    def pop_due(self, now: float) -> list[Due]:
        """Pop the due timers from the heap, in time order. Each stays valid until it is claimed."""
        due: list[Due] = []
        while self.next_due() <= now:
            timer = heapq.heappop(self._heap)[2]
            timer.queued_at = math.nan
            self._queued -= 1
            if timer.due > now:
                self._push(timer)
            else:
                due.append(Due(timer.owner, timer.key, timer.generation, timer.payload))
        return due

    def claim(self, owner: Recipient, key: Hashable, generation: int) -> bool:
        """Return whether a tick is still valid, and if so remove its timer."""
        timers = self._timers.get(owner, {})
        timer = timers.get(key)
        if timer is None or timer.generation != generation:
            return False
        self._drop(timers.pop(key))
        if not timers:
            del self._timers[owner]
        return True

    def count(self, owner: Recipient) -> int:
        """Return the number of timers that an owner has."""
        return len(self._timers.get(owner, ()))

    def __len__(self) -> int:
        return sum(len(timers) for timers in self._timers.values())

    def _push(self, timer: _Timer) -> None:
        if math.isnan(timer.queued_at):
            self._queued += 1
        timer.queued_at = timer.due
        # The counter also breaks ties, so timers with equal times fire in insertion order.
        self._generation += 1
        heapq.heappush(self._heap, (timer.due, self._generation, timer))
        if len(self._heap) > COMPACT_FROM and len(self._heap) > 2 * self._queued:
            self._heap = [entry for entry in self._heap if not self._stale(entry)]
            heapq.heapify(self._heap)

    def _drop(self, timer: _Timer) -> None:
        if not math.isnan(timer.queued_at):
            timer.queued_at = math.nan
            self._queued -= 1

    @staticmethod
    def _stale(entry: tuple[float, int, _Timer]) -> bool:
        return entry[2].queued_at != entry[0]


class Timers(TimerTable):
    """The timers of one system; times are those of the trio clock."""

    def __init__(self, report_lag: Callable[[float], None]) -> None:
        """Create the timers.

        `report_lag` is called at each wake-up with the number of seconds past the due time.
        """
        super().__init__()
        self._report_lag = report_lag
        self._alarm: Alarm | None = None

    def set(self, owner: Recipient, key: Hashable, due: float, payload: Payload) -> None:
        """Set or move a timer."""
        super().set(owner, key, due, payload)
        if self._alarm is not None and due < self._alarm.due:
            self._alarm.move(due)

    def cancel(self, owner: Recipient, key: Hashable) -> bool:
        """Cancel a timer, even if its tick is queued."""
        found = super().cancel(owner, key)
        if self._alarm is not None and self._alarm.due < (due := self.next_due()):
            self._alarm.move(due)  # avoid a needless wake-up
        return found

    async def run(self) -> None:
        """Fire timers until cancelled."""
        self._alarm = alarm = new_alarm()
        while True:
            # next_due() is only a lower bound, so a postponed timer may cause a needless wake-up.
            await alarm.wait(self.next_due())
            now = trio.current_time()
            self._report_lag(now - alarm.due)
            was_handled_here = False
            for due in self.pop_due(now):
                if was_handled_here:
                    await trio.lowlevel.checkpoint()  # let other tasks run between handlers
                was_handled_here = self._fire(due)

    def _fire(self, due: Due) -> bool:
        """Deliver a tick, and return whether its owner was an idle `never_waits` actor.

        Such an actor handles the tick in this task. Other actors get it on their control lane.
        """
        owner, (message, cause), trace = due.owner, due.payload, due.owner.trace
        envelope = (message, trace.new_id(), cause, 0, trace.clock(), None, 0)
        handle_now = owner.free()
        if handle_now is not None and self.claim(owner, due.key, due.generation):
            handle_now(envelope, "timer")
            return True
        owner.record("timer", envelope)
        if handle_now is None and not owner.mailbox.closed:  # the owner may have just ended
            owner.mailbox.put_control(Tick(due.key, due.generation, envelope))
        return handle_now is not None
