"""Workers of real web servers share a near cache. `-s` shows the measured staleness."""

import http.client
import itertools
import json
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import attrs
import pytest
import trio

from cluster.client.near.options import AGE_S
from cluster.launch import launch_cluster
from tests.kit.waiting import block_until, until
from tests.measure.markdown import print_head, print_row
from tests.process.kit.raw import PATIENCE_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.nightly,
    pytest.mark.skipif(sys.platform != "linux", reason="requires Linux"),
]

ROOT = Path(__file__).parents[3]
SHOP = "tests.process.web.shop"
GUNICORN = "gunicorn --config limits.py --workers 3 --bind fd://{}"
UVICORN = f"uvicorn --workers 2 --timeout-worker-healthcheck {PATIENCE_S:.0f} --fd {{}} --factory"
PRELOADED = f"{GUNICORN} --preload {SHOP}:django_wsgi()"
SERVERS = {  # the command, and how many workers have to take part
    "django-preload-recycling": (f"{PRELOADED} --max-requests 20", 7),
    "django-gevent": (f"{GUNICORN} --worker-class gevent {SHOP}:django_wsgi()", 2),
    "flask-recycling": (f"{GUNICORN} --max-requests 60 {SHOP}:flask_app()", 4),
    "django-uvicorn": (f"{UVICORN} {SHOP}:django_asgi", 2),
    "starlette-uvicorn": (f"{UVICORN} {SHOP}:starlette_app", 2),
}
KEYS = [f"page{number}" for number in range(8)]
FAULT_S = 2.0


@attrs.frozen
class Visit:
    host: "Host"
    key: str
    number: int | None
    """None: the key had no value."""
    began: float
    ended: float
    pid: int
    hits: int
    misses: int


@attrs.frozen
class Failure:
    host: "Host"
    key: str
    number: int | None
    """None for a read."""
    began: float
    ended: float


@attrs.frozen
class Host:
    """A web server with its own directory for shared caches."""

    address: tuple
    pid: int
    directory: Path

    def visit(self, key, number=None):
        with closing(http.client.HTTPConnection(*self.address, timeout=PATIENCE_S)) as connection:
            connection.request("GET", f"/{key}" if number is None else f"/{key}/{number}")
            response = connection.getresponse()
            if response.status != http.HTTPStatus.OK:
                raise http.client.HTTPException(response.status)
            fields = json.loads(response.read())
        page = fields.pop("page")
        [found] = [None] if page is None else {*map(int, page.split())}
        return Visit(self, key, found, **fields)

    def files(self):
        return [*self.directory.glob("hypercache-*/*/*")]

    def workers(self):
        return [*map(int, subprocess.check_output(["pgrep", "-P", str(self.pid)]).split())]


@contextmanager
def serving(command, nodes, directory):
    directory.mkdir(exist_ok=True)
    limits = f"timeout = {PATIENCE_S:.0f}\ncontrol_socket_disable = True\n"
    (directory / "limits.py").write_text(limits)
    settings = {
        "PYTHONPATH": str(ROOT),
        "SHOP_DIRECTORY": str(directory),
        "SHOP_NODES": ",".join(nodes),
        "SHOP_TIMEOUT": str(PATIENCE_S),
    }
    with socket.create_server(("127.0.0.1", 0)) as listener, (directory / "log").open("a") as log:
        address = listener.getsockname()
        server = subprocess.Popen(
            [sys.executable, "-m", *command.format(listener.fileno()).split()],
            cwd=directory,
            env=os.environ | settings,
            pass_fds=[listener.fileno()],
            stdout=log,
            stderr=log,
            process_group=0,
        )
    with server:
        try:
            yield Host(address, server.pid, directory)
        finally:
            server.terminate()


@pytest.mark.parametrize("name", SERVERS)
def test_workers_are_served_what_other_workers_have_written(name, shared_cluster, tmp_path):
    command, workers = SERVERS[name]
    numbers, latest, served = itertools.count(), {}, set()

    def enough_workers_were_served():
        write = host.visit(name, next(numbers))
        latest[write.pid] = write
        reads = [*pool.map(host.visit, [name] * 4)]
        assert {each.number for each in reads} == {write.number}
        for pid, read in {each.pid: each for each in sorted(reads, key=lambda e: e.ended)}.items():
            if pid != write.pid and pid in latest and read.misses == latest[pid].misses:
                assert read.hits > latest[pid].hits
                served.add(pid)
            latest[pid] = read
        return len(served) >= workers

    with serving(command, shared_cluster.addresses, tmp_path) as host, ThreadPoolExecutor() as pool:
        block_until(enough_workers_were_served)
        block_until(lambda: len(host.files()) == 1)
    assert "Traceback" not in (tmp_path / "log").read_text()


def test_a_deployment_removes_the_file_of_a_killed_one_and_its_own(shared_cluster, tmp_path):
    with serving(PRELOADED, shared_cluster.addresses[:1], tmp_path) as host:
        host.visit("deployment", 1)
        os.killpg(host.pid, signal.SIGKILL)
    [left] = host.files()
    with serving(PRELOADED, shared_cluster.addresses, tmp_path) as host:
        assert host.visit("deployment").number == 1
        [own] = host.files()
        assert own.parent != left.parent
    assert not host.files()


def scramble(path):
    with path.open("r+b") as file:
        file.write(random.Random(1).randbytes(path.stat().st_size))


async def test_workers_recover_from_damage_between_requests(shared_cluster, tmp_path):
    def is_hit(number):
        first, second = host.visit("damage"), host.visit("damage")
        assert first.number == second.number == number
        return first.pid == second.pid and second.hits > first.hits

    with serving(PRELOADED, shared_cluster.addresses, tmp_path) as host:
        for number, harm in enumerate([scramble, Path.unlink, lambda path: os.truncate(path, 0)]):
            host.visit("damage", 10)
            harm(*host.files())
            await trio.sleep(AGE_S)
            host.visit("damage", number)
            await until(lambda number=number: is_hit(number))


