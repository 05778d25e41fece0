"""What the Django and Flask backends delete after an outage in which a write or delete failed."""

import time

import pytest

pytest.importorskip("cachelib")
pytest.importorskip("django")

import chaos
from cluster.client import django, flask
from cluster.core.types import MS_PER_S, SUCCESSOR_MAX_MS
from cluster.errors import TransientError

pytestmark = pytest.mark.slow


def django_cache():
    return django.Cache("cache:7946", {"OPTIONS": {"timeout": 1}})


def flask_cache():
    return flask.Cache("cache:7946", timeout=1)


async def partitioned(world, before, failing, meanwhile):
    """Run `before` and at once `failing` in a worker that a partition cuts off in between."""
    cut = []

    def work():
        before()
        cut.append(world.isolate(worker.name))
        failing()
        time.sleep(30)

    worker = world.start_worker(work)
    while not cut:
        await world.sleep(0.1)
    await world.sleep(SUCCESSOR_MAX_MS / MS_PER_S + 1)
    await world.run_worker(meanwhile)
    cut[0].stop()
    await worker.wait()


@pytest.mark.parametrize("backend", [django_cache, flask_cache])
@pytest.mark.parametrize("first_write", ["set", "add"])
@chaos.test(seeds=1)
async def test_a_value_from_just_before_a_failed_set_is_deleted(world, backend, first_write):
    cache = backend()

    def demote():
        with pytest.raises(TransientError):
            cache.set("role", "guest", 600)

    def check():
        assert cache.get("role") == "admin"

    write = getattr(cache, first_write)
    await partitioned(world, lambda: write("role", "admin", 600), demote, check)
    assert await world.run_worker(cache.get, "role") is None


@chaos.test(seeds=1)
async def test_only_locks_and_state_that_others_have_written_since_are_kept(world):
    cache = django_cache()
    keys = ["job", "import", "orders", "leaked", "session"]

    def prepare():
        assert cache.lock("import", timeout=600).acquire(token="first")
        assert cache.add("job", "first", 3)
        cache.add("orders", 7, 600)
        cache.add("leaked", "first", 600)
        cache.set("session", "ada", 600)

    def delete():
        with pytest.raises(TransientError):
            cache.delete_many(keys)

    def write():
        assert cache.add("job", "second", 600)
        cache.incr("orders")
        assert cache.touch("session", 600)

    await partitioned(world, prepare, delete, write)
    assert await world.run_worker(lambda: cache.lock("import").locked())
    keys.remove("import")
    assert await world.run_worker(cache.get_many, keys) == {"job": "second", "orders": 8}
