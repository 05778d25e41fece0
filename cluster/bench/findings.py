"""Figures of single measurements, and their bounds. Pure.

A figure that could not be measured, since the nodes lack the feature or have it switched off, is
listed without a value; its note gives the reason.
"""

from collections.abc import Callable, Mapping, Sequence, Sized
from typing import Any, Final

import attrs

from cluster.bench.labels import label_of

FAILURE_RATE_MAX: Final = 0.001
DETECTION_S: Final = 1.5
"""Seconds from a fault until every request is routed around it."""
DEAD_S_MAX: Final = 7.0
CALM_FACTOR_MAX: Final = 2.0
DRAIN_S_MAX: Final = 20.0
IDLE_SHARE_MAX: Final = 0.01
STEP_MS_MAX: Final = 5.0
"""Most CPU time of one step of a node's event loop, during which nothing else runs."""
MS_PER_S: Final = 1_000

Begin = Callable[[str], None]
"""Called with the name of the next step of a measurement, for the progress bar."""


@attrs.frozen(kw_only=True)
class Figure:
    """One figure.

    Attributes:
        name: its permanent identifier in `--json`; see `labels`.
        value: the value; None: it was left out.
        unit: the unit of value and bound.
        bound: the highest allowed value; None: there is no bound.
        is_least: whether the bound is the lowest allowed value instead.
        note: details of the measurement, or why it was left out.
    """

    name: str
    value: float | None
    unit: str = ""
    bound: float | None = None
    note: str = ""
    is_least: bool = False

    @property
    def met(self) -> bool | None:
        """Whether it is within its bound; None if there is nothing to compare."""
        if self.value is None or self.bound is None:
            return None
        return self.value >= self.bound if self.is_least else self.value <= self.bound


@attrs.frozen
class Curve:
    """One figure by the number of nodes.

    Attributes:
        table: what it has in common with the other rows of its table, such as the unit.
        name: the name of its row.
        values: by number of nodes, in rising order.
        is_relative: whether values are also shown relative to the first one.
    """

    table: str
    name: str
    values: Mapping[int, float]
    is_relative: bool = False

    @property
    def ratios(self) -> dict[int, float]:
        """The values relative to the first one."""
        first = next(iter(self.values.values()))
        return {nodes: value / first for nodes, value in self.values.items()}

    @property
    def cells(self) -> list[str]:
        """The values for people, with two or three digits."""
        first, *others = map(_rounded, self.values.values())
        if self.is_relative:
            ratios = [*self.ratios.values()][1:]
            others = [f"{text} ({by:.1f}\u00d7)" for text, by in zip(others, ratios, strict=True)]
        return [first, *others]


def _rounded(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"  # noqa: PLR2004 - two digits


def tables_of(curves: Sequence[Curve]) -> list[list[list[str]]]:
    """Return the rows of each table; the first one is its head."""
    tables: dict[str, list[list[str]]] = {}
    for curve in curves:
        head = [label_of(curve.table), *(f"{nodes} nodes" for nodes in curve.values)]
        tables.setdefault(curve.table, [head]).append([label_of(curve.name), *curve.cells])
    return [*tables.values()]


@attrs.frozen
class Findings:
    """All figures of a run, in the order in which they were measured.

    `is_complete` is False if figures lack because the machine could not generate their load.
    """

    title: str
    setup: dict[str, Any]
    figures: list[Figure]
    curves: Sequence[Curve] = ()
    is_complete: bool = True

    @property
    def missed(self) -> list[Figure]:
        """The figures that are not within their bounds."""
        return [each for each in self.figures if each.met is False]

    def as_json(self) -> dict[str, Any]:
        """The run as one JSON object."""
        return {
            "setup": self.setup,
            "figures": [attrs.asdict(each) | {"met": each.met} for each in self.figures],
        } | ({"curves": [attrs.asdict(each) for each in self.curves]} if self.curves else {})


def left_out(why: str, *names: str) -> list[Figure]:
    """Create figures without values, for measurements that were impossible."""
    return [Figure(name=name, value=None, note=why) for name in names]


def failed_writes(wanted: Sized, written: Sized) -> str:
    """Return the end of a note, with the number of failed writes; empty if none failed."""
    failed = len(wanted) - len(written)
    return f"; {failed:,} of {len(wanted):,} writes failed" if failed else ""
