"""A decorator that caches the results of functions in the cluster.

    from cluster.client.caching import cached

    @cached(cache, ttl=300, refresh=60)
    def report(user):
        return build_report(user)

One caller in the whole cluster calls the function, and the others wait for its result. If a result
is requested in the last `refresh` seconds before it expires, the function is called again in the
background, so that no caller waits for a result that is in use. `get_or_load` does all of this;
this module adds keys that are made from the arguments.

A failing cache does not stop the function. The function is called directly if the cluster does not
answer, or if no key can be made that distinguishes the call or the function from others. Callers
get `Contended` only if `timeout` is set and another caller takes longer than that for the result.
"""

import functools
import inspect
from collections.abc import Callable
from typing import Any, Generic, ParamSpec, Protocol, TypeVar, cast

from cluster.client.adapters.call_keys import CallKeys
from cluster.client.adapters.descriptions import name_of
from cluster.client.adapters.runtimes import CacheSource, cache_from, is_awaited, run_with
from cluster.client.methods import cache as _cache
from cluster.client.methods.error_log import warn
from cluster.client.methods.loading.load_request import Loading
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


class CachedFunction(Protocol[P, R_co]):
    """A function whose results are cached."""

    key_of: Callable[..., Key]
    """The key of a call, to delete or write its result: `cache.delete(report.key_of(7))`."""
    __wrapped__: Callable[..., Any]
    """The function without the cache."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Return the cached result of a call, or call the function."""

    def __get__(self, instance: object, owner: type | None = None) -> Callable[..., R_co]:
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
            `Contended` is raised. None: a day. If a call takes 25 s, or 5 s less than a longer
            `timeout`, one more caller begins to compute.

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
        else:

            @functools.wraps(function)
            def call(*args: P.args, **kwargs: P.kwargs) -> Any:
                return made.get(args, kwargs)

        call.key_of = made.key_of  # type: ignore[attr-defined]  # functions take any attribute
        return cast("CachedFunction[P, R_co]", call)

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
        self._is_kept = True
        """Whether keys can be made for this function; if not, it is called each time."""
        self._look_for_flaw()
        self._cache = cache
        self._wait_s = wait_s
        self._fresh_s = ttl_s if ttl_s is None else ttl_s - refresh_s
        self._refresh_s = refresh_s

    def _look_for_flaw(self) -> None:
        """Log a warning if no key distinguishes the function from others."""
        if self._keys is not None and self._keys.flaw:
            self._is_kept = False
            warn(f"{self._name} is called each time, without its cache: {self._keys.flaw}")

    def get(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Return the result of a call, or an awaitable of it if the function is async."""
        cache = cache_from(self._cache)
        if is_awaited(cache) is not self.is_async:
            kind, other = ("an async", "asyncio") if self.is_async else ("a plain", "blocking")
            raise WrongContext(
                f"{self._name} is {kind} function, and its cache is for others: give it one of "
                f"cluster.client.{other}{' or trio' * self.is_async}"
            )
        return run_with(cache, functools.partial(self._get, args, kwargs))

    async def _get(self, args: tuple[Any, ...], kwargs: dict[str, Any], cache: _cache.Cache) -> Any:
        async def call() -> Any:
            value = self._function(*args, **kwargs)
            return await value if self.is_async else value

        async def load() -> Any:
            try:
                return await call()
            except ClusterError as error:
                raise _OwnError(error) from error

        wanted = self._wanted(args, kwargs, load) if self._is_kept else None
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
        try:
            key = self.key_of(*args, **kwargs)
        except InvalidKey as error:
            warn(f"{self._name} is called without its cache: {error}")
            return None
        self._look_for_flaw()  # again: it may use a function defined later
        if not self._is_kept:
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
