"""`python -m cluster.node`: runs one node in the foreground.

`main` parses the arguments into a `Config` and sets up logging. `serve` then runs an
`assembly.node.Node`, handles signals, and prints the `listening` and `ready` lines. This module
defines no classes, because `python -m` loads it as `__main__` and an import would duplicate them.

Exit codes: 0 after a clean shutdown, 1 if the node failed at startup or later, 2 for an invalid
option, and 3 if the last changes could not be saved to disk during shutdown.
"""

import gc
import os
import signal

if __name__ == "__main__":
    # The imports take about a second, and PID 1 in a container ignores signals that have no
    # handler. Nothing needs a clean shutdown yet, so exit immediately.
    for _number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(_number, lambda *_: os._exit(0))
    # Imports create no garbage, but the collector would still take a seventh of their time.
    gc.disable()

import contextlib
import errno
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import Final

import attrs
import trio
from loguru import logger

from cluster.assembly.boots import Boots, leaves_of, shut_down
from cluster.assembly.free_ports import flags_for_taken_ports
from cluster.assembly.node import Node
from cluster.config import Config, load
from cluster.config.command_line import AS_COMMAND, AS_MODULE
from cluster.core.storage.memory.sizing import MIB
from cluster.environment import MachineClock
from cluster.errors import ClusterError, ConfigError
from cluster.gateway.access.exposed_files import check_file_access
from cluster.process.cpu_time import add_cpu_metrics
from cluster.process.descriptors import make_budget
from cluster.process.gc_pauses import collect_and_freeze, collect_rarely_under_load, tuned_collector
from cluster.process.huge_pages import use_huge_pages
from cluster.process.log import set_up_logging
from cluster.process.memory import (
    MACHINE,
    SystemLimit,
    SystemMemory,
    add_memory_metrics,
    release_free_memory,
)
from cluster.process.otlp import check_exporter
from cluster.process.output import add_output_metrics, output_in_threads
from cluster.process.preloading import preload_node
from cluster.process.service_manager import EXIT_UNSAVED, READY, STOPPING, notify
from cluster.process.signals import follow_signals, receive_signals
from cluster.process.stall_detector import StallDetector
from cluster.process.starting import LAUNCHED, SEED_ON_STDIN, SOCKET_VARIABLE
from cluster.unix import require_unix

EXIT_FAILED: Final = 1
EXIT_USAGE: Final = 2
STATUS_INTERVAL_S: Final = 1.0


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a node until it is stopped. Returns the exit code."""
    require_unix("a node process")
    config: Config | None = None
    with output_in_threads():
        try:
            config = _configure(sys.argv[1:] if arguments is None else arguments)
            return trio.run(serve, config, clock=MachineClock())
        except ConfigError as error:
            print(f"hypercache: {error}", file=sys.stderr)  # noqa: T201 - may precede log setup
            return EXIT_USAGE
        except Exception as error:  # noqa: BLE001 - top-level handler: log the error and exit
            _log_failure(error, config)
            return EXIT_FAILED


def _configure(arguments: Sequence[str]) -> Config:
    """Load the configuration, set up logging, and warn about questionable settings.

    Raises:
        ConfigError: an option is invalid. The one-line message names the option.
    """
    limit = SystemMemory().container
    config = load(
        arguments,
        os.environ,
        on_file=partial(check_file_access, "--config", is_secret=False),
        container_bytes=limit.size_bytes,
        program=AS_COMMAND if sys.argv[0] == AS_COMMAND else AS_MODULE,
    )
    if LAUNCHED not in os.environ:
        config = config.for_deployment()
    set_up_logging(config)
    if config.otlp is not None:
        check_exporter()
    warnings = (
        config.advertise_warning(),
        config.plaintext_warning(),
        _memory_limit_warning(config, limit),
    )
    for warning in filter(None, warnings):
        logger.warning("{}", warning)
    return config


async def serve(config: Config) -> int:
    """Run one node in this process until a signal stops it. Returns the exit code."""
    threading.Thread(target=use_huge_pages, name="huge pages", daemon=True).start()
    memory = SystemMemory()
    budget = make_budget(has_transport=config.transport is not None)
    boots = await Boots.open(config, budget, memory.for_node(config.memory_max_in))
    # Take over signals only now, so that they can end the process during a slow DNS lookup above.
    with contextlib.closing(boots), receive_signals() as signals:
        node = await boots.run(partial(_process_tasks, boots, signals, memory))
    if node.unsaved:
        logger.error("{}", node.unsaved)
        return EXIT_UNSAVED
    return 0


@contextlib.asynccontextmanager
async def _process_tasks(
    boots: Boots, signals: AsyncIterator[int], memory: SystemMemory, node: Node
) -> AsyncIterator[trio.Nursery]:
    """Run the process-wide tasks for one boot: signals, monitoring and garbage collection."""

    async def stop() -> None:
        await notify(STOPPING)
        await shut_down(node)

    preload_node()
    machine = memory.for_node(node.config.memory_max_in)
    add_output_metrics(node.registry)
    add_cpu_metrics(node.registry)
    add_memory_metrics(node.registry, machine.container_bytes)
    node.registry.counter(
        "hypercache_dist_read_loop_reads_total", "Always 0; kept for existing dashboards."
    ).labels()
    with tuned_collector(node.registry):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow_signals, signals, stop, node.system.stop, boots.reload)
            nursery.start_soon(StallDetector(node.system.trace).run)
            nursery.start_soon(collect_rarely_under_load)
            nursery.start_soon(memory.follow, partial(_log_resize, node.config))
            nursery.start_soon(release_free_memory, machine)
            nursery.start_soon(_stop_if_drained, node, stop)
            nursery.start_soon(_announce, node, boots.is_first)
            yield nursery


def _memory_limit_warning(config: Config, limit: SystemLimit) -> str:
    """Return a warning if `--memory-max` does not suit the system's limit, and "" otherwise."""
    applied = attrs.evolve(config, memory_max_bytes=config.memory_max_in(limit.size_bytes))
    return applied.memory_limit_warning(
        limit.name, limit.size_bytes, is_machine=limit.name == MACHINE
    )


