"""`hypercache dev`: runs a local cluster of real node processes, with a live table of its members.

It shuts down cleanly on Ctrl-C, on SIGTERM or when its terminal closes. Without `--keep`, the data
is lost when the command ends.
"""

import argparse
import errno
import os
import shlex
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from importlib.util import find_spec
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

import trio
from loguru import logger
from rich.console import Console
from rich.live import Live
from rich.table import Table
from rich.text import Text

from cluster.cli.exits import DONE, UNAVAILABLE
from cluster.cli.parsing import Commands, checked
from cluster.client.control.link import ask_node
from cluster.config import Config, load
from cluster.config.redis_ports import PortKind
from cluster.errors import ClusterError, ConfigError, Unauthorized
from cluster.launch import LaunchError, LocalCluster, NodeProcess, launch_cluster
from cluster.launch.certificate import make_certificate
from cluster.net.tls.files import TlsFiles
from cluster.net.tls.trust import ClientTrust, Trust
from cluster.parsing.values import between, path, whole
from cluster.process.output import output_in_threads
from cluster.process.service_manager import EXIT_UNSAVED
from cluster.process.signals import STOPS, receive_signals
from cluster.redis.port.parsing import check_parser
from cluster.unix import require_unix

HOST: Final = "127.0.0.1"
NODES_MAX: Final = 16
BASE_PORT: Final = 7946
HTTP_OFFSET: Final = 1000
"""How much higher the HTTP port of a node is than its websocket port."""
RESP_OFFSET: Final = 2000
"""How much higher the port for Redis clients is than a node's websocket port."""
ORDERED_OFFSET: Final = 3000
"""The same for the port at which every database is ordered."""
PORT_MAX: Final = 65_535
UNSAVED: Final = (
    "the last changes could not be written to disk; they are lost unless other nodes have them"
)
RESTART_PAUSE_S: Final = 1.0
"""Time before a killed node is started again, so that the others and people notice."""
REFRESH_S: Final = 1.0
QUESTION_TIMEOUT_S: Final = 0.9
LOOPBACK_TIMEOUT_S: Final = 5.0

INSTEAD: Final = {
    "--node-id": "the nodes are n1, n2 and so on",
    "--bind": "use --base-port",
    "--advertise": "use --base-port",
    "--http": "use --base-port",
    "--seed": "the nodes are the seeds of each other",
    "--transport": "start them with hypercache node",
    "--bootstrap-expect": "use --nodes",
    "--resp": "use --base-port",
    "--resp-ordered": "use --base-port",
    "--data-dir": "use --keep",
    "--tls-cert": "use --tls",
    "--tls-key": "use --tls",
    "--tls-ca": "use --tls",
}
"""Options of nodes that this command sets itself, with advice."""


def add_commands(commands: Commands) -> None:
    """Add the command."""
    dev = commands.add("dev", None)
    dev.after_dashes = "node options"
    dev.add_argument(
        "--nodes",
        type=checked(between(whole, "1", str(NODES_MAX))),
        metavar="N",
        default=3,
        help="number of nodes (default: 3)",
    )
    dev.add_argument(
        "--base-port",
        type=checked(between(whole, "0", str(PORT_MAX - RESP_OFFSET - NODES_MAX))),
        metavar="PORT",
        default=BASE_PORT,
        help="port of the first node; the others are consecutive, and the HTTP ports are "
        f"{HTTP_OFFSET} higher; 0: free ports (default: {BASE_PORT})",
    )
    dev.add_argument("--tls", action="store_true", help="enable TLS with a generated certificate")
    dev.add_argument(
        "--resp",
        action="store_true",
        help=f"fail if the cache port for Redis clients, {RESP_OFFSET} above each node's port, "
        "cannot be opened (default: open it if possible)",
    )
    dev.add_argument(
        "--keep",
        type=checked(path),
        metavar="DIR",
        help="keep the data here between runs (default: deleted on exit)",
    )
    dev.add_argument(
        "--log-dir",
        type=checked(path),
        metavar="DIR",
        help="keep the logs here (default: deleted on exit)",
    )
    dev.add_argument("--restart", action="store_true", help="restart killed nodes")
    dev.add_argument(
        "options",
        nargs="*",
        metavar="-- OPTION",
        help="options for all nodes, where {node} is the node id: -- --trace {node}.trace",
    )


