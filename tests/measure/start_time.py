"""Measures how quickly the client and the command line start: their CPU time next to trio's.

    python tests/measure/start_time.py [rounds]

prints one JSON object. Each round starts `import trio`, `import cluster.client` and `hypercache
get`, against a node of its own, one after the other, so that a machine that is busy with other
things slows all alike. The ratios are medians over the rounds, of whole processes, with the byte
code of all modules cached, as it is after an installation.
"""

import json
import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

import trio

from cluster.launch import launch_cluster

ROUNDS = 15
ROOT = Path(__file__).resolve().parents[2]


def cpu_s(command, environment):
    """Run a command to its end and return its CPU time in seconds."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=environment, cwd=ROOT)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def measure(target, rounds, cache):
    command = [sys.executable, "-m", "cluster", "--target", target]
    environment = {**os.environ, "PYTHONPYCACHEPREFIX": cache}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    cpu_s([*command, "set", "key", "value"], environment)
    commands = {
        "import trio": [sys.executable, "-c", "import trio"],
        "import cluster.client": [sys.executable, "-c", "import cluster.client"],
        "hypercache get": [*command, "get", "key"],
    }
    for each in commands.values():
        cpu_s(each, environment)
    rows = [[cpu_s(each, environment) for each in commands.values()] for _ in range(rounds)]
    return {
        name: {
            "cpu_ms": round(median(row[at] for row in rows) * 1000),
            "times_trio": round(median(row[at] / row[0] for row in rows), 2),
        }
        for at, name in enumerate(commands)
    }


async def main(rounds):
    with tempfile.TemporaryDirectory() as cache:
        async with launch_cluster(1) as local:
            print(json.dumps(measure(local.nodes[0].ws, rounds, cache), indent=2))  # noqa: T201


if __name__ == "__main__":
    trio.run(main, int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS)
