"""Tests whose application's address leads to a listener; `test_fixture_guard` runs them."""

import asyncio
import os
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib import import_module

import greenlet
import pytest

import chaos

NAME = os.environ.get("CLIENT", "redis")
library = import_module(NAME)
listener = socket.create_server(("127.0.0.1", 0))
declared = socket.create_server(("127.0.0.1", 0))
ADDRESS = "{}:{}".format(*listener.getsockname())
store = library.from_url(f"redis://{ADDRESS}", socket_timeout=1)
opened_at_import = socket.create_connection(listener.getsockname())
accepted, _ = listener.accept()
older_thread = ThreadPoolExecutor(1)
older_thread.submit(int).result()
DOUBTS = ["no_faults", "no_writes", "no_overlap", "unused_keys"]
simulated = chaos.test(redis=True, seeds=1, intended=DOUBTS)
forgetful = chaos.test(seeds=1, nodes=1, intended=DOUBTS)


def flush():
    with suppress(BaseException):
        store.flushall()


async def race(world, function):
    async with world.random_faults("pause"):
        await world.run_workers(function)


@pytest.fixture
def flushed():
    flush()


@pytest.fixture
def flushed_afterwards():
    yield
    flush()


@pytest.fixture
def flushed_in_a_thread():
    with ThreadPoolExecutor(1) as pool:
        pool.submit(flush)


@pytest.fixture
def flushed_in_a_greenlet():
    greenlet.greenlet(flush).switch()  # as in the listeners of an async SQLAlchemy session


@pytest.fixture
def flushed_after_a_declaration():
    with chaos.allow_real(f"localhost:{declared.getsockname()[1]}"):
        socket.create_connection(declared.getsockname()).close()
    with suppress(Exception):
        socket.create_connection(declared.getsockname()).close()


@pytest.fixture
def reused():
    with suppress(Exception):
        opened_at_import.send(b"x")


@pytest.fixture(scope="module")
def flushed_once():
    flush()


@pytest.fixture(scope="class")
def flushed_much_later():
    yield
    flush()


@pytest.fixture(scope="class")
def real():
    with chaos.allow_real("{}:{}".format(*declared.getsockname())):
        socket.create_connection(declared.getsockname()).close()
        yield
        socket.create_connection(declared.getsockname()).close()


@pytest.fixture(scope="class")
def of_other_tests():
    yield
    socket.create_connection(declared.getsockname()).close()


@forgetful
async def test_refused_in_a_worker(world):
    await race(world, flush)


@forgetful
async def test_refused_in_a_fixture(world, flushed): ...


@forgetful
async def test_refused_in_a_thread(world, flushed_in_a_thread): ...


@forgetful
async def test_refused_in_an_older_thread(world):
    await world.run_worker(time.sleep, 0.1)
    older_thread.submit(flush).result()


@forgetful
async def test_refused_in_a_job_that_outlasts_the_test(world):
    await world.run_worker(time.sleep, 0.1)
    older_thread.submit(lambda: time.sleep(0.3) or flush())


@forgetful
async def test_refused_in_a_greenlet(world, flushed_in_a_greenlet): ...


@forgetful
async def test_refused_after_a_declaration(world, flushed_after_a_declaration): ...


@forgetful
async def test_refused_in_a_teardown(world, flushed_afterwards):
    await world.run_worker(time.sleep, 0.1)


@forgetful
async def test_refused_in_a_shared_fixture(world, flushed_once): ...


@simulated
async def test_refused_when_reused(world, reused): ...


class TestLateTeardown:
    @pytest.mark.usefixtures("flushed_much_later")
    @forgetful
    async def test_passes_before_the_teardown(self, world):
        await world.run_worker(time.sleep, 0.1)

    def test_passes_after_that_teardown(self): ...


class TestRealFixtures:
    def test_passes_unguarded(self, of_other_tests): ...

    @pytest.mark.usefixtures("real")
    @forgetful
    async def test_passes_with_a_declaration(self, world):
        await world.run_worker(time.sleep, 0.1)


@pytest.fixture
def prepared():
    older_thread.submit(store.flushall).result()
    store.set("n", 10)


@simulated
async def test_passes_on_the_simulated_redis(world, prepared, flushed_afterwards):
    secure = library.from_url(f"rediss://:secret@localhost:{listener.getsockname()[1]}")
    local = library.from_url("unix:///nonexistent/redis.sock")

    def work():
        with suppress(library.RedisError):
            secure.pipeline().incr("n").execute()

    await race(world, work)
    assert await world.run_worker(local.get, "n") == b"12"


@simulated
async def test_passes_on_asyncio(world):
    asynchronous = pytest.importorskip(f"{NAME}.asyncio").from_url(f"redis://{ADDRESS}")

    async def work():
        async with asynchronous.lock("lock", timeout=600):
            await asynchronous.set("n", int(await asynchronous.get("n") or 0) + 1)

    async with world.random_faults("pause", max_ttl=1):
        await world.run_workers(lambda: asyncio.run(work()))
    assert await world.run_worker(store.get, "n") == b"2"


left_running, may_flush = [], threading.Event()


@pytest.fixture
def scheduler():
    left_running.append(threading.Thread(target=lambda: may_flush.wait() and flush(), daemon=True))
    left_running[-1].start()


@simulated
async def test_passes_and_leaves_a_thread(world, scheduler):
    await world.run_worker(store.ping)


def test_passes_while_that_thread_connects():
    may_flush.set()
    for thread in left_running:
        thread.join()


def test_passes_if_nothing_has_arrived():
    for end, receive in ((listener, listener.accept), (accepted, lambda: accepted.recv(1))):
        end.settimeout(0)
        with pytest.raises(BlockingIOError):
            receive()
