"""Plays the worst day of each task queue at three nodes with disks, and at a real Redis.

    python tests/redis/worst_day/run.py [celery purge ...] [--tasks 100000] [--tls] [--redis PATH]

Names choose libraries and events. It prints the seconds of each event, or FAILED; only failures at
the nodes count for the exit code. The packages are those of `../programs`.

The events of `SIZES` are functions of each `day_of_NAME.py`. Those of `TROUBLES` strike while a
worker is busy. That worker has to go on by itself, and each task that was sent has to be done, or
lie where its library keeps interrupted tasks. Clients use the nodes as sentinels.
"""

import argparse
import json
import signal
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack, contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[2]))

import redis  # noqa: E402
import trio  # noqa: E402

from cluster.launch import launch_cluster  # noqa: E402
from cluster.launch.certificate import make_certificate  # noqa: E402
from tests.kit.ports import free_port  # noqa: E402
from tests.redis.differential import redis_process  # noqa: E402
from tests.redis.programs.run import install, running  # noqa: E402

LIBRARIES = ("celery", "rq", "dramatiq", "huey")
SIZES = ("purge", "schedule", "dead_worker", "groups")
TROUBLES = ("lost_majority", "cut_off", "rolling_restart", "full_memory")
OUTAGE_S = 15
"""Longer than the timeouts of clients and nodes."""
BUSY_TASKS = 16
SMALL_MEMORY = 8 << 20
FILLING_BYTES = 50_000


class Nodes:
    """The troubles of a cluster. Within each block, clients have to be served."""

    name = "nodes"

    def __init__(self, nodes, ca):
        self.nodes, self.ca = nodes, ca
        self.urls = [f"redis://{node.resp}/16" for node in nodes]

    def by_clients(self):
        def clients(node):
            address = node.resp.split(":")
            with redis.Redis(*address, ssl=bool(self.ca), ssl_ca_certs=self.ca) as client:
                return client.info("clients")["connected_clients"]

        return sorted(self.nodes, key=clients)

    @contextmanager
    def lost_majority(self):
        async def lose(nodes):
            for node in nodes:
                await node.kill()
            await trio.sleep(OUTAGE_S)
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(node.restart)

        trio.from_thread.run(lose, self.by_clients()[:2])
        yield

    @contextmanager
    def cut_off(self):
        *rest, own = (f"{node.id},{node.ws}" for node in self.by_clients())
        ways = {"out": (own, ",".join(rest)), "in": (",".join(rest), own)}
        for name, (sources, targets) in ways.items():
            self.order(action="add", id=name, kind="cut", sources=sources, targets=targets)
        try:
            time.sleep(OUTAGE_S)
            yield
        finally:
            for name in ways:
                self.order(action="stop", id=name)

    def order(self, **fault):
        for node in self.nodes:
            url = f"{'https' if self.ca else 'http'}://{node.http}/dist/faults"
            trust = ssl.create_default_context(cafile=self.ca) if self.ca else None
            urllib.request.urlopen(url, json.dumps(fault).encode(), 60, context=trust).close()

    @contextmanager
    def rolling_restart(self):
        for node in self.nodes:
            trio.from_thread.run(node.restart)
        yield


class OneRedis:
    """The nearest troubles of a single Redis: it crashes, stands still, or is restarted."""

    name, ca = "Redis", ""

    def __init__(self, stack, program, options):
        port = free_port()
        self.urls = [f"redis://127.0.0.1:{port}/16"]
        self.start = lambda: stack.enter_context(redis_process(program, port, *options))
        self.process = self.start()

    @contextmanager
    def lost_majority(self):
        self.process.kill()
        time.sleep(OUTAGE_S)
        self.process = self.start()
        yield

    @contextmanager
    def cut_off(self):
        self.process.send_signal(signal.SIGSTOP)
        time.sleep(OUTAGE_S)
        self.process.send_signal(signal.SIGCONT)
        yield

    @contextmanager
    def rolling_restart(self):
        self.process.terminate()
        self.process.wait()
        self.process = self.start()
        yield


