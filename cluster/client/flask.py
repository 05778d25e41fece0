"""The cache for Flask-Caching and Flask-Session, built on the blocking client.

    app.config["CACHE_TYPE"] = "cluster.client.flask.caching"
    app.config["CACHE_ARGS"] = ["10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"]

It is a cachelib backend, so it also works with other libraries that use cachelib. One cache per
process is enough. Without a `serializer`, integers and strings are stored as other clients store
them, and everything else is pickled.
"""

import datetime as dt
import math
from contextvars import ContextVar
from typing import Any, Final, Self
from weakref import WeakSet

from cachelib import BaseCache

from cluster.client import blocking
from cluster.client.adapters.flask_hooks import install_hooks
from cluster.client.adapters.framework_store import FrameworkStore, loaded
from cluster.client.adapters.location import Location, Startable, nodes_in
from cluster.client.adapters.objects import Objects
from cluster.client.machine.statistics import Statistics
from cluster.client.near.fresh_reads import begin_fresh_reads, end_fresh_reads
from cluster.errors import ConfigError
from cluster.plugins import Serializer

__all__ = ["Cache", "caching"]

_ABSENT: Final = object()
_FRAGMENT_PREFIX: Final = "_template_fragment_cache_"
"""Keys of `{% cache %}` blocks. After a miss, Flask-Caching renders the block and calls `set`."""
_VERSION_SUFFIX: Final = "_memver"
"""The suffix of a memoized function's version key, whose value `delete_memoized` replaces."""

_versions_read: Final = ContextVar[dict[str, Any]]("versions_read")
"""The versions that the last `get_many` returned. Flask-Caching writes them back to extend their
TTL, which must not undo a `delete_memoized` in between."""

_caches: Final[WeakSet["Cache"]] = WeakSet()

Timeout = int | dt.timedelta | None
"""Seconds until a value expires. None means the cache's default, and 0 or -1 means never."""


