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
from typing import Final, Generic, TypeVar

import attrs

REQUEST_WORK: Final = 16
"""The work of a request, without that of its keys and bytes."""
REFUSAL_WORK: Final = 2
DECODING_WORK: Final = 2
"""The work of decoding a frame, and again of each message in it."""
READ_WORK: Final = 16
"""The work of reading from a connection, without that of its bytes."""
BYTES_PER_WORK: Final = 512

TURN_WORK: Final = 400
"""A turn ends with the request that reaches this. A quiet client waits for one such turn."""
CYCLE_WORK: Final = 4000
"""A cycle ends with the turn that reaches this, at the latest."""
SMALL_CYCLE_WORK: Final = CYCLE_WORK // 4
"""A node that cannot finish this much in time is overloaded."""
FINISHING_S: Final = 0.4
"""How long the node should take to finish the work of a cycle. If it takes longer, it makes its
cycles smaller, since a request needs the time of several cycles for its messages. Less would
not help beside hundreds of clients: their requests would share so few rounds that most are refused,
which costs nearly as much as to serve them together."""
SLOW_CYCLE_S: Final = 0.2
"""A cycle that takes longer is slow; see `FairLine.is_overdue`. This is less than `FINISHING_S`, or
a node would begin requests with a timeout of a second that it cannot finish."""
IDLE_WAITS: Final = 4
IDLE_WAIT_S: Final = 0.001
"""A node that does not become idle begins the next cycle after this many waits of this length. No
wait ends before the event loop has made a pass, so the busier it is, the longer they take."""
SLOW_PASS_S: Final = 0.05
"""A timer that is this late shows that the node may have begun too much."""

LONG_WAIT_S: Final = 0.25
"""Once connections wait this long for a turn, the node has to get more done rather than react
quickly. So they share cycles, and their turns grow with the wait: large batches cost less."""

OUT_OF_ORDER_S: Final = 1.0
"""A connection that has waited this long for its first turn goes before those that have had less.
With hundreds of connections, it would else wait until each has had a turn. Its client would get no
refusal before its timeout, and would take the node for dead."""
OUT_OF_ORDER_SHARE: Final = 0.75
"""The part of a cycle that such connections may take. The rest keeps quiet clients quick."""


@attrs.define(eq=False)
class FairAccount:
    """The tenant on whose account connections are served, such as an identity.

    Attributes:
        in_line: how many of its connections wait for a turn.
    """

    in_line: int = 0


@attrs.define(eq=False)
class LinePlace:
    """The place of one connection in the line.

    Attributes:
        last_work: the work of its last turn; the next one is expected to be the same.
        next_start: where its next turn starts, on the clock of the line.
    """

    last_work: int = READ_WORK + REQUEST_WORK
    next_start: int = 0


T = TypeVar("T")


class FairLine(Generic[T]):
    """The connections that wait for a turn, and the room of the present cycle.

    The line uses start-time fair queueing. Each `FairAccount` gets an equal share of the work,
    however many connections it has, and a connection that has lately had little comes first.

    Attributes:
        room: the work that may still begin in this cycle; 0 or less if the cycle is full.
    """

    def __init__(self) -> None:
        self.room = CYCLE_WORK
        self._cycle_work = CYCLE_WORK
        """The room with which the present cycle began."""
        self._finished_in_s = 0.0
        """How long the node took to finish the last cycle."""
        self._waiting: Final[list[tuple[int, int, int, int, float, FairAccount, T]]] = []
        """A heap. Each entry has the start of the turn, the start that was due to the connection,
        the number of the entry, the expected work, the time of entry, account and waiter."""
        self._first_waits: Final[dict[int, float]] = {}
        """When the connections that wait for their first turn have entered, by their numbers."""
        self._entered = 0
        self._clock = 0
        """The start of the last turn that was given."""
        self._busy_since = 0.0
        """Since when there have always been connections with requests that wait."""

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def first(self) -> T:
        """The waiter that is next; the line must not be empty."""
        return self._waiting[0][-1]

    def longest_first_wait_s(self, now: float) -> float:
        """Return the longest time for which a connection has been waiting for its first turn."""
        return now - next(iter(self._first_waits.values()), now)

    def drop_first(self) -> None:
        """Remove the waiter that is next, without a turn."""
        _, _, number, _, _, account, _ = heapq.heappop(self._waiting)
        self._first_waits.pop(number, None)
        account.in_line -= 1

    def enter(
        self, account: FairAccount, place: LinePlace, waiter: T, now: float, *, is_again: bool
    ) -> None:
        """Let a connection wait for a turn.

        Args:
            account: shares its turns with its other connections.
            place: of the connection.
            waiter: what `next_cycle` returns for it.
            now: a monotonic clock, in seconds.
            is_again: whether it has had requests waiting ever since it last entered.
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
        """Begin a cycle; returns the waiters that have their turn in it, and removes them.

        Small turns share a cycle, so that their requests share frames. A full turn is the last of
        its cycle: a quiet client then waits for one flooding client, not for all of them.

        Args:
            finished_in_s: how long the node was busy after the last cycle had ended.
            now: a monotonic clock, in seconds.
        """
        self._finished_in_s = finished_in_s
        # Shrink at once to half of what would have ended in time; grow again in small steps.
        if finished_in_s > FINISHING_S:
            in_time_work = int(self._cycle_work * FINISHING_S / finished_in_s)
            self._cycle_work = max(in_time_work // 2, TURN_WORK)
        else:
            self._cycle_work = min(self._cycle_work + TURN_WORK // 4, CYCLE_WORK)
        self.room = self._cycle_work
        called, expected_work = self._call_out_of_order(now)
        expected_work = min(expected_work, self.room - 1)  # the first in the line is always called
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
        """Remove the waiters that have waited too long; returns them with their expected work."""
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
        """Note that the event loop has made a pass. If no connection waits, a new cycle begins."""
        if not self._waiting:
            self.room = self._cycle_work

    def note_lag(self, late_s: float) -> None:
        """Note how late a timer was. After a slow pass the cycle ends, whatever room it has left.

        A node learns how much it can finish only at the end of a cycle. A slow one would otherwise
        begin the work of many seconds when a flood arrives.
        """
        if late_s > SLOW_PASS_S:
            self.room = min(self.room, 0)

    def turn_work(self, waited_s: float) -> int:
        """Return the work that ends the turn of a connection that has waited so long for it."""
        return max(TURN_WORK, min(int(TURN_WORK * waited_s / LONG_WAIT_S), self.room))

    def is_overdue(self, arrived_at: float, deadline: float, now: float) -> bool:
        """Whether a request has waited for half of its time, at a node that does not catch up.

        Its answer would probably come too late, and all requests behind it would be as late. But a
        burst that the node works off within the time of its requests is no overload, so none is
        refused until the line has been busy for that long, or the node needs small cycles. Its
        line may then be empty for a moment only because it has refused what was waiting.

        After a slow cycle, a request will probably need as long as that took. So that time counts
        as waited, up to a quarter of the request's time.
        """
        timeout_s = deadline - arrived_at
        waited_s = now - arrived_at
        if self._finished_in_s > SLOW_CYCLE_S:
            return waited_s + min(self._finished_in_s, timeout_s / 4) > timeout_s / 2
        is_behind = now - self._busy_since > timeout_s or self._cycle_work < SMALL_CYCLE_WORK
        return is_behind and waited_s > timeout_s / 2
