"""Measures writers and readers of one key on three nodes, while one of them is killed.

    python tests/measure/hot_key.py [--writers 16] [--readers 4] [--python] [--earlier COMMIT n1 n3]

Callers use the Redis ports of n1 and n2, or with `--python` a client each. It prints calls,
failures and latencies: with all nodes, in the seconds in which n3 is killed, and while n3 is away.
"""

import argparse
import sys
import tempfile
from collections import defaultdict
from functools import partial
from pathlib import Path
from statistics import quantiles

sys.path.insert(0, str(Path(__file__).parents[2]))

import trio

from cluster.client import connect
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from tests.measure.markdown import print_head, print_row
from tests.process.cluster.test_rolling_upgrade import ROOT, lay_out, python_with

COMMANDS = {
    "set": b"*3\r\n$3\r\nSET\r\n$3\r\nhot\r\n$1\r\nv\r\n",
    "get": b"*2\r\n$3\r\nGET\r\n$3\r\nhot\r\n",
}


class Calls:
    """The latencies and failures by phase and kind of call; a call counts where it ends."""

    def __init__(self):
        self.phase, self.took, self.failed = "", defaultdict(list), defaultdict(int)

    async def repeat(self, kind, call):
        while True:
            began = trio.current_time()
            try:
                await call()
            except ClusterError as error:
                sys.stderr.write(f"{error}\n")
                self.failed[self.phase, kind] += 1
            self.took[self.phase, kind].append(1000 * (trio.current_time() - began))

    async def by_redis(self, kind, node):
        async def call():
            await stream.send_all(COMMANDS[kind])
            if (answer := await stream.receive_some()).startswith(b"-"):
                raise ClusterError(answer.decode())

        host, port = node.resp.split(":")
        async with await trio.open_tcp_stream(host, int(port)) as stream:
            await self.repeat(kind, call)

    async def by_python(self, kind, node):
        async with connect(node.ws) as cache:
            call = partial(cache.set, "hot", "v") if kind == "set" else partial(cache.get, "hot")
            await self.repeat(kind, call)


async def measure(asked, folder):
    if asked.earlier:
        lay_out(folder, asked.earlier[0])
    for name in {"n1", "n2", "n3"}.difference(asked.earlier):
        (folder / name).unlink(missing_ok=True)
        (folder / name).symlink_to(ROOT)
    command, calls = (*python_with(folder / "{node}"), "-m", "cluster.node"), Calls()
    async with (
        launch_cluster(3, options=("--resp", "127.0.0.1:0"), command=command) as cluster,
        trio.open_nursery() as nursery,
    ):
        caller = calls.by_python if asked.python else calls.by_redis
        for number, kind in enumerate(["set"] * asked.writers + ["get"] * asked.readers):
            nursery.start_soon(caller, kind, cluster.nodes[number % 2])
        await trio.sleep(1)
        for phase in ("all nodes up", "just after the kill", "one node down"):
            calls.phase = phase
            if phase == "just after the kill":
                await cluster.nodes[2].kill()
            await trio.sleep(asked.seconds)
        nursery.cancel_scope.cancel()
    client = "Python client" if asked.python else "Redis clients"
    print_head(client, "calls", "failed", "median, ms", "p99, ms", "slowest, ms")
    for (phase, kind), took in calls.took.items():
        if phase:
            cuts = quantiles(took * 2, n=100, method="inclusive")
            failed = calls.failed[phase, kind]
            print_row(f"`{kind}`, {phase}", len(took), failed, cuts[49], cuts[98], max(took))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--writers", type=int, default=16)
    parser.add_argument("--readers", type=int, default=4)
    parser.add_argument("--seconds", type=float, default=5, help="of each phase")
    parser.add_argument("--python", action="store_true")
    parser.add_argument("--earlier", nargs="+", default=(), help="a commit, and nodes that run it")
    with tempfile.TemporaryDirectory() as temporary:
        trio.run(measure, parser.parse_args(), Path(temporary))
