"""The types that programs get from the client. mypy checks this file; it is never run."""

from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from typing import assert_type

import cluster
from cluster.client import Cache, Near, blocking
from cluster.client.caching import cached


async def report() -> list[int]:
    return [1]


async def with_await(cache: Cache) -> None:
    assert_type(await cache.get_or_load("k", report, timedelta(minutes=1)), list[int])
    assert_type(await cache.update("k", lambda held: f"{held}"), str)
    assert_type(await cached(cache, timedelta(minutes=1))(report)(), list[int])
    assert_type(cache.keys(), AsyncIterator[str])
    assert_type(cache.keys(b"k"), AsyncIterator[bytes])


async def invalidated(cache: Cache) -> None:
    @cached(cache, 60)
    def price(item: str) -> int:
        return len(item)

    class Shop:
        @cached(cache, 60)
        async def price(self, item: str) -> int:
            return len(item)

    assert_type(price.invalidate("tea"), None)
    price.invalidate(7)  # type: ignore[arg-type]
    assert_type(await cached(cache, 60)(report).invalidate(), None)
    assert_type(await Shop().price("tea"), int)
    await Shop().price.invalidate("tea")


def in_threads() -> None:
    cache = blocking.connect(near=Near(timedelta(seconds=1)), timeout=timedelta(seconds=1))
    assert_type(cache.get_or_load("k", lambda: [1]), list[int])
    assert_type(cache.update("k", lambda held: f"{held}"), str)
    assert_type(cache.keys(match="k*"), Iterator[str])
    assert_type(cache.keys(b"k"), Iterator[bytes])
    assert_type("k" in cache, bool)
    assert_type(cache.decr("k"), int)
    assert_type(cache.ttl("k"), float | None)
    assert_type(cache.exists("k", consistency="ALL"), bool)
    assert_type(cluster.__version__, str)
