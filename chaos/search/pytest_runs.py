"""`chaos.test`, which turns a scenario into a pytest test.

Every trial is a whole run of the test, with new function-scoped fixtures. All but one happen
unreported, before its turn. Pytest then runs the last seed, or replays the shrunk failure, as it
runs any other test. So assertion details, captured output, `--pdb` and xdist work as usual.
"""

import inspect
import os
import random
import re
import shlex
import sys
import unittest
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial, wraps
from pathlib import Path
from types import TracebackType
from typing import Any, Final

import attrs
import pytest
from _pytest.runner import runtestprotocol
from loguru import logger

from actors.testing import Deadlock, HorizonPassed, postponed_signals
from chaos.checkers.phrases import counted
from chaos.errors import ScenarioError
from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario
from chaos.runner.unawaited import NeverAwaited
from chaos.search.doubts import checked_intended, doubts_of_search, objection
from chaos.search.findings import LEFTOVER, SearchFinding, first_notice, is_repeatable, shrink
from chaos.search.fixture_cache import FixtureCache
from chaos.search.fixture_guard import FixtureGuard
from chaos.search.systematic import RUNS_PER_SEED
from chaos.search.tally import Tally
from chaos.search.timeline import steps
from chaos.search.trials import (
    SeedTrial,
    TrialResult,
    format_faults,
    parse_faults,
    play_systematically,
    play_trial,
)
from chaos.simulated.watch import Stuck
from chaos.simulated.workers.clocks import frozen_heap, simulate_fixture_clock
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.points import is_users
from chaos.simulated.workers.redis.addresses import checked_redis, default_nodes
from cluster.client._interruption import is_of_signal_handler
from cluster.client.caching.keys.signatures import signature_of
from cluster.errors import ClusterError

NODES_DEFAULT: Final = 3
OUR_TASK: Final = re.compile(r"  (/|chaos\.|cluster\.)\S+ waits at ")
NEVER_ENDS: Final = (
    "A worker may be waiting for something that never happens, such as the release of a killed "
    "worker's lock. If the test only needs more time, raise its time_limit."
)
OUTSIDE: Final = "outside the test function"
"""The origin of a failure that only pytest has seen, such as one in a teardown."""
UNEXPECTED_PASS: Final = re.compile(r"\[XPASS\(strict\)]|(Failed: )?Unexpected success")
"""Unreported runs never raise, so pytest says this if their test is expected to fail."""
RANDOM_HASH_SEED: Final = (
    "If the replay passes, your code depends on the order of a set. This process has a random hash "
    "seed: search again with PYTHONHASHSEED=0."
)
NO_PLUGIN: Final = "chaos.test needs pytest with its plugin: pass `-p pytest_hypercache_chaos`"


def test(
    function: Callable[..., Awaitable[object]] | None = None,
    /,
    *,
    seeds: int = 50,
    systematic_runs: int | None = None,
    nodes: int | None = None,
    options: Mapping[str, Any] | None = None,
    time_limit: float = 600.0,
    redis: bool | Sequence[str] = False,
    intended: str | Collection[str] = (),
) -> Any:
    """Decorate an async pytest test that takes a `world`, to run it in the simulation.

    Args:
        function: the test, if the decorator is used without arguments.
        seeds: how many seeds to try, starting at 1.
        systematic_runs: the cap for the runs before the seeds, each of which tries one fault at one
            fault point. The default is four per seed, and merges equivalent points if runs
            are long. With a number, nothing is merged, and 0 skips the runs.
        nodes: the size of the cluster. The default is 3, or none with `redis` and no `options`.
        options: node options by their TOML names.
        time_limit: virtual seconds after which a run fails.
        redis: send all Redis connections to one simulated server, whatever their address. A list
            of addresses or URLs gives each its own server.
        intended: the names of the doubtful passes that this test accepts, such as `no_overlap`.
    """
    if function is None:
        return partial(
            test, seeds=seeds, nodes=nodes, options=options, time_limit=time_limit, redis=redis,
            intended=intended, systematic_runs=systematic_runs,
        )  # fmt: skip
    parameters = dict(signature_of(function).parameters)
    if not inspect.iscoroutinefunction(function) or parameters.pop("world", None) is None:
        raise TypeError(f"chaos.test: write `async def {function.__name__}(world, ...)`")
    if type(seeds) is not int or seeds < 1:
        raise ValueError(f"chaos.test: seeds must be 1 or more, not {seeds!r}")
    if systematic_runs is not None and (type(systematic_runs) is not int or systematic_runs < 0):
        raise ValueError(f"chaos.test: systematic_runs must be 0 or more, not {systematic_runs!r}")
    redis = checked_redis(redis)
    nodes = default_nodes(redis, options, NODES_DEFAULT) if nodes is None else nodes
    path = inspect.getfile(inspect.unwrap(function))
    scenario = Scenario(function.__name__, function, path, nodes, options or {}, redis)
    declared = checked_intended(intended)
    current: list[_Test] = []

    @wraps(function)
    def run(*args: Any, **fixtures: Any) -> None:
        __tracebackhide__ = True
        if not current:
            raise RuntimeError(NO_PLUGIN)
        current[0].call(lambda world: function(*args, world=world, **fixtures))

    def search(item: pytest.Function) -> None:
        current[:] = [_Test(item, scenario, time_limit, declared)]
        vars(item)["hypercache_test"] = current[0]
        with frozen_heap():
            current[0].search(seeds, systematic_runs)

    signature = inspect.Signature(list(parameters.values()))
    vars(run).update(__signature__=signature, hypercache_search=search)
    return run


