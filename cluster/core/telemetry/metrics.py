"""Counters, gauges and histograms that are cheap to update and easy to read.

A `Registry` holds families, a family holds one series per combination of label values, and a series
is a plain object with numeric attributes. Callers keep a reference to the series, so an increment
costs one attribute update, and `observe` one binary search.

Names must match `hypercache_dist_<what>[_<unit>]` and use base units. Counter names end with
`_total`, and histogram names with the unit that determines their bucket bounds.

Text formatting (`prometheus_text`), clocks and scraping are handled elsewhere.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, Literal, TypeAlias

import attrs

Kind: TypeAlias = Literal["counter", "gauge", "histogram"]

SERIES_MAX: Final = 1000
"""Maximum number of label combinations that a family tracks separately."""

OTHER: Final = "other"
"""The label value of the overflow series, shared by all combinations beyond `SERIES_MAX`."""

SECONDS_BOUNDS: Final = (
    *(50e-6, 70e-6, 0.1e-3, 0.15e-3, 0.2e-3, 0.3e-3, 0.5e-3, 0.7e-3),
    *(1e-3, 1.5e-3, 2e-3, 3e-3, 5e-3, 7e-3, 0.01, 0.015, 0.02, 0.03, 0.05, 0.07),
    *(0.1, 0.15, 0.2, 0.3, 0.5, 0.7, 1.0, 1.5, 2.0, 3.0, 5.0, 7.0, 10.0),
)
"""Each bound is at most 1.7 times the one before, so that a percentile is off by that factor at
most."""

BYTES_BOUNDS: Final = tuple(float(4**power) for power in range(3, 14))
"""From 64 bytes to 64 MiB."""

COUNT_BOUNDS: Final = tuple(float(2**power) for power in range(15))
"""From 1 to 16,384 items in one batch."""

_BOUNDS_BY_UNIT: Final = {"seconds": SECONDS_BOUNDS, "bytes": BYTES_BOUNDS} | dict.fromkeys(
    ("frames", "keys", "messages", "records", "requests"), COUNT_BOUNDS
)
_PERCENTILES: Final = {"p50": 0.5, "p95": 0.95, "p99": 0.99}
_NAME: Final = re.compile(r"hypercache_dist(?:_[a-z][a-z0-9]*)+")
_LABEL_NAME: Final = re.compile(r"[a-z][a-z0-9]*(?:_[a-z0-9]+)*")
_NO_BASE_UNITS: Final = frozenset(
    (
        *("ns", "us", "ms", "nanoseconds", "microseconds", "milliseconds", "minutes", "hours"),
        *("kb", "mb", "kib", "mib", "percent"),
    )
)
_TAKEN_ENDINGS: Final = frozenset(("bucket", "count", "created", "info", "sum"))  # reserved


@attrs.define
class Counter:
    """A number that only grows. Add to `value`, or call `add`."""

    value: float = 0

    def add(self, amount: float = 1) -> None:
        """Add `amount` to the counter."""
        self.value += amount

    def snapshot(self) -> dict[str, Any]:
        """Describe the series as plain data."""
        return {"value": self.value}


class _KeptElsewhere(Counter):
    """A counter whose value is read from another object."""

    __slots__ = ("_before", "_read")

    def __init__(self, read: Callable[[], float], before: float) -> None:
        self._read: Final = read
        self._before: Final = before

    @property
    def value(self) -> float:  # type: ignore[override]  # only that object adds to it
        """The current value."""
        return self._before + self._read()


@attrs.define
class Gauge:
    """A number that goes up and down: set it, or let it follow a function."""

    _value: float = 0
    _read: Callable[[], float] | None = None

    @property
    def value(self) -> float:
        """The current value."""
        return self._value if self._read is None else self._read()

    def set(self, value: float) -> None:
        """Set a fixed value, and stop following any function."""
        self._value = value
        self._read = None

    def add(self, amount: float) -> None:
        """Add `amount`, which may be negative."""
        self.set(self.value + amount)

    def follow(self, read: Callable[[], float]) -> None:
        """Read the value from `read` on demand. The function must be fast."""
        self._read = read

    def snapshot(self) -> dict[str, Any]:
        """Describe the series as plain data."""
        return {"value": self.value}


@attrs.define
class Histogram:
    """How many values fell into each bucket."""

    bounds: Sequence[float]
    """Inclusive upper bounds of all buckets but the last, in ascending order."""

    counts: list[int] = attrs.field(init=False)
    """Values per bucket; the last bucket holds the values above all bounds."""

    sum: float = attrs.field(default=0.0, init=False)
    """Sum of all values."""

    def __attrs_post_init__(self) -> None:
        self.counts = [0] * (len(self.bounds) + 1)

    def observe(self, value: float) -> None:
        """Count a value, in the unit of the family's name."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.sum += value

    def percentile(self, fraction: float) -> float | None:
        """Estimate the value below which a fraction of all values lies.

        The estimate assumes that values are spread evenly within a bucket, and that values above
        all bounds are equal to the last bound. None if there are no values.
        """
        rank = fraction * sum(self.counts)
        lower = 0.0
        for bound, count in zip(self.bounds, self.counts, strict=False):
            if count and rank <= count:
                return lower + (bound - lower) * rank / count
            rank -= count
            lower = bound
        return lower if self.counts[-1] else None

    def snapshot(self) -> dict[str, Any]:
        """Describe the series as plain data."""
        estimates = {name: self.percentile(part) for name, part in _PERCENTILES.items()}
        return {
            "bounds": list(self.bounds),
            "counts": list(self.counts),
            "sum": self.sum,
            **estimates,
        }


