"""SQLAlchemy on SQLite. Most tests are in `sqlalchemy_tests.py`."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
from sqlalchemy import create_engine, text

from tests.chaos.kit import applications

attempt, holds = (partial(each, nodes=0) for each in (applications.attempt, applications.holds))

pytestmark = pytest.mark.slow


def run_on(*urls):
    line = [sys.executable, "-m", "pytest", "-q", Path(__file__).with_name("sqlalchemy_tests.py")]
    variables = {**os.environ, "DATABASE_URLS": " ".join(urls)}
    done = subprocess.run(line, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
    return done.stdout


def test_both_drivers(tmp_path):
    assert "10 passed" in run_on(f"sqlite:///{tmp_path}/db", f"sqlite+aiosqlite:///{tmp_path}/db")


def query(engine):
    with engine.connect() as connection:
        connection.execute(text("select 1"))


def test_an_in_memory_database_is_refused():
    async def scenario(world):
        await world.run_worker(query, create_engine("sqlite://"))

    assert "in-memory SQLite database: use a file" in attempt(scenario).run.error


def test_an_unknown_driver_is_refused_unless_it_is_declared(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/db")
    engine.dialect.driver = "other"

    async def scenario(world, declared=()):
        world.allow_real(*declared)
        await world.run_worker(query, engine)

    assert "the locks of sqlite+other" in attempt(scenario).run.error
    assert holds(scenario, declared=["other"]).points
