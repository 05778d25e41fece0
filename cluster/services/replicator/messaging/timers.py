"""Wakes the replicator for deadlines and resends, for eviction, and to remove expired values."""

from typing import Final

from actors import Context
from cluster.core.replicator.recovery.clock_trust import ClockTrust
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.types import MS_PER_S
from cluster.services.messages.failure_detector import ProbeNow
from cluster.services.messages.peers import ReplyOverdue
from cluster.services.node_context import NodeContext
from cluster.services.replicator.internal_messages import (
    EvictionDue,
    ExpirySweepDue,
    PopularityReportDue,
    TickDue,
)
from cluster.services.replicator.memory_manager import MemoryManager
from cluster.services.replicator.messaging.popularity_reports import PopularityReports
from cluster.services.timer import Timer

EXPIRE_INTERVAL_S: Final = 0.5
EXPIRE_INTERVAL_MAX_S: Final = 5.0
"""Minimum and maximum intervals between sweeps. The maximum limits how long an expired value is
kept, since a new record may expire before the sweep that is already scheduled."""

EXPIRE_SLICE: Final = 500
"""Records checked per slice of an expiry sweep."""

BUGGIFIED_LATE_S: Final = 0.05
"""Under buggify, the extra delay of a tick, and the shortened interval between sweeps."""


class ReplicatorTimers:
    """Sets timers only while there is work for them, so that an idle node sleeps."""

    def __init__(
        self,
        node: NodeContext,
        coordinator: Coordinator,
        memory: MemoryManager,
        popular: PopularityReports,
        clock: ClockTrust,
    ) -> None:
        self._node: Final = node
        self._coordinator: Final = coordinator
        self._memory: Final = memory
        self._popular: Final = popular
        self._clock: Final = clock
        self._time: Final = coordinator.time
        self._table: Final = coordinator.replicas.table
        self._tick: Final = Timer(TickDue(), self._late_s)
        self._sweep: Final = Timer(ExpirySweepDue())

    def arm(
        self, ctx: Context[TickDue | ExpirySweepDue | EvictionDue | PopularityReportDue]
    ) -> None:
        """Set the timers that are needed after a batch of changes."""
        wanted = self._coordinator.wake_at
        if wanted is not None:
            self._tick.set_by(ctx, wanted)
        if self._memory.evictor is not None:
            self._memory.arm(ctx)
            self._popular.arm(ctx)
        if self._table.expiring and self._sweep.due is None:
            self._sweep.set_after(ctx, EXPIRE_INTERVAL_S)

    def _late_s(self) -> float:
        is_late = self._node.environment.buggify("replicator_ticks_late")
        return BUGGIFIED_LATE_S if is_late else 0.0

    def tick(self) -> None:
        """Run the coordinator's deadlines and resends, and report peers that needed a resend."""
        self._tick.fired()
        self._coordinator.tick()
        detector = self._node.refs.failure_detector
        for node in self._coordinator.take_unresponsive():
            if detector is not None:
                detector.tell(ProbeNow(node))
            else:
                self._node.refs.peers.tell(ReplyOverdue(node))

    def sweep_expired(self, ctx: Context[ExpirySweepDue]) -> None:
        """Remove one slice of expired values, and schedule the next if any record has an expiry."""
        self._sweep.fired()
        if not self._clock.is_trusted:
            # A clock that is ahead would remove values that are still valid.
            self._sweep.set_after(ctx, EXPIRE_INTERVAL_S)
            return
        wall_ms = self._time.wall_ms
        removed = self._table.expire(wall_ms, EXPIRE_SLICE)
        self._memory.expired(removed)
        due_ms = self._table.next_sweep_ms()
        if due_ms is None:
            return
        wait_s = (due_ms - wall_ms) / MS_PER_S
        if self._node.environment.buggify("replicator_sweeps_at_once"):
            wait_s = BUGGIFIED_LATE_S
        elif wait_s > 0.0:
            # Clamp only a sweep that is not due yet. An overdue sweep continues immediately.
            wait_s = min(max(wait_s, EXPIRE_INTERVAL_S), EXPIRE_INTERVAL_MAX_S)
        self._sweep.set_after(ctx, wait_s)
