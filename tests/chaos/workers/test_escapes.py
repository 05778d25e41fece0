"""A worker's real connections, subprocesses and threads are reported, unless they are declared."""

import _thread
import asyncio
import os
import pickle
import queue
import socket
import ssl
import subprocess
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from os import system

import pytest
import trio
import trustme

from chaos.history.result import Verdict
from chaos.simulated.workers.escapes import ESCAPES_KEPT
from cluster.client import blocking, connect
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def server(stack):
    return stack.enter_context(socket.create_server(("127.0.0.1", 0)))


def escapes_of(work, *allowed):
    async def scenario(world):
        world.allow_real(*allowed)
        await world.run_workers(work)
        await world.run_worker(time.sleep, 1)
        found.extend(world.supervisor.simulation.escapes)

    found = []
    holds(scenario)
    return found


def check(work, what, service):
    """The escape is reported once, in the first line of `work`, and its remedy works."""
    [escape] = escapes_of(work)
    assert escape.what == what
    assert escape.place.endswith(f"test_escapes.py:{work.__code__.co_firstlineno + 1}")
    assert f'allow_real("{service}")' in escape.remedy
    assert pickle.loads(pickle.dumps(escape)) == escape
    assert escapes_of(work, service) == []


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_new_connection_is_reported_under_the_name_that_was_used(server, host):
    port = server.getsockname()[1]

    def work():
        with socket.create_connection((host, port)) as end:
            end.sendall(b"x")

    check(work, f"connection to {host}:{port}", f"{host}:{port}")
    assert escapes_of(work, f"localhost:{port}") == escapes_of(work, f"127.0.0.1:{port}") == []
    assert len(escapes_of(work, f"{host}:{port + 1}")) == 1


def test_a_refused_connection_is_reported_even_if_the_error_is_caught(tmp_path):
    path = str(tmp_path / "s")

    def work():
        with socket.socket(socket.AF_UNIX) as end, suppress(OSError):
            end.connect(path)

    [escape] = escapes_of(work)
    assert (escape.what, escape.source) == (f"connection to {path}", "end.connect(path)")


def test_a_datagram_is_reported(stack):
    end = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    end.bind(("127.0.0.1", 0))
    address = end.getsockname()

    def work():
        end.sendto(b"views:1|c", address)

    check(work, f"connection to 127.0.0.1:{address[1]}", f"127.0.0.1:{address[1]}")


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_connection_from_before_the_run_is_reported(stack, server, has_tls):
    end = stack.enter_context(socket.create_connection(server.getsockname()))
    if has_tls:
        authority, ours = trustme.CA(), ssl.create_default_context()
        theirs = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        authority.configure_trust(ours)
        authority.issue_cert("localhost").configure_cert(theirs)
        with ThreadPoolExecutor() as pool:
            accepted = pool.submit(theirs.wrap_socket, server.accept()[0], server_side=True)
            end = stack.enter_context(ours.wrap_socket(end, server_hostname="localhost"))
        stack.enter_context(accepted.result())

    def work():
        end.sendall(b"x")

    port = server.getsockname()[1]
    check(work, f"connection to 127.0.0.1:{port}", f"127.0.0.1:{port}")


def runs_a_program():
    subprocess.run(["true"], check=True, timeout=60)


def spawns_a_program():
    os.waitpid(os.posix_spawnp("true", ["true"], os.environ), 0)


def uses_the_shell():
    system("true")


@pytest.mark.parametrize(
    ("work", "name"), [(runs_a_program, "true"), (spawns_a_program, "true"), (uses_the_shell, "sh")]
)
def test_a_subprocess_is_reported(work, name):
    check(work, f"subprocess {name}", name)


def test_work_of_trio_code_for_an_existing_pool_is_reported(stack):
    pool = stack.enter_context(ThreadPoolExecutor(1))
    pool.submit(int).result()

    async def work():
        pool.submit(time.sleep, 0.01).result()

    check(work, "use of real threads", "threads")


