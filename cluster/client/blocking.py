"""The client for programs without an event loop: scripts, threads, Django, Flask, gevent.

    from cluster.client.blocking import connect

    cache = connect("127.0.0.1:7946")
    cache.set("user:1", {"name": "Ada"}, ttl=60)
    user = cache.get("user:1")

One cache for the whole process is enough: any number of threads share it and its connections. It
may be connected before the process forks, as with `gunicorn --preload`. Each child process then
gets its own connections and session at its first call.
"""

import inspect
import os
import threading
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import partial, wraps
from types import TracebackType
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Final,
    NoReturn,
    Self,
    overload,
)

from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.at_exit import clean_up_after
from cluster.client.drivers.background import IdleWatch, result_of
from cluster.client.drivers.host import process_id
from cluster.client.drivers.loops import LoopKind, elsewhere, loop_here
from cluster.client.drivers.on_threads import ThreadsDriver
from cluster.client.drivers.preloading import preload_client
from cluster.client.entry import Consistency, Entry, Stamp
from cluster.client.machine.statistics import Statistics
from cluster.client.methods import cache as _cache
from cluster.client.methods.arguments import (
    TIMEOUT_S_DEFAULT,
    CacheSettings,
    check_arguments,
    locate,
    near_cache,
    near_identity,
)
from cluster.client.methods.cache import LOCK_TTL_S, WAIT_S, WATCH_EVERY_S
from cluster.client.methods.lock import Lock, LockBlock
from cluster.client.near.options import Near
from cluster.client.values import OMITTED, ConsistencyOrName, Duration, Key
from cluster.core.membership.home import Home
from cluster.errors import InvalidValue, Unavailable
from cluster.net.tcp import dns_threads
from cluster.plugins import Serializer

if TYPE_CHECKING:
    import ssl

    from cluster.wire.codec import CodecName
    from cluster.wire.credentials import Token

__all__ = ["Cache", "Consistency", "Entry", "Lock", "Near", "Stamp", "connect"]


