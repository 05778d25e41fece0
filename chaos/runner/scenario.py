"""Loads a scenario and runs it once in the simulation, from a seed.

A scenario is a Python file with `async def scenario(world)`, or any other callable that takes a
world. `run_simulated` returns a `Run` even if the scenario fails. The verdict distinguishes
mistakes in the scenario, product failures, and runs that did not finish.
"""

import difflib
import hashlib
import importlib.util
import inspect
import json
import math
import re
import shlex
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, Final

import attrs
import trio
from loguru import logger

from actors import CrashReport
from actors.testing import Deadlock, HorizonPassed, Spinning, postponed_signals, run_virtual
from chaos.errors import ScenarioError
from chaos.history.result import Run, Verdict, verdict_of
from chaos.history.violation import NO_CRASH, Violation
from chaos.runner.catalogue import SCENARIOS, built_in
from chaos.runner.files import keep, keep_lives
from chaos.runner.flows import flows_of
from chaos.runner.misspelt import misspelt_settings
from chaos.runner.node_options import by_field
from chaos.runner.program import program
from chaos.runner.unawaited import NeverAwaited, awaited
from chaos.simulated.cluster import SimulatedCluster
from chaos.simulated.watch import Stuck, counters_of, replicator_counters
from chaos.simulated.workers.patches import current_process
from chaos.simulated.workers.points import is_users
from chaos.simulated.workers.redis.addresses import Addresses, default_nodes
from chaos.simulated.workers.redis.server import NODE_OPTIONS
from chaos.simulated.workers.watchdog import WorkerHung
from chaos.simulated.world import DISK_LATENCY_S, SimulatedWorld, checked_options, crash_text
from chaos.world import Client, Workload, World
from cluster.environment import BuggifySites
from cluster.errors import ConfigError, WrongContext

NODES_DEFAULT: Final = 5
HORIZON_S: Final = 4 * 3600.0
"""Virtual seconds after which a run is aborted as a liveness failure."""
BOOTS_MAX: Final = 4
"""Maximum number of boots per node start, as in a real node process."""
LOG_LINES_KEPT: Final = 20_000
TRACEBACKS_MAX: Final = 5
NOT_TRIO: Final = re.compile("no running event loop|no current event loop|unrecognized yield")
"""Matches the errors that asyncio code raises when it runs on trio."""
INTERRUPTED: Final = "the scenario did not run to its end"
TRANSPORT_IGNORED: Final = "the simulation ignores the option transport; use --processes to test it"

Play = Callable[[World], Awaitable[object]]


class BadScenario(ScenarioError):
    """The scenario cannot be loaded; the message says why, with file and line."""


@attrs.frozen
class Scenario:
    """A scenario function, and the cluster that it needs.

    Attributes:
        name: the name shown in output.
        play: called with the world.
        path: the scenario's file, or "" if it has none.
        nodes: the number of nodes, unless the command line overrides it.
        options: the options of all nodes.
        redis: whether the redis-py connections of workers go to a simulated Redis.
        intended: its `INTENDED`, which `chaos.search.doubts` checks.
        checks_health: whether it refuses an unhealthy target itself, so that nothing waits for one.
    """

    name: str
    play: Play
    path: str = ""
    nodes: int = NODES_DEFAULT
    options: Mapping[str, Any] = attrs.field(factory=dict)
    redis: Addresses = False
    intended: object = ()
    checks_health: bool = False


