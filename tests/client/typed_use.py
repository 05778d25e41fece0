"""The types that programs get from the client. mypy checks this file; it is never run."""

from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from typing import Any, assert_type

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

        @cached(cache, 60)
        def stock(self) -> int:
            return 1

        @cached(cache, 60)
        async def details(self) -> dict[str, Any]:
            return {}

    assert_type(Shop().stock.invalidate_all(), None)
    assert_type(await Shop().details(), dict[str, Any])
    assert_type(price.invalidate("tea"), None)
    price.invalidate(7)  # type: ignore[arg-type]
    assert_type(await cached(cache, 60)(report).invalidate(), None)
    assert_type(await Shop().price("tea"), int)
    await Shop().price.invalidate("tea")
    assert_type(price.invalidate_all(), None)
    assert_type(await Shop().price.invalidate_all(), None)
    named = cached(cache, 60, name="report", ignore=(), store_if=lambda rows: rows != [])(report)
    assert_type(await named(), list[int])
    assert_type(await named.invalidate_all(), None)
    cached(cache, 60, store_if=lambda: True)  # type: ignore[arg-type, misc]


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
