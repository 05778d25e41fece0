"""The pool of worker processes: results, hanging workers, and cleanup."""

import multiprocessing
import os
import sys
import time
from collections import deque

import pytest

from chaos.runner import pool as pool_module
from chaos.runner.pool import Lost, Pool

HANG_S = 600


def work(task):
    """Misbehave as the task says, or return (task, pid, hash randomization, hash seed)."""
    if task == "hang":
        time.sleep(HANG_S)
    if task == "spin":
        while True:
            pass
    if task == "die":
        os._exit(7)
    return task, os.getpid(), sys.flags.hash_randomization, os.environ["PYTHONHASHSEED"]


def next_of(tasks):
    waiting = deque(tasks)
    return lambda: waiting.popleft() if waiting else None


@pytest.mark.slow
def test_every_task_is_done_by_processes_of_different_hash_seeds():
    pool = Pool(work, jobs=2, limit_s=lambda _: 60.0, hash_seed=11)
    done = list(pool.run(next_of(range(6))))
    assert sorted(task for task, _ in done) == list(range(6))
    assert all(echoed == task for task, (echoed, *_) in done)
    assert {hash_seed for _, (*_, hash_seed) in done} <= {"11", "12"}
    assert all(pid != os.getpid() for _, (_, pid, *_) in done)
    assert "PYTHONHASHSEED" not in os.environ or os.environ["PYTHONHASHSEED"] not in ("11", "12")


@pytest.mark.slow
def test_a_process_that_hangs_or_dies_is_replaced_and_its_task_reported(monkeypatch):
    monkeypatch.setattr(pool_module, "SLOWER_MAX", 200.0)  # so that a busy machine is no hanging
    limits = {"hang": 0.005, "spin": 0.5}
    pool = Pool(work, jobs=1, limit_s=lambda task: limits.get(task, 60.0))
    done = dict(pool.run(next_of(["a", "die", "b", "hang", "c", "spin"])))
    assert done["die"] == Lost("its process exited with code 7")
    assert done["hang"] == Lost("it hung and was killed")
    assert done["spin"] == Lost("it ran too long and was terminated")
    assert [done[name][0] for name in "abc"] == ["a", "b", "c"]


@pytest.mark.slow
def test_the_pool_runs_tasks_added_after_a_result():
    waiting = deque([1])
    pool = Pool(work, jobs=2, limit_s=lambda _: 60.0)
    seen = []
    for task, _ in pool.run(lambda: waiting.popleft() if waiting else None):
        seen.append(task)
        if task < 3:
            waiting.append(task + 1)
    assert seen == [1, 2, 3]


@pytest.mark.slow
def test_a_batch_that_is_given_up_leaves_no_process():
    pool = Pool(work, jobs=2, limit_s=lambda _: 60.0)
    running = pool.run(next_of(["x", "hang", "y"]))
    _, (_, pid, *_) = next(running)
    started = time.monotonic()
    running.close()
    assert time.monotonic() - started < HANG_S / 2
    assert pid not in [child.pid for child in multiprocessing.active_children()]
