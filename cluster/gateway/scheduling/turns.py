"""Schedules the turns of connections on all ports, using `core.scheduling.fair_queue`.

The next cycle begins when the node is idle, meaning that no task can run and no connection has
received anything. Peers and work in progress therefore have priority. One of the waiting tasks
watches for that moment, so nothing runs here while the queue is empty.
"""

import enum
from typing import Final, Protocol

import attrs
import trio

from cluster.core.replicator.replication.admission import RETRY_AFTER_MS
from cluster.core.scheduling.fair_queue import (
    IDLE_WAIT_S,
    IDLE_WAITS,
    FairAccount,
    FairLine,
    LinePlace,
)
from cluster.core.telemetry.busiest_clients import BusiestClients
from cluster.core.telemetry.metrics import Registry
from cluster.errors import Overloaded
from cluster.net.throttled_log import ThrottledLog
from cluster.services.node_clock import NodeClock
from cluster.wire.client_messages import BUSY, DEGRADED, DISTANT

WAIT_SECONDS: Final = "hypercache_dist_request_wait_seconds"
SHED_TOTAL: Final = "hypercache_dist_requests_shed_total"
PORTS: Final = ("websocket", "redis", "http")
"""The values of the `port` label of the two metrics above."""


BUSY_WAIT_S: Final = 0.05
BUSY_S: Final = 1.0
"""Clients consider a node late after `BUSY_WAIT_S` at the earliest. If a connection has waited that
long for its first turn, the node reports itself as busy to all clients for `BUSY_S`.
"""

SAMPLED_EVERY: Final = 17
"""One request in this many is sampled. A prime avoids aliasing with periodic workloads."""

CLIENTS_FULL: Final = (
    "hypercache_dist_clients_full_total",
    "Times a client waited because its identity reached its in-flight limit.",
)


class CountedClient(Protocol):
    """The client that a turn's requests are attributed to."""

    @property
    def shown_as(self) -> str:
        """The identity's name, or else the remote host and any name of a Redis client."""


class _State(enum.Enum):
    WAITING = enum.auto()
    KEEPING_TIME = enum.auto()
    """The task is waiting, and also begins the next cycle when the node is idle."""
    CALLED = enum.auto()
    LEFT = enum.auto()
    """The task has stopped waiting. If it was cancelled, its entry may still be in the queue."""


@attrs.define(eq=False)
class _Waiter:
    """A queued task. `woken` is set when it is called or becomes the timekeeper."""

    state: _State = _State.WAITING
    woken: trio.Event = attrs.field(factory=trio.Event)

    def wake(self, state: _State) -> None:
        """Change the state and wake the task."""
        self.state = state
        self.woken.set()


