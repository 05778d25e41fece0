"""The commands of this release and the last one read an ordered database throughout an upgrade."""

import json

import pytest
import redis
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from cluster.management.exports.export_file import parts_of
from tests.process.cluster.test_rolling_upgrade import (
    LAST_RELEASE,
    ROOT,
    install,
    lay_out,
    python_with,
)
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

TASKS = [b"%01000d" % number for number in range(1000)]
"""Their export takes several requests."""


async def assert_readable(node, sources):
    async with connect(node.ws, timeout=PATIENCE_S) as cache:
        (row,) = (await cache.control("databases", node=node.id))["databases"]
        assert row.get("keys") == 1, row
        page, pieces = {"export": "", "cursor": ""}, 0
        while page["cursor"] is not None:
            place = {"export": page["export"], "cursor": page["cursor"]}
            page = await cache.control("ordered_export", node=node.id, database=16, **place)
            pieces += len(page["pieces"])
        assert pieces > 1
    for source in sources:
        command = [*python_with(source), "-m", "cluster"]
        target = "--target", node.ws, "--timeout", "60s"
        ran = await trio.run_process([*command, "export", "-", *target], capture_stdout=True)
        pieces = [each for part in parts_of(ran.stdout) for each in part.pieces]
        assert [task for each in pieces for (task,) in each.members] == TASKS
        ran = await trio.run_process([*command, "status", "--json", *target], capture_stdout=True)
        assert [each["keys"] for each in json.loads(ran.stdout)["databases"]] == [1]


async def test_any_node_answers_during_and_after_an_upgrade(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    sources = ROOT, tmp_path / "earlier"
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    options = (*UNHURRIED, "--data-dir", str(tmp_path / "{node}-data"), "--resp", "127.0.0.1:0")
    async with launch_cluster(
        3, options=options, command=command, log_dir=tmp_path / "logs"
    ) as cluster:
        first, _, last = cluster.nodes
        with redis.Redis.from_url(f"redis://{last.resp}/16", socket_timeout=PATIENCE_S) as client:
            client.rpush("queue", *TASKS)
        for node in cluster.nodes:
            assert await node.terminate() == 0
            install(ROOT, tmp_path, node.id)
            await node.restart()
            if node is first:
                await assert_readable(first, sources)
        with redis.Redis.from_url(f"redis://{last.resp}/16", socket_timeout=PATIENCE_S) as client:
            assert client.llen("queue") == len(TASKS)
        for node in first, last:
            await assert_readable(node, sources)
