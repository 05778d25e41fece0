"""`python -m cluster.node`: runs one node in the foreground.

Arguments become a `Config`, logging goes to standard error, and `serve` runs a `Node` of `assembly`
with websockets, signals, and the `listening` and `ready` lines. This module defines no classes,
because `python -m` loads it under another name than an import would.

Exit codes: 0 after a clean shutdown, 1 if the node failed to start or while it ran, 2 for a bad
option, 3 after a shutdown in which the disk did not take the last changes.
"""

import gc
import os
import signal

if __name__ == "__main__":
    # Imports take a second. Nothing has started yet that needs a shutdown; and the first process of
    # a container gets only signals for which it has a handler.
    for _number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(_number, lambda *_: os._exit(0))
    gc.disable()  # imports create no garbage; searching for it takes a seventh of that second

import contextlib
import socket
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

import attrs
import trio
from loguru import logger

from cluster.assembly.node import Node
from cluster.config import Config, load
from cluster.core.telemetry.spans import EndedSpan
from cluster.core.values import COUNTER_BITS, WALL_MS_MAX, BootId
from cluster.environment import MachineClock, RealEnvironment
from cluster.errors import ClusterError, ConfigError, NodeFailed
from cluster.gateway.access.exposed_files import exposure
from cluster.gateway.access.identity_file import Identities, IdentityFile, identities_of
from cluster.gateway.control.fault_topic import NodeFaults
from cluster.gateway.http.actor import open_http
from cluster.gateway.redis.parsing import check_parser
from cluster.gateway.redis.port import SocketPort, open_resp
from cluster.net.interface import ConnectionLimits
from cluster.net.simulation.fault_rules import FaultTable
from cluster.net.simulation.faulty_transport import FaultyTransport
from cluster.net.tls.certificates import Certificates
from cluster.net.tls.files import TlsFiles
from cluster.net.websocket.transport import LinkTransport
from cluster.process.descriptors import ConnectionBudget, make_budget
from cluster.process.gc_pauses import collect_rarely_under_load, collector_watched, leave_alone
from cluster.process.huge_pages import use_huge_pages
from cluster.process.log import set_up_logging
from cluster.process.loop_steps import steps_watched
from cluster.process.otlp import check_exporter, exported
from cluster.process.output import count_dropped, output_in_threads
from cluster.process.reloaded_files import ReloadedFiles
from cluster.process.service_manager import EXIT_UNSAVED, READY, STOPPING, notify
from cluster.process.signals import follow_signals, receive_signals
from cluster.services.journal.files import Directory
from cluster.services.journal.loading import LoadedJournal, load_journal, set_journal_aside
from cluster.wire.formats import rows  # noqa: F401 - loaded now, so that no request has to wait for it
from cluster.wire.formats.limits import offered

EXIT_FAILED: Final = 1
EXIT_USAGE: Final = 2

BOOTS_MAX: Final = 3
"""Boots that one process tries until no peer knows a later one."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run a node until it is stopped. Returns the exit code."""
    with output_in_threads():
        try:
            given, files = sys.argv[1:] if arguments is None else arguments, list[str]()
            config = load(given, os.environ, on_file=files.append)
            set_up_logging(config)
            if config.otlp is not None:
                check_exporter()
            exposed = [exposure("--config", each, is_secret=False) for each in files]
            doubts = (config.doubt(), config.openness(), config.plainness(), *exposed)
            for doubt in filter(None, doubts):
                logger.warning("{}", doubt)
            return trio.run(serve, config, clock=MachineClock())
        except ConfigError as error:
            print(f"hypercache: {error}", file=sys.stderr)  # noqa: T201 - there is no log yet
            return EXIT_USAGE
        except Exception as error:  # noqa: BLE001 - the last frame of the process logs it and exits
            _tell(error)
            return EXIT_FAILED


