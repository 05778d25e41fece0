"""A project that uses Redis; `test_redis_projects` runs it. Nothing listens at its address."""

import asyncio
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress

import django
import flask
import flask_caching
import flask_limiter
import pytest
import redis
import redis.asyncio
import rq
import rq.command
from django.conf import settings
from django.core.cache import cache, caches
from django.http import HttpResponse
from django.test import Client
from django.urls import path
from fastapi import FastAPI
from fastapi.testclient import TestClient
from redis.backoff import NoBackoff
from redis.retry import Retry

import chaos
from cluster.client import asyncio as asyncio_client
from cluster.errors import ClusterError

URL = "redis://:secret@127.0.0.1:1/2"
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["*"],
    SECRET_KEY="test",
    CACHES={
        "default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL},
        "builtin": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL},
    },
)
django.setup()
store = redis.Redis("127.0.0.1", 1, socket_timeout=5, retry=Retry(NoBackoff(), 3))
simulated = chaos.test(redis=True)
both = pytest.mark.parametrize("is_fixed", [False, True], ids=["bug", "fixed"])


@both
@simulated
async def test_retry_counts_twice(world, is_fixed):
    def pay():
        with suppress(redis.RedisError):
            (store.sadd if is_fixed else store.rpush)("paid", 7)

    async with world.random_faults(without="crash"):
        await world.run_worker(pay)
    assert await world.run_worker(store.scard if is_fixed else store.llen, "paid") <= 1


@both
@simulated
async def test_lock_expires(world, is_fixed):
    bank = {"balance": 0, "deposits": 0}

    def deposit():
        with suppress(redis.RedisError), cache.lock("account", timeout=5, blocking_timeout=20):
            balance = bank["balance"]
            time.sleep(0.1)
            if not is_fixed or bank["balance"] == balance:
                bank.update(balance=balance + 1, deposits=bank["deposits"] + 1)

    async with world.random_faults():
        await world.run_workers(deposit)
    assert bank["balance"] == bank["deposits"]


@both
@simulated
async def test_token_in_asyncio(world, is_fixed):
    redeemed = []

    async def redeem():
        with suppress(redis.RedisError):
            async with redis.asyncio.Redis(host="127.0.0.1", port=1, socket_timeout=5) as client:
                if await client.get("token") and (await client.delete("token") or not is_fixed):
                    redeemed.append(1)

    await world.run_worker(store.set, "token", 1)
    async with world.random_faults():
        await world.run_workers(lambda: asyncio.run(redeem()))
    assert len(redeemed) <= 1


def cart_service(is_fixed):
    @asynccontextmanager
    async def lifespan(app):
        async with asyncio_client.connect("127.0.0.1:1") as app.state.cache:
            yield

    app = FastAPI(lifespan=lifespan)

    @app.post("/cart/{item}")
    async def add(item: str):
        carts = app.state.cache
        if is_fixed:
            await carts.update("cart", lambda cart: [*(cart or []), item])
        else:
            await carts.set("cart", [*(await carts.get("cart") or []), item])

    @app.get("/cart")
    async def show():
        return await app.state.cache.get("cart") or []

    return app


@both
@chaos.test(redis=True, nodes=3)
async def test_cart_in_fastapi(world, is_fixed):
    def call(method, url):
        with suppress(ClusterError), TestClient(cart_service(is_fixed)) as client:
            return client.request(method, url)

    async with world.random_faults():
        workers = {each: world.start_worker(call, "POST", f"/cart/{each}") for each in "ab"}
        confirmed = {item for item, worker in workers.items() if await worker.wait()}
    assert confirmed <= set((await world.run_worker(call, "GET", "/cart")).json())


async def redeem_view(request, is_fixed):
    is_valid = await cache.aget("token") and (await cache.adelete("token") or not is_fixed)
    return HttpResponse(status=200 if is_valid else 410)


urlpatterns = [path("<int:is_fixed>", redeem_view)]


@both
@simulated
async def test_token_in_an_async_view(world, is_fixed):
    def post():
        return Client(raise_request_exception=False).post(f"/{is_fixed:d}").status_code

    await world.run_worker(lambda: cache.set("token", 1))
    async with world.random_faults():
        codes = await world.run_workers(post)
    assert codes.count(200) <= 1


@both
@simulated
async def test_token_in_a_thread_pool(world, is_fixed):
    def redeem(_):
        with suppress(redis.RedisError):
            return bool(store.get("token") and (store.delete("token") or not is_fixed))

    def serve():
        with ThreadPoolExecutor(3) as pool:
            return list(pool.map(redeem, range(3)))

    await world.run_worker(store.set, "token", 1)
    async with world.random_faults():
        results = await world.run_worker(serve)
    assert results.count(True) <= 1


@pytest.mark.parametrize("alias", ["default", "builtin"])
@simulated
async def test_package_django(world, alias):
    def claim():
        with suppress(redis.RedisError):
            return caches[alias].add("winner", {"name": "Ada"}, None)

    await world.run_worker(lambda: caches[alias].set_many({"a": 1, "b": [2]}, None))
    async with world.random_faults():
        assert (await world.run_workers(claim)).count(True) <= 1
    assert await world.run_worker(lambda: caches[alias].incr("a")) == 2
    assert await world.run_worker(lambda: caches[alias].get_many("ab")) == {"a": 2, "b": [2]}


site = flask.Flask(__name__)
pages = flask_caching.Cache(site, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL})
limiter = flask_limiter.Limiter(lambda: "ada", app=site, storage_uri=URL)


@site.get("/cached")
@pages.cached(timeout=3600)
def cached_page():
    return os.urandom(8).hex()


@site.get("/limited")
@limiter.limit("2/day")
def limited_page():
    return "ok"


@simulated
async def test_package_flask(world):
    def visit():
        return [site.test_client().get(url) for url in ("/limited", "/cached", "/limited")]

    async with world.random_faults():
        visits = await world.run_workers(visit)
    assert sum(page.text == "ok" for visit in visits for page in visit) <= 2
    before, after = await world.run_worker(visit), await world.run_worker(visit)
    assert [page.status_code for page in after] == [429, 200, 429]
    assert after[1].text == before[1].text


def ship(order):
    store.sadd("shipped", order)
    return order


@simulated
async def test_package_rq(world):
    queue = rq.Queue(connection=store)

    def work():
        with suppress(redis.RedisError):
            rq.SimpleWorker([queue], connection=store).work(burst=True)

    jobs = await world.run_worker(lambda: [queue.enqueue(ship, order) for order in (1, 2, 3)])
    async with world.random_faults():
        await world.run_workers(work)
    await world.run_worker(work)
    results = await world.run_worker(lambda: {job.return_value() for job in jobs} - {None})
    assert results <= set(map(int, await world.run_worker(store.smembers, "shipped")))
    assert await world.run_worker(len, queue) == 0


def nap():
    time.sleep(100)


@chaos.test(redis=True, seeds=1)
async def test_package_rq_timeout_and_shutdown(world):
    queue = rq.Queue(connection=store)
    worker = world.start_worker(lambda: rq.SimpleWorker([queue], "ada", connection=store).work())
    job = await world.run_worker(lambda: queue.enqueue(nap, job_timeout=3))
    async with world.random_faults("pause"):
        await world.sleep(5)
    await world.sleep(5)
    assert "JobTimeoutException" in (await world.run_worker(job.latest_result)).exc_string
    await world.run_worker(rq.command.send_shutdown_command, store, "ada")
    await worker.wait()
