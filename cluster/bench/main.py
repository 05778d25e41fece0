"""The command line of the benchmark: turns options into a plan, shows progress, prints the results.

Exit codes: 0 measured; 1 a bound of `kpi` or `--overload` was missed; 2 a bad option; 3 a cluster
did not start or answer, or an operation failed; 4 the load of `--overload` fell behind, and the
other figures are within their bounds; 130 ended with Ctrl-C. Also `hypercache bench`.
"""

import argparse
import itertools
import json
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import trio
from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

from cluster.bench.findings import Findings
from cluster.bench.load.workload import Access, Measurement
from cluster.bench.measurements.contest import ContestPlan, run
from cluster.bench.measurements.kpi import OUTAGE_S, KpiPlan, run_kpi
from cluster.bench.overload.command import add_overload, overload_plan_of, run_overload
from cluster.bench.parsing import Parser, address, directory, seconds, whole
from cluster.bench.report import print_findings, print_report
from cluster.bench.results import Results
from cluster.errors import ClusterError

EXIT_MISSED: Final = 1
EXIT_UNAVAILABLE: Final = 3
EXIT_INCOMPLETE: Final = 4
EXIT_STOPPED: Final = 130
IN_FLIGHT: Final = (1, 32, 128)
BATCHES: Final = (100, 1_000)
MEMORY_RECORDS: Final = 1_000_000
REFRESH_HZ: Final = 2
"""Low, because the progress bar uses the same processors as the measurement."""

REPORT_COLUMNS: Final = 120
IN_FLIGHT_MAX: Final = 10_000
Job: TypeAlias = tuple[Callable[..., Awaitable[Results | Findings]], Any]
"""The function that measures, and its plan."""
KPI: Final = "kpi"
"""The word that selects the key figures, which have options of their own."""
_CONTEST: Final = ("target", "workload", "in_flight", "batch", "memory", "no_bare", "only_bare")
"""Options of the contest with the bare stack."""
_OVERLOAD: Final = ("slowdown", "tls", "compression")
"""Options that only `--overload` uses."""
BATCH_MAX: Final = 10_000
VALUE_BYTES_MAX: Final = 1024 * 1024
BENCH_KEYS_MAX: Final = 10_000_000
DATA_BYTES_MAX: Final = 8 * 1024**3
"""Most bytes of one replica: with more, the benchmark would measure the machine's swap."""


