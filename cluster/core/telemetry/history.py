"""Ten minutes of a node's metrics history, sampled every five seconds.

A sample holds counter increases since the previous sample, so samples from several nodes can be
summed. Sample numbers derive from the wall clock, so equal numbers refer to the same time on all
nodes. Latencies are stored as bucket counts, since percentiles cannot be summed.

This module reads a `Registry`. The caller supplies the time.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.telemetry.metrics import SECONDS_BOUNDS, Histogram, Registry
from cluster.core.values import quorum

STEP_S: Final = 5
"""Seconds between two samples."""
SAMPLES_MAX: Final = 120
"""Number of samples retained (ten minutes)."""

_PREFIX: Final = "hypercache_dist_"

Buckets: TypeAlias = tuple[tuple[int, int], ...]
"""A sparse histogram: (index into `SECONDS_BOUNDS`, count) for each non-empty bucket."""


@attrs.frozen(kw_only=True)
class Sample:
    """The work of one node, or of several together, in one step.

    None stands for a figure that is not measured, because the node has no process of its own.

    Attributes:
        number: the sample's end time, in steps since the epoch.
        seconds: its duration, which exceeds one step after a process pause.
        requests: completed coordinated requests and reads at ONE.
        failures: how many of them failed.
        direct_reads: reads on the direct path: each is counted by a majority of the replicas.
        direct_writes: writes on the direct path: each is counted by all replicas.
        hits: keys that were read and had a value.
        misses: keys that were read and had none.
        evicted: records evicted, and keys of the ordered databases that this node leads.
        repaired: records fixed by read repair or anti-entropy.
        hints: pending hints at the end of the sample.
        memory_bytes: record memory at the end of the sample.
        latency: duration of whole calls at their coordinator, except those refused as unavailable.
        replica_latency: one replica's handling time of direct requests, estimated from a sample.
        busy: fraction of time spent busy; the maximum if nodes are combined.
        cpu_s: CPU time of the process.
        resident_bytes: resident memory at the end of the sample.
        shed: requests that were refused as overloaded.
        waits: request queueing time.
        syncs: journal sync latency.
        failed_accepts: how often the system failed to accept a connection, on any port.
        disk_behind_s: age of the oldest unsaved change at the end of the sample.
        disk_failures: how often the disk has failed.
        quorum_failures: the requests of clients that ended as Unavailable or Timeout.
        ordered_calls: the transactions of clients in ordered databases.
        ordered_failures: those that ended likewise, and those that a leader had no room for.
    """

    number: int
    seconds: float
    requests: int
    failures: int
    direct_reads: int
    direct_writes: int
    hits: int
    misses: int
    evicted: int
    repaired: int
    hints: int
    memory_bytes: int
    latency: Buckets
    replica_latency: Buckets = ()
    busy: float | None = None
    cpu_s: float | None = None
    resident_bytes: float | None = None
    shed: int | None = None
    waits: Buckets = ()
    syncs: Buckets = ()
    failed_accepts: int = 0
    disk_behind_s: int = 0
    disk_failures: int = 0
    quorum_failures: int = 0
    ordered_calls: int = 0
    ordered_failures: int = 0

    def asked(self, replicas: int) -> float:
        """Return the number of client requests, given the replication factor.

        Each owner counts only its share of a direct request, so the sum over all nodes is correct.
        """
        owners = max(1, replicas)
        direct = self.direct_reads / quorum(owners) + self.direct_writes / owners
        return self.requests + self.ordered_calls + direct


def row_of_sample(sample: Sample) -> dict[str, Any]:
    """Serialize a sample. Without coordinated calls, `latency` falls back to direct requests."""
    latency = sample.latency or sample.replica_latency
    return attrs.asdict(sample) | {"latency": latency, "call_latency": sample.latency}


def sample_of(row: Mapping[str, Any]) -> Sample:
    """Deserialize a sample. Other releases may send more or fewer fields."""
    fields = {name: row[name] for name in attrs.fields_dict(Sample) if name in row}
    fields["latency"] = row["call_latency"]
    for name in ("latency", "replica_latency", "waits", "syncs"):
        fields[name] = tuple((bucket, count) for bucket, count in fields[name])
    return Sample(**fields)


@attrs.frozen
class _Totals:
    """The values of the metrics at one moment, as read from the registry."""

    requests: int
    failures: int
    direct_reads: int
    direct_writes: int
    hits: int
    misses: int
    evicted: int
    repaired: int
    hints: int
    memory_bytes: int
    unavailable: int
    latency: Sequence[int]
    reads_at_one: int
    """Direct reads at ONE. They are included in `requests`, since no other node counts them."""
    direct_latency: Sequence[int]
    """Only some requests on the direct path are timed."""
    busy_s: float | None
    cpu_s: float | None
    resident_bytes: float | None
    shed: int
    waits: Sequence[int]
    syncs: Sequence[int]
    failed_accepts: int
    disk_failures: int
    quorum_failures: int
    ordered_calls: int
    ordered_failures: int

    @classmethod
    def read(cls, registry: Registry) -> "_Totals":
        reads_at_one = total_of(registry, "direct_requests_total", "read_at_one")
        ordered_failures = total_of(registry, "quorum_failures_total", "ordered")
        return cls(
            requests=total_of(registry, "operations_total") + reads_at_one,
            reads_at_one=reads_at_one,
            failures=total_of(registry, "operations_total")
            - total_of(registry, "operations_total", "ok"),
            direct_reads=total_of(registry, "direct_requests_total", "read"),
            direct_writes=total_of(registry, "direct_requests_total", "write"),
            hits=total_of(registry, "keys_read_total", "hit"),
            misses=total_of(registry, "keys_read_total", "miss"),
            evicted=total_of(registry, "evicted_total")
            + total_of(registry, "ordered_evicted_total"),
            repaired=total_of(registry, "repair_keys_total", "in")
            + total_of(registry, "read_repairs_total", "sent")
            + total_of(registry, "read_repairs_total", "written_back"),
            hints=total_of(registry, "hints"),
            memory_bytes=total_of(registry, "memory_bytes"),
            unavailable=total_of(registry, "operations_total", "unavailable"),
            latency=_counts(registry, "operation_seconds"),
            direct_latency=_counts(registry, "direct_request_seconds"),
            busy_s=_measured(registry, "busy_seconds_total"),
            cpu_s=_measured(registry, "cpu_seconds_total"),
            resident_bytes=_measured(registry, "resident_memory_bytes"),
            shed=total_of(registry, "requests_shed_total"),
            waits=_counts(registry, "request_wait_seconds"),
            syncs=_counts(registry, "journal_sync_seconds"),
            failed_accepts=total_of(registry, "connections_failed_total", "accept")
            + total_of(registry, "resp_connections_total", "not_accepted")
            + total_of(registry, "http_connections_total", "not_accepted"),
            disk_failures=total_of(registry, "journal_failures_total"),
            quorum_failures=total_of(registry, "quorum_failures_total") - ordered_failures,
            ordered_calls=total_of(registry, "ordered_transactions_total"),
            ordered_failures=ordered_failures + total_of(registry, "ordered_refused_full_total"),
        )


class SampleHistory:
    """The samples of one node.

    Args:
        registry: the node's metrics.
        now: monotonic time in seconds.
    """

    def __init__(self, registry: Registry, now: float) -> None:
        self._registry: Final = registry
        self._samples: Final[deque[Sample]] = deque(maxlen=SAMPLES_MAX)
        self._before = _Totals.read(registry)
        self._taken_at = now

    def take(self, number: int, now: float) -> None:
        """Add a sample that ends now.

        If the wall clock was set back, the samples that now seem to be from the future are dropped.
        """
        while self._samples and self._samples[-1].number >= number:
            self._samples.pop()
        before = self._before
        after = _Totals.read(self._registry)
        self._before = after
        seconds = now - self._taken_at
        self._samples.append(
            Sample(
                number=number,
                seconds=round(seconds, 3),
                requests=after.requests - before.requests,
                failures=after.failures - before.failures,
                direct_reads=after.direct_reads - before.direct_reads,
                direct_writes=after.direct_writes - before.direct_writes,
                hits=after.hits - before.hits,
                misses=after.misses - before.misses,
                evicted=after.evicted - before.evicted,
                repaired=after.repaired - before.repaired,
                hints=after.hints,
                memory_bytes=after.memory_bytes,
                latency=_latency(before, after),
                replica_latency=_replica_latency(before, after),
                busy=_share(_seconds_between(before.busy_s, after.busy_s), seconds),
                cpu_s=_seconds_between(before.cpu_s, after.cpu_s),
                resident_bytes=after.resident_bytes,
                shed=after.shed - before.shed,
                waits=_buckets(_growth(before.waits, after.waits)),
                syncs=_buckets(_growth(before.syncs, after.syncs)),
                failed_accepts=after.failed_accepts - before.failed_accepts,
                disk_behind_s=total_of(self._registry, "journal_behind_seconds"),
                disk_failures=after.disk_failures - before.disk_failures,
                quorum_failures=after.quorum_failures - before.quorum_failures,
                ordered_calls=after.ordered_calls - before.ordered_calls,
                ordered_failures=after.ordered_failures - before.ordered_failures,
            )
        )
        self._taken_at = now

    def after(self, number: int) -> tuple[Sample, ...]:
        """Return the samples after `number`, oldest first."""
        return tuple(each for each in self._samples if each.number > number)


def added_up(samples: Iterable[Sample]) -> list[Sample]:
    """Sum the samples of several nodes by sample number, oldest first."""
    found: dict[int, list[Sample]] = {}
    for each in samples:
        found.setdefault(each.number, []).append(each)
    return [_sum_of(found[number]) for number in sorted(found)]


def percentile(latency: Buckets, fraction: float) -> float | None:
    """Estimate a latency percentile in seconds. Return None if there is no data."""
    histogram = Histogram(SECONDS_BOUNDS)
    for bucket, count in latency:
        histogram.counts[bucket] += count
    return histogram.percentile(fraction)


def _sum_of(samples: Sequence[Sample]) -> Sample:
    if len(samples) == 1:
        return samples[0]
    return Sample(
        number=samples[0].number,
        seconds=max(each.seconds for each in samples),
        requests=sum(each.requests for each in samples),
        failures=sum(each.failures for each in samples),
        direct_reads=sum(each.direct_reads for each in samples),
        direct_writes=sum(each.direct_writes for each in samples),
        hits=sum(each.hits for each in samples),
        misses=sum(each.misses for each in samples),
        evicted=sum(each.evicted for each in samples),
        repaired=sum(each.repaired for each in samples),
        hints=sum(each.hints for each in samples),
        memory_bytes=sum(each.memory_bytes for each in samples),
        latency=_merged(each.latency for each in samples),
        replica_latency=_merged(each.replica_latency for each in samples),
        busy=max((each.busy for each in samples if each.busy is not None), default=None),
        cpu_s=_sum_of_known(each.cpu_s for each in samples),
        resident_bytes=_sum_of_known(each.resident_bytes for each in samples),
        shed=_sum_of_known(each.shed for each in samples),
        waits=_merged(each.waits for each in samples),
        syncs=_merged(each.syncs for each in samples),
        failed_accepts=sum(each.failed_accepts for each in samples),
        disk_behind_s=max(each.disk_behind_s for each in samples),
        disk_failures=sum(each.disk_failures for each in samples),
        quorum_failures=sum(each.quorum_failures for each in samples),
        ordered_calls=sum(each.ordered_calls for each in samples),
        ordered_failures=sum(each.ordered_failures for each in samples),
    )


def _sum_of_known[Number: (int, float)](values: Iterable[Number | None]) -> Number | None:
    known = [each for each in values if each is not None]
    return sum(known) if known else None


def _merged(histograms: Iterable[Buckets]) -> Buckets:
    counts: dict[int, int] = {}
    for each in histograms:
        for bucket, count in each:
            counts[bucket] = counts.get(bucket, 0) + count
    return tuple(sorted(counts.items()))


def _seconds_between(before_s: float | None, after_s: float | None) -> float | None:
    return None if before_s is None or after_s is None else round(after_s - before_s, 4)


def _share(part_s: float | None, seconds: float) -> float | None:
    """Return `part_s / seconds`, capped at 1: the kernel counts a CPU wait only when it ends."""
    return None if part_s is None or not seconds else round(min(1.0, part_s / seconds), 4)


def _latency(before: _Totals, after: _Totals) -> Buckets:
    """Return the latency histogram of the calls coordinated in one step."""
    counts = _growth(before.latency, after.latency)
    refused = after.unavailable - before.unavailable
    # The histogram has no outcomes, but refusals are the fastest: take them from its low end.
    for bucket, count in enumerate(counts):
        counts[bucket] = max(0, count - refused)
        refused = max(0, refused - count)
    return _buckets(counts)


def _replica_latency(before: _Totals, after: _Totals) -> Buckets:
    """Return one step's latency histogram of direct requests, scaled up from the timed ones."""
    timed = _growth(before.direct_latency, after.direct_latency)
    direct = after.direct_reads + after.direct_writes - before.direct_reads - before.direct_writes
    direct += after.reads_at_one - before.reads_at_one
    weight = direct / max(1, sum(timed))
    return _buckets([round(sampled * weight) for sampled in timed])


