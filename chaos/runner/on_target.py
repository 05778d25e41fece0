"""Runs a scenario against existing nodes, and removes its keys and faults afterwards.

If the run is killed, a process that has only waited for that does so instead.
"""

import os
import pickle
import shlex
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import trio

from chaos.history.result import Run
from chaos.processes.target import ExistingNode, TargetWorld, find_nodes
from chaos.runner.on_processes import HORIZON_S, MakeWorld, RealStage, access_of
from chaos.runner.program import program
from chaos.runner.scenario import Scenario
from cluster.cli.shell import ClientOptions
from cluster.cli.terminal.quoting import harmless
from cluster.config.redis_ports import PortKind

PREFIX_BYTES: Final = 4


def run_on_target(
    scenario: Scenario, target: ClientOptions, *, seed: int, trace_dir: str | Path | None = None,
    trace: bool = False,
) -> Run:  # fmt: skip
    """Run a scenario against the cluster that `target` names; see `run_processes`."""
    return _TargetStage(scenario, seed, target).run(trace_dir, trace, HORIZON_S)


class _TargetStage(RealStage):
    def __init__(self, scenario: Scenario, seed: int, target: ClientOptions) -> None:
        super().__init__(scenario, seed, 0, None)
        self._target: Final = target
        self._awaits_health = not scenario.checks_health

    def _command(self, _simulated: str) -> str:
        """Return the command without the token and the transport, which may be secret."""
        target = self._target
        words = [self._scenario.path or self._scenario.name, "--seed", str(self._seed)]
        words += [word for each in target.targets for word in ("--target", each)]
        ca = "system" if target.tls_ca == "" else target.tls_ca
        files = {"--tls-ca": ca, "--tls-cert": target.tls_cert, "--tls-key": target.tls_key}
        words += [word for flag, file in files.items() if file for word in (flag, file)]
        return f"{program()} run {shlex.join(words)}"

    @asynccontextmanager
    async def _nodes_for(self, folder: Path) -> AsyncIterator[MakeWorld]:
        access = access_of(self._target)
        nodes = await find_nodes(self._target.targets, access)
        self._nodes = len(nodes)
        prefix = f"chaos-{os.urandom(PREFIX_BYTES).hex()}:"  # noqa: TID251 - differs for equal seeds
        _say(
            f"running against {', '.join(each.id for each in nodes)}, with the key prefix {prefix}"
        )
        if ignored := [name for name in self._options if name not in PortKind]:
            _say(f"warning: existing nodes ignore OPTIONS: {', '.join(ignored)}")
        with _if_killed(partial(trio.run, _clean_up, self._target, nodes, prefix)) as dismiss:
            try:
                yield partial(TargetWorld, self._seed, nodes, access, prefix)
            finally:
                if isinstance(self.world, TargetWorld):
                    for text in await self.world.clean_up(folder):
                        _say(f"warning: {text}")
                dismiss()


@contextmanager
def _if_killed(call: Callable[[], object]) -> Iterator[Callable[[], None]]:
    """Make a call in another process once this one has died or left the block, unless dismissed."""
    waiting = "import pickle, sys; pickle.loads(sys.stdin.buffer.read())()"
    guard = subprocess.Popen(  # noqa: S603 - this interpreter
        [sys.executable, "-c", waiting], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL, start_new_session=True,
    )  # fmt: skip

    def dismiss() -> None:
        guard.kill()
        guard.wait()

    assert guard.stdin is not None
    with guard.stdin as pipe:
        pipe.write(pickle.dumps(call))
        pipe.flush()
        yield dismiss


async def _clean_up(target: ClientOptions, nodes: Sequence[ExistingNode], prefix: str) -> None:
    async with trio.open_nursery() as nursery:
        world = TargetWorld(0, nodes, access_of(target), prefix, nursery)
        nursery.cancel_scope.cancel("it needs no background tasks")
    await world.clean_up_after_kill()


def _say(text: str) -> None:
    sys.stderr.write(f"chaos: {harmless(text)}\n")
