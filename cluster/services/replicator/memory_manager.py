"""Runs eviction for the replicator, and reports its memory use.

Eviction runs in slices between messages until enough memory is free. This module also publishes the
metrics for memory, evictions and expiries, and records refused writes and evictions in the node's
story.
"""

from functools import partial
from typing import Final, Never

from actors import Context
from cluster.core.evidence import Evidence, Reason
from cluster.core.replicator.eviction.evictor import Evictor
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Counter, Registry
from cluster.services.decisions import NO_PEER, DecisionSums, SumsDue
from cluster.services.key_events import trace_eviction
from cluster.services.messages.replicator import Eviction, EvictionPage, GetEvictions
from cluster.services.node_context import NodeContext
from cluster.services.replicator.internal_messages import EvictionDue
from cluster.services.timer import Timer
from cluster.services.vocabulary import Decision

PAUSE_S: Final = 0.002
"""Pause between eviction slices, during which this and other actors handle messages."""

BUGGIFIED_LATE_S: Final = 0.2
"""How late a slice of eviction runs when buggify delays it."""

PAGE_MAX: Final = 1_000
"""Maximum number of evictions per `EvictionPage`."""


_EVICTED: Final = {
    "evicted": ("evicted", "Records that this node evicted; all replicas remove them."),
    "forgotten": (
        "markers_dropped",
        "Markers of evicted and expired records that were dropped to free memory.",
    ),
}
_DELAYED: Final = {
    "delayed": ("writes_delayed", "Client writes that waited until eviction had freed memory.")
}
_REFUSED: Final = {
    "refusals": (
        "full_refusals",
        ("Writes rejected at --memory-max, including peer writes, which are retried."),
    )
}


def refusal_counter(registry: Registry) -> Counter:
    """Register the counter of refused writes, which all kinds of memory limit share."""
    return registry.counters(_REFUSED)["refusals"]


