"""Real workers of Celery and Sidekiq with empty jobs, and the commands of requests with sessions.

Each load is started with a folder, a port and a number of workers. It yields a function that begins
a call and returns its `Future`. A job is complete when a worker has run it.
"""

import itertools
import os
import random
import socket
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import redis
from celery import Celery
from kombu.exceptions import OperationalError

from cluster.redis.core.commands.answers import encoded
from tests.redis.applications.application import JOB_S, START_S, wait_for
from tests.redis.applications.with_sidekiq import Sidekiq
from tests.redis.programs.run import process_group

HERE = Path(__file__).parent
SIDEKIQ_PRODUCERS = 5
"""For each worker: as many as the connections of a process that enqueues jobs."""
SESSIONS = [b"session:%d" % number for number in range(100)]
SESSION = b"x" * 500


@contextmanager
def awaited_jobs(folder):
    """Yield a function that returns the name and the future of a new job.

    Workers write the names of their jobs to `done`, which is a pipe to this process.
    """
    futures = {}
    names = map(str, itertools.count())

    def new_job():
        name = next(names)
        futures[name] = Future()
        return name, futures[name]

    def complete_jobs():
        while name := done.readline().strip():
            assert name in futures, f"job {name} has run twice"
            futures.pop(name).set_result(None)

    os.mkfifo(folder / "done")
    with os.fdopen(os.open(folder / "done", os.O_RDWR)) as done, ThreadPoolExecutor(1) as thread:
        reader = thread.submit(complete_jobs)
        try:
            yield new_job
        finally:
            os.write(done.fileno(), b"\n")
            reader.result()


@contextmanager
def sidekiq_jobs(folder, port, workers):
    """A worker is a process with the default of ten threads."""

    def have_workers_started():
        application.check_processes()
        return client.scard("processes") == workers

    def begin():
        name, future = new_job()
        producers.stdin.write(f"{name}\n".encode())
        return future

    command = ["ruby", HERE / "producers.rb", str(SIDEKIQ_PRODUCERS * workers)]
    with awaited_jobs(folder) as new_job, Sidekiq(folder, port) as application:
        variables = {"PATH": os.environ["PATH"], "REDIS_URL": application.redis}
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, bufsize=0, env=variables
        ) as producers:
            for _ in range(workers):
                application.serve("sidekiq", "--require", application.files / "jobs.rb")
            with redis.from_url(application.redis, socket_timeout=JOB_S) as client:
                wait_for(have_workers_started, START_S, pause_s=0.2)
            yield begin


@contextmanager
def celery_tasks(folder, port, workers):
    """A worker has two processes, and there is a producer for each. No result is stored."""

    def have_workers_started():
        log = (folder / "output").read_text()
        assert all(each.poll() is None for each in processes), log
        return log.count(" ready.") == workers

    def send(name, future):
        try:
            app.send_task("plain", [name])
        except OperationalError as error:
            future.set_exception(error)

    def begin():
        name, future = new_job()
        producers.submit(send, name, future)
        return future

    url = f"redis://127.0.0.1:{port}/0"
    command = [sys.executable, "-m", "celery", "--app", "celery_tasks", "--broker", url, "worker"]
    command += ["--concurrency", "2", "--loglevel", "info", "--hostname"]
    with ExitStack() as stack:
        new_job = stack.enter_context(awaited_jobs(folder))
        processes = [
            stack.enter_context(process_group([*command, f"w{n}"], folder, {"PYTHONPATH": HERE}))
            for n in range(workers)
        ]
        app = stack.enter_context(Celery(broker=url, set_as_current=False))
        producers = stack.enter_context(ThreadPoolExecutor(workers))
        wait_for(have_workers_started, START_S)
        yield begin


@contextmanager
def sessions(request, _folder, port, workers):
    """Store the sessions. A worker is a thread that serves one request at a time."""
    with (
        redis.Redis("127.0.0.1", port, socket_timeout=JOB_S) as client,
        ThreadPoolExecutor(workers) as threads,
    ):
        for key in SESSIONS:
            client.set(key, SESSION, ex=1440)
        yield lambda: threads.submit(request, client, port, random.choice(SESSIONS))


def php_request(_client, port, key):
    """Send what phpredis does for a request that changes its session, on a new connection."""
    with (
        socket.create_connection(("127.0.0.1", port), JOB_S) as connection,
        connection.makefile("rb") as answers,
    ):
        connection.sendall(encoded([b"GET", key]))
        assert answers.readline() == b"$%d\r\n" % len(SESSION)
        assert answers.readline() == SESSION + b"\r\n"
        connection.sendall(encoded([b"SETEX", key, b"1440", SESSION]))
        assert answers.readline() == b"+OK\r\n"


def django_request(client, _port, key):
    """Send what Django does for a request that reads its session, on a connection that stays."""
    assert client.get(key) == SESSION


class Load(NamedTuple):
    title: str
    start: Callable
    few_workers: int
    many_workers: int
    calls_per_worker: int
    """So many open calls keep a worker busy."""


LOADS = {
    "celery": Load("Celery tasks", celery_tasks, 1, 8, calls_per_worker=8),
    "sidekiq": Load("Sidekiq jobs", sidekiq_jobs, 1, 4, calls_per_worker=20),
    "php": Load("changed sessions", partial(sessions, php_request), 2, 32, calls_per_worker=1),
    "django": Load("read sessions", partial(sessions, django_request), 2, 32, calls_per_worker=1),
}
