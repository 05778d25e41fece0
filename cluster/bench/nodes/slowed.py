"""A private cluster whose nodes can be slowed (`brake`), so that one process can overload it."""

import re
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

import trio

from cluster.bench.nodes.statistics import TIMEOUT_S, read_metrics, transitions
from cluster.client import connect
from cluster.launch import LocalCluster, NodeProcess, launch_cluster

FULL_SPEED: Final = 1

_DEAD: Final = re.compile(r"(\w+) is dead: ")


class SlowedCluster:
    """The nodes, and their brakes.

    Attributes:
        cluster: the processes.
    """

    def __init__(self, cluster: LocalCluster, brakes: Path) -> None:
        self.cluster: Final = cluster
        self._brakes: Final = brakes
        self._log_starts: Final = {node.id: node.log_path.stat().st_size for node in cluster.nodes}

    def slow(self, node: NodeProcess, slowdown: int) -> None:
        """Give a node one part in so many of a processor."""
        with (self._brakes / node.id).open("r+b") as file:  # the node has mapped it: keep its size
            file.write(bytes([slowdown]))

    async def start_again(self, node: NodeProcess, slowdown: int) -> None:
        """Start a node that has ended, and slow it as soon as it listens.

        Raises:
            LaunchError: it did not start.
        """
        self.slow(node, FULL_SPEED)
        await node.start(node.ws, node.http, node.seeds)
        await node.wait_listening()
        self.slow(node, slowdown)

    def deaths(self) -> Counter[str]:
        """Return how often each node was declared dead by another one.

        This reads the logs: metrics do not name the node, and overloaded nodes may not answer.
        A log leaves out a line that repeats within a minute; see `unlogged_deaths`.
        """
        deaths = Counter[str]()
        for node in self.cluster.nodes:
            log = node.log_path.read_bytes()[self._log_starts[node.id] :]
            deaths.update(_DEAD.findall(log.decode(errors="replace")))
        return deaths

    async def unlogged_deaths(self, tls_ca: str | None) -> int:
        """Return how many verdicts the logs have left out. This releases all brakes.

        Raises:
            ClusterError: a node does not answer.
        """
        for node in self.cluster.nodes:
            self.slow(node, FULL_SPEED)
        async with connect(*self.cluster.addresses, timeout=TIMEOUT_S, tls=tls_ca) as cache:
            metrics = [await read_metrics(cache, node.id) for node in self.cluster.nodes]
        return max(0, sum(transitions(each, "dead") for each in metrics) - self.deaths().total())


@asynccontextmanager
async def launch_slowed(
    count: int, options: Sequence[str], log_dir: Path | None
) -> AsyncIterator[SlowedCluster]:
    """Run a cluster during the block. Its nodes begin at full speed, and are killed at the end.

    Raises:
        LaunchError: a node did not start.
    """
    with tempfile.TemporaryDirectory(prefix="hypercache-") as directory:
        for number in range(1, count + 1):
            await trio.Path(directory, f"n{number}").write_bytes(bytes([FULL_SPEED]))
        command = (
            sys.executable,
            "-P",
            "-m",
            "cluster.bench.nodes.throttled_node",
            f"{directory}/{{node}}",
        )
        async with launch_cluster(
            count, options=options, command=command, log_dir=log_dir
        ) as cluster:
            try:
                yield SlowedCluster(cluster, Path(directory))
            finally:
                with trio.CancelScope(shield=True):  # a clean shutdown would work off the backlog
                    for node in cluster.nodes:
                        if node.running:
                            await node.kill()
