"""Starts real node processes on this machine: for development, benchmarks, chaos runs and tests.

    async with launch_cluster(nodes=3) as cluster:
        async with connect(*cluster.addresses) as cache: ...

Every node binds port 0 and prints its address. The first node is the seed of the others, and they
bootstrap the cluster together with `--bootstrap-expect`. The launcher reads the `listening` and
`ready` lines from output files, so no pipe can fill up and no background task is needed. At the end
of the block, nodes get SIGTERM, and SIGKILL after a grace period. If the launcher itself is killed,
`guard` stops the processes that it started, and only those.

The launcher does not supervise the nodes. A node that exits stays down until `restart()`, and its
ports stay reserved until then.
"""

import io
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import BinaryIO, Final

import attrs
import trio
from loguru import logger

from cluster.errors import ClusterError
from cluster.process.service_manager import EXIT_UNSAVED
from cluster.process.starting import (
    LAUNCHED,
    SEED_ON_STDIN,
    STOPPED_WITHIN_S,
    kept_port,
    node_environment,
)
from cluster.unix import require_unix

__all__ = ["LaunchError", "LocalCluster", "NodeProcess", "launch_cluster"]

NODE_COMMAND: Final = (sys.executable, "-P", "-m", "cluster.node")
READY_TIMEOUT_S: Final = 120.0
TERMINATE_GRACE_S: Final = STOPPED_WITHIN_S
"""Longer than all timeouts of a clean shutdown together."""
POLL_INTERVAL_S: Final = 0.02
"""How often to read the output of a starting node; there is no polling once it is ready."""
TAIL_LINES: Final = 20
GUARD_SCRIPT: Final = Path(__file__).with_name("guard.py")


class LaunchError(ClusterError):
    """A node did not start, or was not ready in time. The message ends with its last log lines."""


