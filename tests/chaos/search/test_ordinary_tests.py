"""A simulated test changes nothing for the ordinary tests of its suite, in any order."""

import socket

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

CONFTEST = """
import queue, socket, threading, time
import pytest, redis

def note(text):
    with open("notes", "a") as file:
        print(text, file=file)

note("conftest")
service = socket.create_server(("127.0.0.1", 0))

def reaches_the_real_port():
    try:
        redis.Redis(*REDIS, retry=None).get("k")
    except redis.ConnectionError:
        return True
    return False

@pytest.fixture(scope="session", autouse=True)
def shared():
    note(f"setup {reaches_the_real_port()} {time.time() > 1.75e9}")
    yield
    note(f"teardown {reaches_the_real_port()}")

@pytest.fixture(scope="session", autouse=True)
def poller():
    jobs, results = queue.SimpleQueue(), queue.SimpleQueue()

    def serve():
        while jobs.get():
            results.put(reaches_the_real_port())

    threading.Thread(target=serve, daemon=True).start()
    return lambda: jobs.put(True) or results.get(timeout=60)

@pytest.fixture(scope="session")
def late():
    return reaches_the_real_port()

@pytest.fixture(scope="session")
def own_service():
    socket.create_connection(service.getsockname()).close()
    service.accept()[0].close()
    yield
    redis.Redis(*REDIS).flushall()
"""
TESTS = """
import os, sys
import pytest, redis, chaos

store = redis.Redis(*REDIS)

@pytest.fixture
def polled(poller):
    assert poller()

@chaos.test(redis=True, seeds=2, systematic_runs=0)
async def test_simulated(world, polled, own_service):
    async with world.random_faults("pause"):
        assert sorted(await world.run_workers(store.incr, "hits")) == [1, 2]

@chaos.test(redis=True)
async def test_refused(world, late): ...

def test_ordinary(request, poller):
    assert request.getfixturevalue("late") and poller()
    assert sys.flags.hash_randomization and "PYTHONHASHSEED" not in os.environ
"""


@pytest.mark.parametrize(
    ("order", "summary"),
    [
        (["simulated", "refused", "ordinary"], "2 passed, 1 error"),
        (["ordinary", "simulated"], "2 passed in"),
    ],
)
def test_ordinary_tests_notice_nothing(order, summary, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        (tmp_path / "conftest.py").write_text(f"REDIS = {held.getsockname()}{CONFTEST}")
        (tmp_path / "test_app.py").write_text(f"REDIS = {held.getsockname()}{TESTS}")
        out = run_pytest(tmp_path, "-rA", *(f"test_app.py::test_{name}" for name in order))
    assert (summary in out, "PASSED test_app.py::test_ordinary" in out) == (True, True), out
    assert (tmp_path / "notes").read_text() == "conftest\nsetup True True\nteardown True\n"


SHARED_FIXTURE = """
@pytest.fixture(scope="module", params=PARAMS)
def database():
    note(f"setup {reaches_the_real_port()}")
    yield
    note(f"teardown {reaches_the_real_port()}")
"""
USERS = """
import pytest, redis, chaos
from conftest import REDIS

{}
def test_ordinary(database): ...

{}
@chaos.test(redis=True, seeds=1)
async def test_simulated(world, database):
    await world.run_worker(redis.Redis(*REDIS).incr, "hits")
"""


@pytest.mark.parametrize(
    ("marks", "order", "params", "summary", "is_real"),
    [
        (["", "@pytest.mark.skip"], ["ordinary", "simulated"], [1], "1 passed, 1 skipped in", True),
        (["", ""], ["simulated", "ordinary"], [1, 2], "4 passed in", True),
        (
            ["@pytest.mark.skip", ""],
            ["ordinary", "simulated"],
            [1],
            "1 passed, 1 skipped in",
            False,
        ),
    ],
    ids=["simulated test is skipped", "parameter changes", "ordinary test is skipped"],
)
def test_a_fixture_is_real_from_setup_to_teardown_only_if_an_ordinary_test_runs(
    marks, order, params, summary, is_real, tmp_path
):
    helpers = CONFTEST.partition("@pytest.fixture")[0].replace('get("k")', "flushall()")
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        constants = f"REDIS, PARAMS = {held.getsockname()}, {params}"
        (tmp_path / "conftest.py").write_text(constants + helpers + SHARED_FIXTURE)
        (tmp_path / "test_app.py").write_text(USERS.format(*marks))
        out = run_pytest(tmp_path, *(f"test_app.py::test_{name}" for name in order))
    assert summary in out, out
    expected = ["conftest", *[f"setup {is_real}", f"teardown {is_real}"] * len(params)]
    assert (tmp_path / "notes").read_text().splitlines() == expected


BY_NAME = """
import pytest, redis, chaos
from conftest import REDIS, note, reaches_the_real_port

@pytest.fixture(scope="session")
def store():
    yield reaches_the_real_port()
    note(f"store {reaches_the_real_port()}")

@pytest.fixture(scope="module")
def dependent(store):
    return store

@pytest.fixture(scope="module")
def indirect(request):
    return request.getfixturevalue("store")

@pytest.fixture(scope="module")
def cleanup():
    yield
    note(f"cleanup {reaches_the_real_port()}")

@pytest.fixture(scope="module")
def expensive():
    note("expensive")

@chaos.test(redis=True, seeds=1)
async def test_before(world, store, dependent, indirect, cleanup, expensive):
    await world.run_worker(redis.Redis(*REDIS).incr, "hits")

def test_ordinary(request):
    request.getfixturevalue("cleanup")
    assert all(map(request.getfixturevalue, ["indirect", "dependent", "store"]))

@chaos.test(redis=True, seeds=1)
async def test_after(world, store, cleanup, expensive):
    await world.run_worker(redis.Redis(*REDIS).incr, "hits")
"""


def test_a_fixture_that_an_ordinary_test_requests_by_name_is_real(tmp_path):
    helpers = CONFTEST.partition("@pytest.fixture")[0].replace('get("k")', "flushall()")
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        (tmp_path / "conftest.py").write_text(f"REDIS = {held.getsockname()}{helpers}")
        (tmp_path / "test_app.py").write_text(BY_NAME)
        out = run_pytest(tmp_path)
    assert "3 passed in" in out, out
    notes = (tmp_path / "notes").read_text().splitlines()
    assert notes == ["conftest", "expensive", "store False", "cleanup True", "store True"]