def make_parser() -> argparse.ArgumentParser:
    """The options, with their limits."""
    parser = Parser(
        prog="hypercache bench",
        description="Compare a cluster with the bare stack (same hops, no guarantees). "
        f"`hypercache bench {KPI}` checks the key figures against their targets; see its --help.",
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    _add_load(parser.add_argument)
    _add_stages(parser.add_argument)
    add_overload(parser.add_argument)
    return parser


def _add_load(add: Callable[..., object]) -> None:
    """Add the options for the measurements and their size."""
    add(
        "--target",
        action="append",
        metavar="HOST:PORT",
        type=address,
        help="a node of a running cluster (repeatable); if omitted, 3 private nodes are started. "
        "Implies --no-bare, because ratios require a single machine",
    )
    add(
        "--workload",
        action="append",
        choices=[kind.value for kind in Access],
        help="operation to measure (repeatable; all if omitted); mixed is half set, half get",
    )
    add(
        "--in-flight",
        action="append",
        type=partial(whole, 1, IN_FLIGHT_MAX),
        metavar="N",
        help=f"calls in flight for single keys (repeatable); {IN_FLIGHT} if omitted",
    )
    add(
        "--batch",
        action="append",
        type=partial(whole, 1, BATCH_MAX),
        metavar="N",
        help=f"keys per call of set_many and get_many (repeatable); {BATCHES} if omitted",
    )
    add(
        "--value-size",
        type=partial(whole, 0, VALUE_BYTES_MAX),
        default=100,
        metavar="BYTES",
        help="bytes per value",
    )
    add("--keys", type=partial(whole, 1, BENCH_KEYS_MAX), default=100_000, help="number of keys")
    add("--seconds", type=seconds, default=4.0, help="duration of each measurement")


def _add_stages(add: Callable[..., object]) -> None:
    """Add the options that skip parts, select other measurements, or choose the output."""
    add("--no-bare", action="store_true", help="skip the bare stack baseline and all ratios")
    add("--only-bare", action="store_true", help="measure only the bare stack")
    add(
        "--memory",
        nargs="?",
        type=partial(whole, 1, BENCH_KEYS_MAX),
        const=MEMORY_RECORDS,
        default=0,
        metavar="RECORDS",
        help=f"measure memory per record, with {MEMORY_RECORDS:,} records by default",
    )
    add(
        "--log-dir",
        type=directory,
        metavar="DIR",
        help="save the nodes' output and logs in this directory",
    )
    add("--json", action="store_true", help="print one JSON object instead of tables")


def make_plan(options: argparse.Namespace) -> ContestPlan:
    """Return the measurements that the options ask for.

    With only `--in-flight`, batches are left out, and the other way round; with only `--memory`
    nothing else is measured.

    Raises:
        ValueError: options contradict each other; the message names them.
    """
    if options.no_bare and options.only_bare:
        raise ValueError("--no-bare and --only-bare leave nothing to measure")
    if options.target and (options.only_bare or options.memory):
        raise ValueError("--target cannot be combined with --only-bare or --memory")
    if options.only_bare and options.memory:
        raise ValueError("--memory measures the product, which --only-bare skips")
    if options.keys * options.value_size > DATA_BYTES_MAX:
        raise ValueError(f"--keys times --value-size is above {DATA_BYTES_MAX:,} bytes")
    cells = _cells(options)
    if (largest := max((cell.batch for cell in cells), default=0)) > options.keys:
        raise ValueError(f"--batch {largest} needs at least as many --keys, not {options.keys}")
    return ContestPlan(
        cells=cells,
        keys=options.keys,
        value_bytes=options.value_size,
        seconds=options.seconds,
        targets=options.target or (),
        product=bool(cells) and not options.only_bare,
        bare=not options.no_bare and not options.target and bool(cells),
        memory_records=options.memory,
        log_dir=options.log_dir,
    )


def job_of(options: argparse.Namespace) -> Job:
    """Return the measurement that the options ask for, with its plan.

    Raises:
        ValueError: options contradict each other; the message names them.
    """
    if options.overload is None:
        for name in _OVERLOAD:
            if getattr(options, name):
                raise ValueError(f"--{name} needs --overload")
        return run, make_plan(options)
    for name in _CONTEST:
        if getattr(options, name):
            raise ValueError(f"--overload cannot be combined with --{name.replace('_', '-')}")
    return run_overload, overload_plan_of(options)


def make_kpi_parser() -> argparse.ArgumentParser:
    """The options of the report on key figures."""
    parser = Parser(
        prog=f"hypercache bench {KPI}",
        description="Measure the key figures on private local clusters and compare them with "
        "their targets. Takes about 3 minutes.",
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    plan = KpiPlan()
    add = parser.add_argument
    add(
        "--seconds", type=seconds, default=plan.seconds, help="duration of each latency measurement"
    )
    add(
        "--outage",
        type=seconds,
        default=plan.outage_s,
        metavar="SECONDS",
        help=f"actual node downtime, during which it misses {OUTAGE_S:g} s worth of writes",
    )
    add(
        "--log-dir",
        type=directory,
        metavar="DIR",
        help="save the nodes' output and logs in this directory",
    )
    add("--json", action="store_true", help="print one JSON object instead of a table")
    return parser


def kpi_job_of(options: argparse.Namespace) -> Job:
    """Return the measurement of the key figures, with its plan."""
    plan = KpiPlan(seconds=options.seconds, outage_s=options.outage, log_dir=options.log_dir)
    return run_kpi, plan


def main(arguments: Sequence[str] | None = None) -> int:
    """Measure, print the results, and return the exit code."""
    given = list(sys.argv[1:] if arguments is None else arguments)
    is_kpi = given[:1] == [KPI]
    parser = make_kpi_parser() if is_kpi else make_parser()
    options = parser.parse_args(given[1:] if is_kpi else given)
    try:
        job = kpi_job_of(options) if is_kpi else job_of(options)
    except ValueError as error:
        parser.error(str(error))
    failures: list[BaseException] = []
    try:
        results = _measure(*job)
    except* (ClusterError, OSError, KeyboardInterrupt) as group:
        failures.append(group)
    if failures:
        return _fail(failures[0])
    if options.json:
        sys.stdout.write(json.dumps(results.as_json()) + "\n")
    else:
        # A pipe has no width; a terminal has, and the tables fit into 100 columns.
        console = Console(width=None if sys.stdout.isatty() else REPORT_COLUMNS)
        if isinstance(results, Findings):
            print_findings(results, console)
        else:
            print_report(results, console)
    return _exit_code(results) if isinstance(results, Findings) else 0


def _exit_code(findings: Findings) -> int:
    if findings.missed:
        return EXIT_MISSED
    return 0 if findings.is_complete else EXIT_INCOMPLETE


def _measure(
    run_plan: Callable[..., Awaitable[Results | Findings]], plan: Any
) -> Results | Findings:
    """Run the plan with a progress bar on standard error, which disappears at the end."""
    columns = (TextColumn("{task.description}"), BarColumn(), TimeElapsedColumn())
    console = Console(stderr=True)
    with Progress(*columns, console=console, refresh_per_second=REFRESH_HZ, transient=True) as bar:
        task = bar.add_task("starting", total=plan.steps)
        done = itertools.count()

        def begin(description: str) -> None:
            bar.update(task, description=description, completed=next(done))

        return trio.run(run_plan, plan, begin)


def _fail(failure: BaseException) -> int:
    while isinstance(failure, BaseExceptionGroup):
        failure = failure.exceptions[0]
    stopped = isinstance(failure, KeyboardInterrupt)
    sys.stderr.write(f"hypercache bench: {'stopped' if stopped else failure}\n")
    return EXIT_STOPPED if stopped else EXIT_UNAVAILABLE


def _cells(options: argparse.Namespace) -> list[Measurement]:
    """Return the measurements of single calls, and then those of batches."""
    has_sizes = options.in_flight or options.batch
    if options.memory and not (options.workload or has_sizes):
        return []
    kinds = [Access(name) for name in options.workload] if options.workload else list(Access)
    if has_sizes:
        calls_in_flight = options.in_flight or ()
        batch_sizes = options.batch or ()
    else:
        calls_in_flight = IN_FLIGHT
        batch_sizes = BATCHES
    singles = [
        Measurement(kind, in_flight, batch=0) for kind in kinds for in_flight in calls_in_flight
    ]
    batches = [
        Measurement(kind, in_flight=1, batch=size)
        for kind in kinds
        for size in batch_sizes
        if kind is not Access.MIXED
    ]
    return singles + batches
