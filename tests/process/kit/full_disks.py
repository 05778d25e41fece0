"""A Celery backlog fills three small disks, a node restarts, and a worker drains the queue.

    unshare -rm python -m tests.process.kit.full_disks DIRECTORY DISK_MIB TASK_BYTES

It mounts the disks in the empty DIRECTORY, so it needs a mount namespace of its own. This module is
also the Celery application, whose tasks append their numbers to the file `RAN_PATH`.
"""

import os
import sys
from functools import partial
from pathlib import Path

import pytest
import redis
import trio
from celery import Celery
from kombu.exceptions import OperationalError

from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

MODULE = "tests.process.kit.full_disks"
DRAIN_S = 300

app = Celery(task_acks_late=True, task_publish_retry=False)


@app.task(name="note")
def note(number, _payload):
    with Path(os.environ["RAN_PATH"]).open("a") as file:
        file.write(f"{number}\n")


def send_until_refused(first, count, task_bytes):
    """Return how many tasks were accepted, and the error."""
    for sent in range(count):
        try:
            note.delay(first + sent, "x" * task_bytes)
        except (OperationalError, redis.ResponseError) as error:
            return sent, str(error)
    pytest.fail("no task was refused")


async def main(home, disk_bytes, task_bytes):
    for name in "n1", "n2", "n3":
        (home / name).mkdir()
        options = f"size={disk_bytes},mode=700"
        await trio.run_process(["mount", "-t", "tmpfs", "-o", options, "disk", home / name])
    options = (*UNHURRIED, "--resp-ordered", "127.0.0.1:0", "--data-dir", f"{home}/{{node}}")
    async with launch_cluster(3, options=options, log_dir=home / "logs") as cluster:
        leader, second, _ = cluster.nodes
        app.conf.broker_url = f"redis://{leader.resp_ordered}/0"
        send = partial(send_until_refused, count=disk_bytes // task_bytes, task_bytes=task_bytes)
        sent, error = await trio.to_thread.run_sync(send, 0)
        print(f"{sent} tasks were accepted, and then: {error}", flush=True)  # noqa: T201
        assert "has no room on its disk" in error

        await leader.kill()
        await leader.restart(PATIENCE_S)
        (ran := home / "ran").touch()
        broker = f"redis://{second.resp_ordered}/0"
        worker = [sys.executable, "-m", "celery", "-b", broker, "-A", MODULE, "worker", "-Psolo"]
        worker += ["--without-mingle", "--without-gossip", f"--logfile={home}/worker.log"]
        run = partial(trio.run_process, worker, env={**os.environ, "RAN_PATH": str(ran)})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            with trio.move_on_after(DRAIN_S):
                while len({*ran.read_text().split()}) < sent:  # noqa: ASYNC110 - another process
                    await trio.sleep(0.2)
            nursery.cancel_scope.cancel()
        numbers = sorted(map(int, ran.read_text().split()))
        assert numbers == [*range(sent)], "each task has run once"

        again, _ = await trio.to_thread.run_sync(send, sent)
        print(f"all have run once, and {again} more were accepted", flush=True)  # noqa: T201
        assert again > 0.9 * sent
        assert not [x.id for x in cluster.nodes if "No space left" in x.log_path.read_text()]


if __name__ == "__main__":
    trio.run(main, Path(sys.argv[1]), int(sys.argv[2]) << 20, int(sys.argv[3]))