def _log_resize(config: Config, limit: SystemLimit) -> None:
    text = f"{limit.name} is {limit.size_bytes // MIB} MiB now"
    if config.is_memory_max_derived:
        text += f", and --memory-max {config.memory_max_in(limit.size_bytes) // MIB}MiB"
    logger.info("{}", text)
    if warning := _memory_limit_warning(config, limit):
        logger.warning("{}", warning)


async def _stop_if_drained(node: Node, stop: Callable[[], Awaitable[None]]) -> None:
    await node.drained.wait()
    logger.info("drained by request: shutting down cleanly")
    await stop()


async def _announce(node: Node, first: bool) -> None:
    """Print the `listening` line (on the first boot only) and the `ready` line.

    Programs that start a node parse these lines. The service manager, if any, is also notified.
    """
    name = node.config.node_id
    await node.bound.wait()
    if first:
        http = node.http_address or "off"
        resp = "".join(f" {kind}={address}" for kind, address in node.resp_addresses.items())
        print(f"listening node={name} ws={node.address} http={http}{resp}", flush=True)  # noqa: T201
    if os.environ.get(SOCKET_VARIABLE):
        await _report_waiting(node)
    await node.serving.wait()
    collect_and_freeze()  # pause for a full collection now, before clients arrive
    print(f"ready node={name}", flush=True)  # noqa: T201
    await notify(READY)


async def _report_waiting(node: Node) -> None:
    """Until the node serves, tell the service manager why it does not, for `systemctl status`."""
    while True:
        with trio.move_on_after(STATUS_INTERVAL_S):
            await node.serving.wait()
            return
        try:
            reason = await node.control.readiness(STATUS_INTERVAL_S)
        except ClusterError as error:
            reason = str(error)
        await notify(f"STATUS={reason}".encode())


def _log_failure(error: Exception, config: Config | None) -> None:
    """Log one line for errors that an operator can fix, and a traceback for anything else."""
    leaves = list(leaves_of(error))
    if not all(isinstance(each, OSError | ClusterError) for each in leaves):
        logger.opt(exception=error).critical("the node failed")
        return
    for each in leaves:
        text = str(each)
        if isinstance(each, OSError) and each.strerror:
            text = str(each.strerror)
        if config and _is_port_taken(each) and (flags := flags_for_taken_ports(config)):
            text += f". To replace every port that is taken, use: {flags}"
        logger.error("{}", text)


def _is_port_taken(error: BaseException | None) -> bool:
    """Return whether the error or one of its causes is `EADDRINUSE`."""
    while error is not None:
        if isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
            return True
        error = error.__cause__
    return False


if __name__ == "__main__":
    gc.enable()
    if os.environ.pop(SEED_ON_STDIN, None):
        sys.argv += ["--seed", sys.stdin.readline().strip()]
    sys.exit(main())