async def run(arguments: argparse.Namespace) -> int:
    """Run a local cluster until a signal arrives. Returns the exit code.

    Raises:
        ConfigError: an option is bad, a port is taken, or the machine lacks `HOST`.
    """
    require_unix("a node process")
    _check_loopback()
    binds = pick_binds(arguments.nodes, arguments.base_port)
    resp, no_resp = pick_resp(arguments.nodes, arguments.base_port, is_required=arguments.resp)
    ordered, no_ordered = pick_resp(arguments.nodes, arguments.base_port, PortKind.ORDERED)
    config = check_options(arguments.options)
    kept = check_kept(arguments.keep, arguments.nodes)
    log_dir = None if arguments.log_dir is None else Path(arguments.log_dir)
    code = DONE
    nodes: Sequence[NodeProcess] = ()
    with (
        output_in_threads(),
        tempfile.TemporaryDirectory(prefix="hypercache-tls-") as directory,
        receive_signals() as signals,
    ):
        _log_plainly()
        if sys.stdout.isatty():
            sys.stdout.write("Starting the nodes ...\n")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_until_signal, signals, nursery.cancel_scope)
            try:
                files = await make_certificate(Path(directory)) if arguments.tls else TlsFiles()
                options = (*_tls_options(files), *_disk_options(kept, config), *arguments.options)
                launched = launch_cluster(
                    arguments.nodes,
                    options=options,
                    binds=binds,
                    log_dir=log_dir,
                    own_options=[_redis_ports(*each) for each in zip_longest(resp, ordered)],
                )
                async with launched as local:
                    nodes = local.nodes
                    _introduce(local, files, kept, no_resp, no_ordered)
                    await _watch(local, options, files, restarts=arguments.restart)
            except ClusterError as error:
                sys.stderr.write(f"hypercache: {error}\n")
                code = UNAVAILABLE
            nursery.cancel_scope.cancel()
        if unsaved := ", ".join(node.id for node in nodes if node.has_unsaved_changes):
            sys.stderr.write(f"hypercache: {unsaved}: {UNSAVED}\n")
            code = UNAVAILABLE
    return code


def check_kept(directory: str | None, nodes: int) -> str | None:
    """Return the path of the directory for the data of the cluster, as seen from anywhere.

    Raises:
        ConfigError: it has the data of more nodes, which this cluster would wait for.
    """
    if directory is None:
        return None
    kept = Path(directory).absolute()
    before = len({segment.parent for segment in kept.glob("n*/journal-*")})
    if before > nodes:  # fewer are fine: the first start may have been interrupted
        raise ConfigError(
            f"--keep: {directory} has the data of {before} nodes: use --nodes {before}, or another "
            "directory"
        )
    return str(kept)


def _disk_options(directory: str | None, config: Config) -> tuple[str, ...]:
    """Return the options that choose a disk or none, unless `config` already has one."""
    if directory is not None:
        return "--data-dir", str(Path(directory) / "{node}")
    return () if config.memory_only or config.data_dir else ("--memory-only",)


def _redis_ports(resp: str | None, ordered: str | None) -> list[str]:
    """Return the options that open the ports of one node for clients of Redis."""
    addresses = {PortKind.ALL: resp, PortKind.ORDERED: ordered}
    return [word for kind, at in addresses.items() if at for word in (kind.flag, at)]


