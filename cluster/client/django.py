"""The cache backend for Django, built on the blocking client.

    CACHES = {
        "default": {
            "BACKEND": "cluster.client.django.Cache",
            "LOCATION": ["10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"],
        }
    }

All threads in a process share one client, which connects on first use. Without a `serializer`,
integers and strings are stored as other clients store them, and everything else is pickled.
`MAX_ENTRIES` has no effect, because the nodes handle eviction.

Every key begins with `KEY_PREFIX` and a colon, and `clear` deletes all keys with that prefix.
"""

import re
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext, suppress
from math import inf
from typing import TYPE_CHECKING, Any, Final, Self

from asgiref.sync import sync_to_async
from django import conf
from django.contrib.sessions.backends.cache import KEY_PREFIX as SESSION_PREFIX
from django.core.cache import caches
from django.core.cache.backends.base import (
    DEFAULT_TIMEOUT,
    BaseCache,
    default_key_func,
    get_key_func,
)
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from cluster.client import blocking
from cluster.client.adapters.django_settings import check_settings, warn_about_project
from cluster.client.adapters.framework_store import (
    FrameworkStore,
    abandoned_on_error,
    is_lock,
    loaded,
)
from cluster.client.adapters.key_patterns import KeyPattern, escaped
from cluster.client.adapters.location import Location, Startable, nodes_in
from cluster.client.adapters.objects import Objects
from cluster.client.machine.statistics import Statistics
from cluster.client.methods.awaitables import must_be_awaited
from cluster.client.methods.data import TTL_S_MIN
from cluster.client.methods.error_log import warn
from cluster.client.methods.retry_pauses import PASSING
from cluster.client.near.fresh_reads import FreshReads, begin_fresh_reads, end_fresh_reads
from cluster.client.values import seconds_of
from cluster.errors import BatchError, ClusterError, ConfigError, NodeFailed, Timeout, Unavailable
from cluster.plugins import Serializer

if TYPE_CHECKING:
    from cluster.client.adapters.django_lock import DjangoLock

__all__ = ["Cache"]


_ABSENT: Final = object()
_SESSION_ID: Final = re.compile(r"[a-z0-9]{32,}")
_OUTAGE: Final = (*PASSING, NodeFailed)
_RENDERED_PREFIXES: Final = ("views.decorators.cache.", "template.cache.")
"""Keys of pages and template fragments. After a miss, Django renders one and calls `set`."""


def _in_thread(name: str) -> Callable[..., Any]:
    """Return an async method that runs the named method through `sync_to_async`."""

    async def method(cache: "Cache", *args: Any, **kwargs: Any) -> Any:
        return await sync_to_async(getattr(cache, name))(*args, **kwargs)

    return must_be_awaited(method)


