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
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial, wraps
from pathlib import Path
from types import TracebackType
from typing import Any, Final

import attrs
import pytest
from _pytest.runner import runtestprotocol
from loguru import logger

from actors.testing import HorizonPassed
from chaos.errors import ScenarioError
from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario
from chaos.search.findings import LEFTOVER, SearchFinding, is_repeatable, shrink
from chaos.search.trials import SeedTrial, TrialResult, format_faults, parse_faults, play_trial
from chaos.simulated.watch import Stuck
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import is_users
from cluster.client import blocking
from cluster.client.drivers.on_threads import ThreadsDriver
from cluster.errors import ClusterError

OUR_TASK: Final = re.compile(r"  (/|chaos\.|cluster\.)\S+ waits at ")
IN_FIXTURE: Final = (
    "a fixture of a simulated test would have used the real cache. Each run starts with an empty "
    "one: prepare it in the test, with `await world.run_worker(function)`"
)
NO_PLUGIN: Final = "chaos.test needs pytest with its plugin: pass `-p pytest_hypercache_chaos`"


def test(
    function: Callable[..., Awaitable[object]] | None = None,
    /,
    *,
    seeds: int = 50,
    nodes: int = 3,
    options: Mapping[str, Any] | None = None,
    time_limit: float = 600.0,
) -> Any:
    """Decorate an async pytest test that takes a `world`, to run it in the simulation.

    Args:
        function: the test, if the decorator is used without arguments.
        seeds: how many seeds to try, starting at 1.
        nodes: the size of the cluster.
        options: node options by their TOML names.
        time_limit: virtual seconds after which a run fails.
    """
    if function is None:
        return partial(test, seeds=seeds, nodes=nodes, options=options, time_limit=time_limit)
    parameters = dict(inspect.signature(function).parameters)
    if not inspect.iscoroutinefunction(function) or parameters.pop("world", None) is None:
        raise TypeError(f"chaos.test: write `async def {function.__name__}(world, ...)`")
    if type(seeds) is not int or seeds < 1:
        raise ValueError(f"chaos.test: seeds must be 1 or more, not {seeds!r}")
    path = inspect.getfile(inspect.unwrap(function))
    scenario = Scenario(function.__name__, function, path, nodes, options or {})
    current: list[_Test] = []

    @wraps(function)
    def run(*args: Any, **fixtures: Any) -> None:
        __tracebackhide__ = True
        if not current:
            raise RuntimeError(NO_PLUGIN)
        current[0].call(lambda world: function(*args, world=world, **fixtures))

    def search(item: pytest.Function) -> None:
        current[:] = [_Test(item, scenario, time_limit)]
        vars(item)["hypercache_test"] = current[0]
        current[0].search(seeds)

    signature = inspect.Signature(list(parameters.values()))
    vars(run).update(__signature__=signature, hypercache_search=search)
    return run


vars(test)["__test__"] = False  # or pytest would collect it after `from chaos import test`


class _NotCalled(Exception):
    """A fixture has failed, or the test is skipped."""


