"""Delivers frames between hosts at the right time, applying all active faults.

A line is one direction between two hosts. `FrameDelivery` schedules arrivals on a timer heap, so
sending is a plain call and needs no task per frame. Like TCP, it keeps each connection's frames in
order, unless a fault reorders them. It holds frames at a clog or a slow link, and drops them at a
cut, even if they were sent before it began. A delayed frame waits at its sender, at most until the
rule ends. Both simulated and real nodes use it.

The `Owner` is notified of every frame: first with `booked`, and then, immediately or later, with
`deliver` or `lose`.
"""

import math
import random
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

import attrs

from cluster.core.progress import PROGRESS_BYTES, PROGRESS_S
from cluster.net.simulation.fault_rules import CLEAR, FaultRule, FaultTable, FrameHit, Host, Path
from cluster.net.simulation.frame_faults import Delays, apply_faults, delay_of
from cluster.net.tcp.keep_alive import UNREACHABLE_AFTER_S

LatencyS: TypeAlias = tuple[float, float]
"""The minimum and maximum of a uniformly distributed latency, in seconds."""

_VERBS: Final = {"lost": "dropped", "reordered": "delayed"}
"""Maps counter names to the verbs used in traces, where they differ."""


class Scheduler(Protocol):
    """A timer heap, such as `actors.testing.VirtualClock`."""

    def current_time(self) -> float:
        """Return the time in seconds."""

    def call_at(self, when: float, fn: Callable[[], None], /) -> Any:
        """Call `fn` at `when`. Calls for the same time run in the order they were scheduled."""


class Direction(Protocol):
    """One direction of one connection, in which frames stay in order.

    Attributes:
        last_arrival: the arrival time of the last frame sent. Later frames cannot arrive earlier.
        greeting: the first frame of the connection.
        generation: `FaultTable.generation` when the connection was opened.
    """

    last_arrival: float
    greeting: bytes
    generation: int

    def progressed(self) -> None:
        """Record that another part of a large frame has crossed a slow link."""


class Owner(Protocol):
    """Receives notifications about frames. `order` is the value passed to `FrameDelivery.send`."""

    def booked(self, order: Any, frame: bytes, /) -> None:
        """Record that the frame is in flight."""

    def deliver(self, order: Any, frame: bytes, /) -> None:
        """Handle the frame's arrival."""

    def lose(self, order: Any, frame: bytes, why: str, /) -> None:
        """Handle the frame's loss."""


class _Held(NamedTuple):
    """A held frame or zero-size event, with the callbacks for its delivery and loss."""

    size_bytes: int
    deliver: Callable[[], None]
    lose: Callable[[], None]
    order: Direction | None = None


@attrs.define
class _Delayed:
    """A frame or event that waits at its sender, until `proceed` sends it on its way."""

    sent_at: float
    delays: Delays
    proceed: Callable[[], None]

    @property
    def due_at(self) -> float:
        return self.sent_at + sum(late_s for _, late_s in self.delays)


@attrs.define
class _HeldFrames:
    """The frames and events queued on one line because of a clog or a slow link."""

    source: Host
    target: Host
    items: deque[_Held] = attrs.field(factory=deque)
    bytes_per_second: float = 0.0
    """The speed of the current transmission, or 0 if there is none."""
    turn: int = 0
    """Identifies the current transmission. A restart changes it to invalidate the old timer."""


