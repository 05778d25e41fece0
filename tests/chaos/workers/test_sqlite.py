"""A worker gives up on a lock of SQLite, but not because its holder is paused."""

import sqlite3
import time
from contextlib import closing

import pytest
from django.db import OperationalError

from chaos.simulated.workers import django
from chaos.simulated.workers.patches import current_process
from tests.chaos.kit.applications import holds

pytestmark = pytest.mark.slow


def test_a_pause_does_not_count_towards_the_limit_of_a_lock_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(django, "LOCK_WAIT_S", 2)

    def begin(raw):
        try:
            raw.execute("BEGIN IMMEDIATE")
        except sqlite3.OperationalError as error:
            raise OperationalError from error

    def hold(seconds):
        with closing(sqlite3.connect(tmp_path / "db", timeout=0)) as raw:
            django._retried(current_process(), lambda: begin(raw))
            time.sleep(seconds)

    async def scenario(world):
        holder = world.start_worker(hold, 4)
        await world.sleep(0.1)
        with pytest.raises(OperationalError):
            await world.run_worker(hold, 0)
        pause, waiter = world.pause(holder.name), world.start_worker(hold, 0)
        await world.sleep(6)
        pause.stop()
        await waiter.wait()
        await holder.wait()

    holds(scenario)
