"""Computes per-actor statistics from trace records. Memory grows only with the actor count."""

import json
import math
from collections.abc import Iterable, Iterator
from typing import Any, Final

import attrs

from actors._trace_files.entries import Entry
from actors._views.lines import aligned, printable

ACTORS_MAX: Final = 10_000  # actors with their own row; the rest share one
FURTHER: Final = "(further actors)"
PERCENTILES: Final = (("p50", 0.5), ("p90", 0.9), ("p99", 0.99))
HEADINGS: Final = (
    "actor", "handled", "wait ms p50", "p90", "p99", "max", "take ms p50", "p90", "p99", "max",
    "depth", "drops", "dead", "restarts", "other",
)  # fmt: skip
LEFT: Final = frozenset({0, len(HEADINGS) - 1})
OWN_COLUMN: Final = frozenset({"send", "deliver", "handle", "drop", "dead", "restart"})

GROWTH: Final = 1.02  # ratio of the widths of adjacent buckets
LEAST_S: Final = 1e-9  # shorter times count as zero

_SCALE: Final = 1.0 / math.log(GROWTH)
_ZERO: Final = -1


@attrs.define
class TimeHistogram:
    """A histogram of durations in at most 2,400 buckets. Percentiles are accurate to 1 %."""

    count: int = 0
    total_s: float = 0.0
    max_s: float = 0.0
    buckets: dict[int, int] = attrs.field(factory=dict)
    """Counts by bucket. Bucket n starts at LEAST_S * GROWTH ** n, and bucket -1 holds zeros."""

    def add(self, value_s: float) -> None:
        """Count a duration. A negative duration, from a clock that went back, counts as zero."""
        self.count += 1
        if value_s < LEAST_S:
            bucket = _ZERO
        else:
            self.total_s += value_s
            if value_s > self.max_s:  # noqa: PLR1730  # max() costs three times as much here
                self.max_s = value_s
            bucket = int(math.log(value_s / LEAST_S) * _SCALE)
        self.buckets[bucket] = self.buckets.get(bucket, 0) + 1

    def percentile_s(self, share: float) -> float | None:
        """Return the quantile `share` (0 to 1); None if the histogram is empty."""
        left = math.ceil(share * self.count)
        for bucket in sorted(self.buckets):
            left -= self.buckets[bucket]
            if left <= 0:
                middle_s = LEAST_S * math.exp((bucket + 0.5) / _SCALE)
                return 0.0 if bucket == _ZERO else min(middle_s, self.max_s)
        return None


@attrs.define
class ActorSums:
    """The aggregated statistics of one actor."""

    kinds: dict[str, int] = attrs.field(factory=dict)
    """Record counts by kind."""
    waits: TimeHistogram = attrs.field(factory=TimeHistogram)
    """The mailbox wait of each delivered message."""
    takes: TimeHistogram = attrs.field(factory=TimeHistogram)
    """The duration of each handler run."""
    depth_max: int = 0
    """The longest observed queue."""


def sum_up(entries: Iterable[Entry]) -> dict[str, ActorSums]:
    """Return each actor's statistics, sorted by path. The entries may be unsorted."""
    actors: dict[str, ActorSums] = {}
    for _, _, record in entries:
        _, _, kind, path, _, _, _, _, _, queue_len, waited, took, _, _ = record
        sums = actors.get(path)
        if sums is None:
            # Limit the rows, because a file may contain any number of short-lived actors.
            name = path if len(actors) < ACTORS_MAX else FURTHER
            sums = actors.setdefault(name, ActorSums())
        sums.kinds[kind] = sums.kinds.get(kind, 0) + 1
        if queue_len > sums.depth_max:  # noqa: PLR1730  # max() costs three times as much here
            sums.depth_max = queue_len
        if kind == "deliver":
            sums.waits.add(waited)
        elif kind == "handle":
            sums.takes.add(took)
    return dict(sorted(actors.items()))


def table(actors: dict[str, ActorSums]) -> Iterator[str]:
    """Format the statistics as a table."""
    return aligned([HEADINGS, *(_row(path, sums) for path, sums in actors.items())], LEFT)


def _row(path: str, sums: ActorSums) -> tuple[str, ...]:
    kinds = sums.kinds
    other = [f"{kind}={kinds[kind]}" for kind in sorted(kinds) if kind not in OWN_COLUMN]
    return (
        printable(path or "-"),
        str(kinds.get("handle", 0)),
        *_times(sums.waits),
        *_times(sums.takes),
        str(sums.depth_max),
        str(kinds.get("drop", 0)),
        str(kinds.get("dead", 0)),
        str(kinds.get("restart", 0)),
        printable(" ".join(other)),
    )


def _times(times: TimeHistogram) -> tuple[str, ...]:
    if not times.count:
        return ("-",) * (len(PERCENTILES) + 1)
    values = (times.percentile_s(share) or 0.0 for _, share in PERCENTILES)
    return tuple(f"{value * 1000:.3f}" for value in (*values, times.max_s))


def as_json_lines(actors: dict[str, ActorSums]) -> Iterator[str]:
    """Yield one JSON object per actor."""
    for path, sums in actors.items():
        kinds = sums.kinds
        yield json.dumps(
            {
                "actor": path,
                "handled": kinds.get("handle", 0),
                **_times_json("waited", sums.waits),
                **_times_json("took", sums.takes),
                "depth_max": sums.depth_max,
                "kinds": dict(sorted(kinds.items())),
            }
        )


def _times_json(name: str, times: TimeHistogram) -> dict[str, Any]:
    fields: dict[str, Any] = {f"{name}_total_s": times.total_s, f"{name}_max_s": times.max_s}
    return fields | {f"{name}_{q}_s": times.percentile_s(share) for q, share in PERCENTILES}