class MemoryManager:
    """Schedules eviction, and publishes the memory metrics."""

    def __init__(
        self,
        node: NodeContext,
        coordinator: Coordinator,
        table: RecordTable,
        memory_limit: MemoryLimit | None,
        decisions: DecisionSums,
        refusals: Counter,
    ) -> None:
        """Create the evictor if the memory limit allows eviction.

        Args:
            node: the node's context.
            coordinator: writes the eviction markers.
            table: the node's records.
            memory_limit: None if memory is unlimited.
            decisions: aggregates the replicator's story events.
            refusals: see `refusal_counter`.
        """
        rng = node.environment.random(f"eviction/{node.node_id}")
        self.evictor: Final[Evictor | None] = (
            coordinator.evictor(memory_limit, table.popularity, rng)
            if memory_limit is not None and memory_limit.evicts and isinstance(table, EvictingTable)
            else None
        )
        if isinstance(table, EvictingTable):
            table.evictions.on_eviction = partial(trace_eviction, node.trace)
        self._memory_limit: Final = memory_limit
        self._node: Final = node
        self._timer: Final = Timer(EvictionDue(), self._late_s)
        self._has_logged_eviction = False
        self._coordinator: Final = coordinator
        self._decisions: Final = decisions
        self.refusals: Final = refusals
        self.refusals_recorded = self.refusals.value
        """The value of `refusals` when `record_refusals` was last called."""
        self._register_metrics(node.registry, table)
        self._expired: Final = node.registry.counter(
            "hypercache_dist_expired_total", "Values removed after their time to live."
        ).labels()

    def _register_metrics(self, registry: Registry, table: RecordTable) -> None:
        """Register the memory and eviction metrics, even on a node without a memory limit."""
        memory_limit = self._memory_limit
        evictor = self.evictor
        registry.gauge(
            "hypercache_dist_records",
            "Records in memory, including those of deleted and expired keys.",
        ).follow(lambda: len(table))
        registry.gauge(
            "hypercache_dist_memory_bytes", "Record and row memory counted against --memory-max."
        ).follow(lambda: table.held_bytes)
        registry.gauge(
            "hypercache_dist_memory_limit_bytes", "Value of --memory-max; 0: no limit."
        ).follow(lambda: 0 if memory_limit is None else memory_limit.memory_max)
        registry.gauge(
            "hypercache_dist_state_bytes", "Memory of the keys that are state, and never evicted."
        ).follow(lambda: table.protected_bytes)
        registry.gauge(
            "hypercache_dist_state_limit_bytes", "Size of state at which more is refused; 0: none."
        ).follow(lambda: self._coordinator.protected_room.state_bytes_max)
        registry.follow(self._coordinator, _DELAYED)
        if evictor is None:
            registry.counters(_EVICTED)  # without an evictor, these counters stay at 0
        else:
            registry.follow(evictor, _EVICTED)

    def expired(self, count: int) -> None:
        """Count values that were removed after they expired."""
        self._expired.value += count

    def record_refusals(self, ctx: Context[SumsDue]) -> None:
        """Record in the story how many writes have been refused since the last call."""
        count = int(self.refusals.value - self.refusals_recorded)
        self.refusals_recorded = self.refusals.value
        self._decisions.add(ctx, Decision.WRITES_REFUSED, NO_PEER, count, why=self._evidence())

    def _evidence(self) -> Evidence:
        replicas = self._coordinator.replicas
        limit_bytes = replicas.memory_limit.bytes_max if replicas.memory_limit else None
        return Reason.MEMORY_FULL.given(
            held_bytes=replicas.table.held_bytes, limit_bytes=limit_bytes
        )

    def arm(self, ctx: Context[EvictionDue]) -> None:
        """Schedule eviction if memory must be freed. Requires an evictor."""
        evictor = self.evictor
        assert evictor is not None, "without one there is nothing to arm"
        if self._timer.due is None:
            evictor.follow_memory()
            if evictor.is_due():
                self._timer.set_after(ctx, PAUSE_S)

    def _late_s(self) -> float:
        is_late = self._node.environment.buggify("replicator_evicts_late")
        return BUGGIFIED_LATE_S if is_late else 0.0

    def evict(self, ctx: Context[SumsDue]) -> None:
        """Run one slice of eviction."""
        evictor = self.evictor
        memory_limit = self._memory_limit
        assert evictor is not None, "only a node with an evictor sets the timer"
        assert memory_limit is not None, "an evictor needs a memory limit"
        self._timer.fired()
        why = self._evidence()
        count = evictor.step()
        self._decisions.add(ctx, Decision.RECORDS_EVICTED, NO_PEER, count, why=why)
        if count and not self._has_logged_eviction:
            self._has_logged_eviction = True
            limit = "the disk has room for" if memory_limit.disk_shortage else "--memory-max is"
            self._node.log(
                "warning",
                f"records take {memory_limit.held_bytes} bytes, {limit} "
                f"{memory_limit.bytes_max}: from now on the least popular ones are evicted; this "
                "line is logged once",
            )

    def list_evictions(self, ctx: Context[Never], question: GetEvictions) -> None:
        """Answer with a page of recent evictions and the cursor for the next page.

        Evictions are numbered from 1. The evictor remembers only the most recent ones.
        """
        evictor = self.evictor
        if evictor is None:
            ctx.answer(question, EvictionPage([], 0))
            return
        now = ctx.now()
        oldest_kept = next(iter(evictor.recent), 1)
        first = max(oldest_kept, question.after + 1)
        numbers = range(first, evictor.evicted + 1)[:PAGE_MAX]
        page = []
        for number in numbers:
            key, marker, evicted_at = evictor.recent[number]
            page.append(Eviction(key, marker[:STAMP_BYTES], now - evicted_at))
        ctx.answer(question, EvictionPage(page, numbers[-1] if numbers else evictor.evicted))