def _buckets(counts: Sequence[int]) -> Buckets:
    return tuple((bucket, count) for bucket, count in enumerate(counts) if count)


def _growth(before: Sequence[int], after: Sequence[int]) -> list[int]:
    return [b - a for a, b in zip(before, after, strict=True)]


def total_of(registry: Registry, name: str, label: str = "") -> int:
    """Sum all series of a counter or gauge, or only those with the label value `label`."""
    return int(_measured(registry, name, label) or 0)


def _measured(registry: Registry, name: str, label: str = "") -> float | None:
    """Like `total_of`, but return a float, or None if the node has no such metric."""
    family = registry.find(_PREFIX + name)
    if family is None:
        return None
    total = 0.0
    for values, each in family.series.items():
        assert not isinstance(each, Histogram), "the name ends with its kind"
        if not label or label in values:
            total += each.value
    return total


def _counts(registry: Registry, name: str) -> Sequence[int]:
    """Return the bucket counts of a duration histogram, summed over its series."""
    family = registry.find(_PREFIX + name)
    counts = [0] * (len(SECONDS_BOUNDS) + 1)
    for each in () if family is None else family.series.values():
        assert isinstance(each, Histogram), "the name ends with its unit"
        counts = [a + b for a, b in zip(counts, each.counts, strict=True)]
    return counts
