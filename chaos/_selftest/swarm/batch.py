"""A batch: plays many seeds on all cores, shrinks failing plans, and plays some seeds twice.

A listener hears of every result; the batch also adds them up. It prints nothing itself.
"""

import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

import attrs

from chaos._selftest.swarm.judge import RunResult
from chaos._selftest.swarm.plan import PlanSelection
from chaos._selftest.swarm.work import Shrunk, Task, limit_s, work
from chaos.history.result import Verdict
from chaos.runner.pool import Lost, Pool

SHRUNK_MAX: Final = 3
"""Most failures of a batch that are shrunk: each takes a minute, and they often have one cause."""

COUNTING_SHARE_MIN: Final = 0.5
"""If a smaller part of a batch's runs counts, the batch proves nothing."""

AGAIN_HASH_SEED: Final = 1_000_000
"""Hash seed of the first worker that replays seeds: far from those of the workers before."""


@attrs.frozen(kw_only=True)
class BatchOrder:
    """The settings of a batch.

    Attributes:
        first: the first seed; the others follow.
        seeds: number of seeds.
        kinds: kinds of faults that plans may have.
        nodes: number of nodes of each plan; 0: its seed decides.
        selection: parts to play of each plan; None: all.
        minutes: real minutes after which no further seed is started; None: no limit.
        until_failure: whether no further seed is started after a failure.
        jobs: number of worker processes.
        twice: how many of the seeds are played a second time, in another process.
        keep: folder for the files of a failing run, for a batch of one seed.
        report: file for its report.
    """

    first: int
    seeds: int
    kinds: tuple[str, ...]
    nodes: int = 0
    selection: PlanSelection | None = None
    minutes: float | None = None
    until_failure: bool = False
    jobs: int = 1
    twice: int = 0
    keep: str = ""
    report: str = ""


@attrs.frozen
class Race:
    """A seed whose second run differed from the first, with the digests of both runs."""

    seed: int
    first: str
    second: str


@attrs.define
class BatchTally:
    """The sums of a batch.

    Attributes:
        results: results of all seeds, in the order in which they ended.
        lost: seeds whose worker hung or died, with the reason.
        races: seeds that differed when played again.
        checked_twice: how many seeds were played again.
        counters: sums over all runs.
        took_s: real seconds of the whole batch.
    """

    results: list[RunResult] = attrs.field(factory=list)
    lost: list[tuple[int, str]] = attrs.field(factory=list)
    races: list[Race] = attrs.field(factory=list)
    checked_twice: int = 0
    counters: dict[str, float] = attrs.field(factory=dict)
    took_s: float = 0.0

    @property
    def failed(self) -> list[RunResult]:
        """Runs that failed."""
        return [each for each in self.results if each.failed]

    @property
    def quiet(self) -> list[RunResult]:
        """Runs that prove nothing."""
        return [each for each in self.results if each.too_quiet]

    @property
    def is_idle(self) -> bool:
        """Whether too few runs count for the batch to prove anything; also if none was played."""
        counting = len(self.results) - len(self.quiet)
        return not counting or counting < COUNTING_SHARE_MIN * len(self.results)

    @property
    def simulated_s(self) -> float:
        """Virtual seconds of all runs."""
        return sum(each.simulated_s for each in self.results)

    @property
    def exit_code(self) -> int:
        """The exit code of the gravest failure, as for a single run.

        If too few runs count, the batch has proved nothing: it fails as one that is not live.
        """
        codes = {each.exit_code for each in self.failed}
        if self.races:
            codes.add(Verdict.VIOLATED.exit_code)
        if self.lost or self.is_idle:
            codes.add(Verdict.NOT_LIVE.exit_code)
        order = (Verdict.CRASHED, Verdict.VIOLATED, Verdict.NOT_LIVE, Verdict.USAGE)
        return next((each.exit_code for each in order if each.exit_code in codes), 0)


class Listener(Protocol):
    """Hears of the progress of a batch."""

    def played(self, result: RunResult) -> None:
        """A seed was played."""

    def shrunk(self, shrunk: Shrunk) -> None:
        """A failing plan was shrunk."""

    def lost(self, task: Task, reason: str) -> None:
        """A worker hung or died."""

    def raced(self, race: Race) -> None:
        """The second run of a seed differed."""


class Batch:
    """Plays a batch."""

    def __init__(
        self,
        order: BatchOrder,
        listener: Listener,
        *,
        pool: Callable[..., Pool[Task, RunResult | Shrunk]] = Pool,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Prepare the batch; `run` plays it.

        Args:
            order: its settings.
            listener: hears of all results.
            pool: creates the worker pool; called as `Pool`.
            clock: returns real seconds.
        """
        self.tally: Final = BatchTally()
        self._order: Final = order
        self._listener: Final = listener
        self._pool: Final = pool
        self._clock: Final = clock
        self._began_s: Final = clock()
        self._to_shrink: Final[deque[Task]] = deque()
        self._shrunk = 0
        self._seeds: Final = iter(range(order.first, order.first + order.seeds))

    def run(self) -> BatchTally:
        """Play everything and return the tally.

        After an interrupt, `tally` has the results so far.
        """
        try:
            self._drain(self._next, hash_seed=1)
            played = sorted(each.seed for each in self.tally.results)[: self._order.twice]
            again = (self._task(seed, again=True) for seed in played)
            self._drain(lambda: next(again, None), hash_seed=AGAIN_HASH_SEED)
        finally:
            self.tally.took_s = self._clock() - self._began_s
        return self.tally

    def _drain(self, next_task: Callable[[], Task | None], hash_seed: int) -> None:
        pool = self._pool(work, jobs=self._order.jobs, limit_s=limit_s, hash_seed=hash_seed)
        for task, done in pool.run(next_task):
            if isinstance(done, Lost):
                self.tally.lost.append((task.seed, done.reason))
                self._listener.lost(task, done.reason)
            elif isinstance(done, Shrunk):
                self._listener.shrunk(done)
            elif task.again:
                self._compare(done)
            else:
                self._take(done)

    def _next(self) -> Task | None:
        """Return the next task: failed plans are shrunk before the next seed is played."""
        if self._to_shrink:
            return self._to_shrink.popleft()
        order = self._order
        tally = self.tally
        if order.until_failure and (tally.failed or tally.lost):
            return None
        if order.minutes is not None and self._clock() >= self._began_s + 60.0 * order.minutes:
            return None
        seed = next(self._seeds, None)
        if seed is None:
            return None
        return self._task(seed, keep=order.keep, report=order.report)

    def _task(self, seed: int, **how: Any) -> Task:
        order = self._order
        return Task(
            seed=seed, kinds=order.kinds, nodes=order.nodes, selection=order.selection, **how
        )

    def _take(self, result: RunResult) -> None:
        """Count and announce a result, and queue the first failures for shrinking."""
        self.tally.results.append(result)
        for name, value in result.counters.items():
            self.tally.counters[name] = self.tally.counters.get(name, 0.0) + value
        self._listener.played(result)
        if result.failed and self._order.selection is None and self._shrunk < SHRUNK_MAX:
            self._shrunk += 1
            self._to_shrink.append(self._task(result.seed, shrink=result.marks[0]))

    def _compare(self, second: RunResult) -> None:
        self.tally.checked_twice += 1
        first = next(each for each in self.tally.results if each.seed == second.seed)
        if first.digest != second.digest:
            race = Race(second.seed, first.digest, second.digest)
            self.tally.races.append(race)
            self._listener.raced(race)
