"""`hypercache COMMAND --json` prints what 0.3.0 has printed, against simulated nodes."""

import io
from contextlib import suppress

import pytest
import trio

from actors.testing import virtual
from cluster.cli.main import MODULES, parse_line, run_command
from cluster.errors import ClusterError
from tests.cli.backups.test_restore import set_aside, states, value
from tests.cli.commands.test_drain import Node, world
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.released.stored_output import check_fields, check_values, documents_in

pytestmark = pytest.mark.slow

ON_KEYS = (
    "set cart tea --ttl 1h",
    "get cart",
    "get absent",
    "add lock mine",
    "add lock yours",
    "replace lock ours",
    "incr visits",
    "decr visits",
    "incr lock",
    "mset a=1 b=2",
    "mget a b absent",
    "touch cart --ttl 2h",
    "expire a --ttl 1h",
    "ttl cart",
    "ttl b",
    "ttl absent",
    "watch cart",
    "del a absent",
    "keys --prefix c",
)
ON_FILES = ("export keys.hc", "import keys.hc --overwrite", "restore n1 --skip-existing")
ON_NODES = (
    "status",
    "ring",
    "top",
    "clients",
    "hot-keys",
    "large-keys",
    "slow-requests",
    "sync",
    "acknowledge-loss",
)
WITHOUT_A_NODE = ("status", "doctor")
ON_THE_RING = ("plan join n4", "cancel", "plan join n4 --commit")
DRAIN = "drain n1"
WITHOUT_JSON = ("dev", "token")
UNRELEASED = ("actors", "clear", "fault", "story", "replicas")
"""Commands that no release has yet. Store their output with the release that brings them."""
VARYING = ("stamp", "ttl", "ttl_s", "expires_at", "message")
WATCH_S = 3


async def printed(cluster, command):
    """Return the exit code of a command, and the documents of its output and its errors."""
    parsed = parse_line([*command.split(), "--json"])
    out = io.BytesIO()
    err = io.StringIO()
    await trio.sleep(0.01)  # the time gives each shell a host and a session of its own
    shell = SimulatedShell(cluster, host=f"shell-{trio.current_time()}")
    code = None
    with trio.move_on_after(WATCH_S if command.startswith("watch") else 120):
        code = await run_command(shell.surroundings(parsed, out, err), parsed)
    errors = "\n".join(line for line in err.getvalue().splitlines() if line.startswith("{"))
    return {"code": code, "out": documents_in(out.getvalue()), "err": documents_in(errors)}


async def documents_of(cluster, commands):
    """Return by command the one document that it prints."""
    documents = {}
    for command in commands:
        ran = await printed(cluster, command)
        assert len(ran["out"]) == 1, (command, ran)
        documents[command.removesuffix(" --overwrite").removesuffix(" --skip-existing")] = ran[
            "out"
        ][0]
    return documents


def test_every_command_is_compared():
    lines = (*ON_KEYS, *ON_FILES, *ON_NODES, *WITHOUT_A_NODE, *ON_THE_RING, DRAIN, *WITHOUT_JSON)
    commands = {name for names in MODULES.values() for name in names}
    assert {line.split()[0] for line in lines} == commands.difference(UNRELEASED)


@virtual()
async def test_commands_on_keys_and_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    set_aside(tmp_path / "n1", [states(lost=value(1, "old"))], cluster="default")
    async with memory_cluster(1) as cluster:
        rows = [{"command": each} | await printed(cluster, each) for each in ON_KEYS]
        check_values("commands-on-keys", rows, VARYING)
        check_fields("commands-on-files", await documents_of(cluster, ON_FILES))


@virtual()
async def test_commands_on_nodes():
    async with memory_cluster(3, data_dir="disk") as cluster, cluster.client() as cache:
        await cache.set("hot", "x" * 2000)
        with suppress(ClusterError):
            await cache.incr("hot")  # a failed call is among the slow requests
        await trio.sleep(25)
        for _ in range(200):
            await cache.get("hot")
        check_fields("commands-on-nodes", await documents_of(cluster, ON_NODES))
        cluster.kill("n3")
        await trio.sleep(10)
        check_fields("commands-without-a-node", await documents_of(cluster, WITHOUT_A_NODE))


async def test_drain(autojump_clock):
    """The node is a fake, since the port of a simulated one does not refuse connections."""
    ran = await world(Node()).run(*DRAIN.split(), "--json")
    check_values("commands-drain", documents_in(ran.out))


@virtual()
async def test_commands_on_the_ring():
    plan, cancel, commit = ON_THE_RING
    async with memory_cluster(3) as cluster:
        await cluster.start("n4", seeds=("n1",), no_rebalance=True)  # so that the change waits
        await trio.sleep(5)
        documents = await documents_of(cluster, [plan])
        with trio.move_on_after(2):
            await printed(cluster, f"{plan} --commit")
        documents |= await documents_of(cluster, [cancel])
        await cluster.stop("n4")
        await cluster.start("n4", seeds=("n1",))
        await trio.sleep(5)
        documents |= await documents_of(cluster, [commit])
    check_fields("commands-on-the-ring", documents)
