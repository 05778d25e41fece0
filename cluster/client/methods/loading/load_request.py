"""A `get_or_load` request: a key, its loader, and how long a value may be used."""

import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.client.values import (
    TIMEOUT_S_MAX,
    Key,
    encode_key,
    optional_seconds,
    seconds_of,
    ttl_to_ms,
)
from cluster.errors import ClusterError, InvalidValue

if TYPE_CHECKING:
    from cluster.client.methods.loading.load_codec import LoadCodec

Loader = Callable[[], Awaitable[Any]]

REFRESH_WAIT_S: Final = 1.0
"""The default time that the caller who triggers a refresh waits before it gets the old value."""

LEASE_TTL_S: Final = 5.0
"""Seconds after which another caller may load a value if the first loader's process has died."""

RENEWED_S_MIN: Final = 20.0
"""The minimum time for which a loader's lease is renewed. A long `timeout` extends it."""


@attrs.frozen
class Loading:
    """One caller's request to load a value if it is missing or stale.

    Attributes:
        key: the key under which the value is stored.
        loader: an async function without arguments that returns the value.
        ttl_s: seconds for which the value is fresh, or None for no expiry.
        stale_s: seconds after `ttl_s` in which the old value is served while a new one is loaded.
        strict: whether cluster errors are raised to the caller.
        timeout_s: seconds to wait for other callers' loaders. None means one day.
        refresh_wait_s: seconds that the caller waits for a new value before it gets the old one.
        refresher: if given, replaces `loader` in background refreshes.
        codec: encodes and decodes the value. By default it is stored as `set` stores it.
        store_if: if given, decides whether to store a loaded value.
        group: the key of the invalidation group, if any (see `groups`).
        joined_at: the stamp at which the key joined that group. Older values are not used.
        group_fault: why the group could not be checked. If set, no stored value may be used.
        needs_cluster: whether the loader itself uses the cluster, so that an outage must raise.
        expects_miss: skips the first read. If there is a value after all, the claim finds it.
        purpose: the `Atomic.purpose` with which the value is stored.

    Raises:
        InvalidKey: the key is invalid.
        InvalidValue: the loader, `ttl_s` or `stale_s` is invalid, or `stale_s` is given without
            `ttl_s`.
    """

    key: Key
    loader: Loader
    ttl_s: float | None = attrs.field(converter=optional_seconds)
    stale_s: float = attrs.field(converter=seconds_of)
    strict: bool = False
    timeout_s: float | None = None
    refresh_wait_s: float = REFRESH_WAIT_S
    refresher: Loader | None = None
    codec: "LoadCodec | None" = None
    store_if: Callable[[Any], object] | None = None
    group: str | None = None
    joined_at: bytes = b""
    group_fault: ClusterError | None = None
    needs_cluster: bool = False
    expects_miss: bool = False
    purpose: int = 0
    encoded: bytes = attrs.field(init=False)
    """The key as bytes."""

    def __attrs_post_init__(self) -> None:
        object.__setattr__(self, "encoded", encode_key(self.key))
        if not callable(self.loader):
            raise InvalidValue(
                f"a loader must be a function without arguments, not {self.loader!r:.80}: give "
                "the function itself, without calling it"
            )
        if type(self.stale_s) not in (int, float) or not self.stale_s >= 0:
            raise InvalidValue(
                f"stale must be a non-negative number of seconds, not {self.stale_s!r}"
            )
        if self.stale_s and self.ttl_s is None:
            raise InvalidValue(
                "a value that never expires is never stale: pass a ttl, or omit stale"
            )
        ttl_to_ms(self.ttl_s)  # these two calls only validate the durations
        ttl_to_ms(self.stored_s)

    @property
    def stored_s(self) -> float | None:
        """Seconds until the value expires."""
        return None if self.ttl_s is None else self.ttl_s + self.stale_s

    @property
    def wait_s(self) -> float:
        """Seconds to wait for other callers' loaders."""
        return self.timeout_s or TIMEOUT_S_MAX

    @property
    def renewed_s(self) -> float:
        """Seconds for which this loader's lease is renewed.

        The lease then expires early enough for callers with the same timeout to load the value.
        """
        return max(RENEWED_S_MIN, (self.timeout_s or 0.0) - 2 * LEASE_TTL_S)

    @property
    def name(self) -> str:
        """The name of the program's function, for the log."""
        function = self.loader
        while isinstance(function, partial) or hasattr(function, "__wrapped__"):
            function = function.func if isinstance(function, partial) else function.__wrapped__
        named = function if hasattr(function, "__qualname__") else type(function)
        return f"{getattr(named, '__module__', '')}.{named.__qualname__}"

    def in_background(self) -> "Loading":
        """Return the request for a refresh."""
        return attrs.evolve(self, loader=self.refresher or self.loader)

    def is_fresh(self, expires_at: float | None, cluster_s: float) -> bool:
        """Return whether a value with this expiry is still fresh."""
        return expires_at is None or cluster_s < expires_at - self.stale_s

    async def load(self) -> Any:
        """Call the loader."""
        loading = self.loader()
        if not inspect.isawaitable(loading):
            raise InvalidValue(
                "the loader is not an async function: write `async def`, and run slow work in a "
                "thread"
            )
        return await loading
