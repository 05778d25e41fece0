"""A decorator that caches the results of functions in the cluster.

    from cluster.client.caching import cached

    @cached(cache, ttl=300, refresh=60)
    def report(user):
        return build_report(user)

One caller in the whole cluster runs the function, and the others wait for its result. If a result
is requested in the last `refresh` seconds before it expires, it is recomputed in the background, so
callers do not wait for popular results. `get_or_load` implements this. This package adds `keys`
derived from the arguments, and support for `results` such as rows and models.

A cluster failure does not fail the call. The function is called directly if the cluster does not
answer, or if no unambiguous key can be built for the call. Callers get `Contended` only if
`timeout` is set and another caller takes longer than that to compute the result.
"""

import functools
import inspect
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from typing import Any, Final, Protocol, cast, overload

import attrs

from cluster.client.adapters.runtimes import CacheSource, cache_from, is_awaited, run_with
from cluster.client.caching.invalidation import delete_all_results, delete_results
from cluster.client.caching.keys.cached_methods import CachedMethod, lacks_receiver, may_be_method
from cluster.client.caching.keys.call_keys import CallKeys, UnknownDefault
from cluster.client.caching.keys.custom_keys import CustomKeys
from cluster.client.caching.keys.names import name_of
from cluster.client.caching.keys.wrappers import functions_inside
from cluster.client.caching.results.codec import ResultCodec
from cluster.client.methods import cache as _cache
from cluster.client.methods.awaitables import must_be_awaited
from cluster.client.methods.error_log import kind_of, warn
from cluster.client.methods.loading.load_request import Loading
from cluster.client.values import Duration, Key, check_timeout, optional_seconds, seconds_of
from cluster.errors import ClusterError, Contended, InvalidKey, InvalidValue, WrongContext

__all__ = ["CachedFunction", "cached"]


NAME_CHARS_MAX: Final = 200

_NEEDS_ASYNC_CLIENT: Final = (
    "is an async function, but its client is a blocking one: connect with cluster.client.asyncio "
    "or cluster.client.trio"
)
_NEEDS_BLOCKING_CLIENT: Final = (
    "is a plain function, but its client is an async one: connect with cluster.client.blocking. "
    "If a decorator hides an async function, give it functools.wraps"
)


class CachedFunction[**P, R](Protocol):
    """A function whose results are cached."""

    key_of: Callable[..., Key]
    """Return a call's key, as in `cache.ttl(report.key_of(7))`. For methods, pass `self` first."""
    __wrapped__: Callable[..., Any]
    """The undecorated function."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Return the cached result of a call, or call the function."""

    @overload
    def invalidate(  # type: ignore[overload-overlap]  # no plain function returns a coroutine
        self: "CachedFunction[P, Coroutine[Any, Any, Any]]", *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, None]: ...

    @overload
    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> None: ...

    def invalidate(self, *args: Any, **kwargs: Any) -> Any:
        """Delete the results of calls with equal arguments. Await it if the function is async.

        Calls already in progress will not store their results. For a method, this covers all
        classes.

        Raises:
            ClusterError: the result may remain, for example after a `Timeout`.
            InvalidKey: an argument cannot be part of a key.
            TypeError: the function does not take these arguments.
        """

    @overload
    def invalidate_all(  # type: ignore[overload-overlap]  # as above
        self: "CachedFunction[P, Coroutine[Any, Any, Any]]",
    ) -> Coroutine[Any, Any, None]: ...

    @overload
    def invalidate_all(self) -> None: ...

    def invalidate_all(self) -> Any:
        """Delete all of the function's results. Await it if the function is async.

        Calls already in progress will not store their results. For a method, this covers all
        instances. Like `clear`, it scans every key in the cluster.

        Raises:
            ClusterError: some results may remain.
        """

    @overload
    def __get__(
        self: "CachedFunction[P, Coroutine[Any, Any, Any]]",
        instance: object,
        owner: type | None = None,
    ) -> "_AsyncMethod[R]": ...

    @overload
    def __get__(self, instance: object, owner: type | None = None) -> "CachedFunction[..., R]": ...

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        """Bind the function to an object, as a method."""


