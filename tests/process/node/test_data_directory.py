"""The runbooks for a damaged journal and a missing data directory, on real nodes."""

import re
import shutil
import sys
from pathlib import Path

import pytest
import trio

from cluster.client import connect
from cluster.errors import Timeout, Unavailable
from cluster.launch import LaunchError, launch_cluster
from tests.process.cluster.test_rolling_upgrade import redis_at
from tests.process.kit.raw import PATIENCE_S, UNHURRIED
from tests.process.node.test_lifecycle import FREE, run_node

pytestmark = pytest.mark.process

PAGE = Path(__file__).parents[3] / "docs" / "operating" / "troubleshooting.md"
ORDERS = {f"order:{number}": f"<value {number}>" for number in range(30)}


def nodes_on_disks(count, folder, *options):
    options = (*UNHURRIED, "--data-dir", str(folder / "{node}"), *options)
    return launch_cluster(count, options=options, log_dir=folder / "logs")


async def shell(line, node, directory):
    """Run a line of the manual, and return all that it prints."""
    line = line.replace("/var/lib/hypercache", str(directory))
    line = re.sub(r"^hypercache", f"{sys.executable} -m cluster --target {node.ws}", line)
    ended = await trio.run_process(
        line, shell=True, capture_stdout=True, capture_stderr=True, check=False
    )
    return (ended.stdout + ended.stderr).decode()


def flip_a_bit(directory, text):
    [segment] = directory.glob("journal-*")
    data = bytearray(segment.read_bytes())
    data[data.index(text.encode())] ^= 1
    segment.write_bytes(data)


@pytest.mark.parametrize("count", [1, pytest.param(2, marks=pytest.mark.nightly)])
async def test_the_runbook_rescues_a_damaged_journal_that_has_the_only_replica(tmp_path, count):
    runbook = PAGE.read_text().partition("### Damaged files")[2]
    rename, _start, restore = runbook.split("```")[1].splitlines()[1:]
    options = ("--resp", "127.0.0.1:0", "--replication-factor", "3" if count == 1 else "1")
    async with nodes_on_disks(count, tmp_path, *options) as cluster:
        node, directory = cluster.nodes[0], tmp_path / "n1"
        with redis_at(node, 16) as queue:
            queue.rpush("jobs", "a", "b")
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            for key, value in ORDERS.items():
                await cache.set(key, value)
            await cache.delete("order:0")
        await node.terminate()
        saved = b"".join(each.read_bytes() for each in directory.glob("journal-*"))
        lost = [key for key, value in ORDERS.items() if value.encode() in saved][-3]
        flip_a_bit(directory, ORDERS[lost])

        for _ in range(2):  # a service manager tries again
            with pytest.raises(LaunchError, match="damaged or missing, and no other node has"):
                await node.restart(PATIENCE_S)
            assert await node.wait() == 2
        assert "other owners" not in node.log_path.read_text()

        await shell(rename, node, directory)
        await node.restart(PATIENCE_S)
        assert "hypercache restore DIR" in await shell("hypercache doctor", node, directory)
        assert "unreadable" in await shell(restore, node, directory)
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            found = await cache.get_many(list(ORDERS))
        assert found == {key: ORDERS[key] for key in ORDERS.keys() - {lost, "order:0"}}
        with redis_at(node, 16) as queue:
            assert queue.lrange("jobs", 0, -1) == [b"a", b"b"]


@pytest.mark.nightly
async def test_a_damaged_journal_with_other_replicas_needs_no_operator(tmp_path):
    async with nodes_on_disks(2, tmp_path) as cluster:
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            await cache.set_many(ORDERS)
        node = cluster.nodes[0]
        await node.terminate()
        flip_a_bit(tmp_path / "n1", ORDERS["order:5"])
        await node.restart(PATIENCE_S)
        assert "the other owners send its records again" in node.log_path.read_text()
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            assert await cache.get_many(list(ORDERS)) == ORDERS


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reserves the path")
async def test_a_node_keeps_its_path_and_its_data_when_its_directory_is_moved(tmp_path):
    async with nodes_on_disks(1, tmp_path) as cluster:
        node, directory = cluster.nodes[0], tmp_path / "n1"
        async with connect(node.ws, timeout=PATIENCE_S) as cache:
            await cache.set_many(ORDERS)
            directory.rename(tmp_path / "moved")
            with pytest.raises((Timeout, Unavailable)):
                await cache.set("unsaved", 1, ttl=None, timeout=1)
            said = " ".join((await shell("hypercache doctor", node, directory)).split())
            assert "the directory was deleted or moved" in said
            assert "create it again" in said
            assert "free space" not in said
            code, _, log = await run_node(*FREE, "--data-dir", str(directory))  # it creates it
            assert (code, "is used by another process" in log) == (2, True)
            await cache.set("later", 2)
        await node.kill()
        with (max(directory.glob("journal-*"))).open("ab") as segment:
            segment.write(b"\xf5HCJ a torn frame")
        await node.restart(PATIENCE_S)
        async with connect(node.ws, timeout=PATIENCE_S) as cache:
            assert await cache.get_many([*ORDERS, "later"]) == ORDERS | {"later": 2}


async def test_an_idle_node_notices_at_its_stop_that_its_journal_is_gone(tmp_path):
    async with nodes_on_disks(1, tmp_path) as cluster:
        node = cluster.nodes[0]
        async with connect(node.ws, timeout=PATIENCE_S) as cache:
            await cache.set_many(ORDERS)
        for segment in (tmp_path / "n1").glob("journal-*"):
            segment.unlink()
        assert await node.terminate() == 0
        await node.restart(PATIENCE_S)
        async with connect(node.ws, timeout=PATIENCE_S) as cache:
            assert await cache.get_many(list(ORDERS)) == ORDERS
        shutil.rmtree(tmp_path / "n1")
        assert await node.terminate() == 3
        assert "keys are lost unless other nodes have them" in node.log_path.read_text()