def load(path: str | Path) -> Scenario:
    """Load a scenario from its file, or by the name of one in `chaos/scenarios`.

    The module may define `NODES` (the number of nodes), `OPTIONS` (node options), `REDIS` and
    `INTENDED`. As with `python FILE`, it can import modules from its own folder.

    Raises:
        BadScenario: there is no such file, it does not load, or it defines no `scenario`.
    """
    file = _find(Path(path))
    spec = importlib.util.spec_from_file_location(f"chaos_scenario_{file.stem}", file)
    if spec is None or spec.loader is None:
        raise BadScenario(f"{file} is not a Python file")
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    folder = file.resolve().parent
    if folder != SCENARIOS.resolve():
        sys.path.insert(0, str(folder))
    try:
        spec.loader.exec_module(module)
    except (Exception, SystemExit) as error:
        text = f"{file} failed to load: {_error_line(error, str(file))}{_traceback_of(error)}"
        raise BadScenario(text) from error
    play = getattr(module, "scenario", None)
    if not callable(play):
        raise BadScenario(f"{file} defines no `async def scenario(world)`")
    call = getattr(play, "__call__", None)  # noqa: B004 - is it an async method?
    if not (inspect.iscoroutinefunction(play) or inspect.iscoroutinefunction(call)):
        raise BadScenario(f"{file}: `scenario` is not async; write `async def scenario(world)`")
    if file.suffix == ".py" and (misspelt := [*misspelt_settings(file, vars(module))]):
        raise BadScenario("\n".join(misspelt))
    nodes = getattr(module, "NODES", NODES_DEFAULT)
    options = getattr(module, "OPTIONS", {})
    has_named_options = isinstance(options, Mapping) and all(
        isinstance(name, str) for name in options
    )
    if type(nodes) is not int or not has_named_options:
        raise BadScenario(f"{file}: NODES must be a number, and OPTIONS a dict of node options")
    if type(redis := getattr(module, "REDIS", False)) is not bool:
        redis = False  # an existing scenario may use this name for a URL or a client
    nodes = getattr(module, "NODES", default_nodes(redis, options, NODES_DEFAULT))
    intended = getattr(module, "INTENDED", ())
    checks_health = getattr(module, "CHECKS_HEALTH", False) is True
    return Scenario(
        file.stem, play, str(path), nodes, dict(options), redis, intended, checks_health
    )


def _find(path: Path) -> Path:
    if path.is_file():
        return path
    known = built_in()
    if path.parent == Path() and path.stem in known:
        return known[path.stem]
    near = difflib.get_close_matches(path.stem, known, n=1)
    meant = f"did you mean {near[0]}? " if near else ""
    raise BadScenario(
        f"there is no file {path}; {meant}`{program()} list` shows the built-in scenarios"
    )


def run_simulated(
    scenario: Scenario,
    *,
    seed: int,
    nodes: int | None = None,
    options: Mapping[str, Any] | None = None,
    trace_dir: str | Path | None = None,
    trace: bool = False,
    flows: bool = True,
    buggify_sites: BuggifySites | None = None,
    horizon_s: float = HORIZON_S,
    tracks_origins: bool = True,
    on_error: Callable[[BaseException], object] | None = None,
    interruptible: bool = False,
) -> Run:
    """Run a scenario in virtual time. The same arguments always produce the same run.

    Args:
        scenario: the scenario to run.
        seed: the source of all randomness.
        nodes: the number of nodes; None uses the scenario's.
        options: node options that override the scenario's.
        trace_dir: where to keep the traces, log and history of a failed run; None discards them.
        trace: record longer traces, and keep the files even if the run passed.
        flows: keep frames, for the report.
        buggify_sites: the buggify sites to enable.
        horizon_s: the time limit of the run, in virtual seconds.
        tracks_origins: find the line of a missing `await`, which costs 3 %; see `awaited`.
        on_error: receives the exception that ended the run, if any. That of a signal handler, such
            as a test timeout, says nothing about the scenario, and is raised instead.
        interruptible: after `KeyboardInterrupt`, return the run so far instead of raising.
    """
    stage = _SimulatedStage(
        scenario, seed, nodes, options, buggify_sites, keep_frames=flows, keep_records=trace
    )
    error, keep_log = None, trace_dir is not None
    try:
        with postponed_signals():
            error = stage.play(horizon_s, keep_log=keep_log, tracks_origins=tracks_origins)
    except KeyboardInterrupt:
        if not interruptible:
            raise
        stage.fail(Verdict.INTERRUPTED, INTERRUPTED)
    if error is not None and on_error is not None:
        on_error(error)
    run = stage.result()
    if trace_dir is not None and (trace or stage.is_worth_keeping(run)):
        cluster = stage.cluster
        lives = [] if cluster is None else [*cluster.past, *cluster.lives.values()]
        run = keep(run, Path(trace_dir), stage.world)
        keep_lives(Path(trace_dir), lives, stage.lines, stage.end_s)
    return run


