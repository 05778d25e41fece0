"""Adds up what the runs of a search have tested."""

from collections import Counter, defaultdict
from typing import Any, Final

import attrs

from chaos.checkers.phrases import counted
from chaos.search.activity import Fact
from chaos.search.systematic import Coverage
from chaos.search.ttls import SHORT_S_MAX
from chaos.simulated.workers.escapes import Escape

LINES_SHOWN: Final = 8
PLACED: Final = "placed by the test"
RESTARTED: Final = "restart_on"


@attrs.frozen
class Mistake:
    """An error that shows a bug, although the application has caught it."""

    error: str
    place: str
    message: str = attrs.field(eq=False)


@attrs.frozen(kw_only=True)
class Tally:
    """What some runs have tested.

    Attributes:
        seeds: the number of runs after the systematic phase.
        systematic_runs: the number of runs in it.
        coverage: what those have covered.
        faults: the faults that have reached the application, by kind.
        lines: the random ones among them, by the application's line.
        calls: the number of cache calls.
        failed_calls: how many of them have raised an error.
        has_random_faults: whether a run has asked for random faults.
        longest_ttl_s: the longest TTL that was set during random faults.
        outlasted_s: the longest TTL for which a pause was extended.
        workers: the workers that were started.
        workers_run: those whose function was called.
        workers_at_once: the most that were alive at the same time.
        escapes: what the workers have used outside the simulation.
        mistakes: the errors of a client that no fault has caused.
        swallowed: the assertions and programming errors that no handler has expected.
        facts: the number of runs of which each is true.
        examples: for each of those facts, a description from the first such run.
    """

    seeds: int = 0
    systematic_runs: int = 0
    coverage: Coverage = attrs.field(factory=Coverage)
    faults: Counter[str] = attrs.field(factory=Counter)
    lines: Counter[str] = attrs.field(factory=Counter)
    calls: int = 0
    failed_calls: int = 0
    has_random_faults: bool = False
    longest_ttl_s: float = 0.0
    outlasted_s: float = 0.0
    workers: frozenset[str] = frozenset()
    workers_run: frozenset[str] = frozenset()
    workers_at_once: int = 0
    escapes: Counter[Escape] = attrs.field(factory=Counter)
    mistakes: Counter[Mistake] = attrs.field(factory=Counter)
    swallowed: Counter[Mistake] = attrs.field(factory=Counter)
    facts: Counter[Fact] = attrs.field(factory=Counter)
    examples: dict[Fact, str] = attrs.field(factory=dict)

    def __add__(self, other: "Tally") -> "Tally":
        return Tally(
            seeds=self.seeds + other.seeds,
            systematic_runs=self.systematic_runs + other.systematic_runs,
            coverage=max(self.coverage, other.coverage),
            faults=self.faults + other.faults,
            lines=self.lines + other.lines,
            calls=self.calls + other.calls,
            failed_calls=self.failed_calls + other.failed_calls,
            has_random_faults=self.has_random_faults or other.has_random_faults,
            longest_ttl_s=max(self.longest_ttl_s, other.longest_ttl_s),
            outlasted_s=max(self.outlasted_s, other.outlasted_s),
            workers=self.workers | other.workers,
            workers_run=self.workers_run | other.workers_run,
            workers_at_once=max(self.workers_at_once, other.workers_at_once),
            escapes=self.escapes + other.escapes,
            mistakes=self.mistakes + other.mistakes,
            swallowed=self.swallowed + other.swallowed,
            facts=self.facts + other.facts,
            examples=other.examples | self.examples,
        )

    def summary(self) -> str:
        """Describe the runs in one line."""
        faults = _counted(self.faults.total(), "fault")
        if self.faults:
            faults += f" ({', '.join(f'{kind} {n:,}' for kind, n in self.faults.most_common())})"
        if self.lines:
            faults += f" at {self._lines_text()}"
        calls = f"{_counted(self.calls, 'cache call')}, {self.failed_calls:,} failed"
        if self.longest_ttl_s > max(self.outlasted_s, SHORT_S_MAX):
            calls += f"; no pause outlasted a TTL of {self.longest_ttl_s:,.0f} s (see max_ttl)"
        if self.workers_at_once:
            calls += f"; {_counted(self.workers_at_once, 'worker')} at a time"
        covered, points, untried = self.coverage
        if points:
            calls += f"; {_counted(self.systematic_runs, 'systematic run')} covered {covered:,} of "
            calls += _counted(points, "fault point")
            calls += f" ({untried:,} more runs are possible: see systematic_runs)" * bool(untried)
        return f"{_counted(self.seeds, 'seed')}, {faults}; {calls}"

    def _lines_text(self) -> str:
        numbers = defaultdict[str, list[str]](list)
        for place, _ in self.lines.most_common(LINES_SHOWN):
            file, _, number = place.rpartition(":")
            numbers[file].append(number)
        parts = [f"{file}:{','.join(sorted(each, key=int))}" for file, each in numbers.items()]
        more = len(self.lines) - LINES_SHOWN
        return " ".join(sorted(parts)) + (f" and {counted(more, 'more line')}" if more > 0 else "")

    def as_json(self) -> dict[str, Any]:
        """Return the figures and findings as plain data."""
        names = ("seeds", "systematic_runs", "faults", "lines", "calls", "failed_calls")
        return {name: getattr(self, name) for name in names} | {
            "coverage": self.coverage._asdict(),
            "escapes": [*map(attrs.asdict, self.escapes)],
            "errors": [attrs.asdict(each) | {"count": n} for each, n in self.mistakes.items()],
        }


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' * (count != 1)}"