@attrs.define
class MetricFamily[S: (Counter, Gauge, Histogram)]:
    """All series of one metric name. Created by a `Registry`."""

    name: str
    help: str
    kind: Kind
    label_names: tuple[str, ...]
    _make: Callable[[], S]
    series: dict[tuple[str, ...], S] = attrs.field(factory=dict, init=False)
    """The series keyed by label values, in creation order."""

    overflowed: int = attrs.field(default=0, init=False)
    """How often a series beyond `SERIES_MAX` was requested."""

    def labels(self, *values: str) -> S:
        """Return the series for these label values. On hot paths, keep the result.

        Raises:
            ValueError: The number of values differs from the number of label names.
        """
        if (found := self.series.get(values)) is not None:
            return found
        if len(values) != len(self.label_names):
            raise ValueError(f"{self.name} has the labels {self.label_names}, not {values}")
        if len(self.series) >= SERIES_MAX:
            self.overflowed += 1
            values = (OTHER,) * len(values)
        return self.series.setdefault(values, self._make())

    def follow(self, read: Callable[[], float], *values: str) -> None:
        """Read a series' value from `read` on demand. The function must be fast.

        A counter continues from its current value, since the function may start from 0 after a
        restart.
        """
        series = self.labels(*values)
        if isinstance(series, Gauge):
            series.follow(read)
        elif isinstance(series, Counter):
            self.series[values] = _KeptElsewhere(read, series.value)

    def snapshot(self) -> dict[str, Any]:
        """Describe the family as plain data."""
        return {
            "kind": self.kind,
            "help": self.help,
            "label_names": list(self.label_names),
            "series": [
                {"labels": dict(zip(self.label_names, values, strict=True)), **series.snapshot()}
                for values, series in self.series.items()
            ],
        }


CounterRow: TypeAlias = tuple[str, ...]
"""Defines one counter series: the name between `hypercache_dist_` and `_total`, the help text, then
alternating label names and values.
"""

_LABEL_VALUES: Final = slice(3, None, 2)
"""The positions of the label values in a `CounterRow`."""
AnyFamily: TypeAlias = MetricFamily[Counter] | MetricFamily[Gauge] | MetricFamily[Histogram]


