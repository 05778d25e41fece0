"""Simulated tests on a real PostgreSQL, which `test_postgres.py` starts and names in `PGPORT`."""

import time

import django
import pytest
from django.conf import settings
from django.db import IntegrityError, OperationalError, connection, connections, transaction

import chaos

DATABASE = {"ENGINE": "django.db.backends.postgresql", "HOST": "localhost", "NAME": "postgres"}
IMPATIENT = {**DATABASE, "OPTIONS": {"options": "-c lock_timeout=3s"}}
settings.configure(DATABASES={"default": DATABASE, "impatient": IMPATIENT})
django.setup()

simulated = chaos.test(seeds=1, nodes=1)


def sql(text, *parameters, using="default"):
    with connections[using].cursor() as cursor:
        cursor.execute(text, parameters)
        return cursor.description and [row[0] for row in cursor.fetchall()]


@pytest.fixture(autouse=True)
def tables():
    sql("CREATE TABLE account (id int PRIMARY KEY, n int)")
    sql("CREATE TABLE entry (id int REFERENCES account DEFERRABLE INITIALLY DEFERRED)")
    sql("INSERT INTO account VALUES (1, 0), (2, 0), (3, 0)")
    yield
    sql("DROP TABLE entry, account")
    connection.close()


def code_of(error):
    return error.__cause__.diag.sqlstate


def transfer(*accounts, hold_s=0.1):
    """Return the codes of the errors before the transaction succeeded."""
    codes = []
    while True:
        try:
            with transaction.atomic():
                for account in accounts:
                    sql("SELECT 1 FROM account WHERE id = %s FOR UPDATE", account)
                    sql("UPDATE account SET n = n + 1 WHERE id = %s", account)
                    time.sleep(hold_s)
        except OperationalError as error:
            codes.append(code_of(error))
        else:
            return codes


@pytest.mark.parametrize("orders", [[(1, 2), (2, 1)], [(1, 2), (2, 3), (3, 1)]])
@simulated
async def test_one_member_of_a_cycle_gets_the_deadlock(world, orders):
    workers = [world.start_worker(transfer, *order) for order in orders]
    await world.sleep(0.05)
    assert await world.run_worker(transfer, 1) == []  # it only waits for the cycle
    assert [code for worker in workers for code in await worker.wait()] == ["40P01"]
    assert 1 < world.now_s() < 5
    assert sql("SELECT sum(n) FROM account") == [2 * len(orders) + 1]
    assert world.supervisor.simulation.escapes == []


@simulated
async def test_a_chain_of_waits_is_no_deadlock(world):
    workers = [world.start_worker(lambda: transfer(1, hold_s=10))]
    await world.sleep(0.05)
    workers += [world.start_worker(transfer, 2, 1), world.start_worker(transfer, 3, 2)]
    assert [await worker.wait() for worker in workers] == [[], [], []]


@pytest.mark.parametrize(("using", "timeout_s"), [("impatient", 3), ("default", 0.2)])
@simulated
async def test_the_applications_lock_timeout_applies(world, using, timeout_s):
    def update():
        began = time.monotonic()
        with transaction.atomic(using):
            if using == "default":
                sql("SET LOCAL lock_timeout = '200ms'")
            with pytest.raises(OperationalError) as caught:
                sql("UPDATE account SET n = 9", using=using)
        return code_of(caught.value), time.monotonic() - began

    holder = world.start_worker(lambda: transfer(1, hold_s=10))
    await world.sleep(0.05)
    assert await world.run_worker(update) == ("55P03", pytest.approx(timeout_s, rel=0.1))
    await holder.wait()


@simulated
async def test_a_commit_waits_for_the_row_of_a_deferred_foreign_key(world):
    @transaction.atomic
    def insert(account):
        sql("INSERT INTO entry VALUES (%s)", account)

    holder = world.start_worker(lambda: transfer(1, hold_s=2))
    await world.sleep(0.05)
    await world.run_worker(insert, 1)
    await holder.wait()
    with pytest.raises(IntegrityError):
        await world.run_worker(insert, 4)
    assert sql("SELECT id FROM entry") == [1]
