"""The client for asyncio and uvloop, as used by FastAPI, Starlette and aiohttp.

    from cluster.client.asyncio import connect

    async with connect("127.0.0.1:7946") as cache:
        await cache.set("user:1", {"name": "Ada"}, ttl=60)
        user = await cache.get("user:1")

A program that cannot run inside such a block calls `cache = await connect(...)` at startup, and
`await cache.close()` at shutdown.
"""

from collections.abc import Callable, Generator
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.loops import LoopKind, NotConnected, already_open, elsewhere, loop_here
from cluster.client.drivers.on_asyncio import AsyncioDriver
from cluster.client.drivers.preloading import preload_client
from cluster.client.entry import Consistency, Entry, Stamp
from cluster.client.methods import cache as _cache
from cluster.client.methods.arguments import (
    TIMEOUT_S_DEFAULT,
    CacheSettings,
    check_arguments,
    locate,
    near_cache,
    near_identity,
)
from cluster.client.methods.lock import Lock
from cluster.client.near.options import Near
from cluster.client.values import ConsistencyOrName, Duration, Key
from cluster.plugins import Serializer

if TYPE_CHECKING:
    import os
    import ssl

    from cluster.wire.codec import CodecName
    from cluster.wire.credentials import Token

__all__ = ["Cache", "Consistency", "Entry", "Lock", "Near", "Stamp", "connect"]

HITS_IN_A_ROW: Final = 64
"""The number of consecutive near cache hits after which a task yields to the event loop."""


class Cache(_cache.Cache):
    """A connected client, made by `connect`; all tasks of one event loop may share it.

    It has the methods of `cluster.client.Cache`.
    """

    _driver: AsyncioDriver

    async def close(self) -> None:
        """Close all connections, failing any pending calls."""
        await self._driver.close()
        if self._near is not None:
            self._near.close()


class _Connecting(NotConnected):
    """The return value of `connect`, to be awaited or used as an `async with` block."""

    def __init__(
        self,
        seeds: tuple[str, ...],
        codec: "CodecName",
        settings: Callable[[], CacheSettings],
        access: ClientAccess,
        *,
        required: bool,
    ) -> None:
        self._seeds, self._codec = seeds, codec
        self._settings = settings
        self._access, self._required = access, required
        self._in_block: Cache | None = None
        self._is_open = False
        """Whether a block has been entered and has not ended."""

    def __await__(self) -> Generator[Any, Any, Cache]:
        return self._connect().__await__()

    async def __aenter__(self) -> Cache:
        if self._is_open:
            raise already_open()
        self._is_open = True
        try:
            self._in_block = await self._connect()
        except BaseException:
            self._is_open = False
            raise
        return self._in_block

    async def __aexit__(self, *_: object) -> None:
        cache = self._in_block
        self._in_block = None
        self._is_open = False
        assert cache is not None, "it was entered"
        await cache.close()

    async def _connect(self) -> Cache:
        if loop_here() is not LoopKind.ASYNCIO:
            raise elsewhere("the asyncio client")
        settings = self._settings()
        preload_client()
        identity = near_identity(settings.near, self._seeds, self._access)
        driver = AsyncioDriver(self._seeds, self._codec, self._access)
        try:
            await driver.start(settings.timeout_s, required=self._required)
        except BaseException:
            await driver.close()
            raise
        near = near_cache(settings, driver, driver.now, identity, rest_every=HITS_IN_A_ROW)
        return Cache(driver, settings, near)


def connect(
    *seeds: str,
    codec: "CodecName" = "msgpack",
    consistency: ConsistencyOrName = Consistency.QUORUM,
    read_consistency: ConsistencyOrName | None = None,
    timeout: Duration = TIMEOUT_S_DEFAULT,
    serializer: Serializer | None = None,
    required: bool = True,
    token: "Token" = None,
    near: Near | Duration | None = None,
    tls: "str | os.PathLike[str] | ssl.SSLContext | None" = None,
    direct: bool | None = None,
    mutual_auth: bool = False,
    prefix: Key = "",
) -> _Connecting:
    """Connect to a cluster through its seed nodes, using `async with` or `await`.

    Arguments and errors are the same as for `cluster.client.connect`. Raises `WrongContext` if
    asyncio is not running, or if the client is used in a different event loop.
    """
    seeds, access = locate(seeds, token=token, tls=tls, direct=direct, mutual_auth=mutual_auth)
    settings = partial(
        check_arguments, codec, consistency, timeout, serializer, near, prefix, read_consistency
    )
    return _Connecting(seeds, codec, settings, access, required=required)