class ScenarioStage:
    """The state and result of one run, in the simulation or on real processes."""

    world: World | None = None
    """None until the nodes have started."""

    def __init__(
        self, scenario: Scenario, seed: int, nodes: int | None, options: Mapping[str, Any] | None
    ) -> None:
        self._scenario = scenario
        self._seed = seed
        self._nodes = scenario.nodes if nodes is None else nodes
        self._options = {**scenario.options, **(options or {})}
        self._verdict: Verdict | None = None
        self._error = ""

    def fail(self, verdict: Verdict, error: str) -> None:
        """Record that the run ended early."""
        self._verdict = verdict
        self._error = error

    def is_worth_keeping(self, run: Run) -> bool:
        """Whether the run failed. A usage error counts only if the nodes had started."""
        begun = self.world is not None
        has_failed = run.verdict not in (Verdict.HELD, Verdict.INTERRUPTED)
        return begun if run.verdict is Verdict.USAGE else has_failed

    def as_run(self, ended_s: float, **more: Any) -> Run:
        """Build the `Run` from the verdict and, if the nodes started, the world's recorded data."""
        run = Run(
            scenario=self._scenario.name,
            seed=self._seed,
            nodes=self._nodes,
            verdict=self._verdict or Verdict.HELD,
            error=self._error,
            command=command_of(self._scenario, self._seed, self._nodes, self._options),
            **more,
        )
        world = self.world
        if world is None:
            return run
        world.history.close(ended_s)
        violations = tuple(world.violations)
        verdict = self._verdict
        # Violations take precedence over a scenario failure, which they probably caused.
        if not verdict or (violations and verdict is Verdict.FAILED):
            verdict = verdict_of(violations)
        return attrs.evolve(
            run,
            verdict=verdict,
            violations=violations,
            history=world.history,
            transactions=tuple(world.recorded),
            calls=dict(world.traces.outcomes),
            own_calls=tuple(world.traces.own_calls(world.history)),
            failed_calls=tuple(world.traces.last_failures()),
            events=tuple(world.traces.counted(world.events)),
            fault_rows=tuple(world.fault_rows),
            ports=world.checked_ports() if world.history.operations or world.recorded else {},
            members=tuple(world.members),
            duration_s=ended_s,
            majority_crashes=world.majority_crashes,
        )


