"""Adds up what the runs of a search have tested, and finds reasons to doubt a pass."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, Final

import attrs

from chaos.checkers.phrases import counted
from chaos.search.ttls import SHORT_S_MAX
from chaos.simulated.workers.escapes import Escape

LINES_SHOWN: Final = 8
DOUBTS_SHOWN: Final = 3
"""The limit for escapes, and for errors."""
PLACED: Final = "placed by the test"


@attrs.frozen
class Mistake:
    """An error of the client that no fault has caused."""

    error: str
    place: str
    message: str = attrs.field(eq=False)


@attrs.frozen(kw_only=True)
class Tally:
    """What some runs have tested.

    Attributes:
        seeds: the number of runs.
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
        mistakes: the errors that no fault has caused.
    """

    seeds: int = 0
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

    def __add__(self, other: "Tally") -> "Tally":
        return Tally(
            seeds=self.seeds + other.seeds,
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
        )

    @property
    def error(self) -> str:
        """Why the search must fail although every run has passed; empty if it need not."""
        idle = ", ".join(sorted(self.workers - self.workers_run))
        advice = "`await world.sleep(...)` before you crash or pause a worker"
        return idle and f"worker {idle} never ran: {advice}"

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
        return f"{_counted(self.seeds, 'seed')}, {faults}; {calls}"

    def _lines_text(self) -> str:
        numbers = defaultdict[str, list[str]](list)
        for place, _ in self.lines.most_common(LINES_SHOWN):
            file, _, number = place.rpartition(":")
            numbers[file].append(number)
        parts = [f"{file}:{','.join(sorted(each, key=int))}" for file, each in numbers.items()]
        more = len(self.lines) - LINES_SHOWN
        return " ".join(sorted(parts)) + (f" and {counted(more, 'more line')}" if more > 0 else "")

    def escape_lines(self) -> Iterator[str]:
        """Name the escapes, in one line for each kind."""
        for kind in sorted({each.kind for each in self.escapes}):
            parts = [f"{each.what} at {each.place}" for each in self.escapes if each.kind == kind]
            if len(parts) > DOUBTS_SHOWN:
                parts[DOUBTS_SHOWN:] = [f"{len(parts) - DOUBTS_SHOWN} more"]
            yield f"{kind}: {'; '.join(parts)}"

    def surprises(self) -> Iterator[str]:
        """Explain the escapes, and the errors that no fault has caused."""
        for escape, _ in self.escapes.most_common(DOUBTS_SHOWN):
            yield f"{escape.kind}: {escape.what} at {escape.place}. {escape.remedy}"
        for each, count in self.mistakes.most_common(DOUBTS_SHOWN):
            yield (
                f"{each.error} was raised {_counted(count, 'time')} at {each.place}, and no fault "
                f"caused it: {each.message}. Fix that call."
            )

    def doubts(self) -> Iterator[str]:
        """Explain why a pass may not mean much."""
        yield from self.surprises()
        if not self.faults:
            yield "no fault reached the application. " + (
                "Try more seeds, or other kinds: network and nodes need several nodes, and only "
                "pause and crash affect a worker that does not use the cache."
                if self.has_random_faults
                else "Run the workers in `async with world.random_faults():` or during a fault."
            )

    def as_json(self) -> dict[str, Any]:
        """Return the figures and findings as plain data."""
        names = ("seeds", "faults", "lines", "calls", "failed_calls")
        return {name: getattr(self, name) for name in names} | {
            "escapes": [*map(attrs.asdict, self.escapes)],
            "errors": [attrs.asdict(each) | {"count": n} for each, n in self.mistakes.items()],
        }


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'s' * (count != 1)}"