class Registry:
    """All families of one node, by name.

    A repeated request for a family returns the same one, so that a component continues its counts
    after a restart.

    Raises:
        ValueError: From `counter`, `gauge` and `histogram`: the name, the help or a label name is
            malformed, or the name belongs to a different family.
    """

    def __init__(self) -> None:
        self._families: dict[str, AnyFamily] = {}

    def counter(
        self, name: str, help_: str, label_names: Sequence[str] = ()
    ) -> MetricFamily[Counter]:
        """Return a family of counters; its name ends with `_total`."""
        return self._family(MetricFamily(name, help_, "counter", tuple(label_names), Counter))

    def gauge(self, name: str, help_: str, label_names: Sequence[str] = ()) -> MetricFamily[Gauge]:
        """Return a family of gauges."""
        return self._family(MetricFamily(name, help_, "gauge", tuple(label_names), Gauge))

    def histogram(
        self, name: str, help_: str, label_names: Sequence[str] = ()
    ) -> MetricFamily[Histogram]:
        """Return a family of histograms; the unit at the end of its name decides the bounds."""
        bounds = _BOUNDS_BY_UNIT.get(name.rpartition("_")[2], ())
        return self._family(
            MetricFamily(name, help_, "histogram", tuple(label_names), lambda: Histogram(bounds))
        )

    def counters(self, rows: Mapping[str, CounterRow]) -> dict[str, Counter]:
        """Return one series for each row, under the keys of `rows`."""
        return {field: self._row(row).labels(*row[_LABEL_VALUES]) for field, row in rows.items()}

    def follow(self, counts: object, rows: Mapping[str, CounterRow]) -> None:
        """Export attributes of `counts` as counters. `rows` is keyed by attribute name."""
        for field, row in rows.items():
            self._row(row).follow(partial(getattr, counts, field), *row[_LABEL_VALUES])

    def _row(self, row: CounterRow) -> MetricFamily[Counter]:
        name, help_text, *labels_and_values = row
        label_names = tuple(labels_and_values[::2])
        return self.counter(f"hypercache_dist_{name}_total", help_text, label_names)

    def find(self, name: str) -> AnyFamily | None:
        """Return the family with this name, or None if it is not registered."""
        return self._families.get(name)

    def families(self) -> list[AnyFamily]:
        """Return all families, sorted by name."""
        return [self._families[name] for name in sorted(self._families)]

    def snapshot(self) -> dict[str, Any]:
        """Describe everything as plain data: dicts, lists, strings and numbers."""
        return {family.name: family.snapshot() for family in self.families()}

    def _family[S: (Counter, Gauge, Histogram)](self, family: MetricFamily[S]) -> MetricFamily[S]:
        """Register a family, or return the identical existing family."""
        known: Any = self._families.get(family.name)
        if known is None:
            _check(family)
            self._families[family.name] = family
            return family
        registered_as = (known.help, known.kind, known.label_names)
        if registered_as != (family.help, family.kind, family.label_names):
            raise ValueError(f"{family.name} is already registered with a different definition")
        return known  # type: ignore[no-any-return]  # the kind, just compared, decides the type


def _check[S: (Counter, Gauge, Histogram)](family: MetricFamily[S]) -> None:
    """Raise `ValueError` if a metric breaks the naming rules of Prometheus, or has no help."""
    name = family.name
    words = family.name.split("_")
    ending = words[-1]
    if _NAME.fullmatch(name) is None:
        raise ValueError(f"{name!r} must be hypercache_dist_ followed by lowercase words")
    if not _NO_BASE_UNITS.isdisjoint(words):
        raise ValueError(f"{name}: units are seconds, bytes and ratios")
    if (ending == "total") != (family.kind == "counter"):
        raise ValueError(f"{name}: counters end with _total, and nothing else does")
    if ending in _TAKEN_ENDINGS:
        raise ValueError(f"{name}: _{ending} is a reserved suffix")
    if family.kind == "histogram" and ending not in _BOUNDS_BY_UNIT:
        raise ValueError(f"{name}: a histogram ends with one of {', '.join(_BOUNDS_BY_UNIT)}")
    if not family.help.strip():
        raise ValueError(f"{name}: no help")
    labels = family.label_names
    if len(set(labels)) < len(labels) or any(_bad_label(label) for label in labels):
        raise ValueError(f"{name}: label names must be distinct lowercase words, not {labels}")


def _bad_label(label: str) -> bool:
    return _LABEL_NAME.fullmatch(label) is None or label == "le"