class _SimulatedStage(ScenarioStage):
    def __init__(
        self,
        scenario: Scenario,
        seed: int,
        nodes: int | None,
        options: Mapping[str, Any] | None,
        buggify_sites: BuggifySites | None,
        *,
        keep_frames: bool,
        keep_records: bool,
    ) -> None:
        super().__init__(scenario, seed, nodes, options)
        self.cluster: SimulatedCluster | None = None
        self.lines: list[str] = []
        self.end_s = math.inf
        """The time at which the scenario ended and the nodes were cancelled."""
        self.world: SimulatedWorld | None = None
        self._thread = threading.current_thread()
        self._buggify_sites = buggify_sites
        self._keep_frames = keep_frames
        self._keep_records = keep_records
        self._bootstrap_failures: list[Violation] = []
        """Failures during bootstrap, before there was a world."""

    def log(self, message: Any) -> None:
        """Record a node's log line. This is a loguru sink."""
        is_ours = threading.current_thread() is self._thread or current_process() is not None
        if is_ours and self.cluster is not None and len(self.lines) < LOG_LINES_KEPT:
            record = message.record
            node = record["extra"].get("node", "")
            level = record["level"].name.lower()
            if self.cluster.is_killed(node):
                return
            at_s = self.cluster.clock.current_time()
            self.lines.append(f"{at_s:.6f} {node} {level} {record['message']}")

    def play(
        self, horizon_s: float, *, keep_log: bool, tracks_origins: bool
    ) -> BaseException | None:
        """Run the scenario. If it raises, record the verdict and return the exception."""
        handler = logger.add(self.log, format="{message}", level="DEBUG") if keep_log else None
        try:
            with awaited(
                self._scenario.path,
                tracks_origins=tracks_origins,
                had_fault=self._had_fault,
                is_in_scenario=self._is_in_scenario,
            ) as note_unstarted:
                try:
                    run_virtual(self._run, seed=self._seed, horizon_s=horizon_s)
                finally:
                    if self.world is not None:
                        self.world.supervisor.simulation.on_unstarted = note_unstarted
                        self.world.supervisor.patches.close()
        except BaseException as error:  # noqa: BLE001 - see `judged`
            return self._record_failure(_unwrapped(error))
        finally:
            if handler is not None:
                logger.remove(handler)
        return None

    def _is_in_scenario(self) -> bool:
        """Whether the caller runs in the scenario's own task."""
        stack = traceback.walk_stack(inspect.currentframe())
        return any(frame.f_code is _SimulatedStage._play.__code__ for frame, _ in stack)

    def _had_fault(self) -> bool:
        return self.world is not None and any(each.kind != "phase" for each in self.world.events)

    def _record_failure(self, error: BaseException) -> BaseException:
        if isinstance(error, Deadlock | HorizonPassed | Spinning | Stuck | WorkerHung):
            if self.world is not None:
                error.args = ("\n".join(self.world.supervisor.explain_waits(str(error))),)
            self.fail(Verdict.NOT_LIVE, f"{type(error).__name__}: {error}")
        elif isinstance(error, ConfigError):
            self.fail(Verdict.USAGE, str(error))
        else:
            self.fail(*judged(error, self._scenario.path))
        return error

    async def _run(self) -> None:
        defaults = NODE_OPTIONS if self._scenario.redis and self._nodes else {}
        options = checked_options(self._nodes, by_field({**defaults, **self._options}))
        if options.pop("transport", None):
            sys.stderr.write(f"chaos: warning: {TRANSPORT_IGNORED}\n")
        failure: BaseException | None = None
        async with trio.open_nursery() as nursery:
            try:
                await self._play(nursery, options)
            except Exception as error:  # noqa: BLE001 - raised below, without the nursery's group
                failure = error
            finally:
                self.end_s = trio.current_time()
                nursery.cancel_scope.cancel("the run is over")
                if self.world is not None:
                    self.world.supervisor.end()
        if failure is not None:
            raise failure

    async def _play(self, nursery: trio.Nursery, options: dict[str, Any]) -> None:
        self.cluster = cluster = SimulatedCluster(
            nursery,
            self._seed,
            buggify_sites=self._buggify_sites,
            keep_frames=self._keep_frames,
            keep_records=self._keep_records,
            boots_max=BOOTS_MAX,
            on_crash=self._actor_crashed,
            on_end=self._node_ended,
        )
        cluster.disk_latency_s = DISK_LATENCY_S
        await cluster.found(self._nodes, **options)
        self.world = world = SimulatedWorld(self._seed, cluster, nursery, options)
        world.found(self._bootstrap_failures)
        try:
            with world.supervisor.checked():
                if self._scenario.redis:
                    world.supervisor.simulate_redis(self._scenario.redis)
                await self._scenario.play(world)
        finally:
            world.check_all()
        for name in world.up():
            await replicator_counters(cluster.lives[name])  # cached in the `Life` for `result`

    def _actor_crashed(self, node: str, report: CrashReport) -> None:
        if self.world is None:
            self._failed_early(node, crash_text(report))
        else:
            self.world.actor_crashed(node, report)

    def _node_ended(self, node: str, error: Exception) -> None:
        if self.world is None:
            self._failed_early(node, f"node {node} exited unexpectedly: {error}")
        else:
            self.world.node_ended(node, error)

    def _failed_early(self, node: str, text: str) -> None:
        assert self.cluster is not None, "without a cluster nothing of it fails"
        at_s = self.cluster.clock.current_time()
        self._bootstrap_failures.append(
            Violation(property=NO_CRASH, text=text, at_s=at_s, nodes=(node,))
        )

    # ------------------------------------------------------------------ the result

    def result(self) -> Run:
        """Return the run with its verdict and recorded data."""
        cluster = self.cluster
        world = self.world
        run = self.as_run(world.now_s() if world else 0.0, simulated=True)
        if cluster is not None and world is not None:
            flows = flows_of(
                cluster.frames, run.violations, world.history, world.sessions, run.own_calls
            )
            digest = _digest(cluster, world)
            return attrs.evolve(run, flows=flows, counters=counters_of(cluster), digest=digest)
        if not self._bootstrap_failures:
            return run
        error = f"the cluster could not be bootstrapped: {self._bootstrap_failures[-1].text}"
        return attrs.evolve(run, error=error, violations=tuple(self._bootstrap_failures))


