"""Commands that are run against a simulated cluster, in virtual time."""

import io
from contextlib import asynccontextmanager

import trio

from cluster.cli.main import parse_line, run_command
from cluster.cli.shell import Shell, client_options
from cluster.cli.terminal.output import Printer
from cluster.client import connect
from cluster.client.control.link import TargetsAsker, ask_node
from tests.cli.kit.fake_shell import Ran


class SimulatedShell:
    """Runs commands on a host of a simulated cluster."""

    def __init__(self, cluster, token=None, host="shell", *, relays=False):
        self.relays = relays
        self.cluster = cluster
        stream = f"shell at {trio.current_time()}"  # else all commands would have one session id
        self.environment = cluster._environment(stream, host)
        self.token = token
        self.stdin = b""

    @asynccontextmanager
    async def connect(self, *targets, **options):
        options |= {"environment": self.environment, "token": self.token}
        async with connect(*targets, **options) as cache:
            yield cache

    async def ask(self, address, topic, arguments, timeout_s, *, node_id=""):
        options = {"environment": self.environment, "token": self.token, "node_id": node_id}
        return await ask_node(address, topic, arguments, timeout_s, **options)

    def surroundings(self, parsed, out, err):
        """Return the shell for a command, whose targets are all nodes unless it names others."""
        targets = ",".join(self.cluster._address_of(name) for name in self.cluster.lives)
        options = client_options(vars(parsed), {"HYPERCACHE_TARGET": targets})
        return Shell(
            options=options,
            output=Printer(out, err, options.as_json, for_people=False),
            connect=self.connect,
            ask_node=TargetsAsker(options.targets, self.environment, token=self.token)
            if self.relays
            else self.ask,
            open_input=lambda: io.BytesIO(self.stdin),
            wall_s=lambda: self.environment.wall_ms() / 1000,
        )

    async def run(self, *arguments):
        parsed = parse_line(list(map(str, arguments)))
        out, err = io.BytesIO(), io.StringIO()
        code = await run_command(self.surroundings(parsed, out, err), parsed)
        return Ran(code, out.getvalue(), err.getvalue())
