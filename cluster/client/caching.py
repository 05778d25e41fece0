"""A decorator that caches the results of functions in the cluster.

    from cluster.client.caching import cached

    @cached(cache, ttl=300, refresh=60)
    def report(user):
        return build_report(user)

One caller in the whole cluster calls the function, and the others wait for its result. If a result
is requested in the last `refresh` seconds before it expires, the function is called again in the
background, so that no caller waits for a result that is in use. `get_or_load` does all of this;
this module adds keys that are made from the arguments, and results such as rows and models
(`results`).

A failing cache does not stop the function. The function is called directly if the cluster does not
answer, or if no key can be made that distinguishes the call or the function from others. Callers
get `Contended` only if `timeout` is set and another caller takes longer than that for the result.
"""

import functools
import inspect
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from cluster.client.adapters.cached_methods import CachedMethod, is_in_class, lacks_receiver
from cluster.client.adapters.call_keys import CallKeys
from cluster.client.adapters.names import name_of
from cluster.client.adapters.runtimes import CacheSource, cache_from, is_awaited, run_with
from cluster.client.entry import Consistency
from cluster.client.methods import cache as _cache
from cluster.client.methods.error_log import warn
from cluster.client.methods.loading.load_request import Loading
from cluster.client.results.codec import ResultCodec
from cluster.client.values import (
    Duration,
    Key,
    check_timeout,
    optional_seconds,
    seconds_of,
)
from cluster.errors import ClusterError, Contended, InvalidKey, InvalidValue, WrongContext

__all__ = ["CachedFunction", "cached"]

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)

_NEEDS_ASYNC_CLIENT: Final = (
    "is an async function, but its client is a blocking one: connect with cluster.client.asyncio "
    "or cluster.client.trio"
)
_NEEDS_BLOCKING_CLIENT: Final = (
    "is a plain function, but its client is an async one: connect with cluster.client.blocking"
)


class CachedFunction(Protocol[P, R_co]):
    """A function whose results are cached."""

    key_of: Callable[..., Key]
    """The key of a call, as in `cache.ttl(report.key_of(7))`. For a method, give `self` first."""
    __wrapped__: Callable[..., Any]
    """The function without the cache."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Return the cached result of a call, or call the function."""

    @overload
    def invalidate(  # type: ignore[overload-overlap]  # no plain function returns a coroutine
        self: "CachedFunction[P, Coroutine[Any, Any, Any]]", *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, None]: ...

    @overload
    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> None: ...

    def invalidate(self, *args: Any, **kwargs: Any) -> Any:
        """Delete the result of the call with these arguments; await it if the function is async.

        A run of the function that began earlier does not store its result afterwards.

        Raises:
            ClusterError: the result may still be there, for instance after a `Timeout`.
            TypeError: the function does not take these arguments.
        """

    def __get__(self, instance: object, owner: type | None = None) -> "CachedFunction[..., R_co]":
        """Bind the function to an object, as a method."""


def cached(
    cache: CacheSource,
    ttl: Duration | None,
    *,
    refresh: Duration = 0.0,
    key: Callable[..., Key] | None = None,
    timeout: Duration | None = None,
) -> Callable[[Callable[P, R_co]], CachedFunction[P, R_co]]:
    """Return a decorator that caches the results of a function in the cluster.

    Results may be plain values, tuples, named tuples, enumerations, dataclasses, attrs classes and
    pydantic models, also within each other. Name their classes in the return annotation: without
    it, each process has to call the function once before it can use such results of others.

    Args:
        cache: the client that `connect` returns, or a function that returns it, for programs that
            connect later. Plain functions need the client for threads, async functions the client
            for their event loop.
        ttl: seconds for which a result may be used; None: it never expires.
        refresh: length in seconds of the last part of `ttl`, in which the first caller triggers a
            new call of the function in the background, and all callers get the old result at once.
            0: results are never refreshed ahead. A function with `refresh` should not use anything
            that ends with its caller, such as a database session.
        key: a function that makes the key of a call from its arguments. It is needed if some of
            them are objects of the program, such as `self`. None: the key is made from the
            function's name and all arguments. If an argument then has an unknown type, the function
            is called each time.
        timeout: seconds for which a caller waits while another one computes the result; then
            `Contended` is raised. None: a day. If a call takes 25 s, one more caller begins to
            compute. With a `timeout` above 30 s, that happens after `timeout` minus 5 s.

    Raises:
        InvalidValue: `ttl`, `refresh` or `timeout` is not allowed.
    """
    ttl_s, refresh_s = optional_seconds(ttl), seconds_of(refresh)
    if refresh_s and (ttl_s is None or not 0 <= refresh_s < ttl_s):
        raise InvalidValue(f"refresh is a part of the ttl, {ttl_s!r} s, not {refresh_s!r}")
    Loading("-", _nothing, ttl, 0.0)  # raises InvalidValue if the ttl is not allowed
    wait_s = None if timeout is None else check_timeout(timeout)

    def decorate(function: Callable[P, R_co]) -> CachedFunction[P, R_co]:
        made: Any = _Results(function, cache, ttl_s, refresh_s, key, wait_s)
        if made.is_async:

            @functools.wraps(function)
            async def call(*args: P.args, **kwargs: P.kwargs) -> Any:
                return await made.get(args, kwargs)

            # Frameworks await only coroutine functions, as FastAPI does for background tasks.
            async def invalidate(*args: P.args, **kwargs: P.kwargs) -> None:
                await made.invalidate(args, kwargs)
        else:

            @functools.wraps(function)
            def call(*args: P.args, **kwargs: P.kwargs) -> Any:
                return made.get(args, kwargs)

            def invalidate(*args: P.args, **kwargs: P.kwargs) -> None:  # type: ignore[misc]  # not async
                made.invalidate(args, kwargs)

        vars(call).update(key_of=made.key_of, invalidate=invalidate)
        is_method = is_in_class(function)
        return cast("CachedFunction[P, R_co]", CachedMethod(call) if is_method else call)

    return decorate