class ClientTurns:
    """The scheduler for one node's client connections.

    Args:
        node_id: the node's name in refusal messages.
        environment: provides the clock, and detects when the node is idle.
        registry: receives the metrics for waits and refusals.
        busiest: receives samples of the clients that have had turns.

    Attributes:
        line: the waiting connections, and the work budget left in the current cycle.
    """

    def __init__(
        self, node_id: str, environment: NodeClock, registry: Registry, busiest: BusiestClients
    ) -> None:
        self.line: Final = FairLine[_Waiter]()
        self._node_id: Final = node_id
        self._environment: Final = environment
        self._busiest: Final = busiest
        self._has_timekeeper = False
        """Whether a waiter is `KEEPING_TIME`. There is always one while any task is `WAITING`."""
        self._peer_flags = self._stuck_flags = 0
        self._flags = 0
        """The union of both sets of flags, precomputed because every frame to a client needs it."""
        self._busy_until: float | None = None
        self._unsampled = 0
        """Requests since the last sample."""
        self._log: Final = ThrottledLog()
        waits = registry.histogram(
            WAIT_SECONDS,
            "Request queueing time, sampled one in 17.",
            ("port",),
        )
        shed = registry.counter(
            SHED_TOTAL,
            "Requests shed after queueing too long.",
            ("port",),
        )
        self._waits: Final = {port: waits.labels(port) for port in PORTS}
        self._shed: Final = {port: shed.labels(port) for port in PORTS}
        self._paused_s: Final = registry.counter(
            "hypercache_dist_client_pauses_seconds_total",
            "Total time that client connections waited while other clients were served.",
        ).labels()

    async def wait(self, account: FairAccount, place: LinePlace, *, is_again: bool = False) -> None:
        """Queue for a turn; see `FairLine.enter`. This is always a checkpoint.

        One waiting task is the timekeeper, which begins each cycle until its own turn comes.
        """
        began = self._environment.now()
        waiter = _Waiter()
        next_start = place.next_start
        self.line.enter(account, place, waiter, began, is_again=is_again)
        try:
            if self._has_timekeeper:
                await waiter.woken.wait()
            else:
                self._has_timekeeper = True
                waiter.state = _State.KEEPING_TIME
            while waiter.state is _State.KEEPING_TIME:
                ended_at = self._environment.now()
                await self._wait_until_idle()
                self._begin_cycle(self._environment.now() - ended_at)
        except BaseException:
            place.next_start = next_start  # undo the charge for the turn that it never got
            raise
        finally:
            was_timekeeper = waiter.state is _State.KEEPING_TIME
            waiter.state = _State.LEFT
            if was_timekeeper:
                self._appoint_timekeeper()
        self._paused_s.value += self._environment.now() - began

    async def _wait_until_idle(self) -> None:
        for _ in range(IDLE_WAITS):
            with trio.move_on_after(IDLE_WAIT_S):
                await self._environment.wait_until_idle()
                return

    def _begin_cycle(self, finished_in_s: float) -> None:
        """Wake the next cycle's waiters. The last cycle's work took `finished_in_s` to finish."""
        now = self._environment.now()
        if self.line.longest_first_wait_s(now) > BUSY_WAIT_S:
            self._busy_until = now + BUSY_S
        called = self.line.next_cycle(finished_in_s, now)
        timekeeper_still_waits = all(each.state is not _State.KEEPING_TIME for each in called)
        for each in called:
            each.wake(_State.CALLED)
        if not timekeeper_still_waits:
            self._appoint_timekeeper()

    def _appoint_timekeeper(self) -> None:
        """Make the first waiter the timekeeper, if there is one."""
        line = self.line
        while line and line.first.state is _State.LEFT:
            line.drop_first()
        self._has_timekeeper = bool(line)
        if line:
            line.first.wake(_State.KEEPING_TIME)

    def set_health(self, *, is_degraded: bool, is_distant: bool) -> None:
        """Record what the failure detector has observed about this node."""
        self._peer_flags = (DEGRADED if is_degraded else 0) | (DISTANT if is_distant else 0)
        self._flags = self._peer_flags | self._stuck_flags

    def set_stuck(self, *, is_stuck: bool) -> None:
        """Record whether an essential actor is stuck, which also makes this node degraded."""
        self._stuck_flags = DEGRADED if is_stuck else 0
        self._flags = self._peer_flags | self._stuck_flags

    def health_flags(self) -> int:
        """Return the health flags that the node sends to its clients."""
        if self._busy_until is not None:
            if self._environment.now() < self._busy_until:
                return BUSY | self._flags
            self._busy_until = None
        return self._flags

    def use(self, place: LinePlace, work: int) -> None:
        """Charge a turn's work to the current cycle."""
        place.last_work = work
        self.line.room -= work

    def note_begun(
        self, port: str, client: CountedClient, requests: int, arrived_at: float
    ) -> None:
        """Count requests that are starting now, and sample their queueing time."""
        self._unsampled += requests
        if self._unsampled >= SAMPLED_EVERY:
            now = self._environment.now()
            self._waits[port].observe(now - arrived_at)
            self._busiest.add(client.shown_as, self._unsampled, now)
            self._unsampled = 0

    def note_refused(
        self, port: str, client: CountedClient, requests: int, arrived_at: float
    ) -> None:
        """Count requests that were shed after queueing too long, and log their client."""
        now = self._environment.now()
        name = client.shown_as
        self._shed[port].value += requests
        self._waits[port].observe(now - arrived_at)
        self._busiest.add(name, requests, now)
        self._log.say(
            "overloaded",
            f"overloaded: requests of {name} are refused after a wait of {now - arrived_at:.1f} s; "
            "hypercache top shows the busiest clients",
            peer=name,
        )

    def refusal(self) -> Overloaded:
        """Return the error for a request that has waited too long."""
        text = (
            f"{self._node_id} is overloaded, and the request has waited too long: "
            "nothing was done; send fewer requests, or try again later"
        )
        return Overloaded(text, RETRY_AFTER_MS / 1000)
