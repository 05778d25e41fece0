"""The options of `--growth`, and the files that they ask for."""

import argparse
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from cluster.bench.findings import Findings
from cluster.bench.growth import real, simulated
from cluster.bench.growth.page import check_page, write_page
from cluster.bench.growth.picture import draw
from cluster.bench.parsing import program, sizes
from cluster.parsing.values import with_home

REAL, SIMULATED = "real", "simulated"
_FOR_REAL: Final = ("redis_server", "picture")
_FOR_BOTH: Final = ("nodes", "page")


def add_growth(add: Callable[..., object]) -> None:
    """Add the options."""
    add(
        "--growth",
        nargs="?",
        choices=[REAL, SIMULATED],
        const=REAL,
        help=f"only measure the cost per key with {_listed(real.SIZES)} real nodes (about 4 "
        f"minutes), or with {_listed(simulated.SIZES)} simulated nodes (about 20 minutes)",
    )
    add("--nodes", type=sizes, metavar="N,N", help="with --growth: cluster sizes to measure")
    add(
        "--redis-server",
        type=program,
        metavar="PROGRAM",
        help="with --growth: also measure Redis Cluster of the same sizes; version 7 or later",
    )
    add("--picture", type=_path, metavar="FILE.svg", help="with --growth: draw the charts")
    add(
        "--page",
        type=_path,
        metavar="FILE.md",
        help="with --growth: replace the tables in this Markdown file",
    )


def check_growth(options: argparse.Namespace) -> None:
    """Refuse options that would have no effect.

    Raises:
        ValueError: there is one; the message names it.
    """
    unused = {None: (*_FOR_BOTH, *_FOR_REAL), SIMULATED: _FOR_REAL}.get(options.growth, ())
    for name in unused:
        if getattr(options, name):
            with_real = f" {REAL}" if options.growth else ""
            raise ValueError(f"--{name.replace('_', '-')} needs --growth{with_real}")


def growth_job_of(options: argparse.Namespace) -> tuple[Callable[..., Awaitable[Findings]], Any]:
    """Return the measurement with its plan.

    Raises:
        ValueError: it cannot be made, or its files cannot be written; the message says why.
    """
    is_real = options.growth == REAL
    if options.page:
        check_page(options.page, real.TITLE if is_real else simulated.TITLE)
    if not is_real:
        return simulated.run_simulated, simulated.SimulatedPlan(
            sizes=options.nodes or simulated.SIZES
        )
    plan = real.GrowthPlan(
        sizes=options.nodes or real.SIZES,
        seconds=options.seconds,
        redis_server=options.redis_server or "",
        log_dir=options.log_dir,
    )
    if sum(plan.sizes) > real.PROCESSES_MAX:
        raise ValueError(
            f"--nodes: all clusters run at once, with at most {real.PROCESSES_MAX} nodes in total; "
            f"use --growth {SIMULATED} for more"
        )
    if options.picture and len(plan.sizes) == 1:
        raise ValueError("--picture needs at least two sizes in --nodes")
    if options.picture and not options.picture.parent.is_dir():
        raise ValueError(f"--picture: there is no folder {options.picture.parent}")
    return real.run_growth, plan


def write_growth(options: argparse.Namespace, findings: Findings) -> None:
    """Write the picture and the page, if the options name them."""
    if options.picture:
        options.picture.write_text(draw(findings.curves), encoding="utf-8")
    if options.page:
        write_page(options.page, findings)


def _path(text: str) -> Path:
    return Path(with_home(text))


def _listed(numbers: tuple[int, ...]) -> str:
    return ", ".join(map(str, numbers))
