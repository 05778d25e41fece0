"""The effect of badly behaved clients on another client, and the cost of idle ones.

`python -m cluster.bench --isolation` runs a single node, since it measures what one node does. If
the machine has several processors, the node gets one for itself, and the bad clients have the
lowest priority on the others. So the good client waits for the node, and not for the operating
system.
"""

import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path
from statistics import median
from typing import Final

import attrs
import trio

from cluster.bench.accounting import cpu_seconds, machine, resident_bytes
from cluster.bench.findings import Begin, Figure, Findings
from cluster.bench.load.generator import Generator
from cluster.bench.load.rude_clients import KEYS, key_of
from cluster.bench.load.steady import Done, SteadyLoad, failures, p95_ms
from cluster.bench.nodes.crowd import alone, give_way
from cluster.client import connect
from cluster.launch import NodeProcess, launch_cluster
from cluster.launch.certificate import make_certificate

WAIT_FACTOR_MAX: Final = 2.0
GROWN_MIB_MAX: Final = 64.0
IDLE_BYTES_MAX: Final = 40_000.0
IDLE: Final = 1_000
RATE: Final = 200.0
BUSY: Final = 8
BUSY_PART: Final = 0.97
TURNS: Final = 8
LITTLE_RATE: Final = 20.0
"""Requests per second of a light client: enough to be protected, and hardly any work for the node.
"""

WINDOW_S: Final = 0.25
"""Seconds of each p95. Their median is compared, which a few hiccups of the machine do not change.
"""

VALUE_BYTES: Final = 2_000
"""Size of the values that bad clients read, 50 in each frame."""

SETTLE_S: Final = 1.0
CALM_S: Final = 2.0
CALM_PART: Final = 0.7
BACKLOG_S: Final = 30.0
MIB: Final = 1 << 20

CROWDS: Final = (
    ("flood", 1, "one floods the node"),
    ("flood", 4, "four flood the node"),
    ("deaf", 4, "four ask for much and read nothing"),
    ("silent", 400, "400 open connections and say nothing"),
    ("stranger", 400, "400 strangers begin requests and never end them"),
)
"""Kind of bad clients, their number, and both in words."""


@attrs.frozen(kw_only=True)
class IsolationPlan:
    """The settings of the measurement.

    Attributes:
        seconds: time for each kind of bad clients.
        log_dir: folder for the node's logs; None: they are not kept.
    """

    seconds: float = 4.0
    log_dir: Path | None = None

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return len(CROWDS) + 3


