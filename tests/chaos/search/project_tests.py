"""The tests of a small Django project. `test_pytest.py` runs them in another process.

To use PostgreSQL, name an empty database in `CHAOS_POSTGRES` and set the usual `PG*` variables.
"""

import os
import time
from contextlib import suppress

import django
import pytest
import trio
from django.conf import settings
from django.core.cache import cache
from django.db import connection, models, transaction
from django.http import HttpResponse
from django.test import Client
from django.urls import path
from django.utils import timezone

import chaos
from cluster.errors import TransientError

DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}
if name := os.environ.get("CHAOS_POSTGRES"):
    DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": name}
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    CACHES={"default": {"BACKEND": "cluster.client.django.Cache", "LOCATION": "127.0.0.1:1"}},
    DATABASES={"default": DATABASE},
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)
django.setup()


class Account(models.Model):  # noqa: DJ008
    balance = models.IntegerField(default=0)
    opened = models.DateTimeField(default=timezone.now)

    class Meta:
        app_label = "shop"


def deposit(_request, amount):
    with transaction.atomic():
        Account.objects.update(balance=models.F("balance") + 60 // amount)
        cache.delete("balance")
        time.sleep(1)
    return HttpResponse()


urlpatterns = [path("<int:amount>", deposit)]


def post(amount):
    return Client().post(f"/{amount}").status_code


@pytest.fixture
def account(tmp_path):
    assert not list(tmp_path.iterdir())
    (tmp_path / "used").touch()
    with connection.schema_editor() as editor:
        editor.create_model(Account)
    cache.clear()
    yield Account.objects.create()
    cache.clear()
    with connection.schema_editor() as editor:
        editor.delete_model(Account)


@chaos.test(seeds=2, nodes=1)
async def test_transactions_wait_and_roll_back(world, account):
    killed = world.start_worker(post, 1)
    await world.sleep(0.5)
    waiting = world.start_worker(post, 2)
    await world.sleep(0.1)
    with pytest.raises(ZeroDivisionError):  # only this worker's test client may raise it
        await world.run_worker(post, 0)
    await world.crash(killed.name)
    assert await waiting.wait() == 200
    assert Account.objects.get().balance == 30
    assert (
        (await world.run_worker(Account.objects.create)).opened.year == account.opened.year == 2023
    )


class TestFailures:
    @pytest.mark.parametrize("amount", [3])
    @chaos.test(nodes=1)
    async def test_redelivery(self, world, account, amount):
        def task():
            with suppress(TransientError):
                post(amount)
                cache.set("done", 1)
                time.sleep(1)

        async with world.random_faults("crash"):
            await world.run_worker(task)
        assert await world.run_worker(lambda: Account.objects.get(pk=account.pk).balance) == 20


leftovers = []


@chaos.test(nodes=1)
async def test_leftovers(world):
    leftovers.append(1)
    await world.run_worker(cache.set, "runs", len(leftovers))
    assert len(leftovers) != 2


runs = []


@chaos.test(nodes=1)
async def test_only_the_first_run_passes(world):
    runs.append(await world.run_worker(cache.get, "k"))
    assert len(runs) == 1


@pytest.fixture
def filled_cache():
    cache.set("k", 1)
    cache.incr("k")


@chaos.test
async def test_fixture_uses_the_cache(world, filled_cache): ...


@pytest.mark.skip
@chaos.test
async def test_skipped(world):
    raise AssertionError


async def test_plain_trio():
    await trio.lowlevel.checkpoint()