def _tls_options(files: TlsFiles) -> tuple[str, ...]:
    """Return the options of the nodes for TLS."""
    if not files.cert:
        return ()
    return ("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca)


def check_options(options: Sequence[str]) -> Config:
    """Check and parse the options that all nodes get.

    Raises:
        ConfigError: a node would refuse them, or this command sets one of them itself.
    """
    for word in options:
        name = word.partition("=")[0]
        if name in INSTEAD:
            raise ConfigError(f"dev: {name} cannot be set for all nodes: {INSTEAD[name]}")
    if options and not options[0].startswith("-"):
        raise ConfigError(f"dev: takes options only, not {options[0]!r:.80}")
    return load(options, {})


def pick_binds(nodes: int, base_port: int) -> list[tuple[str, str]]:
    """Choose the (websocket, HTTP) address of each node.

    Raises:
        ConfigError: a port is taken; the message names it and what to do.
    """
    if base_port == 0:
        return [(f"{HOST}:0", f"{HOST}:0")] * nodes
    ports = range(base_port, base_port + nodes)
    for port in (*ports, *(port + HTTP_OFFSET for port in ports)):
        _check_free(port)
    return [(f"{HOST}:{port}", f"{HOST}:{port + HTTP_OFFSET}") for port in ports]


def pick_resp(
    nodes: int, base_port: int, kind: PortKind = PortKind.ALL, *, is_required: bool = False
) -> tuple[list[str], str]:
    """Choose the address of each node for clients of Redis; or none, and say why.

    Raises:
        ConfigError: they are required, but a port is taken or the extra `redis` is not installed.
    """
    first = base_port + (RESP_OFFSET if kind is PortKind.ALL else ORDERED_OFFSET)
    ports = range(first, first + nodes) if base_port else [0] * nodes
    try:
        check_parser(kind.flag)
        for port in ports:
            _check_free(port)
    except ConfigError as error:
        if is_required:
            raise
        return [], f"not served ({error})"
    return [f"{HOST}:{port}" for port in ports], ""


def _check_loopback() -> None:
    """Check that nodes could reach each other. Binding alone also works if loopback is down."""
    try:
        with socket.socket() as listener, socket.socket() as dialler:
            listener.bind((HOST, 0))
            listener.listen()
            dialler.settimeout(LOOPBACK_TIMEOUT_S)
            dialler.connect(listener.getsockname())
    except OSError as error:
        raise ConfigError(
            f"dev: cannot use {HOST}: {error.strerror or error}; bring the loopback interface up, "
            "or start nodes at another address: see hypercache node --help"
        ) from None


def _check_free(port: int) -> None:
    if port > PORT_MAX:
        raise ConfigError(f"--base-port: there is no port {port}; choose a lower --base-port")
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError as error:
            if error.errno not in (errno.EADDRINUSE, errno.EACCES):
                raise
            raise ConfigError(
                f"--base-port: port {port} is taken, perhaps by a cluster that already runs; "
                "stop it, choose another --base-port, or take free ports with --base-port 0"
            ) from None


async def _until_signal(signals: AsyncIterator[int], scope: trio.CancelScope) -> None:
    """Cancel the scope at the first signal.

    Further signals have no effect: the nodes end within a few seconds.
    """
    async for number in signals:
        if number in STOPS:
            scope.cancel()


def _log_plainly() -> None:
    """Print warnings of the launcher as one line for people, like all other output."""
    logger.remove()
    logger.add(sys.stderr, level="WARNING", format="hypercache: {message}", backtrace=False)


def _program() -> str:
    """Return how to call the command: without an active environment it has no short name."""
    if shutil.which("hypercache"):
        return "hypercache"
    if Path(sys.argv[0]).name == "__main__.py":
        return shlex.join([sys.executable, "-m", "cluster"])
    return shlex.quote(sys.argv[0])


def start_line(node: NodeProcess, options: Sequence[str]) -> str:
    """Return the command that restarts a node at its addresses, with the options of all nodes."""
    seeds = [word for seed in node.seeds for word in ("--seed", seed)]
    words = ["node", "--node-id", node.id, "--bind", node.ws, "--http", node.http or "off"]
    words += _redis_ports(node.resp, node.resp_ordered)
    own = [word.replace("{node}", node.id) for word in options]
    return f"{_program()} {shlex.join([*words, *seeds, *own])}"


def _introduce(
    local: LocalCluster, files: TlsFiles, data_dir: str | None, no_resp: str, no_ordered: str
) -> None:
    """Print how to reach the cluster.

    Args:
        local: the cluster.
        files: its certificates.
        data_dir: where it keeps its data; None: in memory only.
        no_resp: why there is no cache port for Redis; empty if there is one.
        no_ordered: the same for the ordered port.
    """
    first = local.nodes[0]
    program = _program()
    target = "" if first.ws == f"{HOST}:{BASE_PORT}" else f" --target {shlex.quote(first.ws)}"
    scheme = "https" if files.ca else "http"
    names = ", ".join(node.id for node in local.nodes)
    seeds = " ".join(node.ws for node in local.nodes)
    if files.ca:
        target += f" --tls-ca {shlex.quote(files.ca)}"
    resp = no_resp or _redis_urls([node.resp for node in local.nodes], files)
    ordered = no_ordered or _redis_urls([node.resp_ordered for node in local.nodes], files)
    about_data = f"; {data_dir} keeps its data." if data_dir else ", and its data with it."
    lines = [
        f"The cluster is ready: {names}. Talk to it from another terminal:",
        f"  {program} set{target} greeting hello",
        f"  {program} get{target} greeting",
        f"  {program} status{target}",
        f"Python client: {seeds} (from cluster.client.blocking import connect)",
        f"Redis clients, ordered port: {ordered}",
        f"Redis clients, cache port (only for caches that outgrow a node): {resp}",
        f"Console, in a browser: {scheme}://{first.http}/",
        f"Process ids: {', '.join(f'{node.id} {node.pid}' for node in local.nodes)}",
        f"Logs: {local.log_dir}. Ctrl-C stops it{about_data}",
        "",
    ]
    sys.stdout.write("\n".join(lines))
    sys.stdout.flush()


def _redis_urls(addresses: Sequence[str], files: TlsFiles) -> str:
    """Return where clients of Redis connect."""
    scheme = "rediss" if files.ca else "redis"
    lack = "" if find_spec("lupa") else " (scripts need the extra `lua`: pip install lupa)"
    return " ".join(f"{scheme}://{address}" for address in addresses) + lack


async def _watch(
    local: LocalCluster, options: Sequence[str], files: TlsFiles, *, restarts: bool
) -> None:
    """Show the members, live on a terminal, and log which nodes end and how to restart them.

    Raises:
        LaunchError: all nodes have ended.
    """
    console = Console()
    say = _print_above(console) if console.is_terminal else logger.warning
    async with trio.open_nursery() as nursery:
        if console.is_terminal:
            trust = ClientTrust(files.ca) if files.ca else None
            nursery.start_soon(_show, local, console, trust)
        async with trio.open_nursery() as ends:
            for node in local.nodes:
                ends.start_soon(partial(attend, node, options, say, restarts=restarts))
        nursery.cancel_scope.cancel()
    raise LaunchError(
        f"all nodes have exited; the last log lines of one:\n{local.nodes[0].log_tail()}"
    )


def _print_above(console: Console) -> Callable[[str], None]:
    """Return a function that prints whole lines above the table, so that they can be copied."""
    return lambda line: console.print(Text(line), soft_wrap=True)


async def attend(
    node: NodeProcess, options: Sequence[str], say: Callable[[str], None], *, restarts: bool
) -> None:
    """Wait until a node ends for good, and print the command that starts it again.

    Args:
        node: the node.
        options: the options that all nodes have in common.
        say: prints a line.
        restarts: whether to start the node again after a crash; after a shutdown it stays down.
    """
    while (code := await node.wait()) not in {0, EXIT_UNSAVED} and restarts:
        say(f"node {node.id} exited with code {code} and is being restarted")
        await trio.sleep(RESTART_PAUSE_S)
        try:
            await node.restart()
        except LaunchError as error:
            say(str(error))
            break
        say(f"node {node.id} now has the process id {node.pid}")
    node.free_ports()  # so that the node can be restarted there
    if code == EXIT_UNSAVED:
        say(f"node {node.id}: {UNSAVED}")
    say(
        f"node {node.id} exited with code {code}; to start it again, in another terminal: "
        f"{start_line(node, options)}"
    )


async def _show(local: LocalCluster, console: Console, trust: Trust | None) -> None:
    with Live(_table([]), console=console, auto_refresh=False) as live:
        while True:
            rows = await _rows(local.nodes, trust)
            live.update(_table(rows), refresh=True)
            await trio.sleep(REFRESH_S)


async def _rows(nodes: Sequence[NodeProcess], trust: Trust | None) -> list[list[str]]:
    rows: dict[str, list[str]] = {}

    async def ask(node: NodeProcess) -> None:
        rows[node.id] = await _row(node, trust)

    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(ask, node)
    return [rows[node.id] for node in nodes]


async def _row(node: NodeProcess, trust: Trust | None) -> list[str]:
    # A node that has ended is asked, too: it may have been restarted by hand.
    head = [node.id, node.ws, node.http, str(node.pid) if node.running else ""]
    try:
        body: Any = await ask_node(
            *(node.ws, "status", {"local": 1}, QUESTION_TIMEOUT_S),
            trust=trust,
            token=os.environ.get("HYPERCACHE_TOKEN"),
        )
    except Unauthorized:
        return [*head, "[red]check HYPERCACHE_TOKEN[/red]", "", ""]
    except ClusterError:
        state = "[yellow]silent[/yellow]" if node.running else "[red]ended[/red]"
        return [*head, state, "", ""]
    state = "[green]ready[/green]" if body["ready"] else "[yellow]waits[/yellow]"
    return [*head, state, str(body["keys"]), f"{body['members_alive']} of {body['members']}"]


def _table(rows: Sequence[Sequence[str]]) -> Table:
    table = Table(
        "node", "websocket", "http", "pid", "state", "keys", "alive",
        title=f"HyperCache  {time.strftime('%H:%M:%S')}", title_justify="left",
        show_edge=False, pad_edge=False,  # so that addresses fit into 80 columns
    )  # fmt: skip
    for row in rows:
        table.add_row(*row)
    return table
