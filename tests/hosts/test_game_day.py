"""Redis workloads and `game_day` beside an application, on nodes in separate network namespaces.

The nodes require tokens and TLS. Each test runs itself again in a private namespace.
"""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from itertools import count

import pytest
import redis
import trio

from tests.hosts.network import UNSHARE, why_unavailable
from tests.hosts.test_target import INSIDE, PROGRAM, Operator
from tests.hosts.world import ROOT, launch_on_hosts, open_hosts
from tests.kit.certificates import Office

pytestmark = [pytest.mark.process, pytest.mark.nightly]

PORTS = {"--resp": 6379, "--resp-ordered": 6380}
NAMES = ["jobs", "taken", "unacked", "ballast", "text-1", "queue-1", "tasks-1", "k1", "fields"]
"""The application has keys with the same names as those of the workloads."""
WORKLOADS = """
async def scenario(world):
    mix = {"get": 2, "set": 1, "replace": 2, "delete": 1, "set_many": 1}
    async with (
        world.transactions(rate=15, subscribers=1, backup_s=3, workers=1),
        world.transactions(database=18, rate=5, clients=1),
        world.workload(
            redis=True, clients=2, keys=3, rate=15, mix=mix, subscribers=2, readonly=True,
            mixed=True, levels=("QUORUM+LINEARIZABLE",),
        ),
    ):
        await world.sleep(3)
        with world.isolate("n1"), world.delay("c*", "n*", 1, 5):
            await world.sleep(3)
        print("loaded", file=__import__("sys").stderr, flush=True)
        await world.sleep(3)
    await world.converged()
    await world.settle()
"""


class Application:
    """Has fixed keys at both ports, and keeps appending to a list."""

    def __init__(self, host, token, ca):
        how = {"password": token, "ssl": True, "ssl_ca_certs": ca, "decode_responses": True}
        self.cache, self.ordered, self.third = (
            redis.Redis(host, port, db, socket_timeout=10, retry=None, **how)
            for port, db in ((6379, 0), (6380, 0), (6380, 2))
        )
        self.accepted = []

    def fill(self):
        for each in (self.cache, self.ordered):
            each.mset(dict.fromkeys(NAMES, "ours"))

    async def work(self):
        for number in map(str, count()):
            with suppress(redis.RedisError):  # the drill's faults affect it, too
                await trio.to_thread.run_sync(self.ordered.rpush, "log", number)
                self.accepted.append(number)
            await trio.sleep(0.2)

    def keys(self):
        return [sorted(each.keys()) for each in (self.cache, self.ordered, self.third)]

    def check(self):
        assert self.keys() == [sorted(NAMES), sorted([*NAMES, "log"]), []]
        assert self.cache.mget(NAMES) == self.ordered.mget(NAMES) == ["ours"] * len(NAMES)
        assert {*self.accepted} <= {*self.ordered.lrange("log", 0, -1)}
        assert self.ordered.config_get("notify-keyspace-events") == {"notify-keyspace-events": ""}


async def workloads_hold(operator, _application):
    (operator.folder / "workloads.py").write_text(WORKLOADS)
    ran = await operator.run("chaos", "run", "workloads.py", "--json")
    run = json.loads(ran.stdout)
    assert (run["verdict"], run["error"], run["violations"]) == ("held", "", [])
    assert run["ports"] == {"websocket": True, "cache": True, "ordered": True}
    assert sum("(ok)" in each for each in run["transactions"]) > 50
    assert b"warning" not in ran.stderr


async def a_killed_run_leaves_nothing(operator, application):
    (operator.folder / "workloads.py").write_text(WORKLOADS)
    before = application.keys()
    process = await trio.lowlevel.open_process(
        [PROGRAM, "chaos", "run", "workloads.py", *operator.flags],
        cwd=operator.folder, env=operator.variables, stderr=subprocess.PIPE,
    )  # fmt: skip
    async with process.stderr:
        while b"loaded" not in (said := await process.stderr.receive_some()):
            assert said
        process.kill()
        await process.wait()
    assert application.keys() != before
    await trio.sleep(30)  # for the pops that are undone
    assert await operator.faults() == []


async def game_day_holds(operator, _application):
    await operator.output("fault", "delay", "n2", "n3", "0", "1", "--for", "1h")
    ran = await operator.run("chaos", "run", "game_day")
    assert (ran.returncode, b"the cluster is not healthy" in ran.stdout) == (2, True), ran
    await operator.output("fault", "clear")
    output = (await operator.run("chaos", "run", "game_day")).stdout.decode()
    print(output)
    assert output.startswith("game_day: HELD")
    assert "ports checked: websocket, cache, ordered" in output
    assert len([line for line in output.splitlines() if "     0         0  " in line]) == 9
    assert await operator.faults() == []


async def beside_an_application(network, folder, drill):
    operator = Operator(folder)
    words = ("token", "ops", "--scopes", "read,write,admin", "--file", "auth.toml")
    operator.variables["HYPERCACHE_TOKEN"] = token = await operator.output(*words)
    files = Office(folder).files(names=tuple(network.addresses.values()))
    options = (
        *("--chaos", "--data-dir", f"{folder}/{{node}}", "--auth-file", f"{folder}/auth.toml"),
        *("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca),
        *(word for flag, port in PORTS.items() for word in (flag, f"0.0.0.0:{port}")),
    )
    async with launch_on_hosts(network, folder, options) as cluster:
        operator.flags = ["--target", cluster.addresses[0], "--tls-ca", files.ca]
        application = Application(network.addresses["n2"], token, files.ca)
        application.fill()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(application.work)
            await trio.sleep(1)
            await drill(operator, application)
            nursery.cancel_scope.cancel()
        application.check()


@pytest.mark.parametrize("drill", [workloads_hold, a_killed_run_leaves_nothing, game_day_holds])
def test_the_application_keeps_its_data(drill, request, tmp_path):
    if INSIDE in os.environ:
        signal.signal(signal.SIGINT, signal.default_int_handler)  # children inherit "ignore"
        with open_hosts(3, tmp_path, seed=0) as network:
            trio.run(beside_an_application, network, tmp_path, drill)
    elif reason := why_unavailable():
        pytest.skip(reason)
    else:
        again = [*UNSHARE, sys.executable, "-m", "pytest", "-qs", "-m", "", request.node.nodeid]
        subprocess.run(again, cwd=ROOT, env=os.environ | {INSIDE: "1"}, check=True)