class _AsyncMethod[R](CachedFunction[..., R], Protocol):
    """A bound async method. With `...` parameters, type checkers cannot select an overload."""

    async def invalidate(self, *args: Any, **kwargs: Any) -> None: ...  # type: ignore[override]

    async def invalidate_all(self) -> None: ...  # type: ignore[override]


def cached[**P, R](
    cache: CacheSource,
    ttl: Duration | None,
    *,
    refresh: Duration = 0.0,
    name: str | None = None,
    ignore: Iterable[str] = (),
    key: Callable[..., Key] | None = None,
    store_if: Callable[[Any], object] | None = None,
    timeout: Duration | None = None,
) -> Callable[[Callable[P, R]], CachedFunction[P, R]]:
    """Return a decorator that caches the results of a function in the cluster.

    Name a result's classes in the return annotation, so that all processes can read it.

    Args:
        cache: a client, or a function returning one if you connect later. Synchronous functions
            need the blocking client, and async functions the client for their event loop.
        ttl: seconds for which a result may be used; None: it never expires.
        refresh: during the last `refresh` seconds of `ttl`, callers get the old result while it is
            recomputed in the background; 0 disables this. The function must then avoid
            request-scoped resources such as database sessions.
        name: identifies the function in its keys, such as `"reports.sales"`. Functions with the
            same name share results, whatever their module, decorators, closure or bound object,
            but methods of different classes do not. At most 200 characters, without `(` or `<`.
            None: the identity is inferred.
        ignore: parameters that the result does not depend on, such as `("self", "db")`. They are
            left out of the key.
        key: builds the key from arguments that are not plain data. The result is stored under
            `name(key)`, so `name` is required. Incompatible with `ignore`.
        store_if: a synchronous predicate that selects the results to store.
        timeout: seconds to wait for another caller's computation before raising `Contended`
            (default: a day). Set it if the function takes over 20 s, or several callers run it.

    Raises:
        InvalidValue: an argument is invalid, `key` is given without `name`, or `ignore` names an
            unknown parameter.
    """
    ttl_s, refresh_s = optional_seconds(ttl), seconds_of(refresh)
    if refresh_s and (ttl_s is None or not 0 <= refresh_s < ttl_s):
        raise InvalidValue(f"refresh must be less than the ttl, {ttl_s!r} s, not {refresh_s!r}")
    Loading("-", _nothing, ttl, 0.0)  # only to validate the ttl
    wait_s = None if timeout is None else check_timeout(timeout)
    ignored = (ignore,) if isinstance(ignore, str) else tuple(ignore)
    fresh_s = ttl_s if ttl_s is None else ttl_s - refresh_s
    name = str.__str__(name) if isinstance(name, str) else name  # the value of a subclass
    options = _Options(fresh_s, refresh_s, wait_s, name, ignored, key, store_if)

    def decorate(function: Callable[P, R]) -> CachedFunction[P, R]:
        made: Any = _Results(function, cache, options)
        # These functions must not name `P` in annotations, since cloudpickle cannot send it.
        if made.is_async:

            @functools.wraps(function)
            @must_be_awaited
            async def call(*args: Any, **kwargs: Any) -> Any:
                return await made.get(args, kwargs)

            # Frameworks await only coroutine functions, as FastAPI does for background tasks.
            async def invalidate(*args: Any, **kwargs: Any) -> None:
                await made.invalidate(args, kwargs)

            async def invalidate_all() -> None:
                await made.invalidate_all()
        else:

            @functools.wraps(function)
            def call(*args: Any, **kwargs: Any) -> Any:
                return made.get(args, kwargs)

            def invalidate(*args: Any, **kwargs: Any) -> Any:  # type: ignore[misc]  # not async
                return made.invalidate(args, kwargs)

            invalidate_all = made.invalidate_all

        vars(call).update(key_of=made.key_of, invalidate=invalidate, invalidate_all=invalidate_all)
        if not may_be_method(function):
            return cast("CachedFunction[P, R]", call)
        vars(call)["_set_owner"] = made.set_owner
        return cast("CachedFunction[P, R]", CachedMethod(call))

    return decorate


