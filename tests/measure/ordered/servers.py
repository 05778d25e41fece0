"""The servers that are measured: three nodes of any commit, or a Redis."""

import subprocess
import tempfile
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from cluster.bench.accounting import resident_bytes
from cluster.bench.nodes.statistics import FRAME_BYTES, FRAMES, read_metrics, total_of
from cluster.client import connect
from cluster.launch import launch_cluster
from tests.kit.ports import free_port
from tests.measure.redis_client import connect_redis
from tests.process.cluster.test_rolling_upgrade import ROOT, python_with
from tests.redis.differential import redis_process

HEARTBEATS = "hypercache_dist_heartbeat_frames_total"
OPTIONS = (
    *("--resp-ordered", "127.0.0.1:0", "--resp-redeliver", "all"),
    *("--value-max", "16MiB", "--memory-max", "2GiB"),
)
"""As in the files of `docs/deploy`, but with memory for a million sessions."""
SYNCING = ("--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0")
"""Redis does not rewrite its file, so the growth of that is all that it writes."""
NO_HISTOGRAMS = ("--latency-tracking", "no")
"""Redis would keep one for each command, which would count as the memory of the keys."""
TO_PEERS = {"kind": "peer", "direction": "out"}
LED = "hypercache_dist_ordered_led"
TAKEOVERS = "hypercache_dist_ordered_takeovers_total"
JOURNAL_BYTES = "hypercache_dist_journal_written_bytes_total"
MEMORY_BYTES = "hypercache_dist_memory_bytes"


def file_at(commit, path):
    """Return the text that a file of the repository had at a commit."""
    return subprocess.check_output(["git", "show", f"{commit}:{path}"], cwd=ROOT, text=True)


class Servers:
    """Some processes, and the connections to them, which are closed with the stack."""

    def __init__(self, pids, stack):
        self.pids = pids
        self._stack = stack

    async def connect(self, address, database=0):
        client = await self._stack.enter_async_context(connect_redis([address]))
        await client.ask({0: [("SELECT", database)]})
        return client

    def resident_bytes(self):
        """Return the resident memory of the largest process."""
        return max(map(resident_bytes, self.pids))


class Nodes(Servers):
    """A cluster whose ordered databases are all led by one node."""

    def __init__(self, cluster, stack):
        super().__init__(cluster.pids, stack)
        self.cluster = cluster

    async def metrics(self):
        async with connect(*self.cluster.addresses) as cache:
            return {node: await read_metrics(cache, node.id) for node in self.cluster.nodes}

    async def addresses(self):
        """Return the ordered ports, the leader's first. A node that is used first will lead."""
        metrics = await self.metrics()
        nodes = sorted(metrics, key=lambda node: -total_of(metrics[node], LED))
        return [node.resp_ordered for node in nodes]

    async def counters(self):
        """Return the sums over all nodes. A round between two nodes is a frame and its answer."""
        sums = Counter()
        for metrics in (await self.metrics()).values():
            sums["rounds"] += (_to_peers(metrics[FRAMES]) - total_of(metrics, HEARTBEATS)) / 2
            sums["peer_bytes"] += _to_peers(metrics[FRAME_BYTES])
            sums["journal_bytes"] += total_of(metrics, JOURNAL_BYTES)
            sums["takeovers"] += total_of(metrics, TAKEOVERS)
        return sums

    async def memory_bytes(self):
        """Return the memory of the records at one node, as counted for `--memory-max`."""
        return max(total_of(metrics, MEMORY_BYTES) for metrics in (await self.metrics()).values())


def _to_peers(metric):
    return sum(each["value"] for each in metric["series"] if each["labels"] == TO_PEERS)


class RedisServer(Servers):
    """One Redis, with the methods of `Nodes`."""

    def __init__(self, pid, address, stack):
        super().__init__([pid], stack)
        self._address = address

    async def _info(self):
        async with connect_redis([self._address]) as client:
            (text,) = await client.ask({0: [("INFO",)]})
        return dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line)

    async def addresses(self):
        return [self._address]

    async def counters(self):
        info = await self._info()
        return Counter(journal_bytes=int(info.get("aof_current_size", 0)))

    async def memory_bytes(self):
        """Return the memory in use, without the buffers of clients."""
        info = await self._info()
        return int(info["used_memory"]) - int(info["mem_clients_normal"])


@asynccontextmanager
async def open_nodes(source=ROOT, *, has_disks, options=()):
    """Run three nodes from a folder of source."""
    command = (*python_with(source), "-m", "cluster.node")
    async with AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hypercache-")))
        disk = ("--data-dir", str(folder / "{node}")) if has_disks else ()
        launch = launch_cluster(3, options=(*OPTIONS, *disk, *options), command=command)
        yield Nodes(await stack.enter_async_context(launch), stack)


@asynccontextmanager
async def open_redis(program, *, syncs):
    """Run a Redis with `appendfsync always`, or without persistence."""
    port = free_port()
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="hypercache-"))
        options = ("--dir", folder, *NO_HISTOGRAMS, *(SYNCING if syncs else ()))
        process = stack.enter_context(redis_process(program, port, *options))
        yield RedisServer(process.pid, f"127.0.0.1:{port}", stack)
