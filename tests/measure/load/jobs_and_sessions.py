"""Measures the CPU time of the nodes for an empty job, and for a request with a session.

    python tests/measure/load/jobs_and_sessions.py [LOAD ...] [--redis PATH] [--seconds 6]

Three nodes with disks run behind the manual's HAProxy, beside a Redis with `appendonly yes`. The
two take three turns each at the same rate. It prints the median and the range of the CPU time for a
call, which includes what the servers do when idle, and the rate that would take 40 % of a core.

It needs `haproxy`, `redis-server` and `sidekiq`.
"""

import argparse
import random
import socket
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parents[3]))

import redis
import trio
from celery import Celery

from cluster.bench.accounting import cpu_seconds
from cluster.launch import launch_cluster
from cluster.redis.core.commands.answers import encoded
from tests.redis.applications.application import JOB_S, wait_for
from tests.redis.applications.balancer import haproxy
from tests.redis.applications.run import OPTIONS, emptied
from tests.redis.applications.with_sidekiq import Sidekiq
from tests.redis.differential import free_port, redis_process
from tests.redis.programs.run import process_group

BUSY_SHARE = 0.4
"""Of a core. It is the limit that docs/operating/sizing.md gives for three nodes."""
WARM_UP_S = 2
ROUNDS = 3
CALLERS = 5
"""As many as the connections of a process that enqueues jobs for Sidekiq."""
SESSIONS = [b"session:%d" % number for number in range(100)]
SESSION = b"x" * 500

# Each load yields two functions: one makes a call, and one counts the calls that are complete.


@contextmanager
def sidekiq_jobs(folder, port):
    """One worker process, with the default of ten threads."""
    with Sidekiq(folder, port) as application:
        application.start()
        yield (
            lambda: application.shop.ask("/enqueue", ["plain"]),
            lambda: len(application.names_in("done")),
        )


@contextmanager
def celery_tasks(folder, port):
    """One worker with two processes runs a built-in task that does nothing. No result is stored."""
    url = f"redis://127.0.0.1:{port}/0"
    worker = [sys.executable, "-m", "celery", "--broker", url, "worker", "-c", "2", "-l", "info"]

    def log():
        return (folder / "output").read_text()

    with process_group(worker, folder, {}), Celery(broker=url, set_as_current=False) as app:
        wait_for(lambda: " ready." in log())
        yield lambda: app.send_task("celery.accumulate"), lambda: log().count(" succeeded in ")


@contextmanager
def sessions(port, request):
    """Store the sessions. Each call is a request for one of them."""
    served = []
    with redis.Redis("127.0.0.1", port, socket_timeout=JOB_S) as client:
        for key in SESSIONS:
            client.set(key, SESSION, ex=1440)

        def call():
            request(client, random.choice(SESSIONS))
            served.append(True)

        yield call, lambda: len(served)


def php_requests(_folder, port):
    """What phpredis sends for a request that changes its session, on a new connection."""

    def request(_client, key):
        with (
            socket.create_connection(("127.0.0.1", port), JOB_S) as connection,
            connection.makefile("rb") as answers,
        ):
            connection.sendall(encoded([b"GET", key]))
            assert answers.readline() == b"$%d\r\n" % len(SESSION)
            assert answers.readline() == SESSION + b"\r\n"
            connection.sendall(encoded([b"SETEX", key, b"1440", SESSION]))
            assert answers.readline() == b"+OK\r\n"

    return sessions(port, request)


def django_requests(_folder, port):
    """What Django sends for a request that only reads its session, on a connection that stays."""

    def request(client, key):
        assert client.get(key) == SESSION

    return sessions(port, request)


LOADS = {
    "sidekiq": (sidekiq_jobs, 30),
    "celery": (celery_tasks, 20),
    "php": (php_requests, 50),
    "django": (django_requests, 200),
}
"""With their calls a second. Each is near the result, since calls cost less at a higher rate."""


class Round(NamedTuple):
    rate: float
    """Calls a second. It is below the load's rate if the machine is too slow."""
    busiest_s: float
    """CPU time of the busiest server for a call."""
    total_s: float
    """CPU time of all servers for a call."""


def play_round(load, pids, rate, seconds):
    """Begin calls at random times, and wait until all are complete."""
    call, count_complete = load
    count = round(rate * seconds)
    expected = count_complete() + count
    moments = sorted(random.uniform(0, seconds) for _ in range(count))
    before = [cpu_seconds([pid]) for pid in pids]
    began = time.monotonic()
    with ThreadPoolExecutor(CALLERS) as callers:
        calls = []
        for moment in moments:
            time.sleep(max(0, began + moment - time.monotonic()))
            calls.append(callers.submit(call))
    for each in calls:
        each.result()
    wait_for(lambda: count_complete() == expected, pause_s=0.01)
    used = [cpu_seconds([pid]) - earlier for pid, earlier in zip(pids, before, strict=True)]
    return Round(count / (time.monotonic() - began), max(used) / count, sum(used) / count)


def spread(figures, digits):
    """Returns the median and the range as text."""
    low, median, high = min(figures), statistics.median(figures), max(figures)
    return f"{median:.{digits}f} ({low:.{digits}f} to {high:.{digits}f})"


def report(name, ours, theirs):
    rows = {
        "busiest node, ms a call": spread([each.busiest_s * 1000 for each in ours], 2),
        "all nodes, ms a call": spread([each.total_s * 1000 for each in ours], 2),
        "Redis, ms a call": spread([each.total_s * 1000 for each in theirs], 3),
        "calls a second, played": spread([each.rate for each in ours], 0),
        "calls a second, at 40 %": spread([BUSY_SHARE / each.busiest_s for each in ours], 0),
    }
    for title, text in rows.items():
        print(f"{name:9}{title:26}{text}", flush=True)  # noqa: T201


def measure(name, given, cluster, folder):
    load, rate = LOADS[name]
    port = free_port()
    disk = ("--dir", emptied(folder / "redis"), "--appendonly", "yes")
    with ExitStack() as stack:
        balancer = stack.enter_context(haproxy(cluster.nodes, emptied(folder / "haproxy")))
        server = stack.enter_context(redis_process(given.redis, port, *disk))
        at_nodes = stack.enter_context(load(emptied(folder / "at-nodes"), balancer))
        at_redis = stack.enter_context(load(emptied(folder / "at-redis"), port))
        ours, theirs = [], []
        for seconds in (WARM_UP_S, *[given.seconds] * ROUNDS):
            ours.append(play_round(at_nodes, cluster.pids, rate, seconds))
            theirs.append(play_round(at_redis, [server.pid], rate, seconds))
    report(name, ours[-ROUNDS:], theirs[-ROUNDS:])


async def at_new_nodes(name, given):
    with tempfile.TemporaryDirectory() as folder:
        options = [*OPTIONS, "--data-dir", f"{folder}/{{node}}"]
        async with launch_cluster(3, options=options) as cluster:
            await trio.to_thread.run_sync(measure, name, given, cluster, Path(folder))


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("loads", nargs="*", help=f"of {', '.join(LOADS)}; default: all")
    parser.add_argument("--redis", metavar="PATH", default="redis-server", help="of that program")
    parser.add_argument("--seconds", type=float, default=6, help="of a measured round")
    given = parser.parse_args()
    if not {*given.loads} <= {*LOADS}:
        parser.error(f"the loads are {', '.join(LOADS)}")
    for name in given.loads or LOADS:
        trio.run(at_new_nodes, name, given)


if __name__ == "__main__":
    main()
