"""The command `run`: plays one scenario, simulated or on real processes, and prints the result."""

import argparse
import json
import multiprocessing
import os
import random
import re
import shlex
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from types import FrameType
from typing import Any, Final

import attrs
from loguru import logger

from actors.tracing import explain_calls
from chaos.checkers.phrases import counted
from chaos.errors import ScenarioError
from chaos.history.result import Run, Verdict
from chaos.history.violation import Violation
from chaos.runner.files import why_no_file, why_no_folder
from chaos.runner.scenario import Scenario, load, run_simulated
from chaos.world.settling import NOT_LOOKED_AT, skipped_checks
from cluster.cli.terminal.quoting import harmless
from cluster.unix import IS_UNIX

SEED_DEFAULT: Final = 1
SHOWN_PER_PROPERTY: Final = 2
FAULTS_SHOWN: Final = 12
CHAINS_SHOWN: Final = 3
WAITING_SHOWN: Final = 20
WAITS: Final = " waits at "
SCENARIO_TASK: Final = "._guarded"
"""End of the name of the task that plays the scenario in a virtual run."""
DIGITS: Final = re.compile(r"\d+")
EXIT_INTERRUPTED: Final = 128 + signal.SIGINT
EXIT_CODES: Final = (
    "Exit codes: 0 every property held; 1 one did not; 2 usage error, or nothing was "
    "tested; 3 not live; 5 the scenario failed or the product crashed; 130 interrupted; 141 "
    "the output pipe was closed."
)


