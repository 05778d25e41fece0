"""Celery, as docs/examples sets it up, loses no task with a node."""

import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED, wait_gauge

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
OPTIONS = (*UNHURRIED, "--resp-ordered", "127.0.0.1:0")
TASKS = 5_000
VICTIMS = ("n2", "n1", "n2", "n1")
"""The leader at first; then each time the node to which the clients have moved."""
WORKER = "-m celery --app counted_tasks worker --pool solo --without-mingle --without-gossip"
WORKERS = 4
"""They share commits, and one of them is likely to have a pop under way when its node dies."""
VISITOR = """
from django.test import Client
from django_celery import app
browser = Client(SERVER_NAME="127.0.0.1")
task = browser.post("/orders/7").json()["task"]
app.AsyncResult(task).get()
assert browser.get("/invoice").json() == {"invoice": "invoice-7.pdf"}
assert browser.get("/prices/3").json() == {"price": 30}
"""


@contextmanager
def program(cluster, folder, *arguments):
    variables = {
        "PYTHONPATH": os.pathsep.join([f"{ROOT}/docs/examples", f"{ROOT}/tests/process/kit"]),
        "REDIS_URL": f"redis://{cluster.node('n3').resp_ordered}",
        "BROKER_NODES": ",".join(node.resp_ordered for node in cluster.nodes),
    }
    with subprocess.Popen(
        [sys.executable, *arguments], cwd=folder, env=os.environ | variables,
        stdin=subprocess.PIPE, text=True, bufsize=1,
    ) as process:  # fmt: skip
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.nightly
async def test_no_task_is_lost_while_nodes_are_killed(tmp_path):
    ran = tmp_path / "ran"
    ran.touch()

    async def wait_until_run(count):
        """Wait until `count` different tasks have run; fail only if progress stops."""
        done_before, until = 0, trio.current_time() + PATIENCE_S
        while (done := len({*ran.read_text().split()})) < count:
            if done > done_before:
                done_before, until = done, trio.current_time() + PATIENCE_S
            assert trio.current_time() < until, f"only {done} of {count} tasks have run"
            assert [each.poll() for each in (sender, *workers)] == [None] * (1 + WORKERS)
            await trio.sleep(0.1)

    async with (
        launch_cluster(3, options=OPTIONS, log_dir=tmp_path) as cluster,
        connect(cluster.nodes[2].ws, timeout=PATIENCE_S) as cache,
    ):
        with redis.from_url(f"redis://{cluster.node('n2').resp_ordered}/0") as first:
            await trio.to_thread.run_sync(first.llen, "celery")  # makes n2 the leader
        with ExitStack() as stack:

            def start(*arguments):
                return stack.enter_context(program(cluster, tmp_path, *arguments))

            workers = [start(*WORKER.split(), f"--hostname=w{n}") for n in range(WORKERS)]
            sender = start("-m", "counted_tasks")
            step = TASKS // len(VICTIMS)
            for sent, victim in zip(range(0, TASKS, step), VICTIMS, strict=True):
                sender.stdin.write(f"{sent} {sent + step}\n")
                await wait_until_run(sent + step // 10)
                await cluster.node(victim).kill()
                await cluster.node(victim).restart()
                await wait_gauge(cache, victim, "hypercache_dist_partitions_warming", 0)
            visitor = start("-c", VISITOR)
            await wait_until_run(TASKS)
            assert await trio.to_thread.run_sync(visitor.wait, PATIENCE_S) == 0