class FrameDelivery:
    """All lines of a network."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        faults: FaultTable,
        owner: Owner,
        latency_s: LatencyS | None = None,
    ) -> None:
        """Create the lines.

        Args:
            scheduler: provides the clock and timers.
            rng: the source of randomness for latencies and faults.
            faults: the active faults.
            owner: notified of every frame.
            latency_s: the base latency of every frame. If None, it is 0 and uses no randomness.
        """
        self._scheduler = scheduler
        self._rng = rng
        self._faults = faults
        self._owner = owner
        self._latency_s = latency_s
        self._waiting: dict[tuple[str, str], _HeldFrames] = {}
        self._delayed: dict[object, deque[_Delayed]] = {}
        """A queue for each `Direction`, and for each frame or event that others may overtake."""
        self._turn = 0
        self.busy_s: dict[Host, float] = {}
        """Maps each busy host to the interval, in seconds, at which it receives queued frames."""
        self.on_backlog: Callable[[Host], None] = lambda _: None
        """Called before a busy host receives several frames at once."""
        self._unread: dict[tuple[Host, float], list[Callable[[], None]]] = {}
        self.close = faults.watch(self._faults_changed)
        """Call this when the lines are no longer used."""

    def send(self, source: Host, target: Host, order: Direction, frame: bytes) -> None:
        """Send a frame from `source` to `target`, behind all earlier frames of `order`."""
        path = self._faults.path(source, target, order.generation)
        if path is CLEAR and order not in self._delayed:
            self._owner.booked(order, frame)
            self._schedule(source, target, order, frame, self._latency())
            return
        fate = apply_faults(path, frame, self._rng)
        for word, rule, struck, late_s in fate.hits:
            self._faults.counters[word] += 1
            self._mark(source, target, order, struck, _VERBS.get(word, word), rule, late_s)
        for lost, why in fate.lost:
            self._owner.booked(order, lost)
            self._owner.lose(order, lost, why)
        for part in fate.parts:
            self._owner.booked(order, part.frame)
            if part.in_order:
                go = partial(self._schedule, source, target, order, part.frame, self._latency())
                self._delay(order, part.delays, go)
            else:
                arrive = partial(self._arrive, source, target, order, part.frame)
                self._overtakable(self._latency(), part.delays, arrive)

    def follow(
        self, source: Host, target: Host, order: Direction, event: Callable[[], None]
    ) -> None:
        """Run `event`, which closes a connection, after all frames of `order` have arrived.

        If the path is cut, it runs when TCP's keep-alive would time out.
        """
        latency_s = self._latency()

        def lose() -> None:
            self._call_in(UNREACHABLE_AFTER_S, event)

        def go() -> None:
            order.last_arrival = max(self._scheduler.current_time() + latency_s, order.last_arrival)
            arrive = partial(self._event_arrives, source, target, event, lose, order.generation)
            self._scheduler.call_at(order.last_arrival, arrive)

        self._delay(order, self._delays(source, target), go)

    def signal(
        self, source: Host, target: Host, order: Direction, event: Callable[[], None]
    ) -> None:
        """Run `event` when a control frame arrives. This uses no bandwidth and no randomness."""
        path = self._faults.path(source, target, order.generation)
        if path.is_cut:
            return

        def arrive() -> None:
            if self._faults.path(source, target).is_clogged:
                self._event_arrives(source, target, event, _nothing, order.generation)
            else:
                event()

        delays = tuple((rule, rule.low_s) for rule in path.delays)
        self._overtakable(min(self._latency_s or (0.0,)), delays, arrive)

    def run_after_latency(self, source: Host, target: Host, event: Callable[[], None]) -> None:
        """Run `event` after the latency and delay of one frame, unless the path is cut."""
        arrive = partial(self._event_arrives, source, target, event, _nothing)
        self._overtakable(self._latency(), self._delays(source, target), arrive)

    # ----------------------------------------------------------------------- frames in flight

    def _mark(
        self, source: Host, target: Host, order: Direction, frame: bytes, verb: str,
        rule: FaultRule, delay_s: float = 0.0, ago_s: float = 0.0,
    ) -> None:  # fmt: skip
        """Report to the trace that a fault rule has hit a frame."""
        on_hit = self._faults.on_hit
        if on_hit and rule.tally.text:
            way = ">".join(host if isinstance(host, str) else host[0] for host in (source, target))
            at = self._scheduler.current_time() - ago_s
            on_hit(FrameHit(at, way, order.greeting, frame, f"{verb}: {rule.tally.text}", delay_s))

    def _latency(self) -> float:
        return 0.0 if self._latency_s is None else self._rng.uniform(*self._latency_s)

    def _call_in(self, seconds: float, call: Callable[[], None]) -> None:
        self._scheduler.call_at(self._scheduler.current_time() + seconds, call)

    def _delays(self, source: Host, target: Host) -> Delays:
        rules = self._faults.path(source, target).delays
        return tuple((rule, delay_of(rule, self._rng)) for rule in rules)

    def _overtakable(self, latency_s: float, delays: Delays, arrive: Callable[[], None]) -> None:
        self._delay(object(), delays, partial(self._call_in, latency_s, arrive))

    def _delay(self, lane: object, delays: Delays, proceed: Callable[[], None]) -> None:
        """Call `proceed` after the delays, and after all that waits in the same lane."""
        if not delays and lane not in self._delayed:
            proceed()
            return
        item = _Delayed(self._scheduler.current_time(), delays, proceed)
        self._delayed.setdefault(lane, deque()).append(item)
        self._scheduler.call_at(item.due_at, partial(self._pass_due, lane))

    def _pass_due(self, lane: object) -> None:
        queue = self._delayed.get(lane)
        while queue and queue[0].due_at <= self._scheduler.current_time():
            queue.popleft().proceed()
        if not queue:
            self._delayed.pop(lane, None)

    def _schedule(
        self, source: Host, target: Host, order: Direction, frame: bytes, delay_s: float
    ) -> None:
        """Schedule a frame's arrival after earlier ones. A busy host receives at intervals."""
        arrival = self._scheduler.current_time() + delay_s
        if busy_s := self.busy_s.get(target):
            arrival = math.ceil(arrival / busy_s) * busy_s
        order.last_arrival = arrival = max(arrival, order.last_arrival)
        arrive = partial(self._arrive, source, target, order, frame)
        if (target, arrival) in self._unread:
            self._unread[target, arrival].append(arrive)
        elif busy_s:
            self._unread[target, arrival] = [arrive]
            self._scheduler.call_at(arrival, partial(self._arrive_together, target, arrival))
        else:
            self._scheduler.call_at(arrival, arrive)

    def _arrive_together(self, target: Host, arrival: float) -> None:
        unread = self._unread.pop((target, arrival))
        if len(unread) > 1:
            self.on_backlog(target)
        for arrive in unread:
            arrive()

    def _arrive(self, source: Host, target: Host, order: Direction, frame: bytes) -> None:
        """Deliver a frame that has reached its target, unless a fault holds or drops it."""
        path = self._faults.path(source, target, order.generation)
        if path is CLEAR and not self._waiting:
            self._owner.deliver(order, frame)
            return
        mark = partial(self._mark, source, target, order, frame)
        since = self._scheduler.current_time()

        def deliver() -> None:
            if path.barriers:
                held_s = self._scheduler.current_time() - since
                mark("delayed", path.barriers[0], delay_s=held_s, ago_s=held_s)
            self._owner.deliver(order, frame)

        def lose() -> None:
            self._faults.counters["lost"] += 1
            mark("dropped", self._faults.path(source, target, order.generation).barriers[0])
            self._owner.lose(order, frame, "cut")

        if path.is_clogged and not path.is_cut:
            mark("held", path.barriers[0])  # trace it now, since it may never be released
        self._deliver_or_hold(path, source, target, _Held(len(frame), deliver, lose, order))

    def _event_arrives(
        self,
        source: Host,
        target: Host,
        event: Callable[[], None],
        lose: Callable[[], None],
        generation: float = math.inf,
    ) -> None:
        path = self._faults.path(source, target, generation)
        self._deliver_or_hold(path, source, target, _Held(0, event, lose))

    # ----------------------------------------------------------------------- clogs, slow links

    def _deliver_or_hold(self, path: Path, source: Host, target: Host, item: _Held) -> None:
        """Drop, hold or deliver a frame or event that has reached the end of its line."""
        for rule in path.barriers:
            rule.tally.hit()
        if path.is_cut:
            item.lose()
            return
        line = _place(source), _place(target)
        waiting = self._waiting.get(line)
        if waiting is None:
            if not path.holds:
                item.deliver()
                return
            waiting = self._waiting[line] = _HeldFrames(source, target)
        waiting.source, waiting.target = source, target  # more names may be known by now
        waiting.items.append(item)
        self._faults.counters["held"] += bool(item.size_bytes)  # events do not count
        if not waiting.bytes_per_second:
            self._resume(line)

    def _resume(self, line: tuple[str, str]) -> None:
        """Deliver the queued frames that are no longer held, and start the next transmission."""
        waiting = self._waiting.get(line)
        if waiting is None:
            return
        path = self._faults.path(waiting.source, waiting.target)
        while waiting.items and not path.holds:
            self._release(waiting)
            path = self._faults.path(waiting.source, waiting.target)
        waiting.bytes_per_second = 0.0
        if not waiting.items:
            del self._waiting[line]
        elif not path.is_clogged:
            waiting.bytes_per_second = path.bytes_per_second
            self._turn = waiting.turn = self._turn + 1
            self._transmit(line, waiting, waiting.items[0].size_bytes)

    def _transmit(self, line: tuple[str, str], waiting: _HeldFrames, left_bytes: float) -> None:
        """Transmit the next part of the first frame."""
        rate = waiting.bytes_per_second
        part_bytes = min(left_bytes, max(PROGRESS_BYTES, PROGRESS_S * rate))
        done = partial(self._transmitted, line, waiting.turn, left_bytes - part_bytes)
        self._scheduler.call_at(self._scheduler.current_time() + part_bytes / rate, done)

    def _transmitted(self, line: tuple[str, str], turn: int, left_bytes: float) -> None:
        waiting = self._waiting.get(line)
        if waiting is None or not waiting.bytes_per_second or waiting.turn != turn:
            return
        order = waiting.items[0].order
        if left_bytes and order is not None and not self._is_first_cut(waiting):
            self._transmit(line, waiting, left_bytes)
            order.progressed()
        else:
            self._release(waiting)
            self._resume(line)

    def _is_first_cut(self, waiting: _HeldFrames) -> bool:
        order = waiting.items[0].order
        generation = math.inf if order is None else order.generation
        return self._faults.path(waiting.source, waiting.target, generation).is_cut

    def _release(self, waiting: _HeldFrames) -> None:
        is_cut = self._is_first_cut(waiting)
        item = waiting.items.popleft()
        (item.lose if is_cut else item.deliver)()

    def _faults_changed(self) -> None:
        """Cancel the delays of rules that have ended, and resume lines whose speed has changed."""
        active = {*map(id, self._faults.rules())}  # two rules may be equal
        for lane, queue in self._delayed.items():
            for item in queue:
                left = tuple(each for each in item.delays if id(each[0]) in active)
                if len(left) < len(item.delays):
                    item.delays = left
                    due_at = max(item.due_at, self._scheduler.current_time())
                    self._scheduler.call_at(due_at, partial(self._pass_due, lane))
        for line, waiting in self._waiting.items():
            path = self._faults.path(waiting.source, waiting.target)
            rate = 0.0 if path.is_clogged else path.bytes_per_second
            if rate != waiting.bytes_per_second:
                waiting.bytes_per_second = 0.0
                self._call_in(0.0, partial(self._resume, line))


def _place(host: Host) -> str:
    """Return a host's stable name. If it has several names, that is the last one, its address."""
    return host if isinstance(host, str) else host[-1]


def _nothing() -> None:
    """Do nothing, since the owner is not notified of lost events."""