class Cache(BaseCache):
    """A cachelib backend that raises cluster errors.

    Args:
        nodes: node addresses, a cluster URL, or `cluster.local.shared(directory)`.
        default_timeout: the default TTL in seconds, or 0 or -1 for no expiry.
        key_prefix: prepended to every key. `clear` deletes only these keys.
        ignore_delete_many_errors: accepted for cachelib compatibility, and ignored.
        options: further arguments for `cluster.client.blocking.connect`, and a `serializer` instead
            of pickle.
    """

    serializer: Serializer | None = None
    """Replaces pickle. Flask-Caching assigns `CACHE_SERIALIZER` here, as for cachelib's caches."""

    def __init__(
        self,
        *nodes: str | Startable,
        default_timeout: int | dt.timedelta = 300,
        key_prefix: str = "flask_cache_",
        ignore_delete_many_errors: bool = True,
        **options: Any,
    ) -> None:
        super().__init__(_seconds(default_timeout))
        self.ignore_delete_many_errors = ignore_delete_many_errors
        if not key_prefix:
            raise ConfigError(
                "the cache needs a key_prefix to distinguish its keys from other keys"
            )
        self._front = key_prefix
        self.serializer = options.pop("serializer", None) or self.serializer
        self._location = Location(nodes, options)
        if options.get("near") is not None:
            install_hooks()
        self._app: Any = None
        """The Flask application, if Flask-Caching has created this cache."""
        _caches.add(self)

    @property
    def _objects(self) -> Objects:
        return Objects(self.serializer)

    @property
    def _store(self) -> FrameworkStore:
        return self._location.begin_call()

    @property
    def _client(self) -> blocking.Cache:
        return self._store.client

    def statistics(self) -> Statistics:
        """Return the counters of this process's client, such as the near cache's hit rate."""
        return self._client.statistics()

    def _ttl(self, timeout: Timeout) -> int | None:
        """Return the TTL in seconds, or None for no expiry."""
        seconds = self.default_timeout if timeout is None else _seconds(timeout)
        return None if seconds in (0, -1) else seconds  # as in cachelib's Redis backend

    def get(self, key: str) -> Any:
        """Return the value of a key, or None."""
        value = self._get(key, None)
        if value is None and key.startswith(_FRAGMENT_PREFIX):
            begin_fresh_reads(key)
        return value

    def _get(self, key: str, default: Any) -> Any:
        return loaded(self._objects, self._store.get(self._front + key, default), default)

    def get_many(self, *keys: str) -> list[Any]:
        """Return the values of several keys in one batch, with None for missing keys."""
        found = self._store.get_many([self._front + key for key in keys])
        values = {key: loaded(self._objects, stored, None) for key, stored in found.items()}
        _versions_read.set({key: values[key] for key in found if key.endswith(_VERSION_SUFFIX)})
        return [values.get(self._front + key) for key in keys]

    def has(self, key: str) -> bool:
        """Whether a key exists."""
        return self._get(key, _ABSENT) is not _ABSENT

    def set(self, key: str, value: Any, timeout: Timeout = None) -> bool:
        """Store a value."""
        end_fresh_reads(key)
        self._store.set(self._front + key, self._objects.stored(value), self._ttl(timeout))
        return True

    def add(self, key: str, value: Any, timeout: Timeout = None) -> bool:
        """Store a value if the key is absent, and return whether it was stored.

        Only one of several concurrent callers succeeds, across the cluster.
        """
        return self._store.add(self._front + key, self._objects.stored(value), self._ttl(timeout))

    def set_many(self, mapping: dict[str, Any], timeout: Timeout = None) -> list[Any]:
        """Store several values in one batch, and return their keys."""
        values = {self._front + key: value for key, value in mapping.items()}
        store, ttl = self._store, self._ttl(timeout)
        for key, version in _versions_read.get({}).items():
            # Compare before serializing: encrypting a value twice gives different bytes.
            if version is not None and values.get(key) == version:
                del values[key]
                store.client.expire(key, ttl, timeout=store.left_s)
        _versions_read.set({})
        store.set_many({key: self._objects.stored(value) for key, value in values.items()}, ttl)
        return list(mapping)

    def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed.

        Only one of several concurrent callers gets True, across the cluster.
        """
        return self._store.delete(self._front + key)

    def delete_many(self, *keys: str) -> list[Any]:
        """Delete several keys in one batch, whether or not they exist."""
        self._store.delete_many([self._front + key for key in keys])
        return list(keys)

    def clear(self) -> bool:
        """Delete all keys that begin with the prefix.

        Raises:
            ConfigError: this would also clear another cache of the application or process.
            InvalidKey: the prefix does not end in a separator, such as `_` or `:`.
        """
        for other in filter(self._is_distinct_from, list(_caches)):
            if self._location.would_clear(self._front, other._location, other._front):  # noqa: SLF001 - the same class
                raise ConfigError(
                    f"clear() would also delete the keys of another cache, with the prefix "
                    f"{other._front!r}: give each a prefix that does not begin with the other's"  # noqa: SLF001
                )
        self._client.clear(self._front.encode())
        return True

    def _is_distinct_from(self, other: Self) -> bool:
        """Return whether two objects are different caches, rather than copies of one.

        An application factory creates the same cache again for each application.
        """
        if other._front != self._front:
            return True
        app = self._app or other._app
        if other is self or app is None:
            return False
        of_app = [app.config.get("SESSION_CACHELIB"), *app.extensions.get("cache", {}).values()]
        return self in of_app and other in of_app

    def inc(self, key: str, delta: int = 1) -> int:
        """Atomically increment an integer, treating a missing key as 0.

        As in cachelib's Redis backend, a new counter never expires, and others keep their expiry.
        """
        store = self._store
        return store.client.incr(self._front + key, delta, ttl=None, timeout=store.left_s)

    def dec(self, key: str, delta: int = 1) -> int:
        """Atomically decrement an integer, treating a missing key as 0."""
        return self.inc(key, -delta)


def _seconds(timeout: int | dt.timedelta) -> int:
    """Convert a `timedelta` to seconds for older cachelib, rounding up since 0 means never."""
    return math.ceil(timeout.total_seconds()) if isinstance(timeout, dt.timedelta) else timeout


def caching(
    app: object, config: dict[str, Any], nodes: list[str | Startable] | str, options: Any
) -> Cache:
    """Create an application's cache; called by Flask-Caching.

    `CACHE_ARGS` supplies `nodes`, as a list or comma-separated string, and `CACHE_OPTIONS` the
    other arguments of `Cache`.
    """
    cache = Cache(*nodes_in(nodes), **{"key_prefix": config["CACHE_KEY_PREFIX"], **options})
    cache._app = app  # noqa: SLF001 - of this module
    return cache
