"""Node processes with `--data-dir` that are all killed at the same moment and start again."""

import re
import shutil

import pytest
import trio

from cluster.client import Consistency, connect
from cluster.launch import launch_cluster
from cluster.services.journal.files import Directory
from tests.process.kit.raw import PATIENCE_S, UNHURRIED
from tests.process.node.test_lifecycle import run_node

pytestmark = pytest.mark.process

LEVELS = (Consistency.ONE, Consistency.QUORUM, Consistency.ALL, Consistency.LINEARIZABLE)


@pytest.mark.nightly
async def test_acknowledged_writes_survive_a_cluster_crash(tmp_path):
    options = (*UNHURRIED, "--data-dir", str(tmp_path / "{node}"), "--memory-max", "64MiB")
    acknowledged: dict[str, int] = {}
    counts: list[int] = []

    async def write(cache, level):
        for turn in range(1_000_000):
            key = f"{level.name}-{turn % 500}"
            await cache.set(key, turn, consistency=level)
            acknowledged[key] = turn

    async def count(cache):
        while True:
            counts.append(await cache.incr("counter"))

    async with launch_cluster(3, options=options, log_dir=tmp_path / "logs") as cluster:
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            with trio.move_on_after(3):
                async with trio.open_nursery() as writers:
                    writers.start_soon(count, cache)
                    for level in LEVELS:
                        writers.start_soon(write, cache, level)
        async with trio.open_nursery() as nursery:
            for node in cluster.nodes:
                nursery.start_soon(node.kill)
        shutil.copytree(tmp_path / "n1", tmp_path / "copy")
        async with trio.open_nursery() as nursery:
            for node in cluster.nodes:
                nursery.start_soon(node.restart, PATIENCE_S)
        async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
            found = await cache.get_many(list(acknowledged))
            counted = await cache.get("counter")
        await _restart_with_an_old_copy(cluster.nodes[0], tmp_path)
    assert len(acknowledged) > 100
    assert {key for key, turn in acknowledged.items() if found.get(key, -1) < turn} == set()
    assert counts[-1] <= counted <= counts[-1] + 1


async def _restart_with_an_old_copy(node, folder):
    """Check that a node keeps the records of an old copy, since nothing was purged after it."""
    await node.kill()
    shutil.rmtree(folder / "n1")
    (folder / "copy").rename(folder / "n1")
    logged = len(node.log_path.read_text())
    await node.restart(PATIENCE_S)
    assert not list((folder / "n1").glob("*.old"))
    loaded = re.findall(r" ([\d,]+) records loaded", node.log_path.read_text()[logged:])
    assert int(loaded[-1].replace(",", "")) > 100


async def test_a_directory_that_cannot_be_used_ends_the_start_with_one_line(tmp_path):
    own = Directory(str(tmp_path))
    code, out, log = await run_node("--http", "off", "--data-dir", str(tmp_path))
    own.close()
    assert (code, out, log.count("\n")) == (2, "", 1)
    assert "is used by another process" in log
