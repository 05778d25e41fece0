"""Figures of single measurements, and their bounds. Pure.

A figure that could not be measured, since the nodes lack the feature or have it switched off, is
listed without a value; its note gives the reason.
"""

from collections.abc import Callable, Sized
from typing import Any, Final

import attrs

DETECTION_S: Final = 1.5
"""Seconds from a fault until every request is routed around it."""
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
class Findings:
    """All figures of a run, in the order in which they were measured.

    `is_complete` is False if figures lack because the machine could not generate their load.
    """

    title: str
    setup: dict[str, Any]
    figures: list[Figure]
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
        }


def left_out(why: str, *names: str) -> list[Figure]:
    """Create figures without values, for measurements that were impossible."""
    return [Figure(name=name, value=None, note=why) for name in names]


def failed_writes(wanted: Sized, written: Sized) -> str:
    """Return the end of a note, with the number of failed writes; empty if none failed."""
    failed = len(wanted) - len(written)
    return f"; {failed:,} of {len(wanted):,} writes failed" if failed else ""
