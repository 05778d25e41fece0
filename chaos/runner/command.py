"""Argument checks, Ctrl-C handling and output for the commands that run scenarios."""

import argparse
import os
import re
import shlex
import signal
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import FrameType
from typing import Final

import attrs

from actors.tracing import explain_calls
from chaos.checkers.phrases import counted
from chaos.history.result import Run, Verdict
from chaos.history.violation import Violation
from chaos.runner.files import why_no_file, why_no_folder
from chaos.world.settling import NOT_LOOKED_AT, skipped_checks
from cluster.cli.terminal.quoting import harmless

SEED_DEFAULT: Final = 1
SHOWN_PER_PROPERTY: Final = 2
FAULTS_SHOWN: Final = 12
CHAINS_SHOWN: Final = 3
WAITING_SHOWN: Final = 20
WAITS: Final = " waits at "
SCENARIO_TASK: Final = "._guarded"
"""Suffix of the name of the task that runs the scenario in a simulation."""
DIGITS: Final = re.compile(r"\d+")
EXIT_INTERRUPTED: Final = 128 + signal.SIGINT
EXIT_CODES: Final = (
    "Exit codes: 0 every property held; 1 one did not; 2 usage error, or nothing was "
    "tested; 3 not live; 5 the scenario failed or the product crashed; 130 interrupted; 141 "
    "the output pipe was closed."
)


def bad_paths(arguments: argparse.Namespace) -> str:
    """Return why an output path is not writable, or "" if all of them are.

    Call this before the run, so that a bad path does not lose the results of a long run.
    """
    if arguments.trace is not None and (why := why_no_folder(arguments.trace)):
        return f"--trace: {why}"
    if arguments.report is not None and (why := why_no_file(arguments.report)):
        return f"--report: {why}"
    return ""


def rejected_if_untested(run: Run) -> Run:
    """Turn a passing run without client operations into a usage error, since it tested nothing."""
    if run.verdict is not Verdict.HELD or run.outcomes or run.calls:
        return run
    error = (
        "nothing was tested: no client did anything; wait for a worker, or use "
        "`async with world.workload(): ...` or `async with world.cache() as cache: ...`"
    )
    return attrs.evolve(run, verdict=Verdict.USAGE, error=error)


@contextmanager
def ending_at_once() -> Iterator[None]:
    """Make SIGINT exit the process immediately during the block.

    Otherwise KeyboardInterrupt could be raised inside an actor, whose supervisor would treat it as
    a crash. Exiting is safe because a simulation has no child processes to clean up.
    """
    if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield  # SIGINT is ignored, or the caller has installed a handler
        return
    signal.signal(signal.SIGINT, _end)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


@contextmanager
def on_interrupt(handle: Callable[[int], object]) -> Iterator[None]:
    """Pass SIGINT and SIGTERM to `handle` during the block, unless they are ignored."""
    is_main = threading.current_thread() is threading.main_thread()
    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM):
            if is_main and signal.getsignal(number) is not signal.SIG_IGN:
                before = signal.signal(number, lambda received, _: handle(received))
                stack.callback(signal.signal, number, before)
        yield


def _end(_signal: int, _frame: FrameType | None) -> None:
    os.write(sys.stderr.fileno(), b"chaos: interrupted\n")
    os._exit(EXIT_INTERRUPTED)


# ---------------------------------------------------------------------- text output


def show(run: Run, report: Path | None = None, notes: Iterable[str] = ()) -> None:
    """Print a run's summary, the extra `notes`, and the path of its report."""
    _say(f"{run.scenario}: {run.verdict.value.upper()}")
    where = "virtual" if run.simulated else "real"
    _say(f"  seed {run.seed}, {counted(run.nodes, 'node')}, {run.duration_s:.1f} {where} seconds")
    for line in folded(run.error, run.scenario):
        _say(f"  {line}")
    if run.verdict is not Verdict.USAGE:
        _show_what_happened(run)
    for line in notes:
        _say(f"  {line}")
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
    if run.ports:
        unused = ", ".join(name for name, is_checked in run.ports.items() if not is_checked)
        used = ", ".join(name for name, is_checked in run.ports.items() if is_checked)
        _say(f"  ports checked: {used or 'none'}" + (f"; not checked: {unused}" if unused else ""))
    _show_faults(run)
    _show_violations(run)
    _show_fault_rows(run)
    if run.error and run.failed_calls:
        _say("  the last failed calls")
        files = sorted(Path(run.trace_dir).glob("*.trace")) if run.trace_dir else []
        why = explain_calls(files, [each.chain for each in run.failed_calls if each.chain])
        for each in run.failed_calls:
            _say(f"    {each.at_s:9.3f} s  {each.text}")
            if each.chain in why:
                _say(f"    {why[each.chain]}")
            if each.chain:
                _show_trace_command(run, each.chain)


def _listed(counts: dict[str, int]) -> str:
    return ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))


def folded(error: str, scenario: str) -> list[str]:
    """Return the lines of an error message, collapsing similar waiting tasks into a count.

    The scenario's own tasks are listed first.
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
    listed = [] if run.fault_rows else run.faults
    for each in listed[:FAULTS_SHOWN]:
        end = "to the end" if each.end_s is None else f"to {each.end_s:.3f} s"
        hit = "" if each.frames is None else f" (frames hit: {each.frames})"
        _say(f"    {each.at_s:9.3f} s {end:>16}  {each.text}{hit}")
    if len(listed) > FAULTS_SHOWN:
        _say(f"    ... and {len(run.faults) - FAULTS_SHOWN} more")
    for each in [each for each in run.faults if each.frames == 0][:FAULTS_SHOWN]:
        _say(f"  warning: no frame was affected by {each.text}, started at {each.at_s:.3f} s")
    for text in skipped_checks(run):
        _say(f"  {NOT_LOOKED_AT}{text}")


def _show_fault_rows(run: Run) -> None:
    if not run.fault_rows:
        return
    width = max(len(each.fault) for each in run.fault_rows)
    _say()
    _say(f"  {'fault':{width}}  accepted  failed  lost  repeated  longest pause")
    for each in run.fault_rows:
        lost, repeated = ("?" if x is None else x for x in (each.lost, each.repeated))
        counts = f"{each.accepted:8}  {each.failed:6}  {lost:>4}  {repeated:>8}"
        _say(f"  {each.fault:{width}}  {counts}  {each.longest_pause_s:11.2f} s")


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
    """Print a line, escaping any control characters from keys, names and errors."""
    sys.stdout.write(f"{harmless(line)}\n")
