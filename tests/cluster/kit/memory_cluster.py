"""A simulated cluster for tests, which also records logs and client outcomes.

All randomness derives from the seed, so every run of a test is identical.
"""

import random
from contextlib import asynccontextmanager
from typing import Any

import trio
from loguru import logger

from chaos.simulated.cluster import SimulatedCluster
from cluster.client import Cache, Consistency
from cluster.environment import random_stream
from cluster.errors import ClusterError

ONE, QUORUM, ALL = Consistency.ONE, Consistency.QUORUM, Consistency.ALL
LEVELS = (ONE, QUORUM, ALL)
QUIET = {"no_anti_entropy": True, "membership": "static"}
"""Node options that turn off anti-entropy and failure detection."""


class MemoryCluster(SimulatedCluster):
    """A simulated cluster that records its log and the outcomes of clients' operations."""

    def __init__(self, nursery: trio.Nursery, seed: int, boots_max: int = 1) -> None:
        super().__init__(nursery, seed, boots_max=boots_max)
        self.results: list[str] = []
        """The outcomes that `note` has recorded, in order."""
        self.log: list[str] = []
        """The log lines of all nodes, such as `n1 warning text`."""
        self._clients = 0

    def logged(self, *parts: str) -> bool:
        """Whether a single log line contains all of these parts."""
        return any(all(part in line for part in parts) for line in self.log)

    def write_log(self, message: Any) -> None:
        """Record a log line; this is the sink for loguru."""
        record = message.record
        level = record["level"].name.lower()
        self.log.append(f"{record['extra'].get('node', '')} {level} {record['message']}")

    def client(self, *names: str, host: str = "", **options: Any):
        """Return a new client that connects to the named nodes (default: all)."""
        self._clients += 1
        host = host or f"client-{self._clients}"
        return self.client_at(host, *names, **options)

    @asynccontextmanager
    async def only(self, name: str, **options: Any):
        """Connect a client that can reach only this node, so that this node coordinates."""
        host = f"client-{self._clients + 1}"
        rest = [each for each in self.names if each != name]
        hosts = [self.lives[each].host for each in rest]
        faults = self.network.faults.partition(host, hosts) if hosts else ()
        try:
            async with self.client(name, host=host, **options) as cache:
                yield cache
        finally:
            for fault in faults:
                fault.stop()

    async def note(
        self, what: str, cache: Cache, call: str, *arguments: Any, **options: Any
    ) -> Any:
        """Run an operation, record its outcome in `results`, and return its result or error."""
        try:
            outcome = await getattr(cache, call)(*arguments, **options)
        except ClusterError as error:
            outcome = error
        self.results.append(f"{trio.current_time()!r} {what} {call} {arguments!r} {outcome!r}")
        return outcome

    def trace(self) -> bytes:
        """Return all events of the run, with the outcomes of operations."""
        lives = *self.past, *self.lives.values()
        records = [repr(record[1:]) for life in lives for record in life.ring]
        return "\n".join([*records, super().trace().decode(), *self.results]).encode()


@asynccontextmanager
async def empty_cluster(seed: int = 1, boots_max: int = 1):
    """Run an empty simulated network. Nodes started on it are stopped when the block ends."""
    async with trio.open_nursery() as nursery:
        cluster = MemoryCluster(nursery, seed, boots_max)
        handler = logger.add(cluster.write_log, format="{message}")
        try:
            yield cluster
        finally:
            logger.remove(handler)
        nursery.cancel_scope.cancel("the test is over")


@asynccontextmanager
async def memory_cluster(nodes: int = 3, *, seed: int = 1, boots_max: int = 1, **options: Any):
    """Run nodes n1, n2 and so on, which have bootstrapped a ring and can reach each other."""
    async with empty_cluster(seed, boots_max) as cluster:
        await cluster.found(nodes, **options)
        yield cluster


def generator(seed: int, name: str = "test") -> random.Random:
    """Return a seeded random generator."""
    return random_stream(seed, name)