def _plain[**P, R](
    method: Callable[Concatenate[_cache.Cache, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate["Cache", P], R]:
    """Return the blocking version of an async method, which needs no `must_be_awaited`."""
    unwrapped: Callable[..., Coroutine[Any, Any, R]] = inspect.unwrap(method)

    @wraps(unwrapped)
    def call(cache: "Cache", /, *args: P.args, **kwargs: P.kwargs) -> R:
        return result_of(unwrapped(cache._session, *args, **kwargs))  # noqa: SLF001 - it is of the class

    return call


class _Block(AbstractContextManager[Lock]):
    """The `with` block of a lock, made from an `async with` block that never suspends."""

    def __init__(self, cache: "Cache", block: LockBlock) -> None:
        self._cache = cache  # keeps the client alive, as it closes when collected
        self._block = block

    def __bool__(self) -> bool:
        return bool(self._block)

    def __enter__(self) -> Lock:
        return self._do(_enter(self._block.begin()))

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        return self._do(_exit(self._block, kind, error, trace))

    def _do[T](self, step: Coroutine[Any, Any, T]) -> T:
        """Enter or exit the block, and close it if a signal handler raises meanwhile."""
        try:
            return result_of(step)
        except BaseException:
            result_of(_close(self._block.held))
            raise


class _Items[T](Iterator[T]):
    """A blocking iterator over an async one that never suspends."""

    def __init__(self, cache: "Cache", items: AsyncIterator[T]) -> None:
        self._cache = cache  # keeps the client alive, as it closes when collected
        self._items: Any = items

    def __next__(self) -> T:
        try:
            item: T = result_of(anext(self._items))
        except StopAsyncIteration:
            raise StopIteration from None
        return item


class _Keys(_Items[Key]):
    """An iterator over keys that, like the list from redis-py, is false if there are none."""

    _peeked: Key | None = None
    _has_any = False

    def __next__(self) -> Key:
        key = self._peeked or super().__next__()
        self._peeked, self._has_any = None, True
        return key

    def __bool__(self) -> bool:
        if not self._has_any:
            self._peeked = next(self, None)
        return self._has_any


class Cache:
    """A thread-safe client, created by `connect`.

    It has blocking versions of the `cluster.client.Cache` methods, with the same arguments and
    errors. Callbacks must be synchronous.
    """

    get = _plain(_cache.Cache.get)
    get_entry = _plain(_cache.Cache.get_entry)
    exists = _plain(_cache.Cache.exists)
    ttl = _plain(_cache.Cache.ttl)
    set = _plain(_cache.Cache.set)
    touch = _plain(_cache.Cache.touch)
    expire = _plain(_cache.Cache.expire)
    get_many = _plain(_cache.Cache.get_many)
    set_many = _plain(_cache.Cache.set_many)
    delete_many = _plain(_cache.Cache.delete_many)

    add = _plain(_cache.Cache.add)
    replace = _plain(_cache.Cache.replace)
    incr = _plain(_cache.Cache.incr)
    decr = _plain(_cache.Cache.decr)
    update = _plain(_cache.Cache.update)
    pop = _plain(_cache.Cache.pop)
    add_many = _plain(_cache.Cache.add_many)
    incr_many = _plain(_cache.Cache.incr_many)

    clear = _plain(_cache.Cache.clear)
    control = _plain(_cache.Cache.control)
    delete = _plain(_cache.Cache.delete)

    __reduce__ = _cache.Cache.__reduce__
    _process = os.getpid()
    """The id of the process that owns the sessions of all caches."""

    def __init__(
        self,
        seeds: tuple[str, ...],
        codec: "CodecName",
        settings: CacheSettings,
        access: ClientAccess,
    ) -> None:
        self._arguments: Final = seeds, codec, settings, access
        self._members: Mapping[str, tuple[str, ...]] = {}
        """Node addresses by node id, inherited from the parent process."""
        self._home: Home | None = None
        """The cluster that the parent process was connected to."""
        self._begin()
        _caches.add(self)

    @property
    def _session(self) -> _cache.Cache:
        """This process's session. The pid check detects forks that bypass Python, as in uWSGI.

        After a fork, the session is created by the first call, because its lock and files must suit
        the final process: a worker may be patched for gevent, and a daemon closes all open files.
        """
        if process_id() != self._process:
            with _parting:
                if os.getpid() != self._process:  # no other thread was faster
                    dns_threads.forked()
                    _part_from_parent()
        return self.__dict__.get("_session") or self._begin()

    def _begin(self) -> _cache.Cache:
        """Begin a session; nothing is sent before the first call."""
        preload_client()
        seeds, codec, settings, access = self._arguments
        identity = near_identity(settings.near, seeds, access)
        try:
            driver = ThreadsDriver(seeds, codec, access, self._members, self._home)
        except OSError as error:
            raise Unavailable(f"cannot open a socket: {error.strerror}") from error
        held = near_cache(
            settings, driver, driver.now, identity, rest_every=0, catch_up=driver.catch_up
        )
        begun = _cache.Cache(driver, settings, held)
        session: _cache.Cache = self.__dict__.setdefault("_session", begun)
        if session is begun:
            self._at_end = clean_up_after(self, partial(_end, driver, os.getpid()))
        else:  # another thread was faster
            driver.close()
        return session

    def _start(self) -> None:
        """Connect now instead of at the first call."""
        _, _, settings, _ = self._arguments
        self._driver.start(settings.timeout_s)

    @property
    def _driver(self) -> ThreadsDriver:
        session: Any = self._session
        driver: ThreadsDriver = session._driver  # noqa: SLF001 - it was given this one
        return driver

    def __contains__(self, key: Key) -> bool:
        """Whether a key has a value: `key in cache` is `cache.exists(key)`."""
        return self.exists(key)

    def lock(
        self, name: Key, ttl: Duration = LOCK_TTL_S, *, timeout: Duration = WAIT_S
    ) -> AbstractContextManager[Lock]:
        """Return a cluster-wide lock for use in a `with` block.

        See `cluster.client.Cache.lock`. A thread cannot be interrupted: if the lock is lost, the
        block continues, and `LockLost` is raised at its end. A long block should check
        `Lock.is_held` periodically.
        """
        return _Block(self, self._session.lock(name, ttl, timeout=timeout))

    def get_or_load[T](
        self,
        key: Key,
        loader: Callable[[], T],
        ttl: Duration | None = OMITTED,
        stale: Duration = 0.0,
        *,
        timeout: Duration | None = None,
        strict: bool = False,
        evictable: bool | None = None,
    ) -> T:
        """Return a key's value, or call `loader` and store its result if the key is missing.

        See `cluster.client.Cache.get_or_load`. While the old value is served, the loader runs in a
        background thread, with the caller's context variables but not its `threading.local`s.
        """
        given: Any = loader

        async def load() -> T:
            value: T = given()
            if inspect.iscoroutine(value):
                value.close()
                raise InvalidValue("the loader is an async function: pass a synchronous function")
            return value

        vars(load)["__wrapped__"] = given  # names the loader in the log
        asked = load if callable(given) else given  # let the session reject a non-callable
        return result_of(
            self._session.get_or_load(
                key, asked, ttl, stale, timeout=timeout, strict=strict, evictable=evictable
            )
        )

    @overload
    def keys(
        self, prefix: str = "", *, match: Key = "*", timeout: Duration | None = None
    ) -> Iterator[str]: ...

    @overload
    def keys(
        self, prefix: bytes, *, match: Key = "*", timeout: Duration | None = None
    ) -> Iterator[bytes]: ...

    def keys(
        self, prefix: Key = "", *, match: Key = "*", timeout: Duration | None = None
    ) -> Iterator[Key]:
        """Return an iterator over keys; see `cluster.client.Cache.keys`."""
        return _Keys(self, self._session.keys(prefix, match=match, timeout=timeout))

    def watch(
        self, key: Key, *, every: Duration = WATCH_EVERY_S, timeout: Duration | None = None
    ) -> Iterator[Entry | None]:
        """Return an iterator over the states of a key; see `cluster.client.Cache.watch`."""
        return _Items(self, self._session.watch(key, every=every, timeout=timeout))

    @property
    def last_chain(self) -> int:
        """The trace id of the last completed call, or 0."""
        return self._session.last_chain

    def statistics(self) -> Statistics:
        """Return the client's counters and the state of every connection."""
        return self._session.statistics()

    # ---------------------------------------------------------------- lifecycle

    def close(self) -> None:
        """Close all connections, failing any pending calls."""
        self._driver.close()
        if near := self._session._near:  # noqa: SLF001 - it was given this one
            near.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> NoReturn:
        self.close()
        raise elsewhere("`async with` on the blocking client")

    async def __aexit__(self, *_: object) -> None:
        """Never called. It exists so that `async with` reaches the error in `__aenter__`."""

    def _forked(self) -> None:
        """Leave the session to the parent after a fork. The next call begins a new one."""
        left = self.__dict__.get("_session")
        if left is None:  # there was no call since the last fork
            return
        driver = left._driver  # noqa: SLF001 - as above
        self._members = driver.core.members
        self._home = driver.core.home
        if not driver.is_closed:
            del self.__dict__["_session"]
        self._at_end.detach()
        driver.forked()

    def _for_another_process(self) -> "Callable[[], Cache]":
        """Return a function that can be pickled, and that returns an equivalent client."""
        _, _, _, access = self._arguments
        if access.token is not None or access.tls is not None:  # pickles may be stored
            raise TypeError(
                "a client with a token or TLS cannot be sent to another process: give `cached` a "
                "function from an importable module that returns the client"
            )
        return partial(_equivalent_client, self._arguments)

    def _watches(self) -> IdleWatch | None:
        """Return the session's `IdleWatch`, or None if there is no session."""
        session = self.__dict__.get("_session")
        return None if session is None else session._driver.watch  # noqa: SLF001 - as above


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
) -> Cache:
    """Connect to a cluster through its seed nodes.

    The client discovers the other nodes, and falls back to the seeds if it loses them all. Keep one
    client for the program's lifetime, and `close` it or use a `with` block.

    Args:
        seeds: one or more `host:port` addresses, or a URL such as
            `hypercaches://TOKEN@n1:7946,n2:7946`. Defaults to `HYPERCACHE_URL`.
        codec: `msgpack` or `json`, which is slower but readable on the wire.
        consistency: the default consistency level.
        read_consistency: overrides it for `get`, `get_many`, `get_entry`, `exists` and `ttl`. ONE
            is cheapest, but may miss other clients' recent writes.
        timeout: the connection timeout and default call timeout, in seconds.
        serializer: encodes values that are neither `bytes` nor `str`, in place of msgpack.
        required: if False, connect lazily on the first call, so that the program can start while
            the cluster is unreachable.
        token: the access token (docs/security.md), or a function called for each connection to
            allow rotation. It crosses the network only over TLS; otherwise the client proves that
            it knows it. A client with a token refuses nodes that check none.
        near: serves reads from a cache in this process's memory. Pass a lifetime in seconds, or
            `Near(...)` for more options.
        tls: enables TLS. Pass the path of a PEM CA file, or an `ssl.SSLContext`, which can include
            a client certificate.
        direct: True contacts replicas directly where possible, and False uses a coordinator. None
            acts like True, except for the first 32 keys, briefly after a fallback, and with 64 or
            more calls in flight if every node holds all keys.
        mutual_auth: requires a token, and never sends an identity provider's token without TLS,
            even to a node on the same machine.
        prefix: transparently prepended to every key, confining the client to that namespace.

    Raises:
        Unavailable: no node answered within `timeout`; the message gives the reason for each
            address.
        Unauthorized: the nodes did not accept this client's token or certificate, or check none.
        ConfigError: the seeds are missing or malformed, or `codec`, `token`, `tls` or `prefix` is
            invalid.
        InvalidValue: a level, `timeout` or `near` is invalid.
        WrongContext: this would block the thread's running event loop.
    """
    settings = check_arguments(
        codec, consistency, timeout, serializer, near, prefix, read_consistency
    )
    if required and loop_here() is not LoopKind.NONE:
        raise elsewhere("the blocking client")
    seeds, access = locate(seeds, token=token, tls=tls, direct=direct, mutual_auth=mutual_auth)
    cache = Cache(seeds, codec, settings, access)
    if required:
        try:
            cache._start()  # noqa: SLF001 - the other half of its making
        except BaseException:
            cache.close()
            raise
    return cache


async def _enter(block: AbstractAsyncContextManager[Lock]) -> Lock:
    return await block.__aenter__()


async def _close(block: Any) -> None:
    """Close the generator of a block that will not be exited. It may have ended already."""
    await block.gen.aclose()


async def _exit(
    block: LockBlock,
    kind: type[BaseException] | None,
    error: BaseException | None,
    trace: TracebackType | None,
) -> bool | None:
    return await block.__aexit__(kind, error, trace)


def _equivalent_client(arguments: tuple[Any, ...]) -> Cache:
    """Return a client with these arguments. The tasks of one worker share it."""
    for cache in list(_received):
        if cache._arguments == arguments:  # noqa: SLF001 - of this module
            return cache
    _received.append(cache := Cache(*arguments))
    return cache


def _end(driver: ThreadsDriver, process: int) -> None:
    """Close the session of a cache that was left open, unless it belongs to the parent process."""
    if os.getpid() == process:
        driver.abandon()


_caches: Final[weakref.WeakSet[Cache]] = weakref.WeakSet()
_received: Final = deque[Cache](maxlen=16)
_parting: Final = threading.Lock()


def _part_from_parent() -> None:
    for cache in list(_caches):
        cache._forked()  # noqa: SLF001 - of this module
    Cache._process = os.getpid()  # noqa: SLF001 - as above


def _watches() -> list[IdleWatch]:
    """Return the `IdleWatch` of every cache in this process."""
    return [watch for cache in list(_caches) if (watch := cache._watches()) is not None]  # noqa: SLF001


def _pause_watches() -> None:
    """Stop the watch threads, since Python warns about forking while other threads run."""
    for watch in _watches():
        watch.pause()


def _resume_watches() -> None:
    for watch in _watches():
        watch.resume()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_pause_watches,
        after_in_parent=_resume_watches,
        after_in_child=_part_from_parent,
    )