@attrs.frozen
class _Options:
    """The validated arguments of `cached`."""

    fresh_s: float | None
    refresh_s: float
    wait_s: float | None
    name: str | None
    ignore: tuple[str, ...]
    key: Callable[..., Key] | None
    store_if: Callable[[Any], object] | None

    def __attrs_post_init__(self) -> None:
        name: Any = self.name
        store_if: Any = self.store_if
        # Brackets end the name in keys; one in a name could make `invalidate_all` delete too much.
        is_text = type(name) is str and name.isprintable() and 0 < len(name) <= NAME_CHARS_MAX
        if name is not None and (not is_text or "(" in name or "<" in name):
            raise InvalidValue(
                f"name must be a str of 1 to {NAME_CHARS_MAX} characters without ( or <, not "
                f"{name!r:.80}"
            )
        if self.ignore and self.key is not None:
            raise InvalidValue("give either `key` or `ignore`: `key` decides which arguments count")
        if self.key is not None and name is None:
            raise InvalidValue(
                '`key` needs a `name` that identifies the function: add name="..." to `cached`. '
                "Results are stored under `name(key)`, so delete them with the function's "
                "`invalidate`, not with `cache.delete`"
            )
        if store_if is not None and (not callable(store_if) or _is_async(store_if)):
            raise InvalidValue(
                f"store_if must be a plain function of the result, not {store_if!r:.80}"
            )


def _is_async(function: Any) -> bool:
    return any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))


