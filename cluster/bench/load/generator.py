"""Controls a load process from its parent: one line of JSON for each request and answer."""

import enum
import json
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import attrs
import trio

from cluster.bench.load.counts import SliceCounts
from cluster.bench.load.workload import Measurement
from cluster.errors import ClusterError, Unavailable

STOP_GRACE_S = 5.0
RECEIVE_BYTES = 256 * 1024


class SideName(enum.Enum):
    """The kind of client that a load process runs."""

    PRODUCT = "product"
    DIRECT = "asks owners itself"
    COORDINATED = "asks a coordinator"
    BARE = "bare stack"
    IN_PROCESS = "in process"


class LoadError(ClusterError):
    """The load process ended, or an operation failed while it was measured."""


@attrs.frozen
class DataShape:
    """The data to write: `keys` keys of 16 bytes, with values of random bytes.

    The same shape and seed give the same keys and values in every process.
    """

    keys: int
    value_min: int
    value_max: int
    seed: int = 1


class Generator:
    """A load process that is connected to its cluster.

    Attributes:
        pid: its process id.
    """

    def __init__(self, process: trio.Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self.pid = process.pid
        self._stdin = process.stdin
        self._stdout = process.stdout
        self._buffer = bytearray()

    async def fill(self, shape: DataShape) -> None:
        """Write every key once.

        Raises:
            LoadError: an operation failed.
        """
        await self._ask({"do": "fill", **attrs.asdict(shape)})

    async def measure(
        self, cell: Measurement, shape: DataShape, warm_s: float, seconds: float
    ) -> SliceCounts:
        """Run a cell once.

        Raises:
            LoadError: an operation failed.
        """
        workload = {"kind": cell.kind.value, "in_flight": cell.in_flight, "batch": cell.batch}
        durations = {"warm_s": warm_s, "seconds": seconds}
        return SliceCounts(
            **await self._ask({"do": "measure", **attrs.asdict(shape), **workload, **durations})
        )

    async def connected(self) -> None:
        """Wait until the load process reports that it has reached its cluster.

        Raises:
            Unavailable: no node answered.
        """
        answer = await self._read_line()
        if "error" in answer:
            raise Unavailable(answer["error"])

    async def _ask(self, request: dict[str, Any]) -> dict[str, Any]:
        try:
            await self._stdin.send_all(json.dumps(request).encode() + b"\n")
        except trio.BrokenResourceError as error:
            raise LoadError("the load process ended") from error
        answer = await self._read_line()
        if "error" in answer:
            raise LoadError(f"the load failed with {answer['error']}")
        return answer

    async def _read_line(self) -> dict[str, Any]:
        while (end := self._buffer.find(b"\n")) < 0:
            chunk = await self._stdout.receive_some(RECEIVE_BYTES)
            if not chunk:
                raise LoadError("the load process ended; its error is above")
            self._buffer += chunk
        answer: dict[str, Any] = json.loads(self._buffer[:end])
        del self._buffer[: end + 1]
        return answer


@asynccontextmanager
async def open_generator(
    targets: Sequence[str], pids: Sequence[int], side: SideName = SideName.PRODUCT
) -> AsyncIterator[Generator]:
    """Run a load process for a cluster during the block.

    Args:
        targets: addresses of nodes; empty for a side that creates its own.
        pids: the node processes, if they are on this machine.
        side: the kind of client.

    Raises:
        Unavailable: no node answered.
    """
    options = ["--side", side.value]
    options += [part for target in targets for part in ("--target", target)]
    options += [part for pid in pids for part in ("--pid", str(pid))]
    async with load_process("cluster.bench.load.process", options, has_session=True) as process:
        generator = Generator(process)
        await generator.connected()
        yield generator


@asynccontextmanager
async def load_process(
    module: str, options: Sequence[str], *, has_session: bool = False
) -> AsyncIterator[trio.Process]:
    """Run a module during the block, with pipes for its input and output. Ctrl-C does not reach it.

    Args:
        module: its name.
        options: its command line.
        has_session: whether it gets a session of its own, and so its own share of the processors.
    """
    process = await trio.lowlevel.open_process(
        [sys.executable, "-m", module, *options],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=has_session,
        process_group=None if has_session else 0,
    )
    try:
        yield process
    finally:
        with trio.CancelScope(shield=True):
            await _end(process)


async def _end(process: trio.Process) -> None:
    """Close the input of the process, which ends it; kill it if it does not end."""
    assert process.stdin is not None
    assert process.stdout is not None
    await process.stdin.aclose()
    await process.stdout.aclose()
    with trio.move_on_after(STOP_GRACE_S):
        await process.wait()
    process.kill()
    await process.wait()