class DayEvent:
    """One event of a library. Its programs work in a folder; see `tasks.py` for the files."""

    def __init__(self, given, library, server, folder):
        self.given, self.library, self.server, self.folder = given, library, server, folder

    def start(self, call):
        code = f"import tasks, day_of_{self.library} as day; {call}"
        values = {
            "TASKS": self.given.tasks,
            "TASK_BYTES": self.given.task_bytes,
            "CA": self.server.ca,
        }
        return running(self.given.python, code, self.server.urls, self.folder, HERE, **values)

    def run(self, call):
        with self.start(call) as process:
            assert process.wait(self.given.patience) == 0, f"{call} has failed"

    def strike(self, trouble):
        gate = self.folder / "gate"
        gate.touch()
        with self.start("day.work()") as worker, ExitStack() as stack:
            self.run(f"tasks.send(day, {BUSY_TASKS}); tasks.wait_until(tasks.BEGUN.exists)")
            if trouble == "full_memory":
                self.run(f"tasks.fill(day, {4 * SMALL_MEMORY // FILLING_BYTES}, {FILLING_BYTES})")
            gate.unlink()
            if trouble != "full_memory":
                stack.enter_context(getattr(self.server, trouble)())
            until = time.monotonic() + self.given.patience
            with self.start("tasks.goes_on(day)") as check:
                while check.poll() is None:
                    assert worker.poll() is None, "the worker has ended"
                    assert time.monotonic() < until, "tasks are not done"
                    time.sleep(0.1)
            assert check.returncode == 0, "tasks.goes_on has failed"

    def play(self, event):
        """Returns its seconds, or FAILED after the end of its output is printed."""
        began = time.monotonic()
        try:
            self.run(f"day.{event}()") if event in SIZES else self.strike(event)
        except (AssertionError, subprocess.TimeoutExpired) as error:
            output = (self.folder / "output").read_text(errors="replace")[-8000:]
            sys.stderr.write(f"{output}\n{self.library} {event} at {self.server.name}: {error}\n")
            return "FAILED"
        return f"{time.monotonic() - began:.1f} s"


async def at_nodes(given, library, event):
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        options = ["--resp", "127.0.0.1:0", "--chaos", "--data-dir", f"{folder}/{{node}}"]
        options += ["--memory-max", f"{SMALL_MEMORY}B", "--value-max", "256KiB"] * (
            event == "full_memory"
        )
        options += ["--resp-redeliver", "all"] * (library == "huey")
        ca = ""
        if given.tls:
            files = await make_certificate(Path(folder))
            ca = files.ca
            options += ["--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", ca]
        async with launch_cluster(3, options=[*options, *given.node_options.split()]) as cluster:
            day = DayEvent(given, library, Nodes(cluster.nodes, ca), Path(folder))
            return await trio.to_thread.run_sync(day.play, event)


def at_redis(given, library, event):
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, ExitStack() as stack:
        options = ["--dir", folder, "--appendonly", "yes"]
        options += ["--maxmemory", str(SMALL_MEMORY)] * (event == "full_memory")
        server = OneRedis(stack, given.redis, options)
        return DayEvent(given, library, server, Path(folder)).play(event)


def main():
    events = SIZES + TROUBLES
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", help=f"of {', '.join(LIBRARIES + events)}")
    parser.add_argument("--tasks", type=int, default=1000, help="of a backlog; groups have a tenth")
    parser.add_argument("--task-bytes", type=int, default=10, help="of the argument of each")
    parser.add_argument("--patience", type=float, help="seconds for an event; default: by --tasks")
    parser.add_argument("--tls", action="store_true", help="at the nodes; needs openssl")
    parser.add_argument("--redis", metavar="PATH", help="of a redis-server")
    parser.add_argument("--python", metavar="PATH", help="one that has the packages already")
    parser.add_argument("--node-options", default="", help="further ones, as one text")
    given = parser.parse_args()
    if unknown := {*given.names} - {*LIBRARIES, *events}:
        parser.error(f"no library or event: {', '.join(sorted(unknown))}")
    given.python, has_failed = given.python or install(), False
    given.patience = given.patience or 600 + given.tasks / 20
    for library in [each for each in LIBRARIES if each in given.names] or LIBRARIES:
        for event in [each for each in events if each in given.names] or events:
            ours = trio.run(at_nodes, given, library, event)
            theirs = f"  Redis {at_redis(given, library, event):>8}" if given.redis else ""
            print(f"{library:9}{event:16} nodes {ours:>8}{theirs}", flush=True)  # noqa: T201
            has_failed |= ours == "FAILED"
    return has_failed


if __name__ == "__main__":
    sys.exit(main())
