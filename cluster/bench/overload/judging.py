"""Turns the records of calls into the figures of `--overload`. Pure.

All times are seconds since the load began. A call's latency counts from when it was due.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from statistics import median
from typing import Final

import attrs

from cluster.bench.findings import MS_PER_S, Figure
from cluster.bench.load.counts import percentile
from cluster.bench.overload.plan import CALL_TIMEOUT_S

GOODPUT_MIN: Final = 0.8
RECOVERY_S_MAX: Final = 5
FAILED_PERCENT_MAX: Final = 2.0
WAIT_FACTOR_MAX: Final = 3.0

NORMAL_SHARE: Final = 0.99
NORMAL_MEDIAN_S: Final = 0.25
NORMAL_S: Final = 3
"""A cluster has recovered once this many seconds in a row are normal: in each of them
`NORMAL_SHARE` of the calls succeed, and the median latency is at most `NORMAL_MEDIAN_S`."""

LATE_S: Final = 0.2
PUNCTUAL_SHARE_MIN: Final = 0.95
"""The load generator has reached its rate if it began this share of the calls within `LATE_S`."""

WINDOW_S: Final = 0.25
"""Seconds of each p95. Their median is compared, which a few hiccups of the machine do not change.
"""

P95: Final = 0.95
SKIPPED: Final = "skipped"
"""The failure of a call that the load generator could not begin."""


@attrs.frozen
class TimedCall:
    """One call.

    Attributes:
        due_s: when it should have begun.
        began_s: when it began.
        ended_s: when it ended.
        failure: the name of its error; empty: it succeeded.
    """

    due_s: float
    began_s: float
    ended_s: float
    failure: str = ""

    @property
    def took_s(self) -> float:
        """Its latency."""
        return self.ended_s - self.due_s

    @property
    def is_punctual(self) -> bool:
        """Whether the load generator began it in time."""
        return self.failure != SKIPPED and self.began_s - self.due_s <= LATE_S


@attrs.frozen
class LoadPeriod:
    """A period in which calls arrive at one rate, in calls a second."""

    begin_s: float
    end_s: float
    rate: float

    @property
    def seconds(self) -> float:
        """Its length."""
        return self.end_s - self.begin_s

    def then(self, seconds: float, rate: float) -> "LoadPeriod":
        """Return the period that follows this one."""
        return LoadPeriod(self.end_s, self.end_s + seconds, rate)

    def due(self, calls: Sequence[TimedCall]) -> list[TimedCall]:
        """Return the calls that were due in it."""
        return [each for each in calls if self.begin_s <= each.due_s < self.end_s]


def successes_per_s(calls: Sequence[TimedCall], begin_s: float, end_s: float) -> float:
    """Return how many calls a second ended with success between these times."""
    count = sum(not each.failure and begin_s <= each.ended_s < end_s for each in calls)
    return count / (end_s - begin_s)


def capacity_of(calls: Sequence[TimedCall], seconds: float) -> float:
    """Return the median rate of successes in the quarters of a run."""
    part_s = seconds / 4
    return median(successes_per_s(calls, at * part_s, (at + 1) * part_s) for at in range(4))


def goodput(name: str, calls: Sequence[TimedCall], period: LoadPeriod, capacity: float) -> Figure:
    """Return the successes of the second half of a period, relative to the capacity.

    The first half lets queues fill.
    """
    rate = successes_per_s(calls, period.end_s - period.seconds / 2, period.end_s)
    return Figure(
        name=name,
        value=rate / capacity,
        unit="times",
        bound=GOODPUT_MIN,
        is_least=True,
        note=f"{rate:,.0f} of {period.rate:,.0f} per second; {_outcomes(period.due(calls))}",
    )


def failed_share(name: str, calls: Sequence[TimedCall], period: LoadPeriod) -> Figure:
    """Return the share of a period's calls that failed."""
    due = period.due(calls)
    failed = sum(bool(each.failure) for each in due)
    share = 100 * failed / len(due) if due else None
    return Figure(name=name, value=share, unit="%", bound=FAILED_PERCENT_MAX, note=_outcomes(due))