vars(test)["__test__"] = False  # or pytest would collect it after `from chaos import test`


class _SearchOver(Exception):
    """A fixture has failed, or the test was skipped or interrupted."""


class _Test:
    """The trials of one test with one set of parameters."""

    def __init__(
        self,
        item: pytest.Function,
        scenario: Scenario,
        time_limit_s: float,
        intended: frozenset[str],
    ) -> None:
        self._item: Final = item
        self._scenario: Final = scenario
        self._time_limit_s: Final = time_limit_s
        self._intended: Final = intended
        self._trial = SeedTrial(1)
        self._result: TrialResult | None = None
        self._error: BaseException | None = None
        self._finding: SearchFinding | None = None
        self._first_error: BaseException | None = None
        self._fixture_failure = ""
        self._fixture_cache: FixtureCache | None = None
        self._guard: FixtureGuard | None = None
        self._interruption: BaseException | None = None
        self._is_setup_interrupted = False
        self._tally = Tally()
        self._tracks_origins = False
        self._unreported_s = 0.0
        self._is_replay = False

    def check_setup(self) -> None:
        """Guard real services, and do not wait again for a fixture that has timed out."""
        __tracebackhide__ = True
        if self._interruption is not None and self._is_setup_interrupted:
            raise self._interruption
        self._guard = FixtureGuard(self._item, self._scenario.redis)

    def phase_ended(self, call: "pytest.CallInfo[None]") -> None:
        """Notice an interruption, and report the duration of the whole search."""
        if call.excinfo and is_of_signal_handler(call.excinfo.value):
            self._interruption = call.excinfo.value
            self._is_setup_interrupted = call.when == "setup"
        if call.when == "call" and self._trial.is_final:
            call.duration += self._unreported_s

    def guard_fixture(self) -> None:
        """Replace the cache and the clock of function-scoped fixtures, until they are torn down."""
        if self._fixture_cache is not None:
            return
        patches = Patches()

        def close() -> None:
            with postponed_signals():
                patches.close()

        self._item.addfinalizer(close)
        try:
            with postponed_signals():
                simulate_fixture_clock(patches)
                patches.set(self, "_fixture_cache", FixtureCache(patches))
        except BaseException as error:  # raising it here would break the fixture for later tests
            if not is_of_signal_handler(error):
                raise
            self._interruption = error

    def search(self, default_seeds: int, systematic_runs: int | None) -> None:
        """Run the unreported trials, and choose the one that pytest will report."""
        option = self._item.config.option
        first = 1 if option.hypercache_seed is None else option.hypercache_seed
        count = default_seeds if option.hypercache_seed is None else 1
        count = count if option.hypercache_seeds is None else option.hypercache_seeds
        if count < 1:
            raise pytest.UsageError(f"--hypercache-seeds must be 1 or more, not {count}")
        self._is_replay = option.hypercache_seed is not None and option.hypercache_seeds is None
        if option.hypercache_faults is not None:
            self._is_replay = True
            self._trial = SeedTrial(first, parse_faults(option.hypercache_faults), is_final=True)
            return
        runs_max = RUNS_PER_SEED * count if systematic_runs is None else systematic_runs
        seeds, tries_all = range(first, first + count), systematic_runs is not None
        try:
            self._try_seeds(seeds, 0 if self._is_replay else runs_max, tries_all=tries_all)
        except _SearchOver as error:
            self._fixture_failure = str(error)
        except BaseException as error:
            if isinstance(error, KeyboardInterrupt) or not is_of_signal_handler(error):
                raise
            self._interruption = error
        self._trial = attrs.evolve(self._trial, is_final=True)

    def _try_seeds(self, seeds: range, runs_max: int, *, tries_all: bool) -> None:
        passed: list[SeedTrial] = []

        def play(trial: SeedTrial) -> TrialResult:
            if (result := self._run_unreported(trial)).has_held and not passed:
                passed.append(trial)
            return result

        result, self._tally = play_systematically(seeds[0], runs_max, play, tries_all=tries_all)
        for seed in () if result else seeds[self._tally.seeds :]:
            if not (latest := play(SeedTrial(seed))).has_held:
                result = latest
                break
            self._tally += latest.tally
        if result is None:
            return
        self._first_error = self._error
        self._finding = SearchFinding(result, len(result.faults))  # in case shrinking cannot finish
        if (notice := first_notice(result)) and not self._item.get_closest_marker("xfail"):
            # Capturing is suspended here, and xdist's workers share the terminal's stderr.
            sys.stderr.write(f"\n{self._item.nodeid}: {notice}\n")
        finding = shrink(result, self._run_unreported)
        if passed and is_repeatable(result) and not self._run_unreported(passed[0]).has_held:
            warning = f"seed {seeds[0]} passed, but now fails. Likely cause: {LEFTOVER}"
            finding = attrs.evolve(finding, warning=warning)
        self._finding, self._trial = finding, finding.trial

    def _run_unreported(self, trial: SeedTrial) -> TrialResult:
        item: Any = self._item
        self._trial, self._result = trial, None
        # With its parent as the next item, only the test's own fixtures are torn down.
        reports = runtestprotocol(item, log=False, nextitem=item.parent)
        item._report_sections.clear()  # noqa: SLF001 - the captured output
        item.user_properties.clear()
        self._unreported_s += sum(each.duration for each in reports)
        failed = [each for each in reports if each.failed or _has_xfailed(each)]
        texts = [each.longreprtext for each in failed]
        failure = "\n".join(text for text in texts if not UNEXPECTED_PASS.match(text))
        result: Any = self._result
        if self._interruption is not None or not isinstance(result, TrialResult):
            raise _SearchOver(failure)
        if isinstance(self._error, NeverAwaited) and not self._tracks_origins:
            self._tracks_origins = True
            return self._run_unreported(trial)
        if failure and result.has_held:
            text = f"seed {trial.seed} failed {OUTSIDE}:\n{failure}"
            run = attrs.evolve(result.run, verdict=Verdict.FAILED, error=text)
            return attrs.evolve(result, run=run, origin=OUTSIDE)
        if failure:  # such as a refusal in a real thread, which may explain the run's own failure
            warning = f"it also failed {OUTSIDE}:\n{failure}"
            return attrs.evolve(result, warnings=(*result.warnings, warning))
        return result

    def call(self, play: Callable[..., Awaitable[object]]) -> None:
        """Run the current trial as the body of the test. Only the final one raises."""
        __tracebackhide__ = True
        finding, error = self._finding, self._first_error
        result = None
        if self._interruption is None and (finding is None or is_repeatable(finding.result)):
            self._result = result = self._play(play)
        if not self._trial.is_final:
            return
        if self._interruption is not None:
            raise self._explained(self._interruption)
        if result is not None and finding is None and result.has_held:
            self._conclude(self._tally if self._tally.seeds else result.tally)
            return
        if result is not None and (finding is None or finding.result.origin != OUTSIDE):
            finding = (finding or SearchFinding(result, len(result.faults))).confirmed_by(result)
            error = self._error if finding.result is result else error
        assert finding is not None, "a run without a finding is always played"
        result = finding.result
        error = error or AssertionError(result.run.error or "HyperCache has violated a guarantee")
        for text in result.warnings:
            error.add_note(f"warning: {text}")
        if result.run.verdict is not Verdict.USAGE:
            error.add_note("\n".join(["", *self._report(finding)]))
            lines = steps(result.points, result.faults)
            self._item.add_report_section("call", "worker steps", "\n".join(lines))
        raise _shortened(error)

    def _explained(self, interruption: BaseException) -> BaseException:
        passed = counted(self._tally.seeds, "seed")
        interruption.add_note(f"The search was interrupted after {passed} had passed.")
        if self._finding is not None:
            seed, ids = self._finding.result.run.seed, self._finding.result.chosen
            options = f"--hypercache-seed={seed}" + (
                f" --hypercache-faults={ids[0]}" if ids else ""
            )
            interruption.add_note(f"Seed {seed} had failed: run it with {options}.")
        return _shortened(interruption)

    def _conclude(self, tally: Tally) -> None:
        """Say what the passing runs have tested, and fail if that is too little."""
        __tracebackhide__ = True
        if self._fixture_failure:
            pytest.fail(f"a fixture failed:\n{self._fixture_failure}", pytrace=False)
        summary = tally.summary()
        why = "" if self._is_replay else objection(doubts_of_search(tally), self._intended)
        if why:
            pytest.fail(f"the test passed, but {why}\ntested: {summary}", pytrace=False)
        self._item.add_report_section("call", "simulation", summary)

    def _play(self, play: Callable[..., Awaitable[object]]) -> TrialResult | None:
        """Run the current trial; None if it was interrupted."""

        async def play_after_fixtures(world: Any) -> None:
            world.tests_application = True
            if self._fixture_cache is not None:
                await self._fixture_cache.copy_to(world)
            if self._guard is not None:
                await self._guard.copy_to(world)
            await play(world)

        folder = self._item.config.option.hypercache_trace if self._trial.is_final else None
        if folder is not None:
            folder = Path(folder, re.sub(r"[^\w.]+", "-", self._item.nodeid).strip("-"))
        try:
            with _isolated(self._trial.seed, has_log=folder is not None), Patches() as patches:
                patches.set(unittest.TestCase, "subTest", _subtest)
                if hasattr(subtests := self._item.funcargs.get("subtests"), "test"):
                    patches.set(subtests, "test", partial(_subtest, subtests))
                result, self._error = play_trial(
                    attrs.evolve(self._scenario, play=play_after_fixtures), self._trial,
                    flows=False, trace=folder is not None, trace_dir=folder,
                    horizon_s=self._time_limit_s,
                    tracks_origins=self._tracks_origins or self._trial.is_final,
                )  # fmt: skip
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # noqa: BLE001 - such as a timeout; the final run raises it
            self._interruption = error
            return None
        return result.judged(self._intended)

    def _report(self, finding: SearchFinding) -> Iterator[str]:
        run = finding.result.run
        yield from (f"violated {each.property}: {each.text}" for each in run.violations)
        yield from finding.lines()
        path = os.path.relpath(self._item.path, self._item.config.invocation_params.dir)
        name = shlex.quote(f"{path}::{self._item.nodeid.partition('::')[2]}")
        faults = format_faults(finding.result.faults)
        hash_seed = getattr(self._item.config, "hypercache_hash_seed", "")
        prefix = f"PYTHONHASHSEED={hash_seed} " if hash_seed else ""
        options = f"--hypercache-seed={run.seed} --hypercache-faults={faults}"
        yield f"replay: {prefix}pytest {name} {options}"
        if not hash_seed:
            yield RANDOM_HASH_SEED
        if run.trace_dir:
            yield f"trace: python -m actors {shlex.quote(run.trace_dir)}/*.trace"
        else:
            yield "trace: add --hypercache-trace=DIR"