async def run_isolation(plan: IsolationPlan, begin: Begin) -> Findings:
    """Measure every kind of bad clients, and the memory of idle ones.

    Raises:
        ConfigError: the tool that creates certificates is missing.
        LaunchError: a node did not start.
        ClusterError: an operation failed before there were bad clients.
    """
    findings = Findings("isolation", {"nodes": 1, "seconds": plan.seconds, **machine()}, [])
    with tempfile.TemporaryDirectory(prefix="hypercache-") as directory:
        begin("idle clients with TLS")
        files = await make_certificate(Path(directory))
        options = ("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca)
        async with launch_cluster(1, options=options, log_dir=_logs(plan, "tls")) as nodes:
            encrypted = await _idle(nodes.nodes[0], "with TLS", tls=files.ca)
    async with launch_cluster(1, log_dir=_logs(plan, "plain")) as nodes:
        [node] = nodes.nodes
        begin("idle clients")  # first: later it could reuse freed memory
        findings.figures.append(await _idle(node, "without TLS", bound=IDLE_BYTES_MAX))
        findings.figures.append(encrypted)
        with alone(node.pid):
            async with connect(node.ws) as cache:
                names = [key_of(number).decode() for number in range(KEYS)]
                await cache.set_many(dict.fromkeys(names, bytes(VALUE_BYTES)))
                load = SteadyLoad(cache, rate=RATE)
                await load.fill()
                async with load.running():
                    for kind, count, words in CROWDS:
                        begin(words)
                        found = await _beside(node, load, kind, count, words, plan.seconds)
                        findings.figures.extend(found)
                begin("several that are busy")
                light = SteadyLoad(cache, rate=LITTLE_RATE)
                await light.fill()
                findings.figures.append(await _busy_together(node, light, 2 * plan.seconds))
    return findings


def _logs(plan: IsolationPlan, name: str) -> Path | None:
    return None if plan.log_dir is None else plan.log_dir / name


async def _beside(
    node: NodeProcess, load: SteadyLoad, kind: str, count: int, words: str, seconds: float
) -> Sequence[Figure]:
    """Measure how such clients affect the latency of the load, and the memory of the node."""
    await _wait_until_calm(node)
    quiet = await _p95_of(load, CALM_S)
    before = resident_bytes(node.pid)
    async with rude_clients(kind, [node.ws], count) as rude:
        began_s, sent = trio.current_time(), await rude.requests()
        crowded = await _p95_of(load, seconds)
        rate = (await rude.requests() - sent) / (trio.current_time() - began_s)
        failed = len(failures(load.between(began_s, trio.current_time())))
        grown = resident_bytes(node.pid) - before
    return [
        Figure(
            name=f"{words}: p95 of another client, by that before",
            value=crowded / quiet,
            unit="times",
            bound=WAIT_FACTOR_MAX,
            note=f"{crowded:.2f} ms by {quiet:.2f} ms; {failed} failed"
            + (f"; the others sent {rate:,.0f} requests a second" if rate else ""),
        ),
        Figure(
            name=f"{words}: the node has grown by",
            value=grown / MIB,
            unit="MiB",
            bound=GROWN_MIB_MAX,
        ),
    ]


async def _wait_until_calm(node: NodeProcess) -> None:
    """Let the node work off what earlier clients have left in their sockets."""
    for _ in range(round(BACKLOG_S / WINDOW_S)):
        before_s = cpu_seconds([node.pid])
        await trio.sleep(WINDOW_S)
        if cpu_seconds([node.pid]) - before_s < CALM_PART * WINDOW_S:
            return


async def _p95_of(load: SteadyLoad, seconds: float) -> float:
    """Return the median of the p95 of short windows, in milliseconds."""
    began_s = trio.current_time()
    await trio.sleep(seconds)
    windows: list[list[Done]] = [
        load.between(at := began_s + number * WINDOW_S, at + WINDOW_S)
        for number in range(round(seconds / WINDOW_S))
    ]
    found = [p95_ms(each) for each in windows if each]
    return median(found) if found else seconds * 1_000  # nothing has ended in all that time


async def _idle(
    node: NodeProcess, how: str, *, tls: str | None = None, bound: float | None = None
) -> Figure:
    """Measure the node's memory for each of many idle clients."""
    async with rude_clients("idle", [node.ws], 1, tls):
        await trio.sleep(SETTLE_S)  # the first client allocates what all share
    before = resident_bytes(node.pid)
    async with rude_clients("idle", [node.ws], IDLE, tls):
        await trio.sleep(SETTLE_S)
        each = (resident_bytes(node.pid) - before) / IDLE
    return Figure(
        name=f"memory of the node for an idle client {how}",
        value=each,
        unit="bytes",
        bound=bound,
        note=f"{IDLE:,} clients",
    )


async def _busy_together(node: NodeProcess, load: SteadyLoad, seconds: float) -> Figure:
    """Measure the node's CPU time for busy clients beside a light one, relative to without it."""
    worked_s: dict[bool, float] = {True: 0.0, False: 0.0}
    passed_s: dict[bool, float] = {True: 0.0, False: 0.0}
    requests: dict[bool, int] = {True: 0, False: 0}
    async with rude_clients("flood", [node.ws], BUSY) as rude:
        for turn in range(TURNS):
            is_beside = bool(turn % 2)
            async with load.running() if is_beside else nullcontext():
                await trio.sleep(SETTLE_S)
                before_s, began_s = cpu_seconds([node.pid]), trio.current_time()
                sent = await rude.requests()
                await trio.sleep(seconds / TURNS)
                worked_s[is_beside] += cpu_seconds([node.pid]) - before_s
                passed_s[is_beside] += trio.current_time() - began_s
                requests[is_beside] += await rude.requests() - sent
    beside, alone_ = (worked_s[each] / passed_s[each] for each in (True, False))
    return Figure(
        name=f"{BUSY} keep the node busy: its CPU time beside a light one, by that without",
        value=beside / alone_,
        unit="times",
        bound=BUSY_PART,
        note=f"{beside:.2f} by {alone_:.2f} of a processor; {requests[True] / passed_s[True]:,.0f} "
        f"by {requests[False] / passed_s[False]:,.0f} requests a second",
        is_least=True,
    )


class RudeClients(Generator):
    """A process with badly behaved clients."""

    async def requests(self) -> int:
        """Return how many requests they have sent."""
        return int((await self._ask({}))["requests"])


@asynccontextmanager
async def rude_clients(
    kind: str, addresses: Sequence[str], count: int, tls: str | None = None
) -> AsyncIterator[RudeClients]:
    """Run a process with badly behaved clients during the block.

    See `cluster.bench.load.rude_clients`.

    Raises:
        LoadError: it did not start.
    """
    options = [kind, *addresses, "--count", str(count)]
    options += [] if tls is None else ["--tls-ca", tls]
    process = await trio.lowlevel.open_process(
        [sys.executable, "-m", "cluster.bench.load.rude_clients", *options],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        process_group=0,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        give_way(process.pid)
        rude = RudeClients(process)
        await rude.connected()
        yield rude
    finally:
        with trio.CancelScope(shield=True):
            await process.stdin.aclose()
            with trio.move_on_after(5):
                await process.wait()
            process.kill()
            await process.wait()
