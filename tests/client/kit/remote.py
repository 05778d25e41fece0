"""Blocking and asyncio clients, for tests that run on trio together with the nodes.

The client lives in other threads, with its own sockets and, for asyncio, its own event loop. Each
call of the test is passed on to it, and functions that the test gives it are passed back.
"""

import asyncio
import inspect
import threading
from collections.abc import Callable
from contextlib import asynccontextmanager
from functools import cache, partial
from typing import Any

import trio
import uvloop

from cluster.client import asyncio as on_asyncio
from cluster.client import blocking

CALLERS_MAX = 100


class _Remote:
    """A cache whose methods can be awaited on trio."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._token = trio.lowlevel.current_trio_token()

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._client, name)
        if not callable(found) or name == "statistics":
            return found
        if name == "lock":
            return partial(self._lock, found)
        if name == "keys":
            return partial(self._keys, found)
        return partial(self._call, found)

    async def _keys(self, keys, *arguments, **options):
        for key in await self._call(self._listed, keys(*arguments, **options)):
            yield key

    @asynccontextmanager
    async def _blocked(self, enter: Callable[..., Any], leave: Callable[..., Any]):
        held = await self._call(enter)
        try:
            yield held
        except BaseException as error:
            with trio.CancelScope(shield=True):
                if not await self._call(leave, type(error), error, error.__traceback__):
                    raise
        else:
            await self._call(leave, None, None, None)


class _InThreads(_Remote):
    """A blocking client; each call runs in a thread."""

    limit = trio.CapacityLimiter(CALLERS_MAX)
    _listed = list

    async def _call(self, method, *arguments, **options):
        arguments = [self._plain(each) for each in arguments]
        call = partial(method, *arguments, **options)
        return await trio.to_thread.run_sync(call, limiter=self.limit)

    def _lock(self, lock, *arguments, **options):
        block = lock(*arguments, **options)
        return self._blocked(block.__enter__, block.__exit__)

    def _plain(self, given):
        """Turn a coroutine function of the test into a blocking one."""
        if not inspect.iscoroutinefunction(given):
            return given
        return lambda: trio.from_thread.run(given, trio_token=self._token)


class _InLoop(_Remote):
    """A client on asyncio, whose event loop runs in a thread."""

    def __init__(self, client: Any, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(client)
        self._loop = loop

    async def _listed(self, keys):
        return [key async for key in keys]

    async def _call(self, method, *arguments, **options):
        arguments = [self._native(each) for each in arguments]

        async def call():
            return await method(*arguments, **options)

        return await _in_loop(self._loop, call)

    def _lock(self, lock, *arguments, **options):
        block = lock(*arguments, **options)
        return self._blocked(block.__aenter__, block.__aexit__)

    def _native(self, given):
        """Turn a coroutine function of the test into one for asyncio."""
        if not inspect.iscoroutinefunction(given):
            return given

        async def call():
            run = partial(trio.from_thread.run, given, trio_token=self._token)
            return await asyncio.get_running_loop().run_in_executor(None, run)

        return call


async def _in_loop(loop, function):
    """Await a function in the event loop of another thread; if the caller is cancelled, so is
    it.
    """
    over = trio.Event()
    token = trio.lowlevel.current_trio_token()

    async def call():
        try:
            return await function()
        finally:
            token.run_sync_soon(over.set)

    future = asyncio.run_coroutine_threadsafe(call(), loop)
    try:
        await over.wait()
    except trio.Cancelled:
        future.cancel()
        with trio.CancelScope(shield=True):
            await over.wait()
        raise
    return await trio.to_thread.run_sync(future.result)


@asynccontextmanager
async def in_threads(*seeds: str, **options: Any):
    """Connect a blocking client."""
    connect = partial(blocking.connect, *seeds, **options)
    client = await trio.to_thread.run_sync(connect)
    try:
        yield _InThreads(client)
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(client.close)


@cache
def loop_of(new_loop: Callable[[], asyncio.AbstractEventLoop]) -> asyncio.AbstractEventLoop:
    """Return an event loop that runs in a thread until the process ends."""
    loop = new_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


@asynccontextmanager
async def in_loop(new_loop: Callable[[], asyncio.AbstractEventLoop], *seeds: str, **options: Any):
    """Connect a client on asyncio."""
    loop = loop_of(new_loop)
    client = await _in_loop(loop, on_asyncio.connect(*seeds, **options).__aenter__)
    try:
        yield _InLoop(client, loop)
    finally:
        with trio.CancelScope(shield=True):
            await _in_loop(loop, client.close)


WORLDS = {
    "threads": in_threads,
    "asyncio": partial(in_loop, asyncio.new_event_loop),
    "uvloop": partial(in_loop, uvloop.new_event_loop),
}
"""For each kind of client, a function that connects it, with the arguments of `connect`."""
