"""Metrics of client operations by op, level and outcome: counts, durations, hits and misses."""

from collections.abc import Container, Sequence
from typing import Final

from actors.calls import REASON
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import GET, PendingRequest
from cluster.core.reserved_keys import PREFIX as RESERVED_PREFIX
from cluster.core.storage.record import is_visible
from cluster.core.telemetry.calls import LARGE_BYTES, OK, SLOW_S
from cluster.core.telemetry.metrics import Counter, Histogram, MetricFamily, Registry
from cluster.core.telemetry.slow_requests import KEPT_KEYS_MAX, SlowRequest, SlowRequests
from cluster.services.call_records import key_text, quorum_failures
from cluster.services.node_context import NodeContext

OPERATION_SECONDS: Final = "hypercache_dist_operation_seconds"


_HEDGES: Final = (
    "read_hedges",
    (
        "Hedged reads: an extra replica was queried (sent) or replied first (won), or the hedging "
        "budget was spent (refused)."
    ),
    "outcome",
)
_REPAIRS: Final = (
    "read_repairs",
    (
        "Stale keys found by reads, and repaired before the reply (written_back), after it (sent) "
        "or not yet (dropped). Does not increase in a healthy cluster."
    ),
    "outcome",
)
_DIRECT: Final = (
    "direct_requests",
    (
        "Requests that clients sent directly to this node's replicas, without a coordinator. A "
        "read is counted by a majority of the replicas, a read_at_one by one, a write by all."
    ),
    "access",
)
_SECOND_ROUNDS: Final = (
    "second_rounds",
    (
        "Keys that needed another round trip: a write fetched stamps first because a replica was "
        "unhealthy (asked_first), or a write (restamped) or read (reread) conflicted with a newer "
        "write."
    ),
    "reason",
)
_POLLS: Final = (
    "near_polls",
    (
        "Polls of shared near caches that got all changes (complete), only as many as fit into a "
        "reply (behind), or had to start over, as after a restart (gap)."
    ),
    "outcome",
)
_COUNTERS: Final = {
    "polls_complete": (*_POLLS, "complete"),
    "polls_behind": (*_POLLS, "behind"),
    "polls_with_gap": (*_POLLS, "gap"),
    "writes_asked_first": (*_SECOND_ROUNDS, "asked_first"),
    "restamps": (*_SECOND_ROUNDS, "restamped"),
    "rereads": (*_SECOND_ROUNDS, "reread"),
    "read_hedges": (*_HEDGES, "sent"),
    "read_hedges_won": (*_HEDGES, "won"),
    "read_hedges_refused": (*_HEDGES, "refused"),
    "write_backs": (*_REPAIRS, "written_back"),
    "read_repairs": (*_REPAIRS, "sent"),
    "read_repairs_dropped": (*_REPAIRS, "dropped"),
    "direct_reads": (*_DIRECT, "read"),
    "direct_reads_at_one": (*_DIRECT, "read_at_one"),
    "direct_writes": (*_DIRECT, "write"),
}
"""For each exported `Counters` attribute: metric name, help text, label name and label value."""


def keys_read(registry: Registry) -> MetricFamily[Counter]:
    """Return the hit and miss counters, which the Redis port also uses for ordered databases."""
    return registry.counter(
        "hypercache_dist_keys_read_total", "Keys that clients have read.", ("outcome",)
    )


