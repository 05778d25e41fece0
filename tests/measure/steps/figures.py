"""Counts the bytecodes and calls of the usual requests, in the blocking client and three nodes.

    python -m tests.measure.steps.figures [--renew] [--functions NAME]

It does not see work in C, such as copies of large values, nor the threads that access the disk.
"""

import argparse
import json
import sys
import tempfile
from collections import Counter
from importlib.metadata import version
from pathlib import Path

import trio
from loguru import logger

from actors.testing import run_virtual
from cluster.launch import launch_cluster
from tests.measure.steps.under_load import TASKS, calls_of_tasks

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
COMMITTED = HERE / "figures.json"
TOLERANCE = 1.02
"""Runs differ by less than a quarter of this margin."""
PATIENCE_S = 240
NODE_OPTIONS = ("--resp", "127.0.0.1:0", "--memory-max", "256MB")


def why_incomparable():
    """Why counts differ here from those of CI; empty if they do not."""
    if (sys.platform, sys.implementation.cache_tag) != ("linux", "cpython-315"):
        return "the figures are those of CPython 3.15 on Linux"
    pinned = (ROOT / ".ci" / "constraints.txt").read_text().split()
    for name in ("attrs", "outcome", "trio"):
        if f"{name}=={version(name)}" not in pinned:
            return f"{name} is not the release of .ci/constraints.txt"
    return ""


def measure():
    """Return the calls, each as function and bytecodes, by request and side."""
    return {
        **trio.run(measure_cluster, "memory"),
        **trio.run(measure_cluster, "disks"),
        f"{TASKS} tasks under load: nodes": run_virtual(calls_of_tasks, seed=1),
    }


async def measure_cluster(storage):
    with tempfile.TemporaryDirectory() as folder:
        await trio.Path(folder, "clock").write_bytes(bytes(8))
        command = (sys.executable, "-P", str(HERE / "counting.py"), folder)
        disks = ("--data-dir", f"{folder}/{{node}}") if storage == "disks" else ()
        async with launch_cluster(command=command, options=NODE_OPTIONS + disks) as cluster:
            first = cluster.nodes[0]
            caller = [sys.executable, "-m", "tests.measure.steps.caller", storage, folder]
            caller += [first.ws, first.resp, *map(str, cluster.pids)]
            try:
                with trio.fail_after(PATIENCE_S):
                    done = await trio.run_process(caller, capture_stdout=True, cwd=ROOT)
            finally:
                for node in cluster.nodes:  # a clean shutdown needs a clock that runs
                    await node.kill()
    return {
        f"{request}: {side}": calls
        for request, sides in json.loads(done.stdout).items()
        for side, calls in sides.items()
        if calls
    }


def figures_of(measured):
    return {
        name: {"bytecodes": sum(count for _, count in calls), "calls": len(calls)}
        for name, calls in measured.items()
    }


def grown(figures, committed):
    """Return a line for each figure that is above the committed one."""
    return [
        f"{name}: {figures[name][unit]} {unit}, committed are {most}"
        for name, limits in committed.items()
        for unit, most in limits.items()
        if figures[name][unit] > most * TOLERANCE
    ]


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--renew", action="store_true", help=f"write them to {COMMITTED.name}")
    parser.add_argument("--functions", metavar="NAME", help="list the functions of such a line")
    given = parser.parse_args()
    if reason := why_incomparable():
        parser.error(reason)
    logger.disable("cluster")  # the simulated nodes
    measured = measure()
    figures = figures_of(measured)
    committed = json.loads(COMMITTED.read_text())
    sys.stdout.write(f"{'':32} bytecodes  calls  change\n")
    for name, found in figures.items():
        change = found["bytecodes"] / committed.get(name, found)["bytecodes"] - 1
        sys.stdout.write(f"{name:32} {found['bytecodes']:9} {found['calls']:6} {change:+7.1%}\n")
    by_function = Counter()
    for function, count in measured.get(given.functions, ()):
        by_function[function] += count
    for function, count in by_function.most_common():
        sys.stdout.write(f"{count:6} {function}\n")
    if given.renew:
        lines = [f" {json.dumps(name)}: {json.dumps(found)}" for name, found in figures.items()]
        COMMITTED.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    main()
