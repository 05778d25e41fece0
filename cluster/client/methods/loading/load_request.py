"""A request to `get_or_load`: a key, its loader, and how long a value may be used.

`loads` carries it out.
"""

import inspect
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs

from cluster.client.entry import Entry
from cluster.client.values import Key, encode_key, optional_seconds, seconds_of, ttl_to_ms
from cluster.errors import InvalidValue

Loader = Callable[[], Awaitable[Any]]

REFRESH_WAIT_S: Final = 1.0
"""Seconds that a caller waits for a new value before it gets the old one."""


@attrs.frozen
class Loading:
    """One caller's request to load a value if it is missing or stale.

    Attributes:
        key: under which the value is stored.
        loader: an async function without arguments that returns the value.
        ttl_s: seconds for which the value is fresh; None: it never expires.
        stale_s: seconds after `ttl_s` in which the old value is served while a new one is loaded.
        strict: whether errors of the cluster are raised to the caller.
        refresh_wait_s: seconds that the caller waits for a new value before it gets the old one.

    Raises:
        InvalidKey: the key is not valid.
        InvalidValue: the loader, `ttl_s` or `stale_s` is not allowed, or `stale_s` is given without
            `ttl_s`.
    """

    key: Key
    loader: Loader
    ttl_s: float | None = attrs.field(converter=optional_seconds)
    stale_s: float = attrs.field(converter=seconds_of)
    strict: bool = False
    refresh_wait_s: float = REFRESH_WAIT_S
    encoded: bytes = attrs.field(init=False)
    """The key as bytes."""

    def __attrs_post_init__(self) -> None:
        object.__setattr__(self, "encoded", encode_key(self.key))
        if not callable(self.loader):
            raise InvalidValue(
                f"a loader is a function without arguments, not {self.loader!r:.80}: give the "
                "function itself, without calling it"
            )
        if type(self.stale_s) not in (int, float) or not self.stale_s >= 0:
            raise InvalidValue(f"stale is seconds from 0 up, not {self.stale_s!r}")
        if self.stale_s and self.ttl_s is None:
            raise InvalidValue("what never expires is never stale: give a ttl, or leave stale")
        ttl_to_ms(self.ttl_s)
        ttl_to_ms(self.stored_s)

    @property
    def stored_s(self) -> float | None:
        """Seconds until the value expires."""
        return None if self.ttl_s is None else self.ttl_s + self.stale_s

    def is_fresh(self, entry: Entry, cluster_s: float) -> bool:
        """Whether a stored value needs no reload."""
        return entry.expires_at is None or cluster_s < entry.expires_at - self.stale_s

    async def load(self) -> Any:
        """Call the loader."""
        loading = self.loader()
        if not inspect.isawaitable(loading):
            raise InvalidValue(
                "the loader is no async function: write `async def`, and "
                "have slow work done in a thread"
            )
        return await loading