class _Results(Generic[P]):
    """The cached results of one function."""

    def __init__(
        self,
        function: Callable[..., Any],
        cache: CacheSource,
        ttl_s: float | None,
        refresh_s: float,
        key_of: Callable[..., Key] | None,
        wait_s: float | None,
    ) -> None:
        self.is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        self._name = name_of(function)
        self._function = function
        self._keys = CallKeys(function) if key_of is None else None
        self.key_of = key_of or cast("CallKeys", self._keys).key_of
        self._can_make_keys = True
        """Whether keys can be made for this function; if not, it is called each time."""
        self._look_for_flaw()
        self._cache = cache
        self._codec = ResultCodec(function)
        self._wait_s = wait_s
        self._fresh_s = ttl_s if ttl_s is None else ttl_s - refresh_s
        self._refresh_s = refresh_s

    def _look_for_flaw(self) -> None:
        """Log a warning if no key distinguishes the function from others."""
        if self._keys is not None and self._keys.flaw:
            self._can_make_keys = False
            warn(f"{self._name} is called each time, without its cache: {self._keys.flaw}")

    def get(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Return the result of a call, or an awaitable of it if the function is async."""
        return run_with(self._client(), functools.partial(self._get, args, kwargs))

    def invalidate(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Delete the result of a call, or return an awaitable for that if the function is async."""
        if lacks_receiver(self._function, args, kwargs):
            raise TypeError(
                f"{self._name}.invalidate does not know its object or class, since another "
                "decorator hides it or it was taken from the class: pass that as the first argument"
            )
        return run_with(self._client(), functools.partial(self._delete, args, kwargs))

    def _client(self) -> Any:
        """Return the client, or raise `WrongContext` if it does not suit the function."""
        cache = cache_from(self._cache)
        if is_awaited(cache) is not self.is_async:
            mismatch = _NEEDS_ASYNC_CLIENT if self.is_async else _NEEDS_BLOCKING_CLIENT
            raise WrongContext(f"{self._name} {mismatch}")
        return cache

    async def _delete(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], cache: _cache.Cache
    ) -> None:
        # A delete at ONE may miss the owners that decide whether a running load is stored.
        is_weak = cache._consistency is Consistency.ONE  # noqa: SLF001 - of this package
        level = Consistency.QUORUM if is_weak else None
        try:
            usual, *others = self._keys_to_delete(args, kwargs)
            await cache.delete(usual, consistency=level)
            if others:
                await cache.delete_many(others, consistency=level)
        except InvalidKey as error:  # such a call is never cached
            warn(f"{self._name} has no result to invalidate for such arguments", error)

    def _keys_to_delete(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Sequence[Key]:
        if self._keys is None:
            return [self.key_of(*args, **kwargs)]
        return self._keys.keys_to_delete(*args, **kwargs)

    async def _get(self, args: tuple[Any, ...], kwargs: dict[str, Any], cache: _cache.Cache) -> Any:
        """Return the cached result of a call, or load it. Without a cluster, just make the call."""

        async def call() -> Any:
            value = self._function(*args, **kwargs)
            return await value if self.is_async else value

        async def load() -> Any:
            try:
                return await call()
            except ClusterError as error:
                raise _OwnError(error) from error  # the function has failed, not its cache

        wanted = self._wanted(args, kwargs, load) if self._can_make_keys else None
        if wanted is None:
            return await call()
        try:
            return await cache._loads.get(wanted)  # noqa: SLF001 - of this package
        except _OwnError as raised:
            own = raised
        except (Contended, WrongContext):
            raise
        except ClusterError as error:
            warn(f"{self._name} is called without its cache", error)
            return await call()
        raise own.error.with_traceback(own.trace)

    def _wanted(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], load: Callable[[], Any]
    ) -> Loading | None:
        """Return the cache request of a call; None if no key distinguishes it from others."""
        key_of = self.key_of if self._keys is None else self._keys.key_to_load
        try:
            key = key_of(*args, **kwargs)
        except InvalidKey as error:
            warn(f"{self._name} is called without its cache: {error}")
            return None
        self._look_for_flaw()  # again: it may use a function defined later
        if not self._can_make_keys:
            return None

        async def refresh() -> Any:
            self._check_key(key, args, kwargs)
            value = await load()
            self._check_key(key, args, kwargs)
            return value

        for loader in (load, refresh):
            vars(loader)["__wrapped__"] = self._function  # names it in the log
        try:
            return Loading(
                key,
                load,
                self._fresh_s,
                self._refresh_s,
                timeout_s=self._wait_s,
                refresh_wait_s=0.0,
                refresher=refresh,
                codec=self._codec,
            )
        except InvalidKey as error:  # its text names the key's length, which varies
            warn(f"{self._name} is called without its cache", error)
            return None

    def _check_key(self, key: Key, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Refuse a refresh whose result would belong to another key."""
        if self.key_of(*args, **kwargs) != key:
            raise RuntimeError(
                f"{self._name} has another key in the background: its arguments were changed, or "
                "its key depends on a threading.local. Use a ContextVar, or leave out `refresh`"
            )


class _OwnError(Exception):
    """Wraps a `ClusterError` that the cached function itself has raised, and not its cache."""

    def __init__(self, error: ClusterError) -> None:
        super().__init__(str(error))
        self.error, self.trace = error, error.__traceback__


async def _nothing() -> None:
    """A loader that is never called."""
