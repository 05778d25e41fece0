"""The first run in a process, which every replay is, does the same as later ones."""

import re
import socket

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

TEST = """
import sys, time, uuid
import redis, chaos

store = redis.from_url(URL)
runs = []

@chaos.test(redis=True, seeds=1)
async def test_first(world, tmp_path):
    assert runs or LIBRARY not in sys.modules
    await record(world, tmp_path / "first")

@chaos.test(redis=True, seeds=1)
async def test_later(world, tmp_path):
    await record(world, tmp_path / "later")
    assert runs[0] == runs[-1]

async def record(world, path):
    results = await world.run_workers(work, path)
    points = world.supervisor.simulation.points
    runs.append((results, [(name, each.call, each.at_s) for name, each in points]))
    assert points
"""
WORK = {
    "sqlalchemy": """
def work(path):
    from sqlalchemy import create_engine, text

    with create_engine(f"sqlite:///{path}").connect() as db:
        return db.scalar(text("SELECT 1")), uuid.uuid1()
""",
    "celery": """
def work(path):
    from celery import Celery

    return Celery(broker=URL).send_task("send").id
""",
}


@pytest.mark.parametrize(
    "library", ["sqlalchemy", pytest.param("celery", marks=pytest.mark.nightly)]
)
def test_a_library_that_a_worker_imports_is_simulated(library, tmp_path):
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        names = "URL = 'redis://{}:{}'\nLIBRARY = {!r}\n".format(*held.getsockname(), library)
        (tmp_path / "test_app.py").write_text(names + WORK[library] + TEST)
        out = run_pytest(tmp_path, "--tb=short", "-vv")
    assert re.search(r"\b2 passed", out), out
