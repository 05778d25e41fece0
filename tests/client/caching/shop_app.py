"""A FastAPI service with all caching helpers. Its database is a JSON file."""

import json
import os
import uuid
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated

import tenacity
from fastapi import Depends, FastAPI

from cluster.client.asyncio import connect
from cluster.client.caching import cached
from cluster.client.limiting import RateLimit


@asynccontextmanager
async def lifespan(app):
    async with connect(*os.environ["NODES"].split(), timeout=30) as app.state.cache:
        yield


app = FastAPI(lifespan=lifespan)
logins = RateLimit(lambda: app.state.cache, "logins", 5, per=3600)


class Database:
    def price(self, item):
        return json.loads(Path(os.environ["PRICES"]).read_text()).get(item)


@app.get("/worker")
async def worker():
    return os.getpid()


@app.get("/prices/{item}")
@cached(lambda: app.state.cache, 600, name="shop.price", ignore=("db",), store_if=bool)
@tenacity.retry(stop=tenacity.stop_after_attempt(2))
async def price(item: str, db: Annotated[Database, Depends()], currency: str = "EUR"):
    amount = db.price(item)
    return amount and {"amount": amount, "run": uuid.uuid4().hex}


@app.delete("/prices/{item}")
async def forget(item: str):
    await price.invalidate(item)


@app.delete("/prices")
async def forget_all():
    await price.invalidate_all()


@app.post("/logins/{user}")
async def log_in(user: str):
    return (await logins.hit(user)).is_allowed
