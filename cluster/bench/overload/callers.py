"""Starts the nodes of a part, and controls the process that calls them (`arrivals`)."""

import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import attrs

from cluster.bench.load.generator import Generator, load_process
from cluster.bench.overload.judging import LoadPeriod, TimedCall
from cluster.bench.overload.plan import CallMix, OverloadPlan, Trouble
from cluster.launch import NodeProcess
from cluster.launch.certificate import make_certificate


@attrs.frozen
class PartSetup:
    """What the nodes and the clients of one part are started with.

    Attributes:
        plan: of the whole measurement.
        kind: of the calls.
        options: of each node.
        tls_ca: file of the nodes' certificate authority; None: no TLS.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    plan: OverloadPlan
    kind: CallMix
    options: Sequence[str]
    tls_ca: str | None
    log_dir: Path | None

    def port_of(self, node: NodeProcess) -> str:
        """Return the address to which the calls go."""
        return node.resp if self.kind.uses_redis else node.ws


@asynccontextmanager
async def set_up(plan: OverloadPlan, kind: CallMix, trouble: Trouble) -> AsyncIterator[PartSetup]:
    """Yield the setup of a part; its certificate exists during the block.

    Raises:
        ConfigError: the tool that creates certificates is missing.
    """
    options = ["--resp", "127.0.0.1:0"] if kind.uses_redis else []
    if plan.has_compression:
        options += ["--compression", "zstd"]
    name = f"{kind.value}-{trouble.value}{'-tls' if plan.has_tls else ''}"
    log_dir = None if plan.log_dir is None else plan.log_dir / name
    if not plan.has_tls:
        yield PartSetup(plan, kind, options, None, log_dir)
        return
    with tempfile.TemporaryDirectory(prefix="hypercache-") as directory:
        files = await make_certificate(Path(directory))
        options += ["--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca]
        yield PartSetup(plan, kind, options, files.ca, log_dir)


class LoadCallers(Generator):
    """A process that makes calls. Its methods return when all calls have ended."""

    async def in_turn(self, callers: int, seconds: float) -> list[TimedCall]:
        """Let each of some callers begin a call when its previous one has ended."""
        return await self._run({"callers": callers, "seconds": seconds})

    async def on_time(self, *periods: LoadPeriod) -> list[TimedCall]:
        """Begin calls at the rates of these periods, whether or not earlier ones have ended."""
        return await self._run({"periods": [attrs.astuple(each) for each in periods]})

    async def _run(self, request: dict[str, Any]) -> list[TimedCall]:
        return [TimedCall(*each) for each in (await self._ask(request))["calls"]]


@asynccontextmanager
async def open_callers(
    setup: PartSetup, nodes: Sequence[NodeProcess], clients: int
) -> AsyncIterator[LoadCallers]:
    """Run the process during the block.

    Args:
        setup: of the part.
        nodes: the nodes to call.
        clients: number of Python clients that share the calls.

    Raises:
        Unavailable: it could not connect, or not write its keys.
    """
    options = [setup.kind.value, *map(setup.port_of, nodes), "--clients", str(clients)]
    options += ["--value-size", str(setup.plan.value_bytes)]
    options += [] if setup.tls_ca is None else ["--tls-ca", setup.tls_ca]
    async with load_process("cluster.bench.overload.arrivals", options) as process:
        callers = LoadCallers(process)
        await callers.connected()
        yield callers