def recovery(name: str, calls: Sequence[TimedCall], period: LoadPeriod) -> Figure:
    """Return the whole seconds from the beginning of a period until calls are normal again."""
    assert period.seconds >= RECOVERY_S_MAX + NORMAL_S, "a shorter period could hide a miss"
    due = period.due(calls)
    seconds = _windows(due, period.begin_s, 1.0)
    normal = [_is_normal(seconds[at]) for at in range(int(period.seconds))]
    for at in range(len(normal) - NORMAL_S + 1):
        if all(normal[at : at + NORMAL_S]):
            return Figure(name=name, value=at, unit="s", bound=RECOVERY_S_MAX, note=_outcomes(due))
    note = f"had not recovered when the load ended; {_outcomes(due)}"
    return Figure(name=name, value=period.seconds, unit="s", bound=RECOVERY_S_MAX, note=note)


def wait_factor(name: str, calm: Sequence[TimedCall], crowded: Sequence[TimedCall]) -> Figure:
    """Return the p95 of some calls, relative to that of earlier ones.

    A quick refusal is no good answer: a failed call counts as if it had timed out.
    """
    if not calm or not crowded:
        return Figure(name=name, value=None, note="no call was due: raise --seconds")
    before_ms = _p95_ms(calm)
    now_ms = _p95_ms(crowded)
    return Figure(
        name=name,
        value=now_ms / before_ms,
        unit="times",
        bound=WAIT_FACTOR_MAX,
        note=f"{now_ms:.2f} ms vs {before_ms:.2f} ms; {_outcomes(crowded)}",
    )


def if_punctual(figure: Figure, calls: Sequence[TimedCall], *periods: LoadPeriod) -> Figure:
    """Return the figure, or one without a verdict if the load fell behind in one of the periods."""
    for period in periods:
        due = period.due(calls)
        punctual = sum(each.is_punctual for each in due)
        if punctual < PUNCTUAL_SHARE_MIN * len(due):
            note = (
                f"the load generator did not reach {period.rate:,.0f} calls per second: it began "
                f"only {punctual / len(due):.0%} on time. Use a quieter machine, or raise "
                "--slowdown so that fewer calls are needed"
            )
            return attrs.evolve(figure, value=None, note=note)
    return figure


def _windows(
    calls: Sequence[TimedCall], begin_s: float, length_s: float
) -> defaultdict[int, list[TimedCall]]:
    windows: defaultdict[int, list[TimedCall]] = defaultdict(list)
    for each in calls:
        windows[int((each.due_s - begin_s) / length_s)].append(each)
    return windows


def _is_normal(calls: Sequence[TimedCall]) -> bool:
    took_s = [each.took_s for each in calls if not each.failure]
    if not took_s:
        return False
    return len(took_s) >= NORMAL_SHARE * len(calls) and median(took_s) <= NORMAL_MEDIAN_S


def _p95_ms(calls: Sequence[TimedCall]) -> float:
    windows = _windows(calls, 0.0, WINDOW_S).values()
    return MS_PER_S * median(percentile(sorted(map(_waited_s, each)), P95) for each in windows)


def _waited_s(call: TimedCall) -> float:
    return max(call.took_s, CALL_TIMEOUT_S) if call.failure else call.took_s


def _outcomes(calls: Sequence[TimedCall]) -> str:
    """Describe how these calls ended."""
    took_s = [each.took_s for each in calls if not each.failure]
    latency = f" (median {median(took_s) * MS_PER_S:,.0f} ms)" if took_s else ""
    failures = Counter(each.failure for each in calls if each.failure)
    errors = "".join(f", {count:,} {name}" for name, count in failures.most_common())
    return f"{len(took_s):,} calls succeeded{latency}{errors}"
