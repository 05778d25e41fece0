"""Where a client may be used, and its errors elsewhere."""

import asyncio

import pytest
import trio

from cluster.client import asyncio as asyncio_client
from cluster.client import connect
from cluster.errors import Unavailable, WrongContext
from tests.client.kit.fake_cluster import everywhere, town_of


async def enter() -> None:
    async with connect("127.0.0.1:1"):
        pytest.fail("connected")


async def wait_for(call) -> None:
    await call


def test_under_asyncio_connect_says_what_to_do():
    with pytest.raises(
        WrongContext, match=r"asyncio is running: use `async with cluster\.client\.asyncio"
    ):
        asyncio.run(enter())


def test_without_an_event_loop_connect_says_what_to_do():
    coroutine = enter()
    with pytest.raises(
        WrongContext, match=r"no event loop is running: use `with cluster\.client\.blocking"
    ):
        coroutine.send(None)


def test_a_connected_client_is_refused_to_other_loops():
    async def main() -> None:
        async with town_of("websocket") as town, town.connect() as cache:
            await cache.set("k", 1)

            def elsewhere() -> None:
                with pytest.raises(WrongContext, match=r"another trio\.run"):
                    trio.run(cache.get, "k")
                for call in (
                    cache.get("k"),
                    cache.incr("k"),
                    cache.update("k", str),
                    cache.get_or_load("k", cache.statistics),
                    cache.lock("k").__aenter__(),
                ):
                    with pytest.raises(WrongContext, match="connected in trio"):
                        asyncio.run(wait_for(call))
                assert trio.from_thread.run(cache.get, "k") == 1

            await trio.to_thread.run_sync(elsewhere)
            assert await cache.get("k") == 1

    trio.run(main)


@everywhere()
async def test_after_its_block_a_client_says_so(town):
    async with town.connect() as cache:
        pass
    for call in (lambda: cache.get("k"), lambda: cache.get_or_load("k", cache.statistics)):
        with pytest.raises(Unavailable, match="the client is closed"):
            await call()


async def use_twice(connecting) -> None:
    """Enter the return value of `connect` while it is open, and once more after that."""
    async with connecting as cache:
        with pytest.raises(WrongContext, match="already open"):
            await connecting.__aenter__()
        assert await cache.get("k") is None
    async with connecting as cache:
        assert await cache.get("k") is None


async def test_tasks_that_open_the_same_connection_do_not_close_each_others_client():
    async with town_of("websocket") as town:
        await use_twice(connect(*town.addresses))

        def on_asyncio():
            asyncio.run(use_twice(asyncio_client.connect(*town.addresses)))

        await trio.to_thread.run_sync(on_asyncio)


async def fail_as_it_is_cancelled(block) -> None:
    with trio.CancelScope() as scope:
        async with block:
            scope.cancel()
            try:
                await trio.sleep_forever()
            finally:
                raise ZeroDivisionError


@everywhere()
async def test_an_error_in_a_block_that_is_cancelled_is_not_lost(town):
    async with town.connect() as cache:
        for block in (town.connect(), cache.lock("k")):
            with pytest.raises(ZeroDivisionError):
                await fail_as_it_is_cancelled(block)
