"""An open load: calls arrive at a rate, whether or not earlier ones have ended.

The clients of a workload wait for each answer, so they slow down with the cluster and never
overload it. The visitors of a web site do not wait for each other. Their calls arrive at random
times, as a Poisson process, and pile up when the cluster falls behind.
"""

import math
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias

import attrs
import trio

from chaos.checkers.phrases import counted
from chaos.errors import ScenarioError

Call: TypeAlias = Callable[[int], Awaitable[object]]
"""Makes one call, given its number from 1 on. It succeeds by returning."""

UNDER_WAY_MAX: Final = 20_000
TOO_MANY: Final = "TooManyCalls"
"""The failure of a call that arrives while `UNDER_WAY_MAX` others are under way."""
AGAIN_S: Final = 0.001
"""Least time from one call of a waiting caller to its next one, so that time always moves."""
WARM_UP_SHARE: Final = 1 / 3
"""The first part of a measurement of capacity, which does not count."""
MS_PER_S: Final = 1000


@attrs.frozen
class EndedCall:
    """A call with its times, and the name of its error; empty if it has succeeded."""

    began_s: float
    ended_s: float
    error: str


@attrs.frozen
class Period:
    """The open load calls that finished within a time span, regardless of when they started.

    Attributes:
        begin_s: its start, in seconds since the start of the run.
        end_s: its end.
    """

    begin_s: float
    end_s: float
    _calls: tuple[EndedCall, ...] = attrs.field(repr=False)

    @property
    def successes(self) -> int:
        """The number of successful calls."""
        return sum(not call.error for call in self._calls)

    @property
    def failures(self) -> Counter[str]:
        """The number of failed calls, by exception name."""
        return Counter(call.error for call in self._calls if call.error)

    @property
    def goodput(self) -> float:
        """Successful calls per second."""
        return self.successes / (self.end_s - self.begin_s)

    @property
    def success_share(self) -> float:
        """The fraction of calls that succeeded; 0 if none finished."""
        return self.successes / max(len(self._calls), 1)

    def latency_s(self, share: float = 0.5) -> float:
        """Return this latency quantile of the successful calls; infinite if there are none."""
        if not 0 < share <= 1:
            raise ScenarioError(
                f"latency_s: expected a fraction above 0 and at most 1, not {share!r:.80}"
            )
        took_s = sorted(call.ended_s - call.began_s for call in self._calls if not call.error)
        return took_s[math.ceil(share * len(took_s)) - 1] if took_s else math.inf

    def last(self, seconds: float) -> "Period":
        """Return the last part of this period, to exclude the effects of the previous one."""
        _check_positive("last", seconds=seconds)
        begin_s = max(self.begin_s, self.end_s - seconds)
        calls = tuple(call for call in self._calls if call.ended_s >= begin_s)
        return Period(begin_s, self.end_s, calls)

    def __str__(self) -> str:
        text = f"{counted(self.goodput, 'success', 'successes')} a second"
        if self.successes:
            median_ms = self.latency_s() * MS_PER_S
            slow_ms = self.latency_s(0.99) * MS_PER_S
            text += f", median {median_ms:.0f} ms, p99 {slow_ms:.0f} ms"
        return text + "".join(f", {count} {name}" for name, count in sorted(self.failures.items()))


class OpenLoad:
    """Generates load in consecutive periods; created by `World.open_load`.

    Attributes:
        under_way: the number of calls in flight.
    """

    def __init__(
        self,
        call: Call,
        errors: tuple[type[Exception], ...],
        nursery: trio.Nursery,
        rng: random.Random,
        now_s: Callable[[], float],
        report: Callable[[str, Period], None],
    ) -> None:
        """Prepare the load; no call begins yet.

        Args:
            call: makes one call.
            errors: the exceptions that count as failures. Any other one ends the run.
            nursery: runs the calls.
            rng: draws their times.
            now_s: returns the seconds since the start of the run.
            report: takes each period, with a description of its load.
        """
        self.under_way = 0
        self._call: Final = call
        self._errors: Final = errors
        self._nursery: Final = nursery
        self._rng: Final = rng
        self._now_s: Final = now_s
        self._report: Final = report
        self._begun = 0
        self._ended: Final[list[EndedCall]] = []

    async def run(self, rate: float, seconds: float) -> Period:
        """Start `rate` calls per second for this long, leaving unfinished calls running."""
        _check_positive("run", rate=rate, seconds=seconds)
        begin_s = self._now_s()
        ended_before = len(self._ended)
        until = trio.current_time() + seconds
        due = trio.current_time() + self._rng.expovariate(rate)
        while due < until:
            if due > trio.current_time():  # a real machine may be late, and catches up
                await trio.sleep_until(due)
            self._arrive()
            due += self._rng.expovariate(rate)
        await trio.sleep_until(until)
        period = Period(begin_s, self._now_s(), tuple(self._ended[ended_before:]))
        self._report(f"{counted(rate, 'call')} a second", period)
        return period

    async def measure_capacity(self, callers: int = 6, seconds: float = 1.5) -> float:
        """Return the successful calls per second achieved by a few sequential callers."""
        _check_positive("measure_capacity", callers=callers, seconds=seconds)
        begin_s = self._now_s()
        ended_before = len(self._ended)
        until = trio.current_time() + seconds
        async with trio.open_nursery() as nursery:
            for _ in range(callers):
                nursery.start_soon(self._call_in_turn, until)
            await trio.sleep_until(until)
            whole = Period(begin_s, self._now_s(), tuple(self._ended[ended_before:]))
        period = whole.last(seconds * (1 - WARM_UP_SHARE))
        self._report(counted(callers, "caller that waits", "callers that wait"), period)
        return period.goodput

    async def _call_in_turn(self, until: float) -> None:
        while (now := trio.current_time()) < until:
            self.under_way += 1
            await self._perform()
            await trio.sleep_until(now + AGAIN_S)

    def _arrive(self) -> None:
        if self.under_way >= UNDER_WAY_MAX:
            self._ended.append(EndedCall(self._now_s(), self._now_s(), TOO_MANY))
            return
        self.under_way += 1
        self._nursery.start_soon(self._perform)

    async def _perform(self) -> None:
        """Make a call that already counts as under way."""
        self._begun += 1
        began_s = self._now_s()
        error_name = ""
        try:
            await self._call(self._begun)
        except self._errors as error:
            error_name = type(error).__name__
        finally:
            self.under_way -= 1
        self._ended.append(EndedCall(began_s, self._now_s(), error_name))


def _check_positive(method: str, **values: float) -> None:
    for name, value in values.items():
        if not 0 < value < math.inf:
            raise ScenarioError(f"{method}: {name} must be a number above 0, not {value!r:.80}")
