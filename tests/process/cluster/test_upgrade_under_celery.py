"""Celery runs each task once while the nodes are upgraded."""

import os
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.cluster.test_rolling_restart import drain
from tests.process.cluster.test_rolling_upgrade import (
    LAST_RELEASE,
    ROOT,
    install,
    lay_out,
    python_with,
    redis_at,
)
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

KIT = Path(__file__).parents[1] / "kit"
TASKS_PER_STEP = 10
SESSIONS = {b"session:%d" % number: bytes(400) for number in range(2000)}
IDLE_DATABASE = 20


def numbers_in(path):
    return [*map(int, path.read_text().split())]


async def wait_for(is_done):
    with trio.fail_after(3 * PATIENCE_S):
        while not is_done():  # noqa: ASYNC110 - other processes write the files
            await trio.sleep(0.1)


@contextmanager
def celery_programs(cluster, sent, ran):
    """Run a worker and a producer, and yield the producer."""
    sentinels = ",".join(node.resp_ordered for node in cluster.nodes)
    options = {"cwd": KIT, "env": os.environ | {"SENTINELS": sentinels, "RAN_PATH": str(ran)}}
    work = [sys.executable, "-m", "celery", "-A", "numbered_tasks", "worker", "--concurrency=2"]
    send = [sys.executable, "numbered_tasks.py"]
    with (
        sent.open("w") as out,
        subprocess.Popen(work, **options) as worker,
        subprocess.Popen(send, stdin=subprocess.PIPE, stdout=out, **options) as producer,
    ):
        try:
            yield producer
        finally:
            producer.kill()
            worker.terminate()


@pytest.mark.parametrize("nodes", [3, 5])
async def test_no_task_is_lost_or_repeated(tmp_path, nodes):
    lay_out(tmp_path, LAST_RELEASE, nodes)
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    ports = "--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0"
    options = (*UNHURRIED, *ports, "--data-dir", str(tmp_path / "{node}-data"))
    sent, ran, logs = tmp_path / "sent", tmp_path / "ran", tmp_path / "logs"
    ran.touch()

    async def wait_for_tasks():
        wanted = len(numbers_in(sent)) + TASKS_PER_STEP
        await wait_for(lambda: max(numbers_in(ran), default=0) >= wanted)

    async with launch_cluster(nodes, options=options, command=command, log_dir=logs) as cluster:
        with redis_at(cluster.nodes[0], IDLE_DATABASE) as client:
            client.mset(SESSIONS)
        with celery_programs(cluster, sent, ran) as producer:
            await wait_for_tasks()
            for node in cluster.nodes:
                drained = await drain(cluster, node)
                assert drained.returncode == 0, drained.stderr
                assert await node.wait() == 0
                await wait_for_tasks()
                install(ROOT, tmp_path, node.id)
                await node.restart()
                await wait_for_tasks()
            producer.stdin.close()
            assert await trio.to_thread.run_sync(producer.wait) == 0
            await wait_for(lambda: {*numbers_in(ran)} >= {*numbers_in(sent)})
        assert Counter(numbers_in(ran)) == Counter(numbers_in(sent))
        with redis_at(cluster.nodes[-1], 16) as client:
            assert (client.llen("celery"), client.hlen("unacked")) == (0, 0)
        with redis_at(cluster.nodes[-1], IDLE_DATABASE) as client:
            assert client.mget(SESSIONS) == [*SESSIONS.values()]
    for node in cluster.nodes:
        assert "Traceback" not in node.log_path.read_text()
        assert " has sent " not in node.log_path.read_text(), "a message was not understood"
