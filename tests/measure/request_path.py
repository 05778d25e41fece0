"""Measures the path of one request through a simulated cluster: files, calls, changes of file.

    python tests/measure/request_path.py [--files] [--disk]

There are three idle nodes and one client, which has sent the same request before. All code of the
project counts that runs from the call until every owner has answered. The numbers do not depend on
the machine, so they show whether a change makes the path shorter.
"""

import argparse
import sys
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import FrameType
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[2]))

import trio
from loguru import logger

from actors.testing import run_virtual
from cluster.client import Cache, Consistency
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

ROOT = Path(__file__).parents[2]
PACKAGES = ("actors", "cluster")
LEFT_OUT = ("actors/testing/", "cluster/net/")
"""Files of the simulated clock and network, which real requests do not use."""
BEFORE = 5
"""Requests that are sent before the measured one."""
QUIET_S = 0.005
"""A request has ended when nothing has happened for longer than a frame takes. Timers are
later, and do not count.
"""
REQUESTS: dict[str, Callable[[Cache], Awaitable[Any]]] = {
    "set": lambda cache: cache.set("key", "value"),
    "get": lambda cache: cache.get("key"),
    "set LINEARIZABLE": lambda cache: cache.set("one", 1, consistency=Consistency.LINEARIZABLE),
    "incr": lambda cache: cache.incr("counter"),
}


class Trail:
    """Counts function calls by file while it is the profile function of this thread."""

    def __init__(self) -> None:
        self.calls: Counter[str] = Counter()
        self.changes = 0
        self._last = ""

    def __call__(self, frame: FrameType, event: str, _: Any) -> None:
        """Handle the event that a function was entered or left."""
        if event != "call":
            return
        name = frame.f_code.co_filename.removeprefix(f"{ROOT}/")
        if name.startswith(PACKAGES) and not name.startswith(LEFT_OUT):
            self.calls[name] += 1
            self.changes += name != self._last
            self._last = name


async def measure(data_dir: str | None = None) -> dict[str, Trail]:
    """Measure one request of each kind."""
    found = {}
    async with memory_cluster(3, **QUIET, data_dir=data_dir) as cluster, cluster.client() as cache:
        for name, request in REQUESTS.items():
            for _ in range(BEFORE):
                await request(cache)
            await trio.sleep(1)
            found[name] = path = Trail()
            sys.setprofile(path)
            try:
                await request(cache)
                calls = 0
                while calls < path.calls.total():
                    calls = path.calls.total()
                    await trio.sleep(QUIET_S)
            finally:
                sys.setprofile(None)
    return found


def main() -> None:
    """Print a line for each kind of request; with `--files` also where its calls are."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--files", action="store_true", help="calls in each file")
    parser.add_argument("--disk", action="store_true", help="nodes keep their records on disks")
    options = parser.parse_args()
    logger.remove()
    for name, path in run_virtual(measure, "disk" if options.disk else None).items():
        counts = f"{len(path.calls)} files, {path.calls.total()} calls"
        sys.stdout.write(f"{name}: {counts}, {path.changes} changes of file\n")
        if options.files:
            for file, calls in path.calls.most_common():
                sys.stdout.write(f"  {calls:5} {file}\n")


if __name__ == "__main__":
    main()
