"""fastapi-cache2: cached answers, until a client at another node clears their namespace."""

from contextlib import asynccontextmanager
from itertools import count

from fastapi import FastAPI
from fastapi.testclient import TestClient
from fastapi_cache import FastAPICache
from fastapi_cache.backends.redis import RedisBackend
from fastapi_cache.decorator import cache
from given import URL, URLS
from redis import asyncio as aioredis

calls = count(1)


@asynccontextmanager
async def lifespan(_):
    FastAPICache.init(RedisBackend(aioredis.from_url(URL)), prefix="shop")
    yield


app = FastAPI(lifespan=lifespan)


@app.get("/reports/{user}")
@cache(expire=600, namespace="reports")
async def report(user: int):
    return {"user": user, "call": next(calls)}


@app.post("/clear")
async def clear():
    await RedisBackend(aioredis.from_url(URLS[1])).clear("shop:reports")


def main():
    with TestClient(app) as browser:

        def call_of(user):
            return browser.get(f"/reports/{user}").json()["call"]

        assert [*map(call_of, (7, 7, 8, 7))] == [1, 1, 2, 1]
        browser.post("/clear")
        assert [*map(call_of, range(1200))] == [*range(3, 1203)]  # one script removes them all
        browser.post("/clear")
        assert call_of(7) == 1203
