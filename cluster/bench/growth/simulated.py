"""Counts in simulated clusters, up to the largest that the ring allows.

The nodes are the product's own code, with its default options, under virtual time and on a network
in memory. Each size has a process of its own (`python -m` of this module), whose memory is theirs.
All nodes but one bootstrap the cluster and get records. Then the last one joins, the cluster is
idle, and a client makes calls.

Each pair of nodes has two connections, so the time and memory of this process grow with the square
of the nodes.
"""

import json
import os
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

import attrs
import trio
from loguru import logger

from actors.testing import VirtualClock, run_virtual
from cluster.assembly.node import Node
from cluster.bench.accounting import machine, resident_bytes
from cluster.bench.findings import Begin, Curve, Figure, Findings
from cluster.bench.growth.curves import FRAMES, LOADS, frames_max
from cluster.bench.load.generator import LoadError
from cluster.bench.load.workload import Data, call_of, fill
from cluster.client import connect
from cluster.config import Config
from cluster.environment import SimulatedEnvironment, random_stream
from cluster.net.simulation.network import MemoryNetwork
from cluster.wire.dissect import message_names

TITLE: Final = "Simulated growth"
SIZES: Final = (3, 24, 100, 256)
KEYS: Final = 10_000
VALUE_BYTES: Final = 100
SEED: Final = 1
PORT: Final = 7946
WALL_START_MS: Final = 1_700_000_000_000

TICK_S: Final = 0.001
PATIENCE_S: Final = 120.0
POLL_S: Final = 0.02
REST_S: Final = 15.0
"""Virtual seconds after the join in which all owners have compared their replicas."""
IDLE_S: Final = 10.0
"""Virtual seconds: one interval of comparisons."""
AFTER_S: Final = 0.1
"""Virtual seconds after a call or a join in which frames still count for it."""
CALLS: Final = 5

IDLE: Final = "An idle node"
JOIN: Final = "The last node joins"
CALL_LOADS: Final = [load for load in LOADS if not load.is_redis and load.cell.in_flight == 1]
WAYS: Final = {True: "direct", False: "through a coordinator"}


@attrs.frozen(kw_only=True)
class SimulatedPlan:
    """The numbers of nodes, in rising order."""

    sizes: Sequence[int] = SIZES

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return len(self.sizes)


async def run_simulated(plan: SimulatedPlan, begin: Begin) -> Findings:
    """Simulate one cluster after the other.

    Raises:
        LoadError: a simulation failed.
    """
    values: dict[tuple[str, str], dict[int, float]] = {}
    for size in plan.sizes:
        begin(f"{size} simulated nodes")
        command = [sys.executable, "-m", __name__, str(size)]
        done = await trio.run_process(command, capture_stdout=True, check=False)
        if done.returncode:
            raise LoadError(f"the simulation of {size} nodes ended with code {done.returncode}")
        for table, name, value in json.loads(done.stdout):
            values.setdefault((table, name), {})[size] = value
    figures = [
        Figure(
            name=f"{load.name}, {way}: frames with {size} nodes",
            value=frames,
            bound=frames_max(size, is_direct=is_direct),
        )
        for is_direct, way in WAYS.items()
        for load in CALL_LOADS
        if load.cell.batch
        for size, frames in values[FRAMES, f"{load.name}, {way}"].items()
    ]
    curves = [Curve(table, name, each) for (table, name), each in values.items()]
    return Findings(TITLE, {"keys": KEYS} | machine(), figures, curves)


class _Ticks:
    """Timers that fire together at the next tick, so that nodes get frames in batches.

    Real nodes do so whenever they are busy, and it makes the simulation faster.
    """

    def __init__(self, clock: VirtualClock) -> None:
        self.current_time: Final = clock.current_time
        self._clock: Final = clock
        self._due: Final[dict[int, list[Callable[[], None]]]] = {}

    def call_at(self, when: float, fn: Callable[[], None], /) -> None:
        """Call a function at the first tick after this time."""
        tick = int(when / TICK_S) + 1
        if tick not in self._due:
            self._due[tick] = []
            self._clock.call_at(tick * TICK_S, partial(self._fire, tick))
        self._due[tick].append(fn)

    def _fire(self, tick: int) -> None:
        for fn in self._due.pop(tick):
            fn()


@attrs.define
class _Received:
    """The frames that nodes receive during a block.

    Attributes:
        is_decoded: whether `types` is counted, which takes time.
        types: how many frames have each set of types of messages.
    """

    is_decoded: bool
    types: Counter[frozenset[str]] = attrs.field(factory=Counter)
    frames: int = 0
    size_bytes: int = 0

    def add(self, frame: bytes) -> None:
        """Count a frame."""
        self.frames += 1
        self.size_bytes += len(frame)
        if self.is_decoded:
            self.types[frozenset(message_names(frame))] += 1


