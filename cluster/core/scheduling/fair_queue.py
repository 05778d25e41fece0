"""Schedules client connections fairly across all ports of a node.

Invariant: a node starts only a bounded amount of client work per *cycle*. Between cycles it
finishes that work and serves its peers, so new requests cannot starve those in progress.

Example: client A has sent 1,000 small requests, and client B sends one. A's *turn* starts about 20
of them. A full turn ends the cycle, and A queues in the *fair line*. B has had less work and goes
first, so it waits for one turn instead of 1,000 requests.

Work is counted rather than timed, so that simulations behave the same. One unit is the cost of one
more key in a batch, a microsecond or two, or of 512 bytes. A request costs 18 units, an HTTP data
request 200, and opening a Redis connection 800.

* A turn takes what has arrived, up to `TURN_WORK`. A connection's first turn is immediate while the
  cycle has room; otherwise it queues. Each identity, or else address, gets an equal share.
* The next cycle starts when the node is idle, or after `IDLE_WAITS`. If a cycle takes longer than
  `FINISHING_S`, the next shrinks to what would have taken 0.2 s, but not below one turn. Otherwise
  it grows by 100 units, up to `CYCLE_WORK`. A timer that is `SLOW_PASS_S` late ends a cycle early.
* A request is refused after waiting half of its time (`FairLine.is_overdue`), but only if the line
  has been busy for its whole timeout or cycles are below `SMALL_CYCLE_WORK`. A single burst is thus
  served in full. After a cycle longer than `SLOW_CYCLE_S`, refusals start at once, and that cycle
  counts as waiting time, up to a quarter of the timeout.
* The short commands of all Redis connections take turns as one client, and so do the HTTP requests
  of one identity. Each pipeline has its own turns, which are short while others wait. While the
  line is empty, each poll of the Redis port starts a new cycle.
"""

import heapq
from typing import Final

import attrs

REQUEST_WORK: Final = 16
"""Base cost of a request, excluding its keys and bytes."""
REFUSAL_WORK: Final = 2
DECODING_WORK: Final = 2
"""Cost of decoding a frame, and also of decoding each message in it."""
READ_WORK: Final = 16
"""Base cost of reading from a connection, excluding the bytes read."""
BYTES_PER_WORK: Final = 512

TURN_WORK: Final = 400
"""A turn ends with the request that reaches this much work. A quiet client waits one such turn."""
CYCLE_WORK: Final = 4000
"""Maximum work per cycle. The turn that reaches it is still completed."""
SMALL_CYCLE_WORK: Final = CYCLE_WORK // 4
"""A node that cannot finish this much in time is overloaded."""
FINISHING_S: Final = 0.4
"""Target time for finishing a cycle's work. If the node takes longer, it shrinks its cycles.

A request takes several cycles to complete, so slow cycles make it time out. A lower target would
not help with hundreds of clients: fewer requests would share each round, so most would be refused,
and refusing a request costs nearly as much as serving it in a shared round.
"""
SLOW_CYCLE_S: Final = 0.2
"""A cycle that takes longer than this is slow; see `FairLine.is_overdue`. It is less than
`FINISHING_S`, because the node would otherwise start requests that miss a one-second timeout."""
IDLE_WAITS: Final = 4
IDLE_WAIT_S: Final = 0.001
"""A node that never becomes idle starts the next cycle after `IDLE_WAITS` waits of `IDLE_WAIT_S`.
Each wait lasts at least one pass of the event loop, so a busier node waits longer."""
SLOW_PASS_S: Final = 0.05
"""A timer that fires this late suggests that the node has started too much work."""

LONG_WAIT_S: Final = 0.25
"""Once connections wait this long for a turn, throughput matters more than latency. A cycle may
then have several full turns, whose work limit grows with the wait: large batches are cheaper.
"""

OUT_OF_ORDER_S: Final = 1.0
"""A connection that has waited this long for its first turn jumps the queue. With hundreds of
connections, it would otherwise wait until each has had a turn. Its client would then time out
without even a refusal, and consider the node dead."""
OUT_OF_ORDER_SHARE: Final = 0.75
"""The fraction of a cycle that such connections may use. The rest keeps quiet clients
responsive."""


@attrs.define(eq=False)
class FairAccount:
    """A tenant, such as an identity, whose connections share one portion of the work.

    Attributes:
        in_line: how many of its connections are waiting for a turn.
    """

    in_line: int = 0


@attrs.define(eq=False)
class LinePlace:
    """The scheduling state of one connection.

    Attributes:
        last_work: the work done in its last turn, which is the estimate for the next.
        next_start: the start of its next turn, in the queue's virtual time.
    """

    last_work: int = READ_WORK + REQUEST_WORK
    next_start: int = 0


