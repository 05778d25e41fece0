"""Runs a scenario on real node processes.

Each node is started with `--chaos` and its own trace file. The nodes always exit with the run, even
after a scenario error, Ctrl-C or SIGKILL of this process. Logs, traces and the history are kept if
the run failed, or on request. After Ctrl-C or SIGTERM, the result is the run so far.
"""

import abc
import shutil
import signal
import tempfile
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any, Final

import attrs
import trio

from chaos.errors import ScenarioError
from chaos.history.result import Run, Verdict
from chaos.processes.remote import LOOK_TIMEOUT_S, NodeAccess, RemoteWorld
from chaos.processes.world import TRACE_SUFFIX, ProcessWorld
from chaos.runner.command import on_interrupt
from chaos.runner.files import keep
from chaos.runner.node_options import by_field
from chaos.runner.scenario import INTERRUPTED, Scenario, ScenarioStage, judged
from chaos.runner.unawaited import awaited
from chaos.simulated.watch import Stuck
from chaos.simulated.world import checked_options, with_unit
from cluster.cli.running import tls_context
from cluster.cli.shell import ClientOptions
from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.errors import ConfigError
from cluster.launch import LaunchError, launch_cluster
from cluster.net.tls.trust import ClientTrust
from cluster.parsing.option_table import Option, options_of
from cluster.parsing.plugin_classes import plugin_of
from cluster.plugins import StreamTransport

type MakeWorld = Callable[[trio.Nursery], RemoteWorld]

NODES_MAX: Final = 15
HORIZON_S: Final = 3600.0
"""Seconds after which a run is aborted as a liveness failure."""
VIRTUAL_NODES_DEFAULT: Final = 256
OURS: Final = frozenset(
    ("node_id", "bind", "advertise", "seeds", "bootstrap_expect", "http", "trace", "chaos")
)
"""Options that the runner sets itself. A scenario may not set them."""


def run_processes(
    scenario: Scenario,
    *,
    seed: int,
    nodes: int | None = None,
    options: Mapping[str, Any] | None = None,
    trace_dir: str | Path | None = None,
    trace: bool = False,
    horizon_s: float = HORIZON_S,
    client: ClientOptions | None = None,
) -> Run:
    """Run a scenario on real processes. The seed determines what clients do, but not the timing.

    Args:
        scenario: the scenario to run.
        seed: the source of all random choices.
        nodes: the number of nodes; None uses the scenario's.
        options: node options that override the scenario's.
        trace_dir: where to keep the traces, logs and history of a failed run; None discards them.
        trace: keep the files in `trace_dir` even if the run passed.
        horizon_s: the time limit of the run, in seconds.
        client: the token and TLS settings, if the options require them.
    """
    stage = _ProcessStage(scenario, seed, nodes, options)
    stage.client = client
    return stage.run(trace_dir, trace, horizon_s)


def access_of(client: ClientOptions) -> NodeAccess:
    """Return how to reach nodes with these options of the command line."""
    context = tls_context(client)
    return NodeAccess(
        streams=plugin_of(StreamTransport, "--transport", client.transport),
        trust=None if context is None else ClientTrust(context),
        token=client.token,
    )


def flags_of(options: Mapping[str, Any]) -> list[str]:
    """Convert the options of a scenario to command-line arguments of a node.

    Raises:
        ScenarioError: an option is unknown, or reserved for the runner.
        ConfigError: a node would refuse a value.
    """
    table = {each.field: each for each in options_of(Config)}
    flags: list[str] = []
    for name, value in by_field(options).items():
        if name not in table or name in OURS:
            known = ", ".join(sorted(table[each].key for each in table.keys() - OURS))
            raise ScenarioError(f"nodes of a scenario have no option {name!r:.80}; known: {known}")
        flags += _flag(table[name], value)
    return flags


def _flag(option: Option, value: Any) -> list[str]:
    if option.switch:
        is_on = option.value([value], option.key) if isinstance(value, str) else value
        return [option.flag] if is_on else []
    return [option.flag, value if isinstance(value, str) else with_unit(option, value)]