class _Simulation:
    """One cluster.

    Attributes:
        rows: table, name and value of each figure.
    """

    def __init__(self, nursery: trio.Nursery, size: int) -> None:
        clock = trio.lowlevel.current_clock()
        assert isinstance(clock, VirtualClock), "it lives in virtual time"
        self.rows: Final[list[tuple[str, str, float]]] = []
        self._clock: Final = clock
        self._nursery: Final = nursery
        self._size: Final = size
        self._network: Final = MemoryNetwork(
            _Ticks(clock), random_stream(SEED, "network"), on_frame=self._on_frame
        )
        self._hosts = 0
        self._nodes: Final[dict[str, Node]] = {}
        self._received: _Received | None = None
        self._idle_types: Final[set[str]] = set()

    def _on_frame(self, _at: float, _source: str, target: str, frame: bytes) -> None:
        if self._received is not None and target in self._nodes:
            self._received.add(frame)

    @contextmanager
    def _counting(self, *, is_decoded: bool) -> Iterator[_Received]:
        self._received = _Received(is_decoded)
        yield self._received
        self._received = None

    def _environment(self, host: str) -> SimulatedEnvironment:
        self._hosts += 1
        transport = self._network.transport(host)
        return SimulatedEnvironment(
            self._hosts, transport, self._clock, WALL_START_MS, checks_invariants=False
        )

    async def _start(self, *, founders: int | None) -> Node:
        """Start the next node as one of so many founders; with None it joins the ring."""
        name = f"n{len(self._nodes) + 1}"
        config = Config(
            node_id=name,
            bind=f"{name}:{PORT}",
            seeds=(f"n1:{PORT}",) if self._nodes else (),
            bootstrap_expect=founders,
            join=founders is None,
            http=None,
        )
        node = self._nodes[name] = Node(config, self._environment(name))
        await self._nursery.start(_run, node)
        return node

    async def found(self, data: Data) -> None:
        """Bootstrap a cluster of all nodes but one, and write the records."""
        for _ in range(self._size - 1):
            await self._start(founders=self._size - 1)
        with trio.fail_after(PATIENCE_S):
            for node in self._nodes.values():
                await node.serving.wait()
        async with connect(f"n1:{PORT}", environment=self._environment("filler")) as cache:
            await fill(cache, data)

    async def join(self) -> None:
        """Start the last node, and wait until it owns its share."""
        began_s = trio.current_time()
        began_cpu_s = time.process_time()
        with self._counting(is_decoded=False) as received:
            await self._join()
        cpu_s = time.process_time() - began_cpu_s
        self.rows.extend(
            (
                (JOIN, "simulated seconds", trio.current_time() - began_s - AFTER_S),
                (JOIN, "frames that a node receives", received.frames / self._size),
                (JOIN, "kB that a node receives", received.size_bytes / self._size / 1e3),
                (JOIN, "CPU of the simulation for a node, ms", cpu_s / self._size * 1e3),
            )
        )

    async def _join(self) -> None:
        node = await self._start(founders=None)
        with trio.fail_after(PATIENCE_S):
            await node.serving.wait()
            while True:
                ring = await node.control.answer("ring", {}, PATIENCE_S)
                if ring["change"] is None and len(ring["nodes"]) == self._size:
                    break
                await trio.sleep(POLL_S)
        await trio.sleep(AFTER_S)

    async def idle(self, empty_bytes: int) -> None:
        """Count what nodes receive without a client, and the memory that they take."""
        with self._counting(is_decoded=True) as resting:
            await trio.sleep(REST_S)
        with self._counting(is_decoded=True) as received:
            await trio.sleep(IDLE_S)
        self._idle_types.update(*resting.types, *received.types)
        node_s = self._size * IDLE_S
        memory_bytes = resident_bytes(os.getpid()) - empty_bytes
        self.rows.extend(
            (
                (IDLE, "frames that it receives in a second", received.frames / node_s),
                (IDLE, "bytes that it receives in a second", received.size_bytes / node_s),
                (
                    IDLE,
                    "its share of the memory of the simulation, MB",
                    memory_bytes / self._size / 1e6,
                ),
            )
        )

    async def calls(self, data: Data, *, is_direct: bool) -> None:
        """Count the frames of calls: those with a type of message that idle nodes do not get."""
        environment = self._environment(f"client-{is_direct}")
        async with connect(f"n1:{PORT}", environment=environment, direct=is_direct) as cache:
            for load in CALL_LOADS:
                call = call_of(cache, data, load.cell)
                counts = []
                for number in range(CALLS):
                    await call(number)  # opens connections, and probes a node after a pause
                    await trio.sleep(AFTER_S)
                    with self._counting(is_decoded=True) as received:
                        await call(number)
                        await trio.sleep(AFTER_S)
                    by_types = received.types.items()
                    counts.append(
                        sum(frames for types, frames in by_types if types - self._idle_types)
                    )
                name = f"{load.name}, {WAYS[is_direct]}"
                self.rows.append((FRAMES, name, statistics.median(counts)))


async def _run(node: Node, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
    await node.run(task_status=task_status)


async def simulate(size: int) -> list[tuple[str, str, float]]:
    """Return table, name and value of each figure of a cluster; call it under virtual time."""
    data = Data.make(KEYS, VALUE_BYTES, VALUE_BYTES, SEED)
    empty_bytes = resident_bytes(os.getpid())
    async with trio.open_nursery() as nursery:
        simulation = _Simulation(nursery, size)
        await simulation.found(data)
        await simulation.join()
        await simulation.idle(empty_bytes)
        for is_direct in WAYS:
            await simulation.calls(data, is_direct=is_direct)
        nursery.cancel_scope.cancel()
    return simulation.rows


if __name__ == "__main__":
    logger.remove()
    json.dump(run_virtual(simulate, int(sys.argv[1]), seed=SEED), sys.stdout)