def command_of(scenario: Scenario, seed: int, nodes: int, options: Mapping[str, Any]) -> str:
    """Return the command that repeats a run in simulation.

    Options that the scenario already sets are omitted.
    """
    parts = [f"{program()} run", shlex.quote(scenario.path or scenario.name)]
    parts += [f"--seed {seed}", f"--nodes {nodes}"]
    for name, value in options.items():
        if scenario.options.get(name) != value:
            parts.append(f"--option {shlex.quote(f'{name}={value}')}")
    return " ".join(parts)


def _digest(cluster: SimulatedCluster, world: SimulatedWorld) -> str:
    """Hash everything in which two runs could differ: frames, traces and history."""
    trace = cluster.trace(has_rings=not world.tests_application)
    digest = hashlib.blake2b(trace, digest_size=16)
    digest.update(json.dumps(world.history.as_json()).encode())
    return digest.hexdigest()


def judged(error: BaseException, path: str) -> tuple[Verdict, str]:
    """Return the verdict and error message for an exception.

    This also covers `sys.exit` and pytest failures, which do not derive from `Exception`.
    KeyboardInterrupt is re-raised.
    """
    if BaseExceptionGroup("", [error]).subgroup(KeyboardInterrupt):
        raise KeyboardInterrupt from None
    error = _unwrapped(error)
    if isinstance(error, Stuck):
        return Verdict.NOT_LIVE, f"Stuck: {error}"
    if isinstance(error, NeverAwaited):
        return Verdict.USAGE, str(error)
    text = _error_line(error, path)
    owner = error.obj if isinstance(error, AttributeError) else None
    if isinstance(owner, Client | Workload):
        names = sorted(name for name in vars(type(owner)) if not name.startswith("_"))
        return Verdict.USAGE, f"{text}; there are {', '.join(names)}"
    if isinstance(error, ScenarioError) or isinstance(owner, World):
        return Verdict.USAGE, text
    if isinstance(error, WrongContext) or NOT_TRIO.search(text):
        hint = (
            "a scenario and its async workers run on trio: run blocking code with world.run_worker"
            "(function), and asyncio with world.run_worker(lambda: asyncio.run(main()))"
        )
        return Verdict.USAGE, f"{text}\n{hint}"
    scenario_traceback = _traceback_of(error) if path else ""
    if scenario_traceback:
        return Verdict.FAILED, text + scenario_traceback
    return Verdict.CRASHED, text


def _traceback_of(error: BaseException) -> str:
    """Return the traceback from the first frame of user code, with a leading newline.

    Return "" if the traceback contains no user code.
    """
    if isinstance(error, BaseExceptionGroup):
        return "".join(dict.fromkeys(map(_traceback_of, error.exceptions[:TRACEBACKS_MAX])))
    step = error.__traceback__
    while step and not is_users(step.tb_frame):
        step = step.tb_next
    lines = traceback.format_exception(type(error), error, step) if step else ()
    return "".join(("\n", *lines)).rstrip()


def _unwrapped(error: BaseException) -> BaseException:
    """Remove the exception groups that nurseries have wrapped around a single exception."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error


def _error_line(error: BaseException, path: str) -> str:
    """Describe an error, prefixed with the innermost scenario line in its traceback.

    If there is no such line, use the last frame instead, except for a `ScenarioError`.
    """
    text = f"{type(error).__name__}: {error}".removesuffix(": ")
    if isinstance(error, SyntaxError):  # its message already has the file and line
        return text
    file = str(Path(path).resolve()) if path else ""
    frames = traceback.extract_tb(error.__traceback__)
    shown = [each for each in frames if file and str(Path(each.filename).resolve()) == file]
    if not shown:
        if isinstance(error, ScenarioError):
            return str(error)  # caused by the command line, not by a line of the scenario
        shown = frames[-1:]
    return f"{shown[-1].filename}:{shown[-1].lineno}: {text}" if shown else text