class FairLine[T]:
    """The connections that are waiting for a turn, and the budget of the current cycle.

    This is start-time fair queueing. Each `FairAccount` gets an equal share of the work, however
    many connections it has, and connections that have recently had little work go first.

    Attributes:
        room: how much more work may start in this cycle; 0 or less if the cycle is full.
    """

    def __init__(self) -> None:
        self.room = CYCLE_WORK
        self._cycle_work = CYCLE_WORK
        """The initial budget of the current cycle."""
        self._finished_in_s = 0.0
        """How long the node took to finish the last cycle."""
        self._waiting: Final[list[tuple[int, int, int, int, float, FairAccount, T]]] = []
        """A heap of (virtual start time, the connection's `next_start` on entry, sequence number,
        expected work, entry time, account, waiter)."""
        self._first_waits: Final[dict[int, float]] = {}
        """The entry time of each connection that is waiting for its first turn, by sequence
        number."""
        self._entered = 0
        self._clock = 0
        """The virtual time: the start of the last turn that was granted in order."""
        self._busy_since = 0.0
        """The time since which requests have been waiting continuously."""

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def first(self) -> T:
        """The next waiter. The queue must not be empty."""
        return self._waiting[0][-1]

    def longest_first_wait_s(self, now: float) -> float:
        """Return the longest time that any connection has been waiting for its first turn."""
        return now - next(iter(self._first_waits.values()), now)

    def drop_first(self) -> None:
        """Remove the next waiter without giving it a turn."""
        _, _, number, _, _, account, _ = heapq.heappop(self._waiting)
        self._first_waits.pop(number, None)
        account.in_line -= 1

    def enter(
        self, account: FairAccount, place: LinePlace, waiter: T, now: float, *, is_again: bool
    ) -> None:
        """Queue a connection for a turn.

        Args:
            account: the tenant whose share the connection uses.
            place: the connection's scheduling state.
            waiter: the value that `next_cycle` returns for this connection.
            now: a monotonic clock, in seconds.
            is_again: whether the connection has had requests waiting ever since it last queued.
        """
        if not (self._waiting or is_again):
            self._busy_since = now
        account.in_line += 1
        self._entered += 1
        if not is_again:
            self._first_waits[self._entered] = now
        was_due = place.next_start
        start = max(self._clock, was_due)
        place.next_start = start + place.last_work * account.in_line
        entry = start, was_due, self._entered, place.last_work, now, account, waiter
        heapq.heappush(self._waiting, entry)

    def next_cycle(self, finished_in_s: float, now: float) -> list[T]:
        """Start a cycle, and remove and return the waiters that get a turn in it.

        Small turns share a cycle, so that their requests share frames. A full turn normally ends
        its cycle, so that a quiet client waits for one flooding client rather than for all of them.

        Args:
            finished_in_s: how long the node stayed busy after the last cycle ended.
            now: a monotonic clock, in seconds.
        """
        self._finished_in_s = finished_in_s
        # Shrink immediately to half of what would have finished in time, but grow in small steps.
        if finished_in_s > FINISHING_S:
            in_time_work = int(self._cycle_work * FINISHING_S / finished_in_s)
            self._cycle_work = max(in_time_work // 2, TURN_WORK)
        else:
            self._cycle_work = min(self._cycle_work + TURN_WORK // 4, CYCLE_WORK)
        self.room = self._cycle_work
        called, expected_work = self._call_out_of_order(now)
        expected_work = min(expected_work, self.room - 1)  # always admit the first waiter
        while self._waiting and expected_work < self.room:
            self._clock, _, number, work, entered_at, account, waiter = heapq.heappop(self._waiting)
            self._first_waits.pop(number, None)
            account.in_line -= 1
            called.append(waiter)
            expected_work += work
            if work >= TURN_WORK and now - entered_at < LONG_WAIT_S:
                break
        return called

    def _call_out_of_order(self, now: float) -> tuple[list[T], int]:
        """Remove and return the waiters that have waited too long, with their expected work."""
        called: list[T] = []
        expected_work = 0
        if self.longest_first_wait_s(now) < OUT_OF_ORDER_S:
            return called, expected_work
        by_number = {entry[2]: entry for entry in self._waiting}
        for number, entered_at in [*self._first_waits.items()]:
            if now - entered_at < OUT_OF_ORDER_S or expected_work >= OUT_OF_ORDER_SHARE * self.room:
                break
            del self._first_waits[number]
            _, _, _, work, _, account, waiter = by_number.pop(number)
            account.in_line -= 1
            called.append(waiter)
            expected_work += work
        self._waiting[:] = by_number.values()
        heapq.heapify(self._waiting)
        return called, expected_work

    def note_pass(self) -> None:
        """Note a pass of the event loop, which starts a new cycle if no connection is waiting."""
        if not self._waiting:
            self.room = self._cycle_work

    def note_lag(self, late_s: float) -> None:
        """Note how late a timer fired. A slow pass ends the cycle, whatever budget remains.

        A node learns how much it can finish only at the end of a cycle. Without this, a slow node
        would start many seconds' worth of work when a flood arrives.
        """
        if late_s > SLOW_PASS_S:
            self.room = min(self.room, 0)

    def turn_work(self, waited_s: float) -> int:
        """Return the work limit for the turn of a connection that has waited `waited_s`."""
        return max(TURN_WORK, min(int(TURN_WORK * waited_s / LONG_WAIT_S), self.room))

    def is_overdue(self, arrived_at: float, deadline: float, now: float) -> bool:
        """Return whether a request has waited half its timeout on a node that is not catching up.

        Its answer would probably be too late, and so would those of all requests behind it.
        However, a burst that the node clears within the timeout is not an overload. Nothing is
        refused until the queue has been busy for that long, or the node has shrunk to small cycles.
        In the latter case, the queue may be briefly empty only because the waiting requests were
        refused.

        After a slow cycle, a request will probably take as long as that cycle did. That time
        therefore counts as waiting time, up to a quarter of the timeout.
        """
        timeout_s = deadline - arrived_at
        waited_s = now - arrived_at
        if self._finished_in_s > SLOW_CYCLE_S:
            return waited_s + min(self._finished_in_s, timeout_s / 4) > timeout_s / 2
        is_behind = now - self._busy_since > timeout_s or self._cycle_work < SMALL_CYCLE_WORK
        return is_behind and waited_s > timeout_s / 2
