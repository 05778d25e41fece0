"""Runs a scenario once, with application code and random faults."""

import gc
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import attrs

from chaos.history.result import Run, Verdict
from chaos.runner.command import rejected_if_untested
from chaos.runner.scenario import Scenario, run_simulated
from chaos.search.doubts import doubts_of_run, objection
from chaos.search.faults import InjectedFault, RandomFaults
from chaos.search.merging import classified
from chaos.search.observer import Observer
from chaos.search.systematic import FaultTarget, PhaseSchedule
from chaos.search.tally import Tally
from chaos.simulated.workers.points import Point, is_users
from chaos.simulated.workers.watchdog import WorkerHung
from chaos.simulated.world import SimulatedWorld
from chaos.world import World

NO_FAULTS: Final = "none"
DOUBTS_SHOWN: Final = 3


@attrs.frozen
class SeedTrial:
    """What to run.

    Attributes:
        seed: the source of all randomness.
        faults: the ids of the random faults to keep; None: all.
        is_final: whether the run is meant to be reported, and so keeps its traces.
        is_systematic: whether it belongs to the systematic phase, whose faults may miss.
    """

    seed: int
    faults: tuple[str, ...] | None = None
    is_final: bool = False
    is_systematic: bool = False


@attrs.frozen
class TrialResult:
    """The picklable result of a trial.

    Attributes:
        run: what has happened.
        faults: the random faults that have struck.
        points: the fault points that were visited, each with its client's name.
        origin: the type and place of the exception that ended the run, if any.
        has_hung: whether a worker hung, which takes too long to repeat.
        tally: what the run has tested.
        warnings: the doubts of a run that has failed for another reason, which they may explain.
        intended: the doubts that its scenario has declared.
        chosen: the `faults` of its trial.
        targets: what a survey of the systematic phase has found.
    """

    run: Run
    faults: tuple[InjectedFault, ...] = ()
    points: tuple[tuple[str, Point], ...] = ()
    origin: str = ""
    has_hung: bool = False
    tally: Tally = attrs.field(factory=Tally)
    warnings: tuple[str, ...] = ()
    intended: frozenset[str] = frozenset()
    chosen: tuple[str, ...] | None = None
    targets: tuple[FaultTarget, ...] = ()

    @property
    def has_held(self) -> bool:
        """Whether the run has passed."""
        return self.run.verdict is Verdict.HELD

    @property
    def failure(self) -> object:
        """A value that is equal for runs that fail in the same way."""
        return self.run.verdict, self.origin, {each.property for each in self.run.violations}

    def judged(self, intended: frozenset[str]) -> "TrialResult":
        """Turn a pass into a failure if the run has hidden an error, or left the simulation."""
        doubts = [each for each in doubts_of_run(self.tally) if each[0] not in intended]
        del doubts[DOUBTS_SHOWN:]
        if not (self.has_held and doubts):
            return attrs.evolve(self, intended=intended, warnings=tuple(text for _, text in doubts))
        run = attrs.evolve(self.run, verdict=Verdict.FAILED, error=objection(doubts, intended))
        return attrs.evolve(self, run=run, origin=f"doubt {doubts[0][0]}")


def parse_faults(text: str) -> tuple[str, ...]:
    """Parse the fault ids of a command line."""
    return () if text == NO_FAULTS else tuple(text.split(","))


def format_faults(faults: Iterable[InjectedFault]) -> str:
    """Format fault ids for a command line."""
    return ",".join(each.id for each in faults) or NO_FAULTS


@contextmanager
def _collected_afterwards() -> Iterator[None]:
    """Postpone garbage collection until the whole run is garbage, so that one pass frees it."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@_collected_afterwards()
def play_trial(
    scenario: Scenario, trial: SeedTrial, **options: Any
) -> tuple[TrialResult, BaseException | None]:
    """Return the result, and the exception that ended the run; see `run_simulated` for options."""
    started: list[tuple[SimulatedWorld, RandomFaults, Observer]] = []
    errors: list[BaseException] = []

    async def play(world: World) -> None:
        assert isinstance(world, SimulatedWorld), "trials are simulated"
        random_faults = RandomFaults(world, trial.faults)
        observer = Observer(world, random_faults)
        world.open_random_faults = random_faults.block
        started.append((world, random_faults, observer))
        world.supervisor.activate()
        await scenario.play(world)
        random_faults.check_entered()

    wrapped = attrs.evolve(scenario, play=play)
    run = run_simulated(wrapped, seed=trial.seed, on_error=errors.append, **options)
    error = errors[0] if errors else None
    if not started:
        return TrialResult(run, origin=_origin(error)), error
    [(world, random_faults, observer)] = started
    faults, points = random_faults.with_results(), tuple(world.supervisor.simulation.points)
    run = run if points else rejected_if_untested(run)
    missed = sorted({*(trial.faults or ())} - {each.id for each in faults})
    if missed and run.verdict is Verdict.HELD and not trial.is_systematic:
        text = f"fault {missed[0]} did not strike: if the code has changed, search the seeds again"
        run = attrs.evolve(run, verdict=Verdict.USAGE, error=text)
    has_hung = isinstance(error, WorkerHung)
    tally = observer.tally(run, error)
    result = TrialResult(run, faults, points, _origin(error), has_hung, tally, chosen=trial.faults)
    steering = random_faults.steering
    targets = tuple(classified(steering.targets(), points)) if steering else ()
    return attrs.evolve(result, targets=targets), error


def play_systematically(
    seed: int, runs_max: int, play: Callable[[SeedTrial], TrialResult], *, tries_all: bool = False
) -> tuple[TrialResult | None, Tally]:
    """Run the systematic phase, and return its failure, if any, and what it has tested.

    Without random faults, the first run is that of the seed, and the tally counts it as such.
    """
    schedule, tally = PhaseSchedule(runs_max, tries_all=tries_all), Tally()
    for ids in schedule:
        if not (result := play(SeedTrial(seed, ids, is_systematic=True))).has_held:
            return result, tally
        if not (tally.has_random_faults or result.tally.has_random_faults):
            return None, result.tally
        schedule.learn(result.targets, (each.id for each in result.faults), len(result.points))
        tally += attrs.evolve(result.tally, seeds=0, systematic_runs=1)
    return None, attrs.evolve(tally, coverage=schedule.coverage())


def _origin(error: BaseException | None) -> str:
    if error is None:
        return ""
    frames = traceback.walk_tb(error.__traceback__)
    places = [f"{frame.f_code.co_filename}:{line}" for frame, line in frames if is_users(frame)]
    return " ".join([type(error).__name__, *places[-1:]])
