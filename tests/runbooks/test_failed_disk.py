"""A node whose disk fails says so, and docs/alerts/HyperCacheDiskBehind.md rescues its keys."""

import errno
import re
import shlex
from pathlib import Path

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError, Timeout
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import SMALL, TASKS, call
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.storage.test_listings_on_disks import OPTIONS, redis

pytestmark = pytest.mark.slow

RUNBOOK = Path(__file__).parents[2] / "docs/alerts/HyperCacheDiskBehind.md"
FAULTS = {"full": (0, errno.ENOSPC), "broken": (0, errno.EIO), "hung": (1000, 0)}
ORDERS = {f"order:{number}": "x" * 1000 * (number % 20) for number in range(100)}


def runbook_commands(folder):
    """Return the arguments of the commands that replace the disk of a single node."""
    section = RUNBOOK.read_text().partition("### With one replica")[2]
    lines = re.findall(r"^ *hypercache (.*)$", section, re.MULTILINE)
    return [shlex.split(line.replace("rescue.hc", str(folder / "rescue.hc"))) for line in lines]


async def readiness(cluster, name):
    return await cluster[name].node.control.readiness(2.0, needs_quorum=True)


@pytest.mark.parametrize(("fault", "direct"), [("full", False), ("broken", True), ("hung", True)])
@virtual(horizon_s=100)
async def test_a_single_node_names_its_disk(fault, direct):
    async with memory_cluster(1, **OPTIONS) as cluster, cluster.client(direct=direct) as cache:
        await cache.set("key", "old")
        await call(cluster, ["set", "key", "old"])
        mend = cluster.break_disk("n1", *FAULTS[fault])
        with pytest.raises(Timeout, match=r"its disk .* may or may not have taken effect"):
            await cache.set("key", "new")
        for method in cache.get, cache.incr, cache.pop, cache.delete:
            with pytest.raises(ClusterError, match="n1 cannot save the key: its disk"):
                await method("key")
        refused = ["SET", "a", 1], ["INCR", "b"]
        for command in refused if fault == "full" else (*refused, ["GET", "a"]):
            assert "its disk" in (await redis(cluster, *command)).text
        for command in ["RPUSH", "queue", 1], ["DEL", "key"], ["GET", "key"]:
            assert "its disk" in (await redis(cluster, *command, database=16)).text
        assert "its disk" in await readiness(cluster, "n1")
        mend()
        await trio.sleep(3)
        assert await readiness(cluster, "n1") == ""
        await cache.set("key", "newer")


@pytest.mark.parametrize(("nodes", "options"), [(3, {}), (1, {"fsync_interval_s": 1.0})])
@virtual(horizon_s=100)
async def test_other_nodes_with_failed_disks_stay_ready(nodes, options):
    async with memory_cluster(nodes, **OPTIONS | options) as cluster:
        for name in cluster.names:
            cluster.break_disk(name, *FAULTS["full"])
        await trio.sleep(8)
        for name in cluster.names:
            assert "its disk" in (await cluster.ask(name, "status"))["disk"]["trouble"]
            assert await readiness(cluster, name) == ""


@pytest.mark.parametrize("fault", ["full", "broken", "hung"])
@virtual(horizon_s=300)
async def test_the_runbook_rescues_a_single_node(fault, tmp_path):
    export, drain, load = runbook_commands(tmp_path)
    options = OPTIONS | SMALL | {"frame_max_bytes": 1 << 16}
    async with memory_cluster(1, boots_max=2, **options) as cluster:
        await call(cluster, ["rpush", "queue", *TASKS])
        await call(cluster, ["set", "job", "done"], database=17)
        async with cluster.client() as cache:
            for key, value in ORDERS.items():
                await cache.set(key, value)
            await cache.incr("count", 7)
            await cache.set("expiring", 1, ttl=5)
            mend = cluster.break_disk("n1", *FAULTS[fault])
            for change in cache.set("order:5", "paid"), cache.delete("order:6"):
                with pytest.raises(Timeout):
                    await change
        await redis(cluster, "RPOP", "queue", database=16)
        await trio.sleep(5)

        ran = await run(cluster, *export)
        assert (ran.code, ran.out) == (0, b"102 keys\n"), ran.err
        cause, *unsaved = ran.err.splitlines()
        assert "n1 cannot save changes, because its disk" in cause
        assert sorted(line.partition("unsaved: ")[2] for line in unsaved) == [
            "delete order:6",
            "last commit of database ordered 0",
            "write order:5",
        ]
        async with trio.open_nursery() as nursery:

            async def end_when_drained():
                await cluster["n1"].node.drained.wait()
                await cluster.stop("n1")

            nursery.start_soon(end_when_drained)
            ran = await run(cluster, *drain)
            assert ran.code == 0, ran.err
            mend()
        cluster.set_disk("n1")
        await cluster.start("n1", **options)
        await cluster.serving("n1")
        ran = await run(cluster, *load)
        assert (ran.code, ran.out) == (0, b"102 written\n"), ran.err

        expected = ORDERS | {"order:5": "paid", "count": 7}
        del expected["order:6"]
        async with cluster.client() as cache:
            assert await cache.get_many([*ORDERS, "count", "expiring"]) == expected
        length, first = await call(cluster, ["llen", "queue"], ["lindex", "queue", 0])
        assert (length, first) == (len(TASKS) - 1, TASKS[0].encode())
        assert await call(cluster, ["get", "job"], database=17) == [b"done"]


@virtual(horizon_s=100)
async def test_a_rescue_covers_all_nodes_with_one_replica(tmp_path):
    async with memory_cluster(3, replication_factor=1, **OPTIONS) as cluster:
        async with cluster.client() as cache:
            await cache.set_many(ORDERS | {"other": 1})
            cluster.break_disk("n2", *FAULTS["broken"])
            with pytest.raises(ClusterError):
                await cache.set_many(ORDERS)
        assert [bool(await readiness(cluster, name)) for name in cluster.names] == [0, 1, 0]
        ran = await run(cluster, "export", tmp_path / "rescue.hc", "--prefix", "order:")
        assert (ran.code, ran.out) == (0, b"100 keys\n"), ran.err
