"""Tests of asyncio applications. `test_asyncio_applications.py` runs them in another process."""

import asyncio
from contextlib import asynccontextmanager, suppress

import django
import httpx2
import pytest
from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.cache import cache as django_cache
from django.db import connection, models
from django.http import HttpResponse
from django.test import AsyncClient, Client
from django.urls import path
from fastapi import FastAPI
from fastapi.testclient import TestClient

import chaos
from cluster.client import blocking
from cluster.client.asyncio import connect
from cluster.errors import TransientError

settings.configure(
    ALLOWED_HOSTS=["testserver"],
    CACHES={"default": {"BACKEND": "cluster.client.django.Cache", "LOCATION": "127.0.0.1:1"}},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3"}},
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
)
django.setup()
both = pytest.mark.parametrize("fixed", [False, True], ids=["bug", "fixed"])


@asynccontextmanager
async def lifespan(app):
    async with connect() as app.state.cache:
        yield


app = FastAPI(lifespan=lifespan)
cart_lock = asyncio.Lock()


@app.post("/cart/{item}")
async def add(item: str, fixed: bool):
    cache = app.state.cache
    if fixed:
        await cache.update("cart", lambda cart: [*(cart or []), item])
    else:
        async with cart_lock:  # excludes only the tasks of one process
            await cache.set("cart", [*(await cache.get("cart") or []), item])


@app.get("/cart")
def show():
    with blocking.connect() as cache:
        return cache.get("cart") or []


def with_test_client(method, url):
    with suppress(TransientError), TestClient(app) as client:
        return client.request(method, url)


def with_asgi_transport(method, url):
    async def main():
        client = httpx2.AsyncClient(transport=httpx2.ASGITransport(app), base_url="http://shop")
        async with lifespan(app), client:
            return await client.request(method, url)

    with suppress(TransientError):
        return asyncio.run(main())


@both
@pytest.mark.parametrize("call", [with_test_client, with_asgi_transport])
@chaos.test(nodes=1)
async def test_fastapi(world, call, fixed):
    async with world.random_faults():
        workers = {
            item: world.start_worker(call, "POST", f"/cart/{item}?fixed={fixed}")
            for item in ("tea", "milk")
        }
        confirmed = {item for item, worker in workers.items() if await worker.wait()}
    assert confirmed <= set((await world.run_worker(call, "GET", "/cart")).json())


class Coupon(models.Model):  # noqa: DJ008
    is_used = models.BooleanField(default=False)

    class Meta:
        app_label = "shop"


with connection.schema_editor() as editor:
    if not connection.introspection.table_names():
        editor.create_model(Coupon)


async def redeem(_request, fixed):
    is_valid = (
        await django_cache.aget("token") and await Coupon.objects.filter(is_used=False).acount()
    )
    unused = Coupon.objects.filter(is_used=False) if fixed else Coupon.objects
    return HttpResponse(status=200 if is_valid and await unused.aupdate(is_used=True) else 410)


urlpatterns = [path("<int:fixed>", redeem)]


async def issue():
    await Coupon.objects.all().adelete()
    await Coupon.objects.acreate()
    await django_cache.aset("token", 1)


def with_client(url):
    with suppress(TransientError):
        return Client().post(url).status_code


def with_async_client(url):
    with suppress(TransientError):
        return asyncio.run(AsyncClient().post(url)).status_code


@both
@pytest.mark.parametrize("post", [with_client, with_async_client])
@chaos.test(nodes=1)
async def test_django(world, post, fixed):
    await world.run_worker(async_to_sync(issue))
    async with world.random_faults():
        codes = await world.run_workers(post, f"/{fixed:d}")
    assert codes.count(200) <= 1