async def serve(config: Config) -> int:
    """Run one node in this process until a signal stops it. Returns the exit code.

    Peers may know a later boot of this node, because its wall clock was ahead in its last boot.
    Then it starts again in this process, with a boot id that is later still. But if it has already
    served, the process exits: the records that the node held are lost, and whatever supervises the
    process should notice. A node that was fenced always starts again, with its journal.
    """
    threading.Thread(target=use_huge_pages, name="huge pages", daemon=True).start()
    above = 0
    budget, files = make_budget(), ReloadedFiles()
    _check_compression(config)
    if config.resp is not None:
        check_parser()
    certificates = _certificates(config)
    if certificates is not None:
        files.follow(lambda: certificates.files.paths, partial(_read_certificates, certificates))
    identities = identities_of(config)
    if isinstance(identities, IdentityFile):
        files.follow(identities.paths, identities.read)
    async with contextlib.AsyncExitStack() as stack:
        directory = None if config.data_dir is None else Directory(config.data_dir)
        if directory is not None:
            stack.callback(directory.close)
        # Signals still end the process immediately here, since looking up a name may take long.
        listeners = [] if config.http is None else await open_http(config.http)
        resp_listeners = [] if config.resp is None else await open_resp(config.resp)
        for each in (*listeners, *resp_listeners):
            stack.enter_context(each)
        signals = stack.enter_context(receive_signals())
        emit_span = await stack.enter_async_context(
            exported(config.otlp, config.node_id, config.cluster_name)
        )
        left = BOOTS_MAX
        while True:
            journal = None if directory is None else await _load(config, directory)
            node, failure = await _run_boot(
                config,
                identities,
                budget,
                listeners,
                resp_listeners,
                signals,
                files,
                above,
                emit_span,
                certificates,
                journal,
            )
            if failure is None:
                break
            above = node.outdated_by
            left = await _prepare_restart(config, node, failure, left)
            if not (left and 0 < above >> COUNTER_BITS < WALL_MS_MAX):
                raise failure
            logger.info("the node restarts itself, in a boot above {:016x}", above)
            config = attrs.evolve(config, bind=node.address)  # its address was printed already
    if node.unsaved:
        logger.error("{}", node.unsaved)
        return EXIT_UNSAVED
    return 0


async def _prepare_restart(config: Config, node: Node, failure: NodeFailed, left: int) -> int:
    """Set an outdated journal aside after a failed boot. Returns how many boots may follow."""
    if node.is_fenced:
        logger.warning("{}", failure)
        return left
    if node.outdated_by and node.journal is not None:
        await _set_aside(config, node.journal)
    return 0 if node.serving.is_set() else left - 1


async def _load(config: Config, directory: Directory) -> LoadedJournal:
    """Read what this node has on its disk, and log how much that is."""
    began = trio.current_time()
    try:
        journal = await load_journal(
            directory,
            cluster=config.cluster_name,
            node_id=config.node_id,
            partitions=config.virtual_nodes,
            replication_factor=config.replication_factor,
            warn=partial(logger.error, "{}"),
        )
    except OSError as error:
        text = f"--data-dir: cannot read the journal in {config.data_dir}: {error.strerror}"
        raise ConfigError(text) from None
    loaded = journal.ledger.loaded
    if loaded is not None:
        took_s = trio.current_time() - began
        logger.info("{} records loaded from {} in {:.1f} s", len(loaded), config.data_dir, took_s)
    return journal


async def _set_aside(config: Config, journal: LoadedJournal) -> None:
    """Start without records from now on: this node ran without its journal for a while."""
    try:
        await set_journal_aside(journal)
    except OSError as error:
        text = (
            f"--data-dir: the records in {config.data_dir} are out of date, and cannot be renamed: "
            f"{error.strerror}: move them out of the directory"
        )
        raise ConfigError(text) from None
    logger.error(
        "--data-dir: this node has run without {} since it was last used here: its records are not "
        "used, since values could come back; the other owners send theirs. The old files are kept "
        "with the ending .old",
        config.data_dir,
    )


async def _run_boot(
    config: Config,
    identities: Identities,
    budget: ConnectionBudget,
    listeners: Sequence[socket.socket],
    resp_listeners: Sequence[socket.socket],
    signals: AsyncIterator[int],
    files: ReloadedFiles,
    above: BootId,
    emit_span: Callable[[EndedSpan], None] | None,
    certificates: Certificates | None,
    journal: LoadedJournal | None,
) -> tuple[Node, NodeFailed | None]:
    """Run one boot from start to end. Returns the node, and the error with which it failed."""
    environment, faults = _environment(config, budget, certificates)
    node = Node(
        config,
        environment,
        http_listeners=listeners,
        resp_port=SocketPort(resp_listeners) if resp_listeners else None,
        threads=True,
        above=above,
        faults=faults,
        identities=identities,
        budget=budget,
        emit_span=emit_span,
        certificates=certificates,
        journal=journal,
    )
    count_dropped(node.registry)
    node.budget.add_metrics(node.registry)
    if certificates is not None:
        certificates.add_metrics(node.registry)

    async def stop() -> None:
        await notify(STOPPING)
        if node.bound.is_set():
            await node.stop()
        else:  # no client or peer is connected yet
            node.system.stop()

    def reload() -> bool:
        identities.authority.ask_again()
        return files.reload()

    failure = None
    with collector_watched(node.registry):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(follow_signals, signals, stop, node.system.stop, reload)
            nursery.start_soon(files.run, partial(node.happened, "file"))
            nursery.start_soon(collect_rarely_under_load)
            nursery.start_soon(_stop_if_drained, node, stop)
            nursery.start_soon(_announce, node, not above)
            if config.watch_steps:
                nursery.start_soon(_watch_steps, node)
            try:
                await node.run()
            except NodeFailed as error:
                failure = error
            nursery.cancel_scope.cancel()
    return node, failure