@attrs.define(eq=False)
class NodeProcess:
    """One node process; made by `launch_cluster`.

    Attributes:
        id: node id.
        ws: websocket address `host:port`, once it listens; the same after a restart.
        http: HTTP address; empty if HTTP is off.
        resp: address of the cache port, the same after a restart; empty if there is none.
        resp_ordered: the same for the ordered port.
        out_path: file with its standard output, from all its boots.
        log_path: file with its log, from all its boots.
        seeds: websocket addresses that the next start uses as seeds.
    """

    id: str
    _command: tuple[str, ...]
    out_path: Path
    log_path: Path
    _tell_guard: Callable[[str], None]
    ws: str = ""
    http: str = ""
    resp: str = ""
    _process: trio.Process | None = None
    _out_start_bytes: int = 0
    _kept_ports: ExitStack = attrs.field(factory=ExitStack)
    seeds: tuple[str, ...] = ()
    resp_ordered: str = ""

    @property
    def pid(self) -> int:
        """Process id of the current or last boot."""
        return self._started.pid

    @property
    def running(self) -> bool:
        """Whether the process exists."""
        return self._process is not None and self._process.poll() is None

    @property
    def has_unsaved_changes(self) -> bool:
        """Whether it shut down without saving its last changes."""
        return self._process is not None and self._process.poll() == EXIT_UNSAVED

    @property
    def _started(self) -> trio.Process:
        if self._process is None:
            raise LaunchError(f"node {self.id} was never started")
        return self._process

    async def start(self, bind: str, http: str, seeds: Sequence[str]) -> None:
        """Start the process; returns before it listens."""
        await self._spawn(bind, http, seeds)

    async def _spawn(
        self, bind: str, http: str, seeds: Sequence[str], seed_pipe: BinaryIO | None = None
    ) -> None:
        assert not self.running, f"node {self.id} is running"
        self.seeds = tuple(seeds)
        seed_options = [part for seed in seeds for part in ("--seed", seed)]
        named = [part.replace("{node}", self.id) for part in self._command]
        for flag, address in (("--resp", self.resp), ("--resp-ordered", self.resp_ordered)):
            if address and flag in named:  # the port that it got before
                named[named.index(flag) + 1] = address
        command = [*named, "--node-id", self.id, "--bind", bind, "--http", http]
        environment = {**node_environment(), LAUNCHED: "1"}
        if seed_pipe is not None:
            environment[SEED_ON_STDIN] = "1"
        with ExitStack() as files:
            out = files.enter_context(self.out_path.open("ab"))
            log = files.enter_context(self.log_path.open("ab"))
            self._out_start_bytes = out.tell()
            self._process = await trio.lowlevel.open_process(
                [*command, *seed_options],
                stdin=seed_pipe or subprocess.DEVNULL,
                stdout=out,
                stderr=log,
                env=environment,
                # Ctrl-C in a terminal must reach only the launcher, which then stops the nodes
                # cleanly.
                start_new_session=True,
            )
        self._tell_guard(f"+{self._process.pid}")

    async def wait_listening(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Wait for the `listening` line and take the addresses from it.

        Raises:
            LaunchError: the process ended, or did not listen in time.
        """
        fields = await self._wait_line("listening", timeout_s)
        self.ws = fields["ws"]
        self.http = "" if fields["http"] == "off" else fields["http"]
        self.resp = fields.get("resp", "")
        self.resp_ordered = fields.get("resp_ordered", "")
        self.free_ports()

    async def wait_ready(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Wait for the `ready` line.

        Raises:
            LaunchError: the process ended, or was not ready in time.
        """
        await self._wait_line("ready", timeout_s)

    async def wait(self) -> int:
        """Wait for the end of the process, and reserve its ports for a restart.

        Returns:
            Its exit code, negative for a signal.
        """
        code = await self._started.wait()
        self._tell_guard(f"-{self._started.pid}")
        self.free_ports()
        for address in filter(None, (self.ws, self.http, self.resp, self.resp_ordered)):
            self._kept_ports.enter_context(kept_port(address))
        return code

    def free_ports(self) -> None:
        """Release the ports that were reserved when the process ended."""
        self._kept_ports.close()

    async def kill(self) -> None:
        """Send SIGKILL; returns when the process has ended."""
        self._started.kill()
        await self.wait()

    def pause(self) -> None:
        """Send SIGSTOP: the process pauses, its connections stay open. Harmless if it has ended."""
        self._started.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Send SIGCONT: the process continues. Harmless if it is not paused, or has ended."""
        self._started.send_signal(signal.SIGCONT)

    async def terminate(self, grace_s: float = TERMINATE_GRACE_S) -> int:
        """Send SIGTERM, and SIGKILL after the grace period. Returns the exit code."""
        self._started.terminate()
        self.resume()  # a suspended process does not handle signals
        with trio.move_on_after(grace_s):
            return await self.wait()
        self._started.kill()
        return await self.wait()

    async def restart(self, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Restart at the same addresses, stopping the process if necessary; returns when ready."""
        if self.running:
            await self.terminate()
        await self.start(self.ws, self.http or "off", self.seeds)
        await self.wait_listening(timeout_s)
        await self.wait_ready(timeout_s)

    def log_tail(self, lines: int = TAIL_LINES) -> str:
        """Return the last lines that the node printed and logged."""
        text = "".join(path.read_text(errors="replace") for path in (self.out_path, self.log_path))
        return "\n".join(text.splitlines()[-lines:])

    async def _wait_line(self, word: str, timeout_s: float) -> dict[str, str]:
        deadline = trio.current_time() + timeout_s
        while True:
            code = self._started.poll()
            fields = self._find_line(word)
            if fields is not None:
                return fields
            if code is not None:
                raise self._failure(f"ended with exit code {code} before it was {word}")
            if trio.current_time() >= deadline:
                raise self._failure(f"was not {word} in time")
            await trio.sleep(POLL_INTERVAL_S)

    def _find_line(self, word: str) -> dict[str, str] | None:
        """Return the fields of the first whole line since the start that begins with `word`."""
        with self.out_path.open("rb") as out:
            out.seek(self._out_start_bytes)
            lines = out.read().decode(errors="replace").splitlines(keepends=True)
        for line in lines:
            if line.startswith(f"{word} ") and line.endswith("\n"):
                fields = dict(part.split("=", 1) for part in line.split() if "=" in part)
                if fields.get("node") == self.id:
                    return fields
        return None

    def _failure(self, what: str) -> LaunchError:
        return LaunchError(f"node {self.id} {what}; its last lines:\n{self.log_tail()}")


@attrs.define(eq=False)
class LocalCluster:
    """The nodes of one cluster, in the order of their start.

    Attributes:
        nodes: all nodes that were ever started.
        log_dir: directory of their output files.
    """

    nodes: tuple[NodeProcess, ...]
    log_dir: Path
    _make: Callable[[str], NodeProcess]

    @property
    def addresses(self) -> list[str]:
        """Websocket addresses of all nodes."""
        return [node.ws for node in self.nodes]

    @property
    def pids(self) -> list[int]:
        """Process ids of all nodes."""
        return [node.pid for node in self.nodes]

    def node(self, node_id: str) -> NodeProcess:
        """Return the node with this id.

        Raises:
            KeyError: there is none.
        """
        return {node.id: node for node in self.nodes}[node_id]

    async def add(self, node_id: str, timeout_s: float = READY_TIMEOUT_S) -> NodeProcess:
        """Start another node with the existing ones as seeds; returns when it listens.

        Raises:
            LaunchError: it ended, or did not listen in time.
        """
        assert all(node.id != node_id for node in self.nodes), f"node {node_id} already exists"
        seeds = self.addresses
        added = self._make(node_id)
        self.nodes += (added,)
        await added.start("127.0.0.1:0", "127.0.0.1:0", seeds)
        await added.wait_listening(timeout_s)
        return added


@asynccontextmanager
async def launch_cluster(
    nodes: int = 3,
    *,
    options: Sequence[str] = (),
    command: Sequence[str] = NODE_COMMAND,
    binds: Sequence[tuple[str, str]] | None = None,
    log_dir: Path | None = None,
    ready_timeout_s: float = READY_TIMEOUT_S,
    node_prefix: str = "n",
    own_options: Sequence[Sequence[str]] = (),
) -> AsyncIterator[LocalCluster]:
    """Start a cluster of real processes, yield it when ready, and stop it when the block exits.

    Args:
        nodes: number of nodes; they are named `n1`, `n2`, ...
        options: extra options for every node, such as `("--replication-factor", "2")`. `{node}`
            expands to the node id, as in `("--trace", "/tmp/{node}.trace")`.
        command: the program and its first arguments.
        binds: each node's (websocket, HTTP) addresses; None: free loopback ports.
        log_dir: directory that keeps the nodes' output; None: a temporary one, removed with the
            block.
        ready_timeout_s: startup timeout for the whole cluster.
        node_prefix: prefix for node ids.
        own_options: extra options for each node, in order.

    Raises:
        LaunchError: a node exited or was not ready in time; all nodes are then stopped.
    """
    require_unix("a node process")
    assert nodes >= 1, "a cluster needs at least one node"
    addresses = list(binds) if binds is not None else [("127.0.0.1:0", "127.0.0.1:0")] * nodes
    assert len(addresses) == nodes, "one pair of addresses per node"
    with ExitStack() as stack:
        try:
            if log_dir is None:
                folder = tempfile.TemporaryDirectory(
                    prefix="hypercache-", ignore_cleanup_errors=True
                )
                log_dir = Path(stack.enter_context(folder))
            log_dir.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            where_to = "a temporary directory" if log_dir is None else log_dir
            raise LaunchError(f"cannot keep logs in {where_to}: {error.strerror}") from error
        founding = ("--bootstrap-expect", str(nodes))
        async with open_guard() as tell_guard:

            def make(name: str, *further: str) -> NodeProcess:
                files = (log_dir / f"{name}.out", log_dir / f"{name}.log")
                return NodeProcess(name, (*command, *further, *options), *files, tell_guard)

            names = [f"{node_prefix}{number}" for number in range(1, nodes + 1)]
            own = [*own_options] + [()] * (nodes - len(own_options))
            founders = [make(name, *founding, *more) for name, more in zip(names, own, strict=True)]
            started = LocalCluster(tuple(founders), log_dir, make)
            try:
                deadline = trio.current_time() + ready_timeout_s
                # Another command may not pass on the pipe from which a node reads its seed.
                if tuple(command) == NODE_COMMAND:
                    await _start_together(founders, addresses, deadline, stack)
                else:
                    await _start_in_turn(founders, addresses, deadline)
                await _wait_serving(founders, deadline)
                yield started
            finally:
                with trio.CancelScope(shield=True):
                    await _end(started.nodes)


async def _start_together(
    processes: Sequence[NodeProcess],
    binds: Sequence[tuple[str, str]],
    deadline: float,
    pipes: ExitStack,
) -> None:
    """Start all nodes, and send the others the address of the first once it listens."""
    first, *others = processes
    await first.start(*binds[0], seeds=())
    writers = []
    for node, (bind, http) in zip(others, binds[1:], strict=True):
        read_end, write_end = os.pipe()
        reader = pipes.enter_context(io.FileIO(read_end))
        writers.append(pipes.enter_context(io.FileIO(write_end, "w")))
        await node._spawn(bind, http, (), reader)  # noqa: SLF001 - of this module
    await first.wait_listening(deadline - trio.current_time())
    for writer in writers:
        writer.write(f"{first.ws}\n".encode())


async def _start_in_turn(
    processes: Sequence[NodeProcess], binds: Sequence[tuple[str, str]], deadline: float
) -> None:
    """Start the first node, then the others with its address as seed."""
    first, *others = processes
    await first.start(*binds[0], seeds=())
    await first.wait_listening(deadline - trio.current_time())
    for node, (bind, http) in zip(others, binds[1:], strict=True):
        await node.start(bind, http, seeds=(first.ws,))


async def _wait_serving(processes: Sequence[NodeProcess], deadline: float) -> None:
    for node in processes:
        await node.wait_listening(deadline - trio.current_time())
    for node in processes:
        await node.wait_ready(deadline - trio.current_time())
    for node in processes:
        # For a restart: any other node can lead back to the cluster.
        node.seeds = tuple(other.ws for other in processes if other is not node)


async def _end(processes: Sequence[NodeProcess]) -> None:
    async with trio.open_nursery() as nursery:
        for node in processes:
            if node.running:
                nursery.start_soon(node.terminate)
    for node in processes:
        node.free_ports()


@asynccontextmanager
async def open_guard() -> AsyncIterator[Callable[[str], None]]:
    """Start the process that outlives this one just long enough to end its nodes.

    Yields:
        A function that sends it a line, `+PID` or `-PID`.
    """
    process = await trio.lowlevel.open_process(
        [sys.executable, "-I", str(GUARD_SCRIPT)],
        stdin=subprocess.PIPE,
        start_new_session=True,
    )
    assert isinstance(process.stdin, trio.lowlevel.FdStream)
    descriptor = process.stdin.fileno()

    def tell(line: str) -> None:
        try:
            # Lines are far smaller than a pipe and written whole, so this neither blocks nor mixes
            # lines of two tasks.
            os.write(descriptor, f"{line}\n".encode())
        except BrokenPipeError:
            logger.warning(
                "the guard process of the local cluster has died: stop the nodes yourself"
            )

    try:
        yield tell
    finally:
        with trio.CancelScope(shield=True):
            await process.stdin.aclose()
            await process.wait()
