"""A real listener at the application's address receives nothing, whichever client it uses."""

import re
import select
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos.search.test_pytest import run_pytest

RELEASES = (
    "redis==4.1.4", "redis==4.5.1", "redis==4.6.0", "redis==5.0.0", "redis==5.3.1", "redis==6.4.0",
    "redis==7.4.1", "redis==8.0.1", "valkey==6.2.0",
)  # fmt: skip
DEPENDENCIES = ("async-timeout", "deprecated", "pyjwt")


def check_project(folder):
    source = Path(__file__).with_name("guarded_tests.py")
    shutil.copy(source, folder / "test_app.py")
    out = run_pytest(folder, "-rA", "--tb=line", "--show-capture=no", "test_app.py")
    outcomes = re.findall(r"^(PASSED|FAILED|ERROR) \S+::test_(\w+)", out, re.MULTILINE)
    failed = {name for outcome, name in outcomes if outcome != "PASSED"}
    assert failed == set(re.findall(r"def test_(refused\w+)", source.read_text())), out
    assert ("PASSED", "passes_if_nothing_has_arrived") in outcomes, out
    place = r"refused a real connection to 127.0.0.1:\d+ at test_app.py:\d+ .*allow_real"
    assert len(re.findall(f"^ *(?:E|/).*{place}", out, re.MULTILINE)) >= len(failed), out


@pytest.mark.slow
def test_the_installed_client(tmp_path):
    check_project(tmp_path)


INTERRUPTED = """
import pytest, redis, chaos

@pytest.fixture(scope="module")
def shared():
    yield
    redis.Redis(*ADDRESS, socket_timeout=0.1).flushall()

@pytest.fixture
def own():
    yield
    redis.Redis(*ADDRESS, socket_timeout=0.1).flushall()

@chaos.test(redis=True)
async def test_it(world, shared, own):
    raise KeyboardInterrupt
"""
PASSING = """
import time, chaos

@chaos.test(seeds=1, nodes=0)
async def test_it(world):
    await world.run_worker(lambda: time.sleep(1))
"""
REPORTER = """
import socket

def pytest_runtest_logreport():
    socket.create_connection(ADDRESS).close()
"""


@pytest.mark.slow
def test_teardowns_after_ctrl_c_are_guarded_but_reports_are_not(tmp_path):
    with (
        socket.create_server(("127.0.0.1", 0)) as store,
        socket.create_server(("127.0.0.1", 0)) as dashboard,
    ):
        (tmp_path / "test_app.py").write_text(f"ADDRESS = {store.getsockname()}{INTERRUPTED}")
        (tmp_path / "conftest.py").write_text(f"ADDRESS = {dashboard.getsockname()}{REPORTER}")
        (tmp_path / "test_a.py").write_text(PASSING)
        out = run_pytest(tmp_path)
        assert ("1 passed" in out, "KeyboardInterrupt" in out) == (True, True), out
        assert select.select([store, dashboard], [], [], 0)[0] == [dashboard], out


@pytest.mark.nightly
@pytest.mark.parametrize("release", RELEASES)
def test_other_clients(release, tmp_path, monkeypatch):
    install = [sys.executable, "-m", "pip", "install", "--no-deps", "--target", tmp_path / "lib"]
    subprocess.run([*install, release, *DEPENDENCIES], check=True, timeout=600)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "lib"))
    monkeypatch.setenv("CLIENT", release.partition("=")[0])
    check_project(tmp_path)
