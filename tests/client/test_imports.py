"""The modules that are loaded by a program with the client, and by a short command.

They are listed by name, because each further module costs every program that uses the cache.
`tests/measure/start_time.py` measures the cost of all of them together.
"""

import subprocess
import sys

import pytest

CLIENT = {
    "cluster": ["errors", "plugins"],
    "cluster.client": ["entry", "trio", "values"],
    "cluster.client.methods": [
        "arguments", "atomic", "awaitables", "cache", "calls", "data", "lease", "lock",
        "lock_holder", "lock_line", "retry_pauses",
    ],
    "cluster.client.methods.loading": ["load_request"],
    "cluster.client.machine": ["call_log", "node_time", "operation", "statistics", "trace_context"],
    "cluster.client.drivers": ["host", "loops", "time_check"],
    "cluster.client.near": ["fresh_reads", "options", "outcomes"],
    "cluster.core": ["backoff", "types", "values"],
    "cluster.core.messages": ["leases", "operations"],
    "cluster.core.storage": ["claims", "clock", "record"],
    "cluster.core.telemetry": ["calls", "spans"],
    "cluster.net": ["addresses"],
    "cluster.wire": ["control"],
}  # fmt: skip
"""Packages, with the modules of each that the client for trio loads before it connects."""
LIBRARIES = {"msgpack", "xxhash"}
"""Libraries that the client loads besides those of trio."""

SERVER = [
    "actors", "asyncio", "cattrs", "hypercorn", "loguru", "rich", "starlette",
    "cluster.core.replicator.common.output", "cluster.core.ring.placement.assign",
    "cluster.core.storage.table", "cluster.core.replicator.recovery.source", "cluster.gateway",
    "cluster.config", "cluster.services", "cluster.wire.messages",
]  # fmt: skip
"""Modules that `hypercache get` does not need."""

PRELOADED = ["cattrs", "cluster.core.ring.placement.assign"]
"""Those of them that a client imports when it connects, for refusals and for routing."""

OTHERS = [
    *(name for name in SERVER if name not in ("asyncio", *PRELOADED)),
    "cluster.environment", "h11", "h2", "pytest", "trio", "trio_websocket", "wsproto",
]  # fmt: skip
"""Modules that a program without trio does not need."""

MODULES_MAX = 190
"""The most modules of this project in a client without trio. Each delays the start of every
program.
"""

SCRIPT = """
import sys
{}
before = set(sys.modules)
{}
print(*sorted(set(sys.modules) - before))
"""


def loaded(what, *, after="import trio"):
    """Return the modules that a statement loads in addition to those of another one."""
    command = [sys.executable, "-c", SCRIPT.format(after, what)]
    return subprocess.run(command, capture_output=True, check=True, text=True).stdout.split()


@pytest.mark.slow
def test_importing_the_client_loads_what_it_needs_and_no_more():
    found = loaded("from cluster.client import connect")
    allowed = {*CLIENT, *(f"{package}.{name}" for package in CLIENT for name in CLIENT[package])}
    assert {name for name in found if name.split(".")[0] == "cluster"} == allowed
    others = {name for name in found if name in LIBRARIES | {*SERVER, "trio_websocket"}}
    assert others == LIBRARIES


@pytest.mark.slow
def test_a_short_command_loads_no_server():
    found = loaded(
        "import cluster.cli.running, cluster.cli.commands.data, cluster.client.drivers.trio_block\n"
        "import cluster.net.websocket.transport"
    )
    assert "cluster.client.machine.core" in found
    assert [name for name in SERVER if name in found] == []


USES = {
    "blocking": "connect('127.0.0.1:1', required=False).close()",
    "asyncio": """
import asyncio
async def main():
    async with connect('127.0.0.1:1', required=False):
        pass
asyncio.run(main())""",
}


@pytest.mark.slow
@pytest.mark.parametrize("world", USES)
def test_a_client_without_trio_imports_neither_trio_nor_the_server(world):
    use = f"from cluster.client.{world} import connect\n{USES[world]}"
    found = loaded(use, after="")
    assert [name for name in OTHERS if name in found] == []
    assert "cluster.client.machine.core" in found
    assert len([name for name in found if name.startswith("cluster.")]) <= MODULES_MAX
    assert ("asyncio" in found) == (world == "asyncio")


@pytest.mark.slow
def test_shared_client_types_are_imported_without_trio():
    found = loaded("from cluster.client import Cache, Consistency, Entry, Lock, Stamp", after="")
    assert [name for name in OTHERS if name in found] == []


def test_importing_the_package_loads_none_of_its_clients():
    found = loaded("import cluster.client", after="")
    assert [name for name in found if name.startswith("cluster")] == ["cluster", "cluster.client"]


ANSWERS = """
from cluster.core.messages import operations as op
from cluster.wire.client_messages import FrameHeader, RingState
from cluster.wire.codec import Codec
from cluster.wire.control import ControlReply
from cluster.wire.handshake import Challenge, Welcome
answers = [
    Challenge(b"c" * 32), Welcome(1, "default", "n1", 7, 256, 9, 9, [1, [["n1", "a:1"]]]),
    RingState([1, ["n1"]], [("n1", 7)], "n1"), ControlReply(1, {"members": [{"id": "n1"}]}),
    op.WriteReply(1, b"s", [(0, b"t")], [], 3, 2, [1]), op.ReadReply(1, [b"r", None], [], 3, 2),
    op.AtomicReply(1, [b"s"], [None], [], 3, 2), op.ReplicaReadReply(1, 7, 1, [0], [b"r"]),
]
codec = Codec()
assert codec.decode(codec.encode(FrameHeader(1, 2, 3), answers, 0.0), 0.0).messages == answers"""


@pytest.mark.slow
def test_ordinary_answers_are_read_without_the_converter():
    assert "cattrs" not in loaded(ANSWERS, after="")
    refused = "[op.Refused(1, op.FailureCode.OVERLOADED, 'busy')]"
    assert "cattrs" in loaded(ANSWERS.replace("codec = ", f"answers += {refused}\ncodec = "))