class _Test:
    """The trials of one test with one set of parameters."""

    def __init__(self, item: pytest.Function, scenario: Scenario, time_limit_s: float) -> None:
        self._item: Final = item
        self._scenario: Final = scenario
        self._time_limit_s: Final = time_limit_s
        self._trial = SeedTrial(1)
        self._result: TrialResult | None = None
        self._error: BaseException | None = None
        self._finding: SearchFinding | None = None
        self._first_error: BaseException | None = None
        self._fixture_failure = ""
        self._unreported_s = 0.0

    @property
    def extra_duration_s(self) -> float:
        """The time to add to the current run, so that pytest reports that of the whole search."""
        return self._unreported_s if self._trial.is_final else 0.0

    def guard_fixture(self) -> None:
        """Keep a function-scoped fixture away from the real cluster, until after its teardown."""
        thread, patches = threading.current_thread(), Patches()

        def in_fixtures(instead: Callable[[], None], original: Callable[..., Any]) -> Any:
            def method(*args: Any, **kwargs: Any) -> Any:
                is_fixture = threading.current_thread() is thread and current_process() is None
                return instead() if is_fixture else original(*args, **kwargs)

            return method

        refuse = partial(pytest.fail, IN_FIXTURE, pytrace=False)
        patches.set(ThreadsDriver, "run", in_fixtures(refuse, ThreadsDriver.run))
        patches.set(blocking.Cache, "clear", in_fixtures(lambda: None, blocking.Cache.clear))
        self._item.addfinalizer(patches.close)

    def search(self, default_seeds: int) -> None:
        """Run the unreported trials, and choose the one that pytest will report."""
        option = self._item.config.option
        first = 1 if option.hypercache_seed is None else option.hypercache_seed
        count = default_seeds if option.hypercache_seed is None else 1
        count = count if option.hypercache_seeds is None else option.hypercache_seeds
        if count < 1:
            raise pytest.UsageError(f"--hypercache-seeds must be 1 or more, not {count}")
        if option.hypercache_faults is not None:
            self._trial = SeedTrial(first, parse_faults(option.hypercache_faults), is_final=True)
            return
        try:
            for seed in range(first, first + count):
                if not (result := self._run_unreported(SeedTrial(seed))).has_held:
                    self._first_error = self._error
                    finding = shrink(result, self._run_unreported)
                    may_check = seed > first and is_repeatable(result)
                    if may_check and not self._run_unreported(SeedTrial(first)).has_held:
                        warning = f"seed {first} passed, but now fails. Likely cause: {LEFTOVER}"
                        finding = attrs.evolve(finding, warning=warning)
                    self._finding, self._trial = finding, finding.trial
                    return
        except _NotCalled as error:
            self._fixture_failure = str(error)
        self._trial = attrs.evolve(self._trial, is_final=True)

    def _run_unreported(self, trial: SeedTrial) -> TrialResult:
        item: Any = self._item
        self._trial, self._result = trial, None
        # With its parent as the next item, only the test's own fixtures are torn down.
        reports = runtestprotocol(item, log=False, nextitem=item.parent)
        item._report_sections.clear()  # noqa: SLF001 - the captured output
        item.user_properties.clear()
        self._unreported_s += sum(each.duration for each in reports)
        failures = [each.longreprtext for each in reports if each.failed and each.when != "call"]
        result: Any = self._result
        if failures or not isinstance(result, TrialResult):
            raise _NotCalled("\n".join(failures))
        return result

    def call(self, play: Callable[..., Awaitable[object]]) -> None:
        """Run the current trial as the body of the test. Only the final one raises."""
        __tracebackhide__ = True
        finding, error = self._finding, self._first_error
        if finding is None or is_repeatable(finding.result):
            self._result = result = self._play(play)
            if not self._trial.is_final:
                return
            if finding is None and result.has_held:
                if self._fixture_failure:
                    pytest.fail(f"a fixture failed:\n{self._fixture_failure}", pytrace=False)
                return
            finding = (finding or SearchFinding(result, len(result.faults))).confirmed_by(result)
            error = self._error if finding.result is result else error
        run = finding.result.run
        error = error or AssertionError(run.error or "HyperCache has violated a guarantee")
        if run.verdict is not Verdict.USAGE:
            error.add_note("\n".join(["", *self._report(finding)]))
            self._item.add_report_section("call", "worker steps", "\n".join(finding.steps()))
        raise _shortened(error)

    def _play(self, play: Callable[..., Awaitable[object]]) -> TrialResult:
        folder = self._item.config.option.hypercache_trace if self._trial.is_final else None
        if folder is not None:
            folder = Path(folder, re.sub(r"[^\w.]+", "-", self._item.nodeid).strip("-"))
        with _isolated(self._trial.seed, has_log=folder is not None):
            result, self._error = play_trial(
                attrs.evolve(self._scenario, play=play), self._trial, flows=False,
                trace=folder is not None, trace_dir=folder, horizon_s=self._time_limit_s,
            )  # fmt: skip
        return result

    def _report(self, finding: SearchFinding) -> Iterator[str]:
        run = finding.result.run
        yield from (f"violated {each.property}: {each.text}" for each in run.violations)
        yield from finding.lines()
        path = os.path.relpath(self._item.path, self._item.config.invocation_params.dir)
        name = shlex.quote(f"{path}::{self._item.nodeid.partition('::')[2]}")
        faults = format_faults(finding.result.faults)
        hash_seed = os.environ.get("PYTHONHASHSEED")
        prefix = f"PYTHONHASHSEED={hash_seed} " if hash_seed else ""
        options = f"--hypercache-seed={run.seed} --hypercache-faults={faults}"
        yield f"replay: {prefix}pytest {name} {options}"
        if run.trace_dir:
            yield f"trace: python -m actors {shlex.quote(run.trace_dir)}/*.trace"
        else:
            yield "trace: add --hypercache-trace=DIR"


def _shortened(error: BaseException) -> BaseException:
    """Remove the simulation's own frames and tasks from an error."""
    if isinstance(error, HorizonPassed | Stuck):
        lines = [line for line in str(error).splitlines() if not OUR_TASK.match(line)]
        error.args = ("\n".join([*lines, "If the test needs more time, raise its time_limit."]),)
    steps, step = [], error.__traceback__
    while step:
        steps.append(step)
        step = step.tb_next
    is_shown = not isinstance(error, ClusterError | ScenarioError | AssertionError)
    for each in reversed(steps):  # below the user's last frame, ours explain an unexpected error
        is_shown = is_shown and not is_users(each.tb_frame)
        if is_shown or is_users(each.tb_frame):
            step = TracebackType(step, each.tb_frame, each.tb_lasti, each.tb_lineno)
    return error.with_traceback(step)


@contextmanager
def _isolated(seed: int, *, has_log: bool) -> Iterator[None]:
    """Seed `random`, and keep the nodes' log out of the captured output unless it is wanted."""
    state = random.getstate()
    random.seed(seed)
    (logger.enable if has_log else logger.disable)("cluster")
    try:
        yield
    finally:
        logger.enable("cluster")
        random.setstate(state)