class ReplicatorMetrics:
    """Counts client operations, and remembers the slowest ones.

    Each series is cached, because looking it up by its labels costs more than updating it.
    """

    def __init__(
        self, node: NodeContext, counters: Counters, redis_sessions: Container[int]
    ) -> None:
        registry = node.registry
        self._trace: Final = node.trace
        self._path: Final = f"/{node.node_id}/replicator"
        self._redis_sessions: Final = redis_sessions
        """The sessions of the Redis port, which records its own slow commands."""
        self._requests: Final = registry.counter(
            "hypercache_dist_operations_total",
            "Client requests coordinated by this node, counting a batch as one. Excludes direct "
            "requests and those rejected before starting.",
            ("op", "level", "outcome"),
        )
        self._seconds: Final = registry.histogram(
            OPERATION_SECONDS,
            "Latency at the coordinator, from reading a request to answering it.",
            ("op",),
        )
        self._failures: Final = quorum_failures(registry)
        registry.follow(counters, _COUNTERS)
        self.slow: Final = SlowRequests(node.trace.kept)
        read = keys_read(registry)
        self._hits: Final = read.labels("hit")
        self._misses: Final = read.labels("miss")
        self._series: dict[tuple[str, int, str], tuple[Counter, Histogram]] = {}

    def read(self, records: Sequence[bytes | None], wall_ms: int) -> None:
        """Count each record as a hit if it has a visible value, and otherwise as a miss."""
        hits = 0
        for record in records:
            if record is not None and is_visible(record, wall_ms):
                hits += 1
        self._hits.value += hits
        self._misses.value += len(records) - hits

    def finished(self, done: PendingRequest, outcome: str, wall_ms: int) -> None:
        """Count one answered request, and add it to the slow list if it is among the slowest."""
        if done.keys[0].startswith(RESERVED_PREFIX):  # no client has sent it
            self._trace_internal(done, outcome)
            return
        if done.op == GET:
            records = done.records
            if done.failures:  # a key that failed is neither a hit nor a miss
                records = [each for at, each in enumerate(records) if at not in done.failures]
            self.read(records, wall_ms)
        key = (done.op, done.level, outcome)
        series = self._series.get(key)
        if series is None:
            labels = (done.op, done.level_name, outcome)
            series = (self._requests.labels(*labels), self._seconds.labels(done.op))
            self._series[key] = series
        count, seconds = series
        count.value += 1
        seconds.observe(done.took_s)
        if done.took_s > SLOW_S:
            self._note_key(done)
            self._note_size(done)
        # `floor_s` is the threshold for the current minute's slow list, and applies only until that
        # minute ends.
        if done.took_s > self.slow.floor_s or wall_ms >= self.slow.until_ms:
            self._note_slow(done, outcome, wall_ms)
        if outcome != OK:
            self._note_failure(done, outcome)

    def _trace_internal(self, done: PendingRequest, outcome: str) -> None:
        """Trace why a request of an ordered database was slow or has failed."""
        if done.took_s > SLOW_S:
            self._note_size(done)
        if outcome != OK:
            self._trace.add("note", self._path, REASON, chain=done.chain, outcome=done.reason)

    def _note_failure(self, done: PendingRequest, outcome: str) -> None:
        """Trace the reason for a failure, and count clients' timeouts and unavailability."""
        if done.took_s <= SLOW_S:
            self._note_key(done)
        self._trace.add("note", self._path, REASON, chain=done.chain, outcome=done.reason)
        if outcome in ("timeout", "unavailable"):
            self._failures.labels(done.op, done.level_name).value += 1

    def _note_key(self, done: PendingRequest) -> None:
        """Trace the first key of a slow or failed request, whose client may not report it."""
        self._trace.add("note", self._path, "Key", chain=done.chain, outcome=key_text(done.keys[0]))

    def _note_size(self, done: PendingRequest) -> None:
        """Trace the size of a slow request if it is large enough to explain the delay."""
        record_bytes = sum(len(record) for record in done.records if record)
        size_bytes = max(done.size_bytes, record_bytes)
        if size_bytes >= LARGE_BYTES:
            self._trace.add("note", self._path, "Size", chain=done.chain, bytes=size_bytes)

    def _note_slow(self, done: PendingRequest, outcome: str, wall_ms: int) -> None:
        """Add a request to the slow list, unless the Redis port records it as a command."""
        if done.session_id in self._redis_sessions or done.verb == "command":
            return
        self.slow.add(
            SlowRequest(
                took_s=done.took_s,
                at_ms=wall_ms,
                op=done.verb,
                level=done.level_name,
                outcome=outcome,
                chain=done.chain,
                keys=done.keys[:KEPT_KEYS_MAX],
                key_count=len(done.keys),
                reason=done.reason,
            )
        )
