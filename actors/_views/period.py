"""Parses `--since` and `--until`. Ages and times of day count from the traces' end."""

import argparse
import datetime as dt
import math
import re
import time
from typing import Final, NamedTuple

from actors._trace_files.boots import boots_in

DAY_S: Final = 86_400
ROUNDING_S: Final = 1e-6
_UNITS_S: Final = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": DAY_S}
_AGE_PART: Final = r"(\d{1,9}(?:\.\d+)?)(ms|s|m|h|d)"


class TimeOfDay(NamedTuple):
    """Seconds since midnight UTC, and the unit of the last digit that was typed."""

    seconds: float
    unit_s: float

    def within(self, first_s: float, last_s: float) -> float:
        """Return the latest occurrence of this time of day between `first_s` and `last_s`.

        If there is none, return the occurrence nearest to that period.
        """
        before_s = (last_s + ROUNDING_S - self.seconds) // DAY_S * DAY_S + self.seconds
        after_s = before_s + DAY_S
        return before_s if first_s - before_s <= after_s - last_s else after_s


class Age(NamedTuple):
    """Seconds before the last record."""

    seconds: float


def parse_time_or_age(text: str) -> float | TimeOfDay | Age:
    """Parse an age such as `10m` or `1h30m`, or else a time."""
    if re.fullmatch(f"({_AGE_PART})+", text):
        return Age(sum(float(x) * _UNITS_S[unit] for x, unit in re.findall(_AGE_PART, text)))
    return parse_time(text)


def parse_time(text: str) -> float | TimeOfDay:
    """Parse an ISO date and time, or a time as the views print it."""
    try:
        if re.fullmatch(r"\d{1,7}(\.\d+)?", text):  # a trace without a wall clock
            return float(text)
        of_day = re.match(r"\d\d:\d\d(?::\d\d(?:\.(\d+))?)?", text)
        parsed = dt.datetime.fromisoformat(f"1970-01-01T{text}" if of_day else text)
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r:.80} is not a time like 10m, 03:10:25 or 2026-05-17T03:10"
        ) from None
    wall_s = parsed.replace(tzinfo=parsed.tzinfo or dt.UTC).timestamp()
    return TimeOfDay(wall_s, 0.1 ** len(of_day[1] or "")) if of_day else wall_s


def resolve_period(
    since: float | TimeOfDay | Age, until: float | TimeOfDay | Age, files: list[str]
) -> tuple[float, float]:
    """Return `since` and `until` as wall-clock times.

    The period is widened slightly, so that it includes rows whose printed time equals either end.
    """
    first_s = last_s = math.nan
    if isinstance(since, TimeOfDay | Age) or isinstance(until, TimeOfDay | Age):
        boots = boots_in(files)
        last_s = boots[-1].last_s if boots else time.time()  # noqa: TID251 - only in the command
        first_s = min((boot.first_s for boot in boots), default=last_s)
    if isinstance(since, Age):
        since = last_s - since.seconds
    if isinstance(until, Age):
        until = last_s - until.seconds
    if isinstance(since, TimeOfDay):
        since = since.within(first_s, last_s)
    if isinstance(until, TimeOfDay):
        until = until.within(max(first_s, since), last_s) + until.unit_s
    return since - ROUNDING_S, until + ROUNDING_S