class _Results:
    """The cached results of one function."""

    def __init__(self, function: Callable[..., Any], cache: CacheSource, options: _Options) -> None:
        self.is_async = _is_async(function)
        self._wraps_async = not self.is_async and any(map(_is_async, functions_inside(function)))
        """A sync wrapper may return the coroutine or run it. The client type decides which."""
        self._name = options.name or name_of(function)
        self._function = function
        self._cache = cache
        self._options = options
        self._codec = ResultCodec(function)
        self._keys = (
            CallKeys(function, options.name, options.ignore)
            if options.key is None
            else CustomKeys(function, self._name, options.key)
        )

    def __getstate__(self) -> dict[str, Any]:
        """Let cloudpickle send the function of a script. Its blocking client connects again."""
        if hasattr(type(self._cache), "_for_another_process"):
            return vars(self) | {"_cache": self._cache._for_another_process()}  # noqa: SLF001 - of this package
        return vars(self)

    def set_owner(self, owner: type) -> None:
        """Record the class whose body holds the function."""
        if self._keys.classes is not None:
            self._keys.classes.owner = owner

    def key_of(self, /, *args: Any, **kwargs: Any) -> Key:
        """Return the key of a call."""
        self._check_receiver("key_of", args, kwargs)
        return self._keys.key_of(*args, **kwargs)

    def get(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Return the result of a call, or an awaitable of it if the function is async."""
        client = self._client()
        return run_with(client, functools.partial(self._get, args, kwargs, is_awaited(client)))

    def invalidate(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Delete a call's result, or return an awaitable that does so if the function is async."""
        self._check_receiver("invalidate", args, kwargs)
        return run_with(self._client(), functools.partial(self._delete, args, kwargs))

    def invalidate_all(self) -> Any:
        """Delete all results, or return an awaitable that does so if the function is async."""
        names = self._keys.identity.aliases
        return run_with(self._client(), functools.partial(delete_all_results, names=names))

    def _check_receiver(self, action: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        if lacks_receiver(self._function, args, kwargs, self._options.ignore):
            raise TypeError(
                f"{self._name}.{action} does not know the method's object or class: pass that as "
                "the first argument"
            )

    def _client(self) -> Any:
        """Return the client, or raise `WrongContext` if it does not suit the function."""
        cache = cache_from(self._cache)
        if is_awaited(cache) is not self.is_async and not self._wraps_async:
            mismatch = _NEEDS_ASYNC_CLIENT if self.is_async else _NEEDS_BLOCKING_CLIENT
            raise WrongContext(f"{self._name} {mismatch}")
        return cache

    async def _delete(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], cache: _cache.Cache
    ) -> None:
        names = self._keys.identity.aliases
        try:
            keys: list[Key] = [*self._keys.keys_to_delete(*args, **kwargs)]
        except UnknownDefault as error:
            warn(f"{self._name}.invalidate scans for all results of the function: {error}")
            await delete_all_results(cache, names)
        except InvalidKey as error:  # a call with equal arguments of another type may be cached
            raise InvalidKey(f"{self._name}.invalidate cannot build its key: {error}") from None
        else:
            if self._keys.classes is not None:  # so that `key_of` shows no invalidated result
                with suppress(InvalidKey, TypeError):  # ignored arguments may be missing
                    keys.append(self._keys.key_of(*args, **kwargs))
            await delete_results(cache, keys, names)

    async def _get(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], is_async: bool, cache: _cache.Cache
    ) -> Any:
        """Return a call's cached result, or load it. If caching fails, just make the call."""

        async def call() -> Any:
            value = self._function(*args, **kwargs)
            return await value if is_async and inspect.isawaitable(value) else value

        async def load() -> Any:
            try:
                return await call()
            except ClusterError as error:
                raise _OwnError(error) from error  # raised by the function, not by its cache

        wanted = self._wanted(args, kwargs, load)
        if wanted is None:
            return await call()
        try:
            return await cache._loads.get(wanted)  # noqa: SLF001 - of this package
        except _OwnError as raised:
            own = raised
        except Contended, WrongContext:
            raise
        except ClusterError as error:
            warn(f"{self._name} is called without its cache", error)
            return await call()
        raise own.error.with_traceback(own.trace)

    def _wanted(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], load: Callable[[], Any]
    ) -> Loading | None:
        """Return the load request for a call, or None if it has no valid, unambiguous key."""
        try:
            key, group = self._keys.keys_to_load(*args, **kwargs)
        except InvalidKey as error:
            warn(f"{self._name} is called without its cache: {error}")
            return None

        async def refresh() -> Any:
            self._check_key(key, args, kwargs)
            value = await load()
            self._check_key(key, args, kwargs)
            return value

        for loader in (load, refresh):
            vars(loader)["__wrapped__"] = self._function  # lets the log name the function
        try:
            return Loading(
                key,
                load,
                self._options.fresh_s,
                self._options.refresh_s,
                timeout_s=self._options.wait_s,
                refresh_wait_s=0.0,
                refresher=refresh,
                codec=self._codec,
                store_if=self._options.store_if,
                group=group,
            )
        except InvalidKey as error:  # omit the message, which varies with the key's length
            fix = "Return a short str, such as a digest, from `key`"
            warn(f"{self._name} is called without its cache: {kind_of(error)} {fix}")
            return None

    def _check_key(self, key: Key, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Abort a refresh whose result would belong to a different key."""
        keys = self._keys
        is_same = keys.key_of(*args, **kwargs) == key  # filling a `cached_property` is tolerated
        if not is_same and keys.keys_to_load(*args, **kwargs)[0] != key:
            raise RuntimeError(
                f"{self._name} has a different key in the background: its arguments were changed, "
                "or its key depends on a threading.local. Use a ContextVar, or leave out `refresh`"
            )


class _OwnError(Exception):
    """Wraps a `ClusterError` raised by the cached function itself rather than by its cache."""

    def __init__(self, error: ClusterError) -> None:
        super().__init__(str(error))
        self.error, self.trace = error, error.__traceback__


async def _nothing() -> None:
    """A loader that is never called."""
