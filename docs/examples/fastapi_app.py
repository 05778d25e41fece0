"""A FastAPI service with a cached endpoint, a rate limit and sessions."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from math import ceil
from secrets import token_urlsafe
from typing import Annotated

from fastapi import Cookie, Depends, FastAPI, HTTPException, Request, Response
from pydantic import BaseModel

from cluster.client.asyncio import connect
from cluster.client.caching import cached
from cluster.client.limiting import RateLimit

URL = os.environ.get("HYPERCACHE_URL", "hypercache://127.0.0.1:7946")
SESSION_S = 14 * 86_400


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Give each worker one client. The service also starts while the cluster is unavailable."""
    async with connect(URL, required=False) as app.state.cache:
        yield


app = FastAPI(lifespan=lifespan)
calls = RateLimit(lambda: app.state.cache, "reports", 100, per=60)


class Report(BaseModel):
    """What the service knows about a user."""

    user: int


@app.get("/reports/{user}")
@cached(lambda: app.state.cache, ttl=300, refresh=60)
async def report(user: int) -> Report:
    """One worker computes the report for all, and refreshes it before it expires."""
    return Report(user=user)


async def within_limit(request: Request) -> None:
    """Allow each address 100 requests a minute."""
    hit = await calls.hit(request.client.host if request.client else "unknown")
    if not hit.is_allowed:
        raise HTTPException(429, headers={"Retry-After": str(ceil(hit.retry_after_s))})


@app.get("/limited/reports/{user}", dependencies=[Depends(within_limit)])
async def limited_report(user: int) -> Report:
    """The same report, behind the rate limit."""
    return await report(user)


async def session_key(response: Response, sid: Annotated[str, Cookie(max_length=64)] = "") -> str:
    """Extend the visitor's session, or begin one. Raises `Unavailable` without the cluster."""
    if not await app.state.cache.touch(f"session:{sid}", ttl=SESSION_S):
        sid = token_urlsafe()
        await app.state.cache.set(f"session:{sid}", {}, ttl=SESSION_S)
        # With HTTPS, add secure=True.
        response.set_cookie("sid", sid, max_age=SESSION_S, httponly=True, samesite="lax")
    return f"session:{sid}"


@app.get("/visits")
async def visits(key: Annotated[str, Depends(session_key)]) -> dict[str, int]:
    """Change the session in one step, so that concurrent requests of a visitor lose nothing."""

    def count(session: dict[str, int] | None) -> dict[str, int]:
        session = session or {}
        return session | {"visits": session.get("visits", 0) + 1}

    updated: dict[str, int] = await app.state.cache.update(key, count, ttl=SESSION_S)
    return updated