def _check_compression(config: Config) -> None:
    if config.compression != "none" and not offered():
        raise ConfigError(
            "--compression: zstd needs Python 3.14, or pip install 'hypercache-cluster[zstd]'"
        )


def _certificates(config: Config) -> Certificates | None:
    """Return the certificates that encrypt this node's connections; None: they are plain."""
    if config.tls_cert is None:
        return None
    files = TlsFiles(cert=config.tls_cert, key=config.tls_key or "", ca=config.tls_ca or "")
    takes_plain = config.tls_mode == "prefer"
    certificates = Certificates(files, config.tls_client_auth, takes_plain=takes_plain)
    if certificates.current.why_rejected:
        logger.warning("{}", certificates.current.why_rejected)
    _warn_of_exposure(files)
    return certificates


def _read_certificates(certificates: Certificates) -> Callable[[], None]:
    """Read the files of certificates again; see `Certificates.read`."""
    put_in_force = certificates.read()
    _warn_of_exposure(certificates.files)
    return put_in_force


def _warn_of_exposure(files: TlsFiles) -> None:
    """Warn if other users of this machine can read the private key, or change one of the files."""
    for option, path, is_secret in (
        ("--tls-key" if files.key else "--tls-cert", files.key or files.cert, True),
        ("--tls-cert", files.cert if files.key else "", False),
        ("--tls-ca", files.ca, False),
    ):
        if path and (text := exposure(option, path, is_secret=is_secret)):
            logger.warning("{}", text)


def _environment(
    config: Config, budget: ConnectionBudget, certificates: Certificates | None = None
) -> tuple[RealEnvironment, NodeFaults | None]:
    """Return the environment of this machine; with `--chaos`, also the control over its faults."""
    limits = ConnectionLimits(
        frame_bytes_max=config.frame_max_bytes, connections_max=budget.clients + budget.peers
    )
    transport = LinkTransport(limits, trust=certificates, certificates=certificates)
    now = trio.lowlevel.current_clock().current_time
    environment = RealEnvironment(None, transport, now)
    if not config.chaos:
        return environment, None
    table, names = FaultTable(), dict[str, str]()
    faulty = FaultyTransport(
        environment.transport,
        config.node_id,
        table,
        lambda address: names.get(address, address),
        environment.random("faults"),
        limits=limits,
    )
    broken = RealEnvironment(environment.seed, faulty, now)
    logger.warning(
        "--chaos: anyone who can reach this node can inject faults; use it for tests only"
    )
    return broken, NodeFaults(table, names, broken)


async def _stop_if_drained(node: Node, stop: Callable[[], Awaitable[None]]) -> None:
    await node.drained.wait()
    logger.info("drained by request: shutting down cleanly")
    await stop()


async def _announce(node: Node, first: bool) -> None:
    """Print on standard output that the node listens, and later that it is ready.

    The program that started this process reads these lines. A service manager is told, too.
    """
    name = node.config.node_id
    await node.bound.wait()
    if first:
        http = node.http_address or "off"
        resp = f" resp={node.resp_address}" if node.resp_address else ""
        print(f"listening node={name} ws={node.address} http={http}{resp}", flush=True)  # noqa: T201
    await node.serving.wait()
    leave_alone()  # now, while no client waits
    print(f"ready node={name}", flush=True)  # noqa: T201
    await notify(READY)


async def _watch_steps(node: Node) -> None:
    """Watch the steps of the event loop once the node serves; long ones before do not matter."""
    await node.serving.wait()
    with steps_watched(node.registry):
        await trio.sleep_forever()


def _tell(error: Exception) -> None:
    """Log one line for an error that a person can mend, and a traceback for any other."""
    leaves = list(_leaves(error))
    if all(isinstance(each, OSError | ClusterError) for each in leaves):
        for each in leaves:
            logger.error("{}", each.strerror or each if isinstance(each, OSError) else each)
    else:
        logger.opt(exception=error).critical("the node failed")


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _leaves(each)
    else:
        yield error


if __name__ == "__main__":
    gc.enable()
    sys.exit(main())
