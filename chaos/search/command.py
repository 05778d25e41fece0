"""The command `run`: tries seeds of a scenario, and prints the first failure or the last run.

Every further run gets a new process, so that the application's state cannot affect a replay.
"""

import argparse
import json
import math
import multiprocessing
import os
import random
import sys
import tempfile
from collections.abc import Callable
from contextlib import closing, nullcontext, redirect_stderr, redirect_stdout
from functools import cache, partial
from io import StringIO
from pathlib import Path
from typing import Any, Final, NoReturn

import attrs
from loguru import logger

from chaos.errors import ScenarioError
from chaos.history.result import Verdict
from chaos.runner.command import (
    EXIT_CODES,
    SEED_DEFAULT,
    bad_paths,
    ending_at_once,
    on_interrupt,
    rejected_if_untested,
    show,
)
from chaos.runner.pool import Lost, Pool
from chaos.runner.scenario import Scenario, load
from chaos.search.doubts import checked_intended, doubts_of_search, objection
from chaos.search.findings import SearchFinding, first_notice, is_repeatable, shrink
from chaos.search.systematic import FIRST_RUN, RUNS_PER_SEED
from chaos.search.trials import (
    SeedTrial,
    TrialResult,
    format_faults,
    parse_faults,
    play_systematically,
    play_trial,
)
from cluster.cli.secret_arguments import hide_argument
from cluster.cli.shell import ClientOptions, client_options
from cluster.cli.terminal.quoting import harmless
from cluster.parsing.option_table import add_options, options_of
from cluster.unix import IS_UNIX

TARGET_FIELDS: Final = ("targets", "url", "token", "tls_ca", "tls_cert", "tls_key", "transport")
SELECTING: Final = {
    "targets": "address of any node in the cluster; repeatable; HYPERCACHE_TARGET is ignored",
    "url": "cluster URL: hypercache[s]://HOST[:PORT],...; HYPERCACHE_URL is ignored",
}
INTERFERED: Final = (
    "seed {} failed in parallel with others, but passes alone. If runs share a file or a database, "
    "pass --jobs 1. Otherwise, something outside the simulation decides the result"
)


