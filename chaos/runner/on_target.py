"""Runs a scenario against existing nodes, and removes its keys and faults afterwards."""

import os
import shlex
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

from chaos.history.result import Run
from chaos.processes.remote import NodeAccess
from chaos.processes.target import TargetWorld, find_nodes
from chaos.runner.on_processes import HORIZON_S, MakeWorld, RealStage
from chaos.runner.program import program
from chaos.runner.scenario import Scenario
from cluster.cli.running import tls_context
from cluster.cli.shell import ClientOptions
from cluster.cli.terminal.quoting import harmless
from cluster.net.tls.trust import ClientTrust
from cluster.parsing.plugin_classes import plugin_of
from cluster.plugins import StreamTransport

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
        context = tls_context(self._target)
        access = NodeAccess(
            streams=plugin_of(StreamTransport, "--transport", self._target.transport),
            trust=None if context is None else ClientTrust(context),
            token=self._target.token,
        )
        nodes = await find_nodes(self._target.targets, access)
        self._nodes = len(nodes)
        prefix = f"chaos-{os.urandom(PREFIX_BYTES).hex()}:"  # noqa: TID251 - differs for equal seeds
        _say(
            f"running against {', '.join(each.id for each in nodes)}, with the key prefix {prefix}"
        )
        if self._options:
            _say(f"warning: existing nodes ignore OPTIONS: {', '.join(self._options)}")
        try:
            yield partial(TargetWorld, self._seed, nodes, access, prefix)
        finally:
            if isinstance(self.world, TargetWorld):
                for text in await self.world.clean_up(folder):
                    _say(f"warning: {text}")


def _say(text: str) -> None:
    sys.stderr.write(f"chaos: {harmless(text)}\n")
