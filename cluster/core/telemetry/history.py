"""The last ten minutes of a node: one sample of its metrics for every five seconds.

A sample has the growth of counters since the one before, so samples of several nodes can be added
up. Their numbers count steps of the wall clock: samples with the same number are from the same time
on all nodes. Latencies are kept as counts of buckets, since percentiles cannot be added.

This module reads a `Registry`, and knows no clock.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.telemetry.metrics import SECONDS_BOUNDS, Histogram, Registry
from cluster.core.values import quorum

STEP_S: Final = 5
"""Seconds between two samples."""
SAMPLES_MAX: Final = 120
"""Samples that are kept: ten minutes."""

_PREFIX: Final = "hypercache_dist_"

Buckets: TypeAlias = tuple[tuple[int, int], ...]
"""A histogram as pairs of a bucket of `SECONDS_BOUNDS` and its count, without empty buckets."""


@attrs.frozen(kw_only=True)
class Sample:
    """The work of one node, or of several together, in one step.

    Attributes:
        number: the wall clock at its end, in steps since the epoch.
        seconds: how long it covers; longer than a step after a pause of the process.
        requests: requests of clients that were coordinated and answered.
        failures: how many of them failed.
        direct_reads: reads on the direct path: each is counted by a majority of the owners.
        direct_writes: writes on the direct path: each is counted by all owners.
        hits: keys that were read and had a value.
        misses: keys that were read and had none.
        evicted: records evicted.
        repaired: records that an owner lacked, and got by a read or a comparison of copies.
        hints: hints that wait for peers, at its end.
        memory_bytes: memory of the records at its end.
        latency: time from reading a request to answering it, unless it was refused as unavailable.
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

    def asked(self, copies: int) -> float:
        """The number of requests of clients, given the number of copies of each key.

        Of a request on the direct path, each owner counts its share. So the sum over all nodes is
        right.
        """
        owners = max(1, copies)
        return self.requests + self.direct_reads / quorum(owners) + self.direct_writes / owners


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
    direct_latency: Sequence[int]
    """Only some requests on the direct path are timed."""

    @classmethod
    def read(cls, registry: Registry) -> "_Totals":
        return cls(
            requests=total_of(registry, "operations_total"),
            failures=total_of(registry, "operations_total")
            - total_of(registry, "operations_total", "ok"),
            direct_reads=total_of(registry, "direct_requests_total", "read"),
            direct_writes=total_of(registry, "direct_requests_total", "write"),
            hits=total_of(registry, "keys_read_total", "hit"),
            misses=total_of(registry, "keys_read_total", "miss"),
            evicted=total_of(registry, "evicted_total"),
            repaired=total_of(registry, "repair_keys_total", "in")
            + total_of(registry, "read_repairs_total", "sent")
            + total_of(registry, "read_repairs_total", "written_back"),
            hints=total_of(registry, "hints"),
            memory_bytes=total_of(registry, "memory_bytes"),
            unavailable=total_of(registry, "operations_total", "unavailable"),
            latency=_counts(registry, "operation_seconds"),
            direct_latency=_counts(registry, "direct_request_seconds"),
        )


class SampleHistory:
    """The samples of one node.

    Args:
        registry: its metrics.
        now: a monotonic clock, in seconds.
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
        before, self._before = self._before, _Totals.read(self._registry)
        after = self._before
        self._samples.append(
            Sample(
                number=number,
                seconds=round(now - self._taken_at, 3),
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
            )
        )
        self._taken_at = now

    def after(self, number: int) -> tuple[Sample, ...]:
        """The samples with a greater number, oldest first."""
        return tuple(each for each in self._samples if each.number > number)


def added_up(samples: Iterable[Sample]) -> list[Sample]:
    """Add up the samples of several nodes, by their numbers; oldest first."""
    found: dict[int, list[Sample]] = {}
    for each in samples:
        found.setdefault(each.number, []).append(each)
    return [_sum_of(found[number]) for number in sorted(found)]


def percentile(latency: Buckets, fraction: float) -> float | None:
    """Estimate the seconds within which a fraction of the requests was answered; None: no data."""
    histogram = Histogram(SECONDS_BOUNDS)
    for bucket, count in latency:
        histogram.counts[bucket] += count
    return histogram.percentile(fraction)


def _sum_of(samples: Sequence[Sample]) -> Sample:
    if len(samples) == 1:
        return samples[0]
    latency: dict[int, int] = {}
    for each in samples:
        for bucket, count in each.latency:
            latency[bucket] = latency.get(bucket, 0) + count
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
        latency=tuple(sorted(latency.items())),
    )


def _latency(before: _Totals, after: _Totals) -> Buckets:
    """The latencies of one step. Those of the direct path stand for all its requests."""
    counts = _growth(before.latency, after.latency)
    refused = after.unavailable - before.unavailable
    for bucket, count in enumerate(counts):  # it has no outcomes, but refusals are the fastest
        counts[bucket], refused = max(0, count - refused), max(0, refused - count)
    timed = _growth(before.direct_latency, after.direct_latency)
    direct = after.direct_reads + after.direct_writes - before.direct_reads - before.direct_writes
    weight = direct / max(1, sum(timed))
    counts = [a + round(b * weight) for a, b in zip(counts, timed, strict=True)]
    return tuple((bucket, count) for bucket, count in enumerate(counts) if count)


def _growth(before: Sequence[int], after: Sequence[int]) -> list[int]:
    return [b - a for a, b in zip(before, after, strict=True)]


def total_of(registry: Registry, name: str, label: str = "") -> int:
    """The sum of a counter or gauge over its series, or over those with a label value."""
    family = registry.find(_PREFIX + name)
    total = 0.0
    for values, each in () if family is None else family.series.items():
        assert not isinstance(each, Histogram), "the name ends with its kind"
        if not label or label in values:
            total += each.value
    return int(total)


def _counts(registry: Registry, name: str) -> Sequence[int]:
    """The counts of a histogram of seconds, over all its series."""
    family = registry.find(_PREFIX + name)
    counts = [0] * (len(SECONDS_BOUNDS) + 1)
    for each in () if family is None else family.series.values():
        assert isinstance(each, Histogram), "the name ends with its unit"
        counts = [a + b for a, b in zip(counts, each.counts, strict=True)]
    return counts
