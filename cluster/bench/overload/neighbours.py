"""The effect of badly behaved clients on a quiet one, and the cost of idle ones.

These parts run a single node at full speed, since they measure what one node does. If the machine
has several processors, the node gets one for itself, and the bad clients have the lowest priority
on the others. So the quiet client waits for the node, and not for the operating system.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Final

import attrs
import trio

from cluster.bench.accounting import cpu_seconds, resident_bytes
from cluster.bench.findings import Figure
from cluster.bench.load.generator import Generator, load_process
from cluster.bench.load.rude_clients import KEYS, VALUE_BYTES, key_of
from cluster.bench.nodes.crowd import alone, give_way, share_processors
from cluster.bench.overload.callers import LoadCallers, PartSetup, open_callers, set_up
from cluster.bench.overload.judging import LoadPeriod, if_punctual, wait_factor
from cluster.bench.overload.plan import CallMix, OverloadPlan, Trouble
from cluster.client import connect
from cluster.launch import NodeProcess, launch_cluster

GROWN_MIB_MAX: Final = 64.0
IDLE_BYTES_MAX: Final = 40_000.0
IDLE: Final = 1_000
RATE: Final = 200.0
"""Calls a second of the quiet client."""

SETTLE_S: Final = 1.0
CALM_PART: Final = 0.5
"""Length of the period without bad clients, relative to that with them."""

BUSY_SHARE: Final = 0.7
POLL_S: Final = 0.25
BACKLOG_S: Final = 30.0
SETUP_TIMEOUT_S: Final = 30.0
MIB: Final = 1 << 20

STALLED: Final = (
    ("deaf", 4, "four ask for much and read nothing"),
    ("silent", 400, "400 open connections and say nothing"),
    ("stranger", 400, "400 strangers begin requests and never end them"),
)
"""Kind of bad clients, their number, and both in words."""

FLOODS: Final = ((4, "four flood the node"), (16, "16 flood the node"))


async def measure_floods(setup: PartSetup) -> list[Figure]:
    """Measure a quiet client beside others that flood its port."""
    kind = "pipeline" if setup.kind.uses_redis else "flood"
    return await _measure_crowds(setup, [(kind, *each) for each in FLOODS])


async def measure_stalled(setup: PartSetup) -> list[Figure]:
    """Measure a quiet client beside others that read nothing or say nothing."""
    return await _measure_crowds(setup, STALLED)


async def measure_idle(plan: OverloadPlan) -> list[Figure]:
    """Measure a node's memory for each of many idle clients, without TLS and with it."""
    return [await _idle(attrs.evolve(plan, has_tls=has_tls)) for has_tls in (False, True)]


async def _measure_crowds(setup: PartSetup, crowds: Sequence[tuple[str, int, str]]) -> list[Figure]:
    figures: list[Figure] = []
    async with launch_cluster(1, options=setup.options, log_dir=setup.log_dir) as cluster:
        [node] = cluster.nodes
        async with connect(node.ws, timeout=SETUP_TIMEOUT_S, tls=setup.tls_ca) as cache:
            await cache.set_many(dict.fromkeys(map(key_of, range(KEYS)), bytes(VALUE_BYTES)))
        with alone(node.pid):
            async with open_callers(setup, [node], clients=1) as quiet:
                share_processors(quiet.pid)
                for crowd in crowds:
                    figures += await _beside(setup, node, quiet, *crowd)
    return figures


async def _beside(
    setup: PartSetup, node: NodeProcess, quiet: LoadCallers, kind: str, count: int, words: str
) -> list[Figure]:
    """Measure how such clients affect the quiet client's latency, and the memory of the node."""
    await _wait_until_calm(node)
    calm = LoadPeriod(0.0, CALM_PART * setup.plan.seconds, RATE)
    crowded = LoadPeriod(0.0, setup.plan.seconds, RATE)
    calm_calls = await quiet.on_time(calm)
    before = resident_bytes(node.pid)
    address = setup.port_of(node)
    async with rude_clients(kind, address, count, setup.tls_ca, setup.kind.database) as rude:
        began_s = trio.current_time()
        sent = await rude.requests()
        calls = await quiet.on_time(crowded)
        rate = (await rude.requests() - sent) / (trio.current_time() - began_s)
        grown = resident_bytes(node.pid) - before
    factor = wait_factor(f"{words}: p95 of another client, by that before", calm_calls, calls)
    if rate:
        note = f"{factor.note}; the others sent {rate:,.0f} requests per second"
        factor = attrs.evolve(factor, note=note)
    return [
        if_punctual(if_punctual(factor, calm_calls, calm), calls, crowded),
        Figure(
            name=f"{words}: the node has grown by",
            value=grown / MIB,
            unit="MiB",
            # The Redis port receives long pipelines ahead, within the budget for clients.
            bound=None if setup.kind.uses_redis else GROWN_MIB_MAX,
        ),
    ]


async def _wait_until_calm(node: NodeProcess) -> None:
    """Let the node work off what earlier clients have left in their sockets."""
    for _ in range(round(BACKLOG_S / POLL_S)):
        before_s = cpu_seconds([node.pid])
        await trio.sleep(POLL_S)
        if cpu_seconds([node.pid]) - before_s < BUSY_SHARE * POLL_S:
            return


async def _idle(plan: OverloadPlan) -> Figure:
    """Measure the memory that a node needs for an idle client."""
    async with (
        set_up(plan, CallMix.CACHE, Trouble.IDLE) as setup,
        launch_cluster(1, options=setup.options, log_dir=setup.log_dir) as cluster,
    ):
        [node] = cluster.nodes
        async with rude_clients("idle", node.ws, 1, setup.tls_ca):
            await trio.sleep(SETTLE_S)  # the first client allocates what all share
        before = resident_bytes(node.pid)
        async with rude_clients("idle", node.ws, IDLE, setup.tls_ca):
            await trio.sleep(SETTLE_S)
            bytes_per_client = (resident_bytes(node.pid) - before) / IDLE
    return Figure(
        name=f"memory of the node for an idle client {'with' if plan.has_tls else 'without'} TLS",
        value=bytes_per_client,
        unit="bytes",
        bound=None if plan.has_tls else IDLE_BYTES_MAX,
        note=f"{IDLE:,} clients",
    )


class RudeClients(Generator):
    """A process with badly behaved clients."""

    async def requests(self) -> int:
        """Return how many requests they have sent."""
        return int((await self._ask({}))["requests"])


@asynccontextmanager
async def rude_clients(
    kind: str, address: str, count: int, tls: str | None = None, database: int = 0
) -> AsyncIterator[RudeClients]:
    """Run a process with badly behaved clients during the block.

    See `cluster.bench.load.rude_clients`.

    Raises:
        LoadError: it did not start.
    """
    options = [kind, address, "--count", str(count), "--database", str(database)]
    options += [] if tls is None else ["--tls-ca", tls]
    async with load_process("cluster.bench.load.rude_clients", options) as process:
        rude = RudeClients(process)
        await rude.connected()
        give_way(process.pid)
        yield rude
