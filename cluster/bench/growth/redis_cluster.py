"""Starts a Redis Cluster on this machine: masters only, without replicas and without a disk."""

import socket
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path
from typing import Final

import trio

from cluster.bench.growth.redis_client import Command, RedisPipelines, connect_redis, slots_of
from cluster.launch import LaunchError, open_guard

HOST: Final = "127.0.0.1"
READY_S: Final = 60.0
POLL_S: Final = 0.1


@asynccontextmanager
async def launch_redis_cluster(
    program: str, servers: int
) -> AsyncIterator[tuple[RedisPipelines, list[int]]]:
    """Run a cluster during the block; yield a client of it, and the ids of its processes.

    Raises:
        LaunchError: a server ended, or the cluster was not ready in time.
    """
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hypercache-")))
        tell_guard = await stack.enter_async_context(open_guard())
        free = _free_ports(2 * servers)
        ports, bus_ports = free[:servers], free[servers:]
        processes = [
            await stack.enter_async_context(_server(program, folder, port, bus_port, tell_guard))
            for port, bus_port in zip(ports, bus_ports, strict=True)
        ]
        client = await stack.enter_async_context(connect_redis([f"{HOST}:{p}" for p in ports]))
        await _form_cluster(client, ports, bus_ports)
        yield client, [process.pid for process in processes]


def _free_ports(count: int) -> list[int]:
    """Return ports that are free now, since Redis cannot choose its ports itself."""
    with ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server((HOST, 0))) for _ in range(count)]
        return [each.getsockname()[1] for each in bound]


@asynccontextmanager
async def _server(
    program: str, folder: Path, port: int, bus_port: int, tell_guard: Callable[[str], None]
) -> AsyncIterator[trio.Process]:
    options = {
        "bind": HOST, "port": port, "cluster-port": bus_port, "cluster-enabled": "yes",
        "cluster-config-file": f"{port}.conf", "dir": folder, "save": "",
    }  # fmt: skip
    words = [word for name, value in options.items() for word in (f"--{name}", str(value))]
    log_path = folder / f"{port}.log"
    with log_path.open("wb") as log:
        process = await trio.lowlevel.open_process(
            [program, *words], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            start_new_session=True,
        )  # fmt: skip
    tell_guard(f"+{process.pid}")
    try:
        deadline_s = trio.current_time() + READY_S
        while "Ready to accept" not in (logged := log_path.read_text(errors="replace")):
            if process.poll() is not None or trio.current_time() > deadline_s:
                last_line = logged.strip().rpartition("\n")[2]
                raise LaunchError(f"{program} did not start; its last line: {last_line or 'none'}")
            await trio.sleep(POLL_S / 10)
        yield process
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
        tell_guard(f"-{process.pid}")


async def _form_cluster(
    client: RedisPipelines, ports: Sequence[int], bus_ports: Sequence[int]
) -> None:
    """Share the slots equally, let the servers meet, and wait until each knows all slots."""
    pipelines: dict[int, list[Command]] = {}
    for server in range(len(ports)):
        slots = slots_of(server, len(ports))
        pipelines[server] = [
            ("CLUSTER", "SET-CONFIG-EPOCH", server + 1),
            ("CLUSTER", "ADDSLOTSRANGE", slots[0], slots[-1]),
            *(("CLUSTER", "MEET", HOST, ports[met], bus_ports[met]) for met in range(server)),
        ]
    await client.ask(pipelines)
    deadline_s = trio.current_time() + READY_S
    asking = {server: [("CLUSTER", "INFO")] for server in pipelines}
    while not all(b"cluster_state:ok" in info for info in await client.ask(asking)):
        if trio.current_time() > deadline_s:
            raise LaunchError(f"Redis Cluster was not ready within {READY_S:g} s")
        await trio.sleep(POLL_S)