def add_run_parser(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add the command `run` and its arguments."""
    parser = commands.add_parser(
        "run", help="run one scenario", description="Run one scenario and check the results.",
        epilog=EXIT_CODES,
    )  # fmt: skip
    parser.set_defaults(act=_run)
    parser.add_argument("scenario", metavar="SCENARIO", help="a file, or a name from `list`")
    parser.add_argument("--seed", type=int, default=SEED_DEFAULT, help="random seed (default: 1)")
    parser.add_argument(
        "--seeds", type=int, metavar="N", help="try N seeds starting at --seed, until one fails"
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
    play = _play_seed if arguments.seeds is None else _search
    run = bad_paths(arguments) or play(arguments)
    if isinstance(run, str):
        sys.stderr.writelines(f"{harmless(line)}\n" for line in f"chaos: {run}".splitlines())
        return Verdict.USAGE.exit_code
    if arguments.json:
        sys.stdout.write(f"{json.dumps(run.as_json(), indent=1)}\n")
    else:
        show(run, arguments.report)
    if arguments.report is not None:
        from chaos.report.page import write  # noqa: PLC0415 - only where there is a report to write

        write(run, arguments.report)
    return run.verdict.exit_code


def _play_seed(arguments: argparse.Namespace) -> Run | str:
    """Load and play the scenario; return the run, or why there is none."""
    random.seed(arguments.seed)  # for the application: its jitter has to repeat, too
    try:
        scenario = load(arguments.scenario)
    except ScenarioError as error:
        return str(error)
    folder = arguments.trace or _folder(scenario, arguments.seed)
    return _rejected_if_untested(_play(scenario, arguments, folder))


def _search(arguments: argparse.Namespace) -> Run | str:
    """Play seed after seed, advancing `arguments.seed`, and print how many have held.

    Return the first run that does not hold, or else the last one. A text says why there is no run.
    """
    run: Run | str = f"--seeds: must be at least 1, not {arguments.seeds}"
    held = 0
    while held < arguments.seeds:
        run = _play_apart(arguments)
        if isinstance(run, str) or run.verdict is not Verdict.HELD:
            break
        held += 1
        arguments.seed += 1
    if held and not arguments.json:
        _say(f"seeds that held: {held}; the {'last' if held == arguments.seeds else 'next'} one:")
    return run


def _play_apart(arguments: argparse.Namespace) -> Run | str:
    """Play one seed in a child process, so that it leaves no state to the next one.

    A replay of the next seed alone would lack that state of the application.
    """
    reader, writer = multiprocessing.Pipe(duplex=False)
    context = (
        multiprocessing.get_context("fork") if IS_UNIX else multiprocessing.get_context("spawn")
    )
    child = context.Process(target=_play_in_child, args=(arguments, reader, writer), daemon=True)
    with reader, writer:
        child.start()
        writer.close()
        try:
            run: Run | str = reader.recv()
        except EOFError:
            run = f"the process of seed {arguments.seed} exited without a result"
    child.join()
    return run


def _play_in_child(arguments: argparse.Namespace, reader: Connection, writer: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # the parent reports it
    logger.remove()  # a spawned process starts with the default handler
    reader.close()
    writer.send(_play_seed(arguments))


def bad_paths(arguments: argparse.Namespace) -> str:
    """Return why an output path cannot be written, to say so before a long run; empty: all can."""
    if arguments.trace is not None and (why := why_no_folder(arguments.trace)):
        return f"--trace: {why}"
    if arguments.report is not None and (why := why_no_file(arguments.report)):
        return f"--report: {why}"
    return ""


def _rejected_if_untested(run: Run) -> Run:
    """Turn a run without any client operation into a usage error: it has tested nothing."""
    if run.verdict is not Verdict.HELD or run.outcomes or run.calls:
        return run
    error = (
        "nothing was tested: no client did anything; use `async with world.workload(): ...` or "
        "`async with world.cache() as cache: ...`"
    )
    return attrs.evolve(run, verdict=Verdict.USAGE, error=error)


def _folder(scenario: Scenario, seed: int) -> Path:
    """Return an unused path for what a failed run leaves.

    The folder is created when it is needed.
    """
    made = tempfile.mkdtemp(prefix=f"chaos-{scenario.name}-seed{seed}-")
    Path(made).rmdir()
    return Path(made)


def _play(scenario: Scenario, arguments: argparse.Namespace, folder: Path) -> Run:
    options = dict(arguments.option)
    if arguments.replication_factor is not None:
        options["replication_factor"] = arguments.replication_factor
    is_traced = bool(arguments.trace or arguments.report)
    how = {"seed": arguments.seed, "nodes": arguments.nodes, "trace": is_traced}
    if arguments.processes:
        from chaos.runner.on_processes import run_processes  # noqa: PLC0415 - needs what simulations do not

        return run_processes(scenario, options=options, trace_dir=folder, **how)
    with ending_at_once():
        return run_simulated(scenario, options=options, trace_dir=folder, **how)


@contextmanager
def ending_at_once() -> Iterator[None]:
    """Let SIGINT end this process immediately while the block runs.

    A simulated world lives in this process alone, so nothing has to be cleaned up. A
    KeyboardInterrupt could be raised in any task, even in an actor, whose supervisor would take it
    for a crash.
    """
    if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield  # SIGINT is ignored or has a handler of the caller's
        return
    signal.signal(signal.SIGINT, _end)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _end(_signal: int, _frame: FrameType | None) -> None:
    os.write(sys.stderr.fileno(), b"chaos: interrupted\n")
    os._exit(EXIT_INTERRUPTED)


# ---------------------------------------------------------------------- for people


def show(run: Run, report: Path | None = None) -> None:
    """Print a run for people, and the path of its report."""
    _say(f"{run.scenario}: {run.verdict.value.upper()}")
    where = "virtual" if run.simulated else "real"
    _say(f"  seed {run.seed}, {counted(run.nodes, 'node')}, {run.duration_s:.1f} {where} seconds")
    for line in folded(run.error, run.scenario):
        _say(f"  {line}")
    if run.verdict is not Verdict.USAGE:
        _show_what_happened(run)
    if run.trace_dir:
        _say()
        _say(f"  traces, log and history: {run.trace_dir}")
    if report is not None:
        _say(f"  report: {report}")
    if run.verdict is not Verdict.USAGE or run.trace_dir:
        _say(f"  again: {run.command}")


def _show_what_happened(run: Run) -> None:
    counts = Counter(each.action.value for each in run.history.operations)
    counts += Counter(transaction=len(run.transactions))
    if counts:
        operations = counted(counts.total(), "operation")
        _say(f"  {operations}: {_listed(run.outcomes)} ({_listed(counts)})")
    calls = sum(run.calls.values())
    if calls > counts.total():
        _say(f"  {counted(calls, 'call')}: {_listed(run.calls)}")
    _show_faults(run)
    _show_violations(run)
    if run.error and run.failed_calls:
        _say("  the last failed calls")
        files = sorted(Path(run.trace_dir).glob("*.trace")) if run.trace_dir else []
        why = explain_calls(files, [each.chain for each in run.failed_calls])
        for each in run.failed_calls:
            _say(f"    {each.at_s:9.3f} s  {each.text}")
            if each.chain in why:
                _say(f"    {why[each.chain]}")
            _show_trace_command(run, each.chain)


def _listed(counts: dict[str, int]) -> str:
    return ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))


def folded(error: str, scenario: str) -> list[str]:
    """Return the lines of an error, with equal ones counted.

    Of waiting tasks, the scenario's own come first.
    """
    lines = error.splitlines()
    of_scenario: list[str] = []
    of_others: Counter[str] = Counter()
    for line in lines:
        task, waits, place = line.partition(WAITS)
        if waits and (task.endswith(SCENARIO_TASK) or place.startswith(f"{scenario}.py:")):
            of_scenario.append(f"  the scenario{waits}{place}")
        elif waits:
            of_others[f"{DIGITS.sub('*', task)}{waits}{place}"] += 1
    shown = of_scenario + [
        line if count == 1 else f"{line} (x {count})" for line, count in of_others.items()
    ]
    if len(shown) > WAITING_SHOWN:
        shown[WAITING_SHOWN - 1 :] = [f"  ... and {len(shown) - WAITING_SHOWN + 1} more places"]
    return [line for line in lines if WAITS not in line] + shown


def _show_faults(run: Run) -> None:
    _say(f"  {counted(len(run.faults), 'fault')}")
    for each in run.faults[:FAULTS_SHOWN]:
        end = "to the end" if each.end_s is None else f"to {each.end_s:.3f} s"
        hit = "" if each.frames is None else f" (frames hit: {each.frames})"
        _say(f"    {each.at_s:9.3f} s {end:>16}  {each.text}{hit}")
    if len(run.faults) > FAULTS_SHOWN:
        _say(f"    ... and {len(run.faults) - FAULTS_SHOWN} more")
    for each in [each for each in run.faults if each.frames == 0][:FAULTS_SHOWN]:
        _say(f"  warning: no frame was affected by {each.text}, started at {each.at_s:.3f} s")
    for text in skipped_checks(run):
        _say(f"  {NOT_LOOKED_AT}{text}")


def _show_violations(run: Run) -> None:
    """Show the first violations of each property, and count the others."""
    shown: Counter[str] = Counter()
    for each in run.violations:
        shown[each.property] += 1
        if shown[each.property] <= SHOWN_PER_PROPERTY:
            _show_violation(run, each)
    for name, count in shown.items():
        if count > SHOWN_PER_PROPERTY:
            _say()
            _say(f"  and {counted(count - SHOWN_PER_PROPERTY, 'more violation')} of {name}")


def _show_violation(run: Run, violation: Violation) -> None:
    _say()
    _say(f"  VIOLATED {violation.property}" + (f" of {violation.key}" if violation.key else ""))
    _say(f"    {violation.text}")
    for line in violation.timeline().splitlines():
        _say(f"    {line}")
    for chain in violation.chains[:CHAINS_SHOWN]:
        _show_trace_command(run, chain)


def _show_trace_command(run: Run, chain: int) -> None:
    files = f"{shlex.quote(run.trace_dir)}/*.trace" if run.trace_dir else "TRACES"
    _say(f"    look: {run.trace_program} {files} --chain {chain:x} --tree")


def _say(line: str = "") -> None:
    """Print a line; keys, names and errors in it cannot break the terminal."""
    sys.stdout.write(f"{harmless(line)}\n")
