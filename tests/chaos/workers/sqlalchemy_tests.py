"""Simulated tests of SQLAlchemy, for the drivers that `DATABASE_URLS` names.

`test_sqlalchemy.py` runs them on SQLite, and `test_postgres.py` on PostgreSQL.
"""

import asyncio
import os
import time
from contextlib import closing

import pytest
from sqlalchemy import NullPool, create_engine, event, make_url, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session
from sqlalchemy.util import await_only

import chaos
from tests.chaos.kit.applications import attempt, holds

URLS = [make_url(each) for each in os.environ["DATABASE_URLS"].split()]
SERVER = [f"{each.host}:{each.port}" for each in URLS[:1] if each.host]
on_postgres = pytest.mark.skipif(not SERVER, reason="SQLite locks the whole database")


class Database:
    """Runs the same code on a blocking or an async engine."""

    def __init__(self, url):
        self.is_async = url.get_driver_name() in ("aiosqlite", "asyncpg", "psycopg_async")
        self.engine = (create_async_engine if self.is_async else create_engine)(url)
        self.admin = create_engine(URLS[0], poolclass=NullPool)

    def sql(self, *statements):
        with chaos.allow_real(*SERVER), self.admin.begin() as connection:
            *_, result = [connection.execute(text(each)) for each in statements]
            return result.scalars().all() if result.returns_rows else None

    def sleep(self, seconds):
        await_only(asyncio.sleep(seconds)) if self.is_async else time.sleep(seconds)

    def run(self, function, *arguments):
        if self.is_async:
            return asyncio.run(self.run_async(function, *arguments))
        with Session(self.engine) as session, session.begin():
            return function(session, *arguments)

    async def run_async(self, function, *arguments):
        async with async_sessionmaker(self.engine).begin() as session:
            return await session.run_sync(function, *arguments)

    def add(self, session, *accounts, hold_s=1):
        for account in accounts:
            session.execute(text("update account set n = n + 1 where id = :id"), {"id": account})
            self.sleep(hold_s)

    def holds(self, scenario, seed=1):
        async def declared(world):
            world.allow_real(*SERVER)
            await scenario(world)

        self.sql("UPDATE account SET n = 0")
        return holds(declared, seed, nodes=0)


@pytest.fixture(params=URLS, ids=lambda url: url.get_driver_name())
def db(request):
    made = Database(request.param)
    made.sql("CREATE TABLE account (id int, n int)", "INSERT INTO account VALUES (1, 0), (2, 0)")
    yield made
    made.sql("DROP TABLE account")


def test_a_lost_update_is_found_and_described(db):
    def add(session):
        count = session.scalar(text("select n from account where id = 1"))
        session.execute(text("update account set n = :n where id = 1"), {"n": count + 1})

    async def scenario(world):
        world.allow_real(*SERVER)
        await world.run_workers(db.run, add)
        assert db.sql("SELECT max(n) FROM account") == [2]

    result = attempt(scenario, nodes=0)
    assert result.origin.startswith("AssertionError"), result.run.error
    ended = [point for name, point in result.points if point.result and name == "c1"]
    assert [(each.call[:6], each.result, bool(each.key)) for each in ended] == [
        ("select", "ok", False), ("update", "rows: 1", True), ("COMMIT", "ok", True),
    ]  # fmt: skip
    assert ended[0].source.startswith("count = session.scalar")
    assert __name__.rpartition(".")[2] in ended[2].place


def test_a_lock_wait_lets_the_holder_run(db):
    async def scenario(world):
        await world.run_workers(db.run, db.add, 1, count=3)
        assert 3 < world.now_s() < 5

    db.holds(scenario)
    assert db.sql("SELECT max(n) FROM account") == [3]


def test_a_crash_rolls_back_and_releases_the_locks(db):
    def read_slowly(session):
        with closing(session.execute(text("select n from account"))) as rows:
            next(rows)
            db.add(session, 1, hold_s=100)

    async def scenario(world):
        holder = world.start_worker(db.run, read_slowly)
        await world.sleep(0.5)
        waiter = world.start_worker(db.run, db.add, 1)
        await world.sleep(0.5)
        await world.crash(holder.name)
        await waiter.wait()
        assert world.now_s() < 3

    db.holds(scenario)
    assert db.sql("SELECT max(n) FROM account") == [1]


def test_each_worker_has_its_own_pool_with_the_engines_listeners(db):
    engine, opened = getattr(db.engine, "sync_engine", db.engine), []
    event.listen(engine, "connect", lambda raw, _: opened.append(raw))
    shared = engine.pool

    async def scenario(world):
        for _ in range(2):
            await world.run_worker(db.run, db.add, 1)

    db.holds(scenario)
    assert len(opened) == 2
    assert engine.pool is shared
    assert shared.checkedin() == 0


def test_runs_with_faults_repeat_exactly(db):
    async def in_tasks():
        await asyncio.gather(*(db.run_async(db.add, 1) for _ in range(2)))

    def work():
        return asyncio.run(in_tasks()) if db.is_async else db.run(db.add, 1)

    async def scenario(world):
        async with world.random_faults("pause", "crash"):
            await world.run_workers(work)

    db.holds(lambda world: world.run_worker(db.run, db.add, 1))  # only the first run sets it up
    first, again = db.holds(scenario, 5), db.holds(scenario, 5)
    assert first.faults
    assert [(name, each, each.at_s) for name, each in first.points] == [
        (name, each, each.at_s) for name, each in again.points
    ]


@on_postgres
@chaos.test(seeds=1, nodes=0, intended="no_faults")
async def test_one_member_of_a_cycle_gets_the_deadlock(world, db):
    def transfer(*accounts):
        try:
            db.run(db.add, *accounts)
        except DBAPIError as error:
            return "deadlock detected" in str(error)
        return False

    world.allow_real(*SERVER)
    workers = [world.start_worker(transfer, 1, 2), world.start_worker(transfer, 2, 1)]
    assert sorted([await each.wait() for each in workers]) == [False, True]
    assert db.sql("SELECT n FROM account") == [1, 1]
