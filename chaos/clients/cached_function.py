"""A program with a cached function, whose source of truth changes while results are computed.

As in a web application, the function takes its key from a context variable. It returns a model,
rows or a plain list, by the version of its data. Its processes may have two releases of the model.
"""

import dataclasses
import enum
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from decimal import Decimal
from typing import Any, Final, NamedTuple

import trio

from chaos.checkers.cached_results import CachedCall, Invalidation
from chaos.clients.redis.link import Command, ErrorReply, RedisLink
from cluster.client import Cache
from cluster.client.caching import CachedFunction, cached
from cluster.errors import ClusterError, ConnectionLost, Unavailable

WRITTEN: Final = "written"
"""The value of an invalidation by `set`. It has no version, since the write may arrive late."""

WRITTEN_TTL_S: Final = 0.3
REDIS_TIMEOUT_S: Final = 1.0

FLUSHED_DATABASE: Final = 8
FLUSHED_KEY: Final = f"redis-db{FLUSHED_DATABASE}:cached:"
"""Has the only result in a Redis database, as Python clients and database 0 name its keys."""

NAMED: Final = "named.report"
"""The name of a function that has no `key`. In the history, it stands for all of its keys."""
EQUAL_ARGUMENTS: Final = (7, 7.0, Decimal(7))
"""The arguments of that function. All but the first are in an invalidation group."""

_KEY: Final = ContextVar("key", default="no key")


class SourceError(Exception):
    """Raised by a call of the function that is meant to fail."""


class _Data(NamedTuple):
    """What the function has read from its source."""

    key: str
    version: int


class _State(enum.IntEnum):
    READY = 1


def _report_class(*added_fields: Any) -> type:
    fields = [("data", _Data), ("state", _State), *added_fields]
    return dataclasses.make_dataclass("Report", fields, frozen=True)


_REPORTS: Final = (_report_class(), _report_class(("currency", str, "none")))
"""The model in each release of the program. Both have the same name."""

RELEASES: Final = range(len(_REPORTS))


def _result_of(data: _Data, release: int) -> Any:
    """Return what the function of a release makes of its data."""
    added = ["EUR"] * release
    results = (_REPORTS[release](data, _State.READY, *added), [tuple(data)], list(data))
    return results[data.version % len(results)]


def result_key(key: str) -> str:
    """Return where the result for a key of the source is stored."""
    return f"{key}report({key})"


def _data_in(result: Any) -> _Data:
    if not isinstance(result, list):
        return _Data(*result.data)
    return _Data(*result[0]) if len(result) == 1 else _Data(*result)


class CachedProgram:
    """The source of truth, and the history of all processes that use it.

    Args:
        now_s: returns the seconds since the start of the run.
        ttl_s: `ttl` of the function.
        refresh_s: its `refresh`.
    """

    def __init__(self, now_s: Callable[[], float], ttl_s: float, refresh_s: float = 0.0) -> None:
        self.calls: Final = list[CachedCall]()
        self.invalidations: Final = list[Invalidation]()
        self._now_s: Final = now_s
        self._ttl_s: Final = ttl_s
        self._refresh_s: Final = refresh_s
        self._versions: Final = Counter[str]()

    async def call(
        self,
        cache: Cache,
        key: str,
        takes_s: float,
        *,
        fails: bool = False,
        release: int = 0,
        argument: object = 7,
    ) -> None:
        """Call the function, and record its result. It reads the source first, and then works."""
        report = self._function(cache, key, takes_s, release, fails=fails)
        _KEY.set(key)
        invoke_s = self._now_s()
        with suppress(SourceError):  # no error of the cluster may reach the caller
            result = await report(argument)
            if result != WRITTEN:
                data = _data_in(result)
                computed = _result_of(data, release)
                self.calls.append(CachedCall(key, invoke_s, *data, repr(result), repr(computed)))

    def _function(
        self, cache: Cache, key: str, takes_s: float, release: int, *, fails: bool
    ) -> CachedFunction[[object], Any]:
        async def report(_argument: object) -> Any:
            data = _Data(_KEY.get(), self._versions[_KEY.get()])
            await trio.sleep(takes_s)
            if fails:
                raise SourceError
            return _result_of(data, release)

        report.__annotations__["return"] = _REPORTS[release] | list | str
        custom = {"name": f"{key}report", "key": lambda _: _KEY.get()}
        keys: dict[str, Any] = {"name": NAMED} if key == NAMED else custom
        return cached(cache, self._ttl_s, refresh=self._refresh_s, **keys)(report)

    async def invalidate(self, cache: Cache, key: str, argument: object = 7) -> None:
        """Change the source, and have the function invalidate its result."""
        report = self._function(cache, key, 0.0, RELEASES[0], fails=False)
        _KEY.set(key)
        await self._change(key, "invalidate", report.invalidate(argument))

    async def invalidate_all(self, cache: Cache) -> None:
        """Change the source of `NAMED`, and have that function invalidate all its results."""
        report = self._function(cache, NAMED, 0.0, RELEASES[0], fails=False)
        await self._change(NAMED, "invalidate_all", report.invalidate_all())

    async def delete(self, cache: Cache, key: str) -> None:
        """Change the source, and delete the key."""
        await self._change(key, "delete", cache.delete(result_key(key)))

    async def pop(self, cache: Cache, key: str) -> None:
        """Change the source, and pop the key."""
        await self._change(key, "pop", cache.pop(result_key(key)))

    async def set(self, cache: Cache, key: str) -> None:
        """Change the source, and overwrite the key for a moment."""
        await self._change(key, "set", cache.set(result_key(key), WRITTEN, WRITTEN_TTL_S))

    async def clear(self, cache: Cache, key: str) -> None:
        """Change the source, and clear all that begins with the key, which ends in a separator."""
        await self._change(key, "clear", cache.clear(key))

    async def redis_delete(self, link: RedisLink, key: str) -> None:
        """Change the source, and delete the key as a Redis client."""
        await self._change(key, "DEL", _send(link, 0, ("DEL", result_key(key))))

    async def redis_flush(self, link: RedisLink) -> None:
        """Change the source of `FLUSHED_KEY`, and flush its database as a Redis client."""
        await self._change(FLUSHED_KEY, "FLUSHDB", _send(link, FLUSHED_DATABASE, ("FLUSHDB",)))

    async def _change(self, key: str, way: str, invalidating: Awaitable[object]) -> None:
        self._versions[key] += 1
        version = self._versions[key]
        invoke_s = self._now_s()
        with suppress(ClusterError, ConnectionLost):  # a failed invalidation promises nothing
            await invalidating
            self.invalidations.append(Invalidation(key, version, way, invoke_s, self._now_s()))


async def _send(link: RedisLink, database: int, command: Command) -> None:
    await link.open()
    for each in (("SELECT", database), command):
        (answer,) = await link.ask([each], REDIS_TIMEOUT_S)
        if isinstance(answer, ErrorReply):
            raise Unavailable(answer.text)