class RealStage(ScenarioStage, abc.ABC):
    """One run on real nodes. Subclasses say where the nodes come from."""

    world: RemoteWorld | None = None
    _counters: Mapping[str, float] = {}
    _awaits_health = True

    def run(self, trace_dir: str | Path | None, trace: bool, horizon_s: float) -> Run:
        """Run the scenario and keep its files; see `run_processes`."""
        with _folder(trace_dir) as folder:
            self._play_in(folder, horizon_s)
            ended_s = self.world.ended_s if self.world else 0.0
            run = self.as_run(ended_s, simulated=False, counters=dict(self._counters))
            run = attrs.evolve(run, command=self._command(run.command))
            if trace_dir is not None and (trace or self.is_worth_keeping(run)):
                run = keep(run, Path(trace_dir), self.world)
                shutil.copytree(folder, trace_dir, dirs_exist_ok=True)
        return run

    @abc.abstractmethod
    def _command(self, simulated: str) -> str:
        """Return the command that repeats the run, given that for the simulation."""

    @abc.abstractmethod
    def _nodes_for(self, folder: Path) -> AbstractAsyncContextManager[MakeWorld]:
        """Provide the nodes during a block. Their files must be in `folder` after it."""

    def _play_in(self, folder: Path, horizon_s: float) -> None:
        """Run the scenario, and record any error as its verdict."""
        try:
            if self._scenario.redis:
                raise ConfigError("REDIS works only in the simulation, not on real nodes")  # noqa: TRY301
            with awaited(self._scenario.path):
                trio.run(self._run, folder, horizon_s)
        except ConfigError as error:
            self.fail(Verdict.USAGE, str(error))
        except LaunchError as error:
            self.fail(Verdict.CRASHED, str(error))
        except BaseException as error:  # noqa: BLE001 - see `judged`
            self.fail(*judged(error, self._scenario.path))

    async def _run(self, folder: Path, horizon_s: float) -> None:
        failure: BaseException | None = None
        with _interruptible() as playing:
            async with self._nodes_for(folder) as make_world, trio.open_nursery() as nursery:
                self.world = world = make_world(nursery)
                try:
                    with trio.move_on_after(horizon_s) as scope, playing:
                        await self._play(world)
                    if scope.cancelled_caught:
                        failure = Stuck(f"the run did not finish within {horizon_s:g} s")
                    if playing.cancelled_caught:
                        self.fail(Verdict.INTERRUPTED, INTERRUPTED)
                        with trio.move_on_after(LOOK_TIMEOUT_S):
                            await world.count_hits(*world.up())
                except BaseException as error:  # noqa: BLE001 - raised below, without the nursery's group
                    failure = error
                world.close()
                nursery.cancel_scope.cancel("the run is over")
        if failure is not None:
            raise failure

    async def _play(self, world: RemoteWorld) -> None:
        await (world.all_reached() if self._awaits_health else world.prepare())
        try:
            await self._played(world)
        finally:
            world.check_all()
        self._counters = await world.counters()

    async def _played(self, world: RemoteWorld) -> None:
        """Run the scenario, then take a final sample to catch crashes in its last second."""
        try:
            await self._scenario.play(world)
        except Exception:
            await world.count_hits(*world.up())
            await world.take_samples()
            raise
        await world.count_hits(*world.up())
        await world.take_samples()


class _ProcessStage(RealStage):
    client: ClientOptions | None = None

    def _command(self, simulated: str) -> str:
        return f"{simulated} --processes"

    @asynccontextmanager
    async def _nodes_for(self, folder: Path) -> AsyncIterator[MakeWorld]:
        own = by_field(self._options)
        ports = [port for port in PortKind if own.get(port) not in (None, "off")]
        if self._nodes > 1:  # they share this machine
            own |= dict.fromkeys(ports, "127.0.0.1:0")
        if ports and not own.get("data_dir"):
            own.setdefault("memory_only", True)
        flags = flags_of(own)
        if not 1 <= self._nodes <= NODES_MAX:
            raise ScenarioError(f"a run on processes needs 1 to {NODES_MAX} nodes: {self._nodes}")
        values = checked_options(self._nodes, by_field(self._options))
        streams = plugin_of(StreamTransport, "--transport", values.get("transport"))
        access = attrs.evolve(access_of(self.client or ClientOptions()), streams=streams)
        partitions = (
            () if "--virtual-nodes" in flags else ("--virtual-nodes", str(VIRTUAL_NODES_DEFAULT))
        )
        options = ("--chaos", "--trace", f"{folder}/{{node}}{TRACE_SUFFIX}", *partitions, *flags)

        def make_world(nursery: trio.Nursery) -> ProcessWorld:
            world = ProcessWorld(self._seed, local, nursery, folder, access)
            world.has_disks = values.get("data_dir") is not None
            world.may_evict = bool(values.get("memory_max_bytes"))
            world.sync_interval_s = values.get("sync_interval_s", world.sync_interval_s)
            return world

        async with launch_cluster(self._nodes, options=options, log_dir=folder) as local:
            yield make_world


@contextmanager
def _interruptible() -> Iterator[trio.CancelScope]:
    """Yield a scope that Ctrl-C and SIGTERM cancel. A second Ctrl-C also aborts the cleanup."""
    scope, token = trio.CancelScope(), trio.lowlevel.current_trio_token()
    received: set[int] = set()

    def handle(number: int) -> None:
        if number == signal.SIGINT and number in received:
            raise KeyboardInterrupt
        received.add(number)
        token.run_sync_soon(scope.cancel)

    with on_interrupt(handle):
        yield scope


@contextmanager
def _folder(trace_dir: str | Path | None) -> Iterator[Path]:
    """Create a temporary folder for the nodes' files, next to `trace_dir` if that is given."""
    parent = None if trace_dir is None else Path(trace_dir).parent
    if parent is not None:
        parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="hypercache-chaos-", dir=parent) as name:
        yield Path(name)