class Traffic:
    """Visitors of several hosts. Each key has one writer, whose numbers increase."""

    def __init__(self, hosts):
        self.hosts = hosts
        self.writes = [host.visit(key, 0) for key in KEYS for host in hosts]
        self.reads, self.failures, self.kills = [], [], []
        self.refused_writes = []
        """Writes that raised an error in the view. The backend then deletes the old value."""
        self.is_over = threading.Event()

    def read(self, seed):
        rng = random.Random(seed)
        while not self.is_over.wait(0.01):
            self._visit(self.reads, rng.choice(self.hosts), rng.choice(KEYS))

    def write(self, key):
        rng, numbers = random.Random(key), itertools.count(1)
        while not self.is_over.wait(rng.uniform(0, 8 * AGE_S)):
            self._visit(self.writes, rng.choice(self.hosts), key, next(numbers))

    def _visit(self, visits, host, key, number=None):
        began = time.monotonic()
        try:
            visits.append(host.visit(key, number))
        except (ConnectionError, http.client.HTTPException, json.JSONDecodeError) as error:
            self.failures.append(failure := Failure(host, key, number, began, time.monotonic()))
            if type(error) is http.client.HTTPException and number is not None:
                self.refused_writes.append(failure)

    def failures_without_a_kill(self):
        """Return the failed requests during which no worker of their host was killed."""
        return [
            each
            for each in self.failures
            if not any(
                host is each.host and each.began < at < each.ended for host, at in self.kills
            )
        ]

    def lost_values(self):
        """Return the reads that found nothing, although the backend had no reason to delete."""
        return [
            read
            for read in self.reads
            if read.number is None
            and not any(self._explains_miss(each, read) for each in self.refused_writes)
        ]

    def _explains_miss(self, refused, read):
        """Whether the read came after the refused write, and before it had to see a later one."""
        is_replaced = any(
            write.key == read.key
            and write.number > refused.number
            and write.ended + AGE_S < read.began
            for write in self.writes
        )
        return refused.key == read.key and refused.began < read.ended and not is_replaced

    def staleness_s(self, *, same_host):
        """Return the longest time for which a read has missed an acknowledged write.

        A write whose worker was killed may take effect after later ones, so its value is skipped.
        """
        writes = {key: [each for each in self.writes if each.key == key] for key in KEYS}
        failed = {(each.key, each.number) for each in self.failures}
        missed = [
            read.began - write.ended
            for read in self.reads
            if read.number is not None and (read.key, read.number) not in failed
            for write in writes[read.key]
            if write.number > read.number and (write.host is read.host) == same_host
        ]
        return max([0.0, *missed])

    def hit_rate(self):
        latest = {each.pid: each for each in self.reads}.values()
        return sum(each.hits for each in latest) / sum(each.hits + each.misses for each in latest)


async def disturb_workers(host, rng, kills):
    def send(pid, number):
        if number == signal.SIGKILL:
            kills.append((host, time.monotonic()))
        with suppress(ProcessLookupError):  # it was recycled
            os.kill(pid, number)

    while True:
        worker = rng.choice(host.workers())
        try:
            send(worker, signal.SIGSTOP)
            await trio.sleep(rng.uniform(0, FAULT_S / 2))
        finally:
            send(worker, rng.choice([signal.SIGCONT, signal.SIGCONT, signal.SIGKILL]))
        await trio.sleep(FAULT_S / 4)


async def disturb_nodes(cluster):
    for node in cluster.nodes:
        await trio.sleep(FAULT_S)
        node.pause()
        await trio.sleep(FAULT_S)
        node.resume()
        await trio.sleep(FAULT_S)
        await node.kill()
        await trio.sleep(FAULT_S)
        await node.restart(PATIENCE_S)


async def test_staleness_is_bounded_while_nodes_and_workers_are_killed_and_stopped(tmp_path):
    async with launch_cluster(3, log_dir=tmp_path / "nodes") as cluster:
        with (
            serving(f"{PRELOADED} --max-requests 500", cluster.addresses, tmp_path / "a") as one,
            serving(f"{PRELOADED} --threads 2", cluster.addresses, tmp_path / "b") as other,
        ):
            traffic = Traffic([one, other])
            async with trio.open_nursery() as nursery:
                for seed, key in enumerate(KEYS):
                    nursery.start_soon(trio.to_thread.run_sync, traffic.write, key)
                    nursery.start_soon(trio.to_thread.run_sync, traffic.read, seed)
                for seed, host in enumerate(traffic.hosts):
                    nursery.start_soon(disturb_workers, host, random.Random(seed), traffic.kills)
                try:
                    await disturb_nodes(cluster)
                finally:
                    traffic.is_over.set()
                    nursery.cancel_scope.cancel()
    local_s, remote_s = traffic.staleness_s(same_host=True), traffic.staleness_s(same_host=False)
    print_head(
        "reads", "writes", "failed", "hit rate", "staleness on a host, ms", "across hosts, ms"
    )
    counts = map(len, (traffic.reads, traffic.writes, traffic.failures))
    print_row(*counts, traffic.hit_rate(), 1000 * local_s, 1000 * remote_s)
    assert len(traffic.failures_without_a_kill()) <= len(traffic.reads + traffic.writes) / 200
    assert traffic.lost_values() == []
    assert local_s == 0
    assert 0 < remote_s <= AGE_S
    assert traffic.hit_rate() > 0.1
    assert not one.files() + other.files()