def add_run_parser(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add the command `run` and its arguments."""
    parser = commands.add_parser(
        "run", help="run one scenario", description="Run one scenario and check the results.",
        epilog=EXIT_CODES,
    )  # fmt: skip
    parser.set_defaults(act=_run, folder="")
    parser.add_argument("scenario", metavar="SCENARIO", help="a file, or a name from `list`")
    parser.add_argument("--seed", type=int, help="random seed (default: 1)")
    parser.add_argument(
        "--seeds", type=int, metavar="N", help="try N seeds starting at --seed, until one fails"
    )
    parser.add_argument(
        "--jobs", type=int, metavar="N", help="processes for --seeds (default: one per core)"
    )
    parser.add_argument(
        "--faults", type=parse_faults, metavar="IDS", help="run once with only these random faults"
    )
    parser.add_argument("--nodes", type=int, help="number of nodes (default: the scenario's, or 5)")
    parser.add_argument(
        "--replication-factor", type=int, metavar="N", help="number of replicas per key"
    )
    parser.add_argument(
        "--option", action="append", default=[], metavar="NAME=VALUE", type=_option,
        help="an option for all nodes, such as memory_max=64MiB; repeatable",
    )  # fmt: skip
    parser.add_argument("--processes", action="store_true", help="run on real node processes")
    parser.add_argument(
        "--trace", type=Path, metavar="DIR",
        help="save full traces, the log and the history in this directory",
    )  # fmt: skip
    parser.add_argument("--report", type=Path, metavar="FILE.html", help="write a report")
    add_options(
        parser.add_argument_group("run against existing nodes that were started with --chaos"),
        [attrs.evolve(each, default=None, unset="none", help=SELECTING[each.field])
         if each.field in SELECTING else each
         for each in options_of(ClientOptions) if each.field in TARGET_FIELDS],
    )  # fmt: skip
    parser.add_argument("--json", action="store_true", help="print the result as JSON")


def _option(text: str) -> tuple[str, Any]:
    name, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError(f"an option must be NAME=VALUE, not {text!r}")
    for kind in (int, float):
        try:
            return name, kind(value)
        except ValueError:
            continue
    return name, value


def _run(arguments: argparse.Namespace) -> int:
    is_replay = arguments.seeds is None and (arguments.seed, arguments.faults) != (None, None)
    arguments.seed = SEED_DEFAULT if arguments.seed is None else arguments.seed
    try:
        finding = _find(arguments)
    except ScenarioError as error:
        sys.stderr.writelines(f"{harmless(line)}\n" for line in f"chaos: {error}".splitlines())
        return Verdict.USAGE.exit_code
    run, faults = finding.result.run, finding.result.faults
    if finding.found_with or arguments.faults is not None:
        run = attrs.evolve(run, command=f"{run.command} --faults {format_faults(faults)}")
    if (hash_seed := os.environ.get("PYTHONHASHSEED") or "0") != "0":  # see `chaos.__main__`
        run = attrs.evolve(run, command=f"PYTHONHASHSEED={hash_seed} {run.command}")
    tally, notes = finding.result.tally, [*finding.lines()]
    has_application = bool(tally.workers or tally.has_random_faults)
    if finding.result.has_held and (has_application or tally.seeds > 1):
        notes.append(f"tested: {tally.summary()}")
    is_judged = has_application and not (is_replay and tally.has_random_faults)
    why = objection(doubts_of_search(tally), finding.result.intended) if is_judged else ""
    if finding.result.has_held and why:
        run = attrs.evolve(run, verdict=Verdict.USAGE, error=why)
    warnings = [*finding.result.warnings]
    if arguments.json:
        more: dict[str, object] = {
            "random_faults": [*map(attrs.asdict, faults)],
            "replay_warning": finding.warning,
        }
        more |= {"tested": tally.as_json() if run.simulated else None, "warnings": warnings}
        sys.stdout.write(f"{json.dumps(run.as_json() | more, indent=1)}\n")
    else:
        show(run, arguments.report, [*notes, *(f"warning: {each}" for each in warnings)])
    if arguments.report is not None:
        from chaos.report.page import write  # noqa: PLC0415 - only where there is a report to write

        write(run, arguments.report, [*finding.lines()])
    return run.verdict.exit_code


def _find(arguments: argparse.Namespace) -> SearchFinding:
    """Return the run to report. A simulated failure is shrunk and replayed first."""
    if why := bad_paths(arguments):
        raise ScenarioError(why)
    for flag, number in (("--seeds", arguments.seeds), ("--jobs", arguments.jobs)):
        if number is not None and number < 1:
            raise ScenarioError(f"{flag}: must be at least 1, not {number}")
    arguments.target = _target(arguments)
    arguments.is_real = arguments.processes or arguments.target is not None
    if arguments.is_real and arguments.faults:
        raise ScenarioError("--faults works only in the simulation, not on real nodes")
    if arguments.seeds is None:
        first = _checked(
            _play(arguments, SeedTrial(arguments.seed, arguments.faults, is_final=True))
        )
    elif arguments.faults is None:
        with on_interrupt(_interrupt_children) if arguments.is_real else nullcontext():
            first = _search(arguments)
    else:
        raise ScenarioError("--faults belongs to one seed: leave out --seeds")
    if first.has_held:
        return SearchFinding(first, 0)
    is_final = arguments.is_real or first.run.verdict is Verdict.INTERRUPTED
    if is_final or arguments.faults is not None or not is_repeatable(first):
        return SearchFinding(first, len(first.faults))
    if not arguments.json:
        sys.stderr.writelines(f"{harmless(line)}\n" for line in first_notice(first).splitlines())
    arguments.folder = first.run.trace_dir
    play, again = cache(partial(_play_alone, arguments)), SeedTrial(first.run.seed, first.chosen)
    if _jobs(arguments) > 1 and first.chosen is None and play(again).has_held:
        return SearchFinding(first, len(first.faults), INTERFERED.format(first.run.seed))
    finding = shrink(first, play)
    if finding.result is first and first.run.trace_dir:  # its traces must not be overwritten
        return attrs.evolve(finding.confirmed_by(play(again)), result=first)
    return finding.confirmed_by(play(finding.trial))


def _target(arguments: argparse.Namespace) -> ClientOptions | None:
    """Return how to reach existing nodes. Only a flag selects them, never a variable alone."""
    flags = {name: each for name, each in vars(arguments).items() if name in TARGET_FIELDS}
    if not flags:
        return None
    has_target = flags.keys() & {"targets", "url"}
    if not has_target and (not arguments.processes or "transport" in flags):
        raise ScenarioError("--token, --transport and the TLS options need --target or --url")
    sets_up = arguments.nodes or arguments.option or arguments.replication_factor
    if has_target and (arguments.processes or sets_up):
        raise ScenarioError(
            "--target uses the nodes as they are: leave out --processes, --nodes, --option and "
            "--replication-factor"
        )
    for secret in (*flags.get("url", ()), *flags.get("token", ())):
        hide_argument(secret)
    return client_options(flags, os.environ)


def _interrupt_children(_: int) -> None:
    """Let the current run clean up, and report what it has seen."""
    for child in multiprocessing.active_children():
        child.terminate()


def _raise_interrupt(_: int) -> NoReturn:
    raise KeyboardInterrupt


def _play_alone(arguments: argparse.Namespace, trial: SeedTrial) -> TrialResult:
    # Without random faults, the first systematic run is the only one of its seed.
    pool = _pool(_play if trial.faults == FIRST_RUN else _play_quietly, arguments, jobs=1)
    [(_, result)] = pool.run(partial(next, iter([trial]), None))
    return _checked(result)


def _search(arguments: argparse.Namespace) -> TrialResult:
    """Return the lowest seed that fails, or else the last one with the tally of all."""
    seeds = range(arguments.seed, arguments.seed + arguments.seeds)
    runs_max = 0 if arguments.is_real or len(seeds) == 1 else RUNS_PER_SEED * len(seeds)
    failure, tally = play_systematically(seeds[0], runs_max, partial(_play_alone, arguments))
    if failure is not None:
        return failure
    seeds, held = seeds[tally.seeds :], tally.seeds
    trials = (SeedTrial(seed, is_final=seed == seeds[-1] or arguments.is_real) for seed in seeds)
    results = _pool(_play, arguments, _jobs(arguments)).run(partial(next, trials, None))
    early: dict[int, TrialResult | str | Lost] = {}
    with closing(results):
        for seed in seeds:
            while seed not in early:
                trial, done = next(results)
                early[trial.seed] = done
            if not (result := _checked(early.pop(seed))).has_held:
                break
            held, tally = held + 1, tally + result.tally
    if held and not arguments.json:
        sys.stdout.write(
            f"seeds that held: {held}; the {'last' if result.has_held else 'next'} one:\n"
        )
    return attrs.evolve(result, tally=tally) if result.has_held else result


def _jobs(arguments: argparse.Namespace) -> int:
    """Return how many seeds run at the same time."""
    wanted = 1 if arguments.is_real else arguments.jobs or os.cpu_count() or 1
    return min(wanted, arguments.seeds or 1)


def _pool(
    play: Callable[..., TrialResult | str], arguments: argparse.Namespace, jobs: int
) -> Pool[SeedTrial, TrialResult | str]:
    method = "fork" if IS_UNIX else "spawn"
    if IS_UNIX and arguments.seeds is None:  # the application has run in this process
        method = "forkserver"
        multiprocessing.set_forkserver_preload([__name__])
    return Pool(partial(play, arguments), jobs=jobs, limit_s=lambda _: math.inf, fresh_by=method)


def _checked(result: TrialResult | str | Lost) -> TrialResult:
    if isinstance(result, TrialResult):
        return result
    raise ScenarioError(result if isinstance(result, str) else f"a run was lost: {result.reason}")


def _play_quietly(arguments: argparse.Namespace, trial: SeedTrial) -> TrialResult | str:
    with redirect_stdout(StringIO()), redirect_stderr(StringIO()):
        return _play(arguments, trial)


def _play(arguments: argparse.Namespace, trial: SeedTrial) -> TrialResult | str:
    """Load and run the scenario; return the result, or why it cannot be loaded."""
    logger.remove()  # a new interpreter starts with the default handler
    random.seed(trial.seed)
    try:
        scenario = load(arguments.scenario)
        intended = checked_intended(scenario.intended)
    except (ScenarioError, ValueError) as error:
        return str(error)
    options = dict(arguments.option)
    if arguments.replication_factor is not None:
        options["replication_factor"] = arguments.replication_factor
    has_target = arguments.target and not arguments.processes
    how: dict[str, Any] = {} if has_target else {"nodes": arguments.nodes, "options": options}
    if trial.is_final:
        how["trace"] = bool(arguments.trace or arguments.report)
        how["trace_dir"] = arguments.trace or arguments.folder or _folder(scenario, trial.seed)
    if has_target:
        from chaos.runner.on_target import run_on_target  # noqa: PLC0415 - slow to import

        run = run_on_target(scenario, arguments.target, seed=trial.seed, **how)
        return TrialResult(rejected_if_untested(run))
    if arguments.processes:
        from chaos.runner.on_processes import run_processes  # noqa: PLC0415 - slow to import

        run = run_processes(scenario, seed=trial.seed, client=arguments.target, **how)
        return TrialResult(rejected_if_untested(run))
    how["interruptible"] = bool(how.get("trace")) and multiprocessing.parent_process() is None
    with on_interrupt(_raise_interrupt) if how["interruptible"] else ending_at_once():
        return play_trial(scenario, trial, **how)[0].judged(intended)


def _folder(scenario: Scenario, seed: int) -> Path:
    """Return an unused path for what a failed run leaves.

    The folder is created when it is needed.
    """
    made = tempfile.mkdtemp(prefix=f"chaos-{scenario.name}-seed{seed}-")
    Path(made).rmdir()
    return Path(made)