def test_work_for_a_waiting_thread_is_reported(stack):
    jobs = queue.Queue()
    thread = threading.Thread(target=lambda: list(iter(jobs.get, None)))
    thread.start()
    stack.callback(thread.join)
    stack.callback(jobs.put, None)
    while not jobs.not_empty._waiters:
        time.sleep(0.001)

    def work():
        jobs.put("mail")

    check(work, "use of real threads", "threads")


def test_work_for_another_event_loop_and_a_real_wait_are_reported(stack):
    loop = stack.enter_context(closing(asyncio.new_event_loop()))

    def work():
        loop.call_soon_threadsafe(int)

    async def waits():
        threading.Event().wait(0.001)

    check(work, "use of real threads", "threads")
    check(waits, "use of real threads", "threads")


def test_simulated_work_and_the_scenarios_own_connections_are_no_escapes(server):
    jobs = queue.Queue()

    def blocks():
        with blocking.connect(near=5).lock("job", ttl=1):
            jobs.put(1)
            time.sleep(2)
        jobs.get()

    async def numbers():
        yield 1
        yield 2

    async def awaits():
        await anext(numbers())  # trio's finalizer wakes its loop through a socket pair
        async with connect() as cache:
            await cache.set("k", 1)
        await trio.to_thread.run_sync(blocks)

    async def scenario(world):
        socket.create_connection(server.getsockname()).close()
        await trio.to_thread.run_sync(runs_a_program)
        await world.run_workers(blocks)
        with pytest.warns(ResourceWarning):
            await world.run_worker(awaits)
        assert world.supervisor.simulation.escapes == []

    before = dict(vars(socket.socket)), dict(vars(threading.Condition)), os.system.__self__
    holds(scenario)
    assert (
        dict(vars(socket.socket)),
        dict(vars(threading.Condition)),
        os.system.__self__,
    ) == before


def test_the_list_is_bounded(tmp_path):
    def work():
        for number in range(2 * ESCAPES_KEPT):
            with socket.socket(socket.AF_UNIX) as end:
                end.connect_ex(str(tmp_path / str(number)))

    assert len(escapes_of(work)) == ESCAPES_KEPT


@pytest.mark.parametrize("service", [9200, "", ("localhost", 9200)])
def test_a_declaration_must_be_a_name(service):
    async def scenario(world):
        await world.run_worker(time.sleep, 1)
        world.allow_real(service)

    assert attempt(scenario).run.verdict is Verdict.USAGE


@pytest.mark.parametrize("allowed", [(), ("threads",)])
def test_a_worker_gets_the_answer_of_a_real_thread(stack, allowed):
    def answer():
        for future in iter(jobs.get, None):
            time.sleep(0.3)
            future.set_result(1)

    def work():
        jobs.put(future := Future())
        assert future.result(timeout=2 if allowed else None) == 1

    jobs = queue.SimpleQueue()
    thread = threading.Thread(target=answer)
    thread.start()
    stack.callback(thread.join)
    stack.callback(jobs.put, None)
    found = [each.what for each in escapes_of(work, *allowed)]
    assert found == ([] if allowed else ["use of real threads"])


def test_a_raw_thread_is_reported():
    def work():
        _thread.start_new_thread(int, ())

    check(work, "use of real threads", "threads")


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_a_fork_is_reported_and_its_child_is_not_simulated():
    def work():
        if not (child := os.fork()):
            time.sleep(0.01)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0

    check(work, "subprocess fork", "fork")


def test_gevent_is_reported_and_its_monkey_patches_are_refused():
    gevent, monkey = pytest.importorskip("gevent"), pytest.importorskip("gevent.monkey")

    def work():
        gevent.spawn(int).join()
        gevent.get_hub().destroy(destroy_loop=True)

    async def scenario(world):
        await world.run_worker(lambda: monkey.patch_all())  # noqa: PLW0108 - looked up in the run

    check(work, "use of gevent", "gevent")
    assert attempt(scenario).run.verdict is Verdict.USAGE


def test_a_local_django_cache_is_reported():
    pytest.importorskip("django.conf")
    cache = pytest.importorskip("django.core.cache.backends.locmem").LocMemCache("escapes", {})
    [escape] = escapes_of(lambda: cache.get("key"))
    assert "LocMemCache" in escape.what
    assert escapes_of(lambda: cache.get("key"), "LocMemCache") == []
