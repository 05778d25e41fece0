"""`chaos run --target` and `hypercache fault`, on nodes in separate network namespaces.

The nodes require tokens and TLS. Each test runs itself again in a private namespace.
"""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from actors.tracing import TraceReader
from tests.hosts.network import UNSHARE, why_unavailable
from tests.hosts.world import ROOT, launch_on_hosts, open_hosts
from tests.kit.certificates import Office
from tests.process.kit.raw import PATIENCE_S

pytestmark = [pytest.mark.process, pytest.mark.nightly]

INSIDE = "IN_PRIVATE_NETWORK"
PROGRAM = Path(sys.executable).with_name("hypercache")

PARTITION = """
async def scenario(world):
    levels, mix = ("QUORUM", "LINEARIZABLE"), {"get": 2, "set": 2, "delete": 1, "incr": 1}
    async with world.workload(clients=4, keys=5, rate=20, levels=levels, mix=mix, timeout_s=5):
        with world.partition("n1", ["n2", "n3"]), world.delay("c*", "n*", 1, 5):
            await world.sleep(4)
    await world.converged()
    async with world.client(timeout_s=30) as client:
        await client.fill("filled", "x")
    await world.settle()
"""
ENDLESS = """
async def scenario(world):
    async with world.cache(timeout=30) as cache, cache.lock("held", ttl=600):
        await cache.set("k1", "theirs")
        world.partition("n1", ["n2", "n3"])
        world.freeze_actor("n2", "hint_queue")
        await world.sleep(0)
        print("broken", flush=True)
        await world.sleep(600)
"""


class Operator:
    """Runs commands on the clients' host, as an administrator of the cluster."""

    def __init__(self, folder):
        self.folder, self.flags = folder, []
        self.variables = dict(os.environ)

    async def run(self, *words, **variables):
        options = {"capture_stdout": True, "capture_stderr": True, "check": False}
        command, env = [PROGRAM, *words, *self.flags], self.variables | variables
        return await trio.run_process(command, cwd=self.folder, env=env, **options)

    async def output(self, *words):
        ran = await self.run(*words)
        assert ran.returncode == 0, ran
        return ran.stdout.decode().strip()

    async def faults(self):
        listed = json.loads(await self.output("fault", "list", "--json"))["faults"]
        return [each["text"] for each in listed]

    async def signal_a_run(self, number, *flags):
        """Send a signal to a run once it has broken the cluster, and return its exit code."""
        (self.folder / "endless.py").write_text(ENDLESS)
        command = [PROGRAM, "chaos", "run", "endless.py", *flags, *self.flags]
        process = await trio.lowlevel.open_process(
            command, cwd=self.folder, env=self.variables, stdout=subprocess.PIPE
        )
        try:
            with trio.fail_after(4 * PATIENCE_S):
                assert b"broken" in await process.stdout.receive_some()
                assert {"partition n1 <-> n2,n3", "freeze n2/hint_queue"} < {*await self.faults()}
                process.send_signal(number)
                return await process.wait()
        finally:
            process.kill()
            await process.stdout.aclose()


async def check_a_run(operator):
    (operator.folder / "partition.py").write_text(PARTITION)
    flags = ("--json", "--trace", "kept", "--report", "report.html")
    run = json.loads(await operator.output("chaos", "run", "partition.py", *flags))
    assert (run["verdict"], run["nodes"]) == ("held", 3)
    assert run["outcomes"]["ok"] > 20
    assert all(each["frames"] for each in run["events"] if each["kind"] == "fault")
    assert operator.variables["HYPERCACHE_TOKEN"] not in json.dumps(run)
    chains = {int(each["chain"], 16) for each in run["history"]}
    for node in ("n1", "n2", "n3"):
        with TraceReader(operator.folder / f"kept/{node}.trace") as records:
            assert chains & {each.chain_id for each in records} - {0}
    assert (operator.folder / "report.html").exists()


async def check_refusals(operator, reader_token):
    (operator.folder / "kill.py").write_text(
        "async def scenario(world):\n    world.cut('n1', 'n2')\n    await world.crash('n1')\n"
    )
    ran = await operator.run("chaos", "run", "kill.py", TMPDIR=str(operator.folder))
    assert (ran.returncode, b"crash is not possible with --target" in ran.stdout) == (2, True)
    ran = await operator.run("chaos", "run", "kill.py", HYPERCACHE_TOKEN=reader_token)
    assert (ran.returncode, b"admin" in ran.stdout) == (2, True)
    ran = await operator.run("fault", "cut", "n1", "n2", HYPERCACHE_TOKEN=reader_token)
    assert ran.returncode == 4


async def check_interruptions(operator):
    assert await operator.signal_a_run(signal.SIGINT, "--trace", "so-far") == 130
    assert (operator.folder / "so-far/n1.trace").exists()
    assert await operator.signal_a_run(signal.SIGTERM, "--seeds", "2") == 130


async def use_a_cluster(network, folder):
    operator = Operator(folder)
    admin, reader = [
        await operator.output("token", name, "--scopes", scopes, "--file", "auth.toml")
        for name, scopes in (("ops", "read,write,admin"), ("web", "read,write"))
    ]
    files = Office(folder).files(names=tuple(network.addresses.values()))
    options = (
        *("--chaos", "--memory-only", "--auth-file", f"{folder}/auth.toml"),
        *("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca),
    )
    async with launch_on_hosts(network, folder, options) as cluster:
        operator.flags = ["--target", cluster.addresses[0], "--tls-ca", files.ca]
        operator.variables["HYPERCACHE_TOKEN"] = admin
        await operator.output("set", "k1", "ours", "--timeout", f"{PATIENCE_S}")
        await operator.output("fault", "delay", "n2", "n3", "0", "1", "--for", "1h")
        [drill] = await operator.faults()

        await check_a_run(operator)
        await check_refusals(operator, reader)
        await check_interruptions(operator)
        assert await operator.faults() == [drill]
        assert (await operator.output("keys"), await operator.output("get", "k1")) == ("k1", "ours")

        assert await operator.signal_a_run(signal.SIGKILL) == -signal.SIGKILL
        with trio.fail_after(2 * PATIENCE_S):
            while await operator.faults() != [drill]:  # noqa: ASYNC110 - another process decides
                await trio.sleep(5)


def test_runs_leave_a_protected_cluster_as_they_found_it(request, tmp_path):
    if INSIDE in os.environ:
        signal.signal(signal.SIGINT, signal.default_int_handler)  # children inherit "ignore"
        with open_hosts(3, tmp_path, seed=0) as network:
            trio.run(use_a_cluster, network, tmp_path)
    elif reason := why_unavailable():
        pytest.skip(reason)
    else:
        again = [*UNSHARE, sys.executable, "-m", "pytest", "-q", "-m", "", request.node.nodeid]
        subprocess.run(again, cwd=ROOT, env=os.environ | {INSIDE: "1"}, check=True)