def _has_xfailed(report: pytest.TestReport) -> bool:
    return report.skipped and hasattr(report, "wasxfail")


@contextmanager
def _subtest(_owner: object, /, msg: object = None, **parameters: object) -> Iterator[None]:
    """Replace a subtest, which would catch a failure and report it for every run."""
    try:
        yield
    except pytest.skip.Exception, pytest.xfail.Exception, unittest.SkipTest:
        pass  # it ends only the subtest
    except BaseException as error:
        error.add_note(f"in subtest {msg or parameters}")
        raise


def _shortened(error: BaseException) -> BaseException:
    """Remove the simulation's own frames and tasks from an error."""
    if isinstance(error, Deadlock | HorizonPassed | Stuck):
        lines = [line for line in str(error).splitlines() if not OUR_TASK.match(line)]
        error.args = ("\n".join([*lines, NEVER_ENDS]),)
    frames, step = [], error.__traceback__
    while step:
        frames.append(step)
        step = step.tb_next
    is_shown = not isinstance(error, ClusterError | ScenarioError | AssertionError)
    for each in reversed(frames):  # below the user's last frame, ours explain an unexpected error
        is_shown = is_shown and not is_users(each.tb_frame)
        if is_shown or is_users(each.tb_frame):
            step = TracebackType(step, each.tb_frame, each.tb_lasti, each.tb_lineno)
    return error.with_traceback(step)


@contextmanager
def _isolated(seed: int, *, has_log: bool) -> Iterator[None]:
    """Seed `random`, and keep the nodes' log out of the captured output unless it is wanted."""
    core: Any = logger._core  # type: ignore[attr-defined]  # noqa: SLF001 - it has no getter
    state, activations = random.getstate(), core.activation_list
    random.seed(seed)
    (logger.enable if has_log else logger.disable)("cluster")
    try:
        yield
    finally:
        core.activation_list, core.enabled = activations, {}
        random.setstate(state)
