"""Ordinary mistakes with nodes: a name used twice, a mistyped seed, another cluster, a fourth
node.
"""

import json
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import asynccontextmanager

import pytest
import trio

from cluster.client import Consistency, connect
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process


@asynccontextmanager
async def node(tmp_path, name, *options):
    """Run a process beside the cluster, with its output and log in separate files."""
    out, log = tmp_path / f"{name}.out", tmp_path / f"{name}.log"
    command = [sys.executable, "-m", "cluster.node", "--node-id", name, "--bind", "127.0.0.1:0"]
    with out.open("wb") as out_file, log.open("wb") as log_file:
        process = await trio.lowlevel.open_process(
            [*command, "--http", "127.0.0.1:0", *UNHURRIED, *options],
            stdout=out_file,
            stderr=log_file,
        )
    try:
        yield process, out, log
    finally:
        process.kill()
        await process.wait()


async def until(what, condition):
    """Wait for a condition and return its result."""
    with trio.move_on_after(PATIENCE_S):
        while True:
            found = await trio.to_thread.run_sync(condition)
            if found:
                return found
            await trio.sleep(0.1)
    pytest.fail(f"not in time: {what}")


def readyz(out):
    """Return status and body of `/readyz` at the address that a node has printed.

    The status is 0 while the node has printed no address.
    """
    words = out.read_text().split()
    http = next((word.removeprefix("http=") for word in words if word.startswith("http=")), None)
    if http is None:
        return 0, ""
    try:
        with urllib.request.urlopen(f"http://{http}/readyz", timeout=PATIENCE_S) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def doctor(target):
    """Return the doctor's problems, by check."""
    command = [sys.executable, "-m", "cluster", "doctor", "--json", "--timeout", "20s"]
    ran = subprocess.run(
        [*command, "--target", target], capture_output=True, timeout=2 * PATIENCE_S, check=False
    )
    findings = json.loads(ran.stdout)["findings"]
    return {each["check"]: each["seen"] for each in findings if not each["ok"]}


@pytest.mark.nightly
async def test_everybody_says_what_is_wrong_and_the_cluster_goes_on(local_cluster, tmp_path):
    first, second, _ = local_cluster.nodes
    async with connect(*local_cluster.addresses, timeout=PATIENCE_S) as cache:
        await cache.set("key", "value", ttl=None, consistency=Consistency.ALL, timeout=PATIENCE_S)

        async with node(tmp_path, "n1", "--seed", second.ws) as (process, _, log):
            with trio.fail_after(PATIENCE_S):
                assert await process.wait() == 1
            told = f"node id n1 is taken by the node at {first.ws}"
            assert told in log.read_text()
            assert told in first.log_path.read_text()
        assert first.running

        strange = ("--cluster-name", "other", "--seed", first.ws, "--seed", first.http)
        async with node(tmp_path, "x1", *strange) as (_, out, log):

            def named():
                status, text = readyz(out)
                is_explained = "'other'" in text and "--bind port" in text
                return (status, text) if is_explained else None

            status, text = await until("both refusals are explained", named)
            assert status == 503
            assert "belongs to cluster 'default', not 'other'" in text
            assert first.ws in text
            assert first.http in text
            await until("the seed is in the log", lambda: first.http in log.read_text())
            refusals = [line for line in log.read_text().splitlines() if "not 'other'" in line]
            assert "more like this" not in refusals[0]
            assert all("more like this" in line for line in refusals[1:]), "said once, then counted"

        async with node(tmp_path, "n4", "--seed", first.ws) as (process, out, _):
            await until("ready", lambda: "ready node=n4\n" in out.read_text())
            assert readyz(out)[0] == 200
            await until("the doctor is content", lambda: doctor(first.ws) == {})
            process.send_signal(signal.SIGKILL)
            await process.wait()
        await until("the doctor is content again", lambda: doctor(first.ws) == {})
        assert await cache.get("key", consistency=Consistency.ALL, timeout=PATIENCE_S) == "value"