class Cache(BaseCache):
    """A backend for Django's `CACHES` setting.

    Args:
        location: a list or comma-separated string of addresses, a cluster URL, or
            `cluster.local.shared(directory)`. Defaults to `HYPERCACHE_URL`.
        params: this cache's Django settings. Its `OPTIONS` are the arguments of
            `cluster.client.blocking.connect`, a `serializer` (class or dotted path), the
            `session_prefix` of an engine that builds its own keys, and `ignore_errors`. With the
            latter, reads miss and writes are dropped while the cluster is unavailable, and a
            warning is logged. `add`, `incr` and `decr` then return None. `clear` and session
            creation still raise errors.
    """

    def __init__(self, location: str | Startable | Iterable[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        options = dict(params.get("OPTIONS", {}))
        for name in ("MAX_ENTRIES", "CULL_FREQUENCY"):  # every backend has to accept them
            options.pop(name, None)
        self._ignores_errors = bool(options.pop("ignore_errors", False))
        self._objects = Objects(_make_serializer(options.pop("serializer", None)))
        self._session_prefix = options.pop("session_prefix", SESSION_PREFIX)
        self._nodes = nodes_in(location)
        self._options = tuple(sorted(options.items()))
        check_settings(self._nodes, options)
        if not isinstance(self._session_prefix, str):
            raise ImproperlyConfigured("CACHES, OPTIONS: 'session_prefix' must be a string")
        warn_about_project(__name__ + ".Cache")
        self._reverse_key = params.get("REVERSE_KEY_FUNCTION")
        self._front = f"{self.key_prefix}:"

    @property
    def _location(self) -> Location:
        return _location_of(self._nodes, self._options)

    @property
    def _store(self) -> FrameworkStore:
        try:
            return self._location.begin_call()
        except ConfigError as error:  # from a shared node; the message names its directory
            raise ImproperlyConfigured(f"CACHES, LOCATION: {error}") from None

    @property
    def _client(self) -> blocking.Cache:
        return self._store.client

    def statistics(self) -> Statistics:
        """Return the counters of this process's client, such as the near cache's hit rate."""
        return self._client.statistics()

    # ---------------------------------------------------------------- one key

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        """Return the value of a key, or the default."""
        made = self._made_key(key, version)
        if self._is_session(key):  # both session engines write back what they read
            with FreshReads():
                return self._get(made, default, is_deciding=False)
        value = self._get(made, default, is_deciding=False)
        if value is default and str(key).startswith(_RENDERED_PREFIXES):
            begin_fresh_reads(made)
        return value

    def has_key(self, key: Any, version: int | None = None) -> bool:
        """Whether a key holds a value or a lock."""
        made = self._made_key(key, version)
        with FreshReads() if self._is_session(key) else nullcontext():
            stored = self._call_tolerantly(lambda: self._store.get(made, _ABSENT), _ABSENT)
        if stored is _ABSENT:
            return False
        return is_lock(stored) or loaded(self._objects, stored, _ABSENT) is not _ABSENT

    def _get(self, made: str, default: Any, *, is_deciding: bool) -> Any:
        stored = self._call_tolerantly(
            lambda: self._store.get(made, default, is_deciding=is_deciding), default
        )
        return loaded(self._objects, stored, default)

    def set(
        self,
        key: Any,
        value: Any,
        timeout: Any = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        nx: bool = False,
    ) -> bool | None:
        """Store a value and return True, as in django-redis. With `nx`, this is `add`.

        A timeout of 0 deletes the key instead.
        """
        if nx:
            return self.add(key, value, timeout, version)
        return self._set(key, value, timeout, version)

    def _set(
        self, key: Any, value: Any, timeout: Any, version: int | None, evictable: bool | None = None
    ) -> bool | None:
        made, ttl = self._made_key(key, version), self._ttl(timeout)
        stored = self._objects.stored(value)
        end_fresh_reads(made)
        if ttl == 0:
            return self.delete(key, version)

        def write() -> bool:
            self._store.set(made, stored, ttl, evictable=evictable)
            return True

        return self._call_tolerantly(write, None)

    def add(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> bool | None:
        """Store a value if the key is absent, and return whether it was stored.

        Only one of several concurrent callers succeeds, across the cluster. The value is never
        evicted, unless it is a session.
        """
        made, ttl = self._made_key(key, version), self._ttl(timeout)
        stored = self._objects.stored(value)
        store = self._store
        is_session = self._is_session(key)

        def add() -> bool:
            added = store.add(made, stored, _finite(ttl), evictable=is_session)
            if added and ttl == 0:
                store.delete_many([made])
            return added

        # Without an error, Django would try 10,000 session keys before it fails the request.
        if is_session:
            return add()
        return self._call_tolerantly(add, None, _OUTAGE)

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        """Set a key's expiry, and return whether the key exists."""
        made, ttl = self._made_key(key, version), self._ttl(timeout)
        if ttl == 0:
            return self.delete(key, version)
        store = self._store
        return self._call_tolerantly(
            lambda: store.client.expire(made, ttl, timeout=store.left_s), instead=False
        )

    def delete(self, key: Any, version: int | None = None) -> bool:
        """Delete a key, and return whether it existed.

        Only one of several concurrent callers gets True, across the cluster.
        """
        made = self._made_key(key, version)
        return self._call_tolerantly(lambda: self._store.delete(made), instead=False)

    def incr(self, key: Any, delta: int = 1, version: int | None = None) -> int | None:
        """Atomically increment an integer and return the result.

        Raises:
            ValueError: the key is absent.
            WrongValue: the value is not an integer.
        """
        made = self._made_key(key, version)
        ttl = self._ttl(DEFAULT_TIMEOUT)
        store = self._store

        def incr() -> int:
            if store.deciding_entry(made, store.left_s) is None:
                raise ValueError("the key is not there")
            # If the key expires just now, this counts from 0, and the new key must expire, too.
            return store.client.incr(made, delta, _finite(ttl), timeout=store.left_s)

        return self._call_tolerantly(incr, None, _OUTAGE)

    def incr_version(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        """Move a value to another version of its key, and return that version. State stays state.

        Raises:
            ValueError: the key is absent.
        """
        old: int = self.version if version is None else version
        made = self._made_key(key, old)
        value = self._get(made, _ABSENT, is_deciding=True)
        if value is _ABSENT:
            raise ValueError("the key is not there")
        is_state = self._call_tolerantly(lambda: self._store.holds_state(made), instead=False)
        self._set(key, value, DEFAULT_TIMEOUT, old + delta, evictable=False if is_state else None)
        self.delete(key, version=old)
        return old + delta

    def get_or_set(
        self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> Any:
        """Return a key's value, or store and return the default if it is missing.

        If the default is callable, its result is used. It is stored only if the key was not written
        or deleted meanwhile.
        """
        store = self._store
        ttl = self._ttl(timeout)
        with store.within(store.left_s):
            value = self.get(key, _ABSENT, version)
            if value is not _ABSENT:
                return value
            made_key = self._made_key(key, version)
            miss = (
                None
                if ttl == 0
                else self._call_tolerantly(lambda: store.begin_miss(made_key), instead=None)
            )
            if miss is not None:  # another caller may have just stored the value
                found = store.value_in(miss, _ABSENT)
                value = loaded(self._objects, found, _ABSENT)
                miss = None if is_lock(found) else miss  # storing a value would break the lock
            left_s = store.left_s
        if value is not _ABSENT:
            return value
        if miss is None:
            return default() if callable(default) else default
        with abandoned_on_error(miss), FreshReads():
            value = default() if callable(default) else default
            stored = self._objects.stored(value)
        with store.within(left_s):  # the time that `default` took does not count
            if self._call_tolerantly(lambda: store.fill(miss, stored, ttl), instead=True):
                return value
            return self._get(made_key, value, is_deciding=True)  # another caller was faster

    # ---------------------------------------------------------------- batches

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        """Return the values of the existing keys, read in one batch."""
        asked = {self._made_key(key, version): key for key in keys}
        nothing: dict[str, Any] = {}
        found = self._call_tolerantly(lambda: self._store.get_many(asked), nothing)
        objects = {made: loaded(self._objects, found[made], _ABSENT) for made in found}
        return {asked[made]: value for made, value in objects.items() if value is not _ABSENT}

    def set_many(
        self,
        data: Mapping[Any, Any],
        timeout: Any = DEFAULT_TIMEOUT,
        version: int | None = None,
    ) -> list[Any]:
        """Store several values in one batch, and return the keys that failed."""
        asked = {self._made_key(key, version): key for key in data}
        items = {made: self._objects.stored(data[key]) for made, key in asked.items()}
        ttl = self._ttl(timeout)
        try:
            if ttl == 0:
                self._store.delete_many(items)
            else:
                self._store.set_many(items, ttl)
        except BatchError as error:
            warn("values were not stored", next(iter(error.errors.values())))
            return [asked[made] for made in error.errors]
        except (NodeFailed, Timeout) as error:  # from a shared node
            warn("values were not stored", error)
            return [*data]
        return []

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        """Delete several keys in one batch."""
        made = [self._made_key(key, version) for key in keys]
        self._call_tolerantly(lambda: self._store.delete_many(made), None)

    def clear(self) -> None:
        """Delete all versions of all keys with this `KEY_PREFIX`, except held locks.

        Raises:
            ImproperlyConfigured: this would also clear another cache in `CACHES`.
        """
        others = _project_caches()
        # Django does not tell a backend its alias, and creates several objects for each.
        own = next((alias for alias, each in others.items() if self._is_same(each)), None)
        for alias, other in others.items():
            if alias != own and self._would_clear(other):
                raise ImproperlyConfigured(
                    f"clear() would also delete the keys of CACHES[{alias!r}]: give each cache a "
                    "KEY_PREFIX that differs before its first colon"
                )
        self._client.clear(self._front.encode())

    def _would_clear(self, other: Self) -> bool:
        return self._location.would_clear(self._front, other._location, other._front)

    def _is_same(self, other: Self) -> bool:
        fields = ("_nodes", "_options", "_front", "version")
        return all(getattr(self, name) == getattr(other, name) for name in fields)

    # ---------------------------------------------------------------- django-redis extensions

    def ttl(self, key: Any, version: int | None = None) -> int | None:
        """Return a key's TTL in whole seconds, None if it never expires, or 0 if it is absent."""
        made, store = self._made_key(key, version), self._store
        ttl = self._call_tolerantly(lambda: store.client.ttl(made, timeout=store.left_s), None)
        return None if ttl == inf else round(ttl or 0)

    def keys(self, search: str, version: int | None = None) -> list[str]:
        """Return the keys that match a Redis pattern, in arbitrary order."""
        pattern = self._pattern(search, version, self.key_prefix)
        found = self._call_tolerantly(lambda: pattern.find(self._store), list[str]())
        return [self._original_key(made, version) for made in found]

    def delete_pattern(
        self,
        pattern: str,
        version: int | None = None,
        prefix: str | None = None,
        *,
        itersize: int | None = None,  # noqa: ARG002 - only tunes the SCAN of django-redis
    ) -> int | None:
        """Delete the keys that match a Redis pattern, except held locks, and return their number.

        `prefix` replaces `KEY_PREFIX`, and `itersize` has no effect.
        """
        made = self._pattern(pattern, version, self.key_prefix if prefix is None else prefix)
        return self._call_tolerantly(lambda: made.delete(self._store), None)

    def lock(
        self,
        key: Any,
        version: int | None = None,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        client: object = None,
        thread_local: bool = True,
    ) -> "DjangoLock":
        """Return a lock with the methods of redis-py's `Lock`. It never ignores errors.

        Without a `timeout`, the lock is held while its process is connected, and expires 10 s after
        the process ends. `acquire(token=...)` is not renewed: it outlives the process.

        Args:
            key: the cache key that holds the lock.
            version: the key's version.
            timeout: seconds until the lock expires, even while in use.
            sleep: seconds between attempts to acquire it.
            blocking: whether to wait if the lock is held.
            blocking_timeout: maximum seconds to wait. None means no limit.
            client: must be None. It exists to match the django-redis signature.
            thread_local: whether only the thread that acquired the lock can release it.
        """
        try:
            from cluster.client.adapters.django_lock import DjangoLock  # noqa: PLC0415 - imports redis-py
        except OSError as error:  # no free descriptors
            raise Unavailable(f"cannot import the lock's modules: {error}") from error

        if client is not None:
            raise TypeError("lock() cannot use a Redis client: remove the argument `client`")
        made = self._made_key(key, version)
        return DjangoLock(
            lambda: self._client, made, timeout, sleep, blocking, blocking_timeout, thread_local
        )

    def _pattern(self, pattern: str, version: int | None, prefix: str) -> KeyPattern:
        prefix = escaped(prefix)
        made = self.key_func(pattern, prefix, self.version if version is None else version)
        return KeyPattern(made if self.key_func is default_key_func else f"{prefix}:{made}")

    def _original_key(self, made: str, version: int | None) -> str:
        """Reverse `_made_key`."""
        if self.key_func is not default_key_func:
            made = made.removeprefix(self._front)
        if self._reverse_key:
            key: str = get_key_func(self._reverse_key)(made)
            return key
        key = made.removeprefix(self.make_key("", version))
        if self.make_key(key, version) != made:
            raise ImproperlyConfigured("CACHES: this KEY_FUNCTION needs a REVERSE_KEY_FUNCTION")
        return key

    # ---------------------------------------------------------------- async

    # Django's own would call the same methods, but their results are true without `await`.
    aget = _in_thread("get")
    aadd = _in_thread("add")
    atouch = _in_thread("touch")
    adelete = _in_thread("delete")
    adecr = _in_thread("decr")
    ahas_key = _in_thread("has_key")
    aincr = _in_thread("incr")
    aincr_version = _in_thread("incr_version")
    aget_or_set = _in_thread("get_or_set")
    aget_many = _in_thread("get_many")
    aset_many = _in_thread("set_many")
    adelete_many = _in_thread("delete_many")

    # ---------------------------------------------------------------- helpers

    def _made_key(self, key: Any, version: int | None) -> str:
        if isinstance(key, str):  # Django would format a member of a `(str, Enum)` as `Class.NAME`
            key = str.__str__(key)
        made: str = self.make_and_validate_key(key, version)
        return made if self.key_func is default_key_func else self._front + made

    def _is_session(self, key: Any) -> bool:
        """Return whether a key has a session prefix, or belongs to the `SESSION_ENGINE`."""
        key = str(key)
        return key.startswith((SESSION_PREFIX, self._session_prefix)) or _is_of_engine(key)

    def _ttl(self, timeout: Any) -> float | None:
        """Convert a Django timeout to seconds. None means never, and 0 means immediately."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is None else max(0, seconds_of(seconds))

    def _call_tolerantly[R](
        self,
        call: Callable[[], R],
        instead: R,
        errors: tuple[type[ClusterError], ...] = (ClusterError,),
    ) -> R:
        """Return the result of a call, or `instead` if it fails and errors are ignored."""
        try:
            return call()
        except errors as error:
            if not self._ignores_errors:
                raise
            warn("a cache operation failed and the error was ignored", error)
            return instead


def _project_caches() -> dict[str, Cache]:
    """Return the project's usable caches that have this backend or a subclass of it."""
    found = {}
    for alias, params in conf.settings.CACHES.items() if conf.settings.configured else ():
        # A misconfigured cache has no keys, and raises its error when it is used.
        with suppress(ImportError, ImproperlyConfigured):
            backend = import_string(params["BACKEND"])
            if isinstance(backend, type) and issubclass(backend, Cache) and caches[alias]._location:  # noqa: SLF001 - of this module
                found[alias] = caches[alias]
    return found


def _is_of_engine(key: str) -> bool:
    """Return whether a key is the session engine's `cache_key_prefix`, followed by a session id.

    The prefix alone is not enough: with one such as `shop:`, the project's locks may share it.
    """
    # An engine that is not imported has no sessions, and importing it may need loaded models.
    engine = sys.modules.get(conf.settings.SESSION_ENGINE) if conf.settings.configured else None
    prefix = getattr(getattr(engine, "SessionStore", None), "cache_key_prefix", None)
    if not prefix or not isinstance(prefix, str) or not key.startswith(prefix):
        return False
    return _SESSION_ID.fullmatch(key, len(prefix)) is not None


def _finite(ttl: float | None) -> float | None:
    """Return a TTL that the client accepts, in place of Django's 0."""
    return TTL_S_MIN if ttl == 0 else ttl


def _make_serializer(serializer: Any) -> Serializer | None:
    """Return the serializer for an option that is an instance, a class or a dotted path."""
    if isinstance(serializer, str):
        try:
            serializer = import_string(serializer.replace(":", "."))
        except ImportError as error:
            raise ImproperlyConfigured(f"CACHES, OPTIONS, serializer: {error}") from error
    made: Serializer | None = serializer() if callable(serializer) else serializer
    return made


_locations: Final[dict[object, Location]] = {}


def _location_of(
    nodes: tuple[str | Startable, ...], options: tuple[tuple[str, Any], ...]
) -> Location:
    """Return the process-wide `Location`, since Django creates backends per thread or request."""
    key = nodes, options
    try:  # unlike `functools.cache`, this gives concurrent first calls the same client
        return _locations.get(key) or _locations.setdefault(key, Location(nodes, dict(options)))
    except (ClusterError, TypeError) as error:
        said = ", ".join(map(str, nodes))
        shown = "" if "@" in said or "://" in said else f" {said!r}"  # a URL may have a token
        raise ImproperlyConfigured(f"CACHES with LOCATION{shown}: {error}") from error
