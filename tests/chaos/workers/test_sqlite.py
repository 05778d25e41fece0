"""A worker gives up on a lock of SQLite, but not because its holder is paused."""

import sqlite3
import time
from contextlib import closing

import pytest

from chaos.simulated.workers import statements
from chaos.simulated.workers.patches import current_process
from tests.chaos.kit.applications import holds

pytestmark = pytest.mark.slow


def test_a_pause_does_not_count_towards_the_limit_of_a_lock_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(statements, "LOCK_WAIT_S", 2)

    def hold(seconds):
        with closing(sqlite3.connect(tmp_path / "db", timeout=0)) as raw:
            session = statements.Session(current_process(), time.sleep)
            session.execute(lambda: raw.execute("BEGIN IMMEDIATE"), "")
            time.sleep(seconds)

    async def scenario(world):
        holder = world.start_worker(hold, 4)
        await world.sleep(0.1)
        with pytest.raises(sqlite3.OperationalError):
            await world.run_worker(hold, 0)
        pause, waiter = world.pause(holder.name), world.start_worker(hold, 0)
        await world.sleep(6)
        pause.stop()
        await waiter.wait()
        await holder.wait()

    holds(scenario)
