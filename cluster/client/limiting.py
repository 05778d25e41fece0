"""Cluster-wide rate limits.

    from cluster.client.limiting import RateLimit

    logins = RateLimit(cache, "logins", 5, per=60)

    if not logins.hit(address):  # on trio and asyncio: `if not await logins.hit(address)`
        ...

A window of `per` seconds begins with the first hit, and the nodes' clocks decide when it ends. Hits
are counted atomically in one key, so a window never allows more hits than the limit. An interval of
`per` seconds that spans two windows may contain twice as many.

If the cluster cannot count a hit, each client enforces the limit on the hits that it knows about. A
cache failure therefore neither stops the service nor lets a flood through. Only `StoreFull` is
raised: nodes never evict a counter, and refuse new ones when there is no memory left for them.
"""

import sys
from collections.abc import Callable, Coroutine
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final, overload

import attrs

from cluster.client.adapters.hit_counter import Rule, counter_of
from cluster.client.adapters.runtimes import CacheSource, cache_from, run_with
from cluster.client.entry import Consistency
from cluster.client.methods import cache as _cache
from cluster.client.methods.awaitables import must_be_awaited
from cluster.client.methods.error_log import warn
from cluster.client.values import (
    Duration,
    Key,
    check_amount,
    check_timeout,
    encode_key,
    plain_number,
    seconds_of,
    ttl_to_ms,
)
from cluster.errors import InvalidValue

__all__ = ["Hit", "RateLimit"]

if TYPE_CHECKING:
    from cluster.client import blocking


TIMEOUT_S: Final = 0.5
"""Seconds that a hit may wait for the cluster, unless `timeout` is given."""


class _Uses:
    """Warns if a hit is both truth-tested and asked for `is_allowed`.

    `_use` is in this base class so that it does not show up as a field of `Hit`.
    """

    __slots__ = ("_use",)

    def _note(self, use: str) -> None:
        if getattr(self, "_use", use) != use:
            _warn_once_of_both_uses()
        object.__setattr__(self, "_use", use)


@lru_cache
def _warn_once_of_both_uses() -> None:
    warn(
        "a Hit was both truth-tested and asked for is_allowed. A refused Hit is false, so "
        "`if hit and not hit.is_allowed` never refuses: write `hit is not None` instead of `hit`"
    )


@attrs.frozen
class Hit(_Uses):
    """The result of a hit, which is true if the hit is allowed.

    Attributes:
        is_allowed: whether the hit was within the limit.
        left: how many more hits this window allows.
        retry_after_s: seconds until the window ends if the hit was refused, otherwise 0.
    """

    is_allowed: bool
    left: int
    retry_after_s: float = 0.0

    def __bool__(self) -> bool:
        self._note("truth")
        return self.is_allowed

    if not TYPE_CHECKING:  # type checkers would accept any attribute

        def __getattribute__(self, name: str) -> object:
            # Its own methods, such as `repr` and `==`, read the field too.
            if name == "is_allowed" and not isinstance(sys._getframe(1).f_locals.get("self"), Hit):  # noqa: SLF001 - documented
                self._note("field")
            return object.__getattribute__(self, name)


class RateLimit[H]:
    """A limit on hits per time window for each user, address or other subject.

    Args:
        cache: a client, or a function returning one if you connect later.
        name: limits with the same `name` and `per` share counters across the cluster.
        limit: how many hits a window allows.
        per: length of a window in seconds.
        strict: whether to raise cluster errors instead of falling back to local counting.
        timeout: seconds for which a hit may wait for the cluster. Without `strict`, it may first
            queue for up to 5 s behind a burst of other users.

    Raises:
        InvalidValue: an argument is invalid.
    """

    @overload  # first, since an untyped function usually returns an async client
    def __init__(
        self: "RateLimit[Coroutine[Any, Any, Hit]]",
        cache: _cache.Cache | Callable[[], _cache.Cache],
        name: Key,
        limit: int,
        per: Duration,
        *,
        strict: bool = ...,
        timeout: Duration = ...,
    ) -> None: ...

    @overload
    def __init__(
        self: "RateLimit[Hit]",
        cache: "blocking.Cache | Callable[[], blocking.Cache]",
        name: Key,
        limit: int,
        per: Duration,
        *,
        strict: bool = ...,
        timeout: Duration = ...,
    ) -> None: ...

    def __init__(
        self,
        cache: CacheSource,
        name: Key,
        limit: int,
        per: Duration,
        *,
        strict: bool = False,
        timeout: Duration = TIMEOUT_S,
    ) -> None:
        limit = plain_number(limit)
        if type(limit) is not int or limit < 0:
            raise InvalidValue(f"a limit must be a non-negative number of hits, not {limit!r:.80}")
        if not (per_ms := ttl_to_ms(per, "per")):
            raise InvalidValue("a limit needs a time window: pass per, in seconds")
        self._cache = cache
        self._name = encode_key(name)
        # The name's length shows where it ends, or `api` and `api:user` could share a counter.
        self._suffix = b":rate:%d:%d" % (len(self._name), per_ms)
        self._rule = Rule(limit, seconds_of(per), check_timeout(timeout), bool(strict))

    def hit(self, who: Key = "-", cost: int = 1) -> H:
        """Count a hit, even if it is refused; await the `Hit` unless the client is blocking.

        Args:
            who: the subject to count, such as a user or address.
            cost: how many hits this one counts as.

        Raises:
            InvalidKey: the name and `who` together are too long for a key.
            InvalidValue: the cost is invalid.
            StoreFull: there is no memory for a new counter. This is raised even without `strict`.
        """
        cost = plain_number(cost)
        if type(cost) is not int or cost < 1:
            raise InvalidValue(f"the cost of a hit must be 1 or more, not {cost!r:.80}")
        key = self._key_of(who)
        cost = min(check_amount(cost), self._rule.limit + 1)  # more could overflow the counter
        hit: H = run_with(cache_from(self._cache), partial(self._hit, key, cost))
        return hit

    @overload
    def reset(self: "RateLimit[Hit]", who: Key = ...) -> None: ...

    @overload
    def reset(
        self: "RateLimit[Coroutine[Any, Any, Hit]]", who: Key = ...
    ) -> Coroutine[Any, Any, None]: ...

    def reset(self, who: Key = "-") -> Any:
        """End a subject's window and forget its hits. Await this unless the client is blocking.

        Other processes that are refusing a flood locally notice within a second.

        Raises:
            ClusterError: the hits may still count. This is raised even without `strict`.
        """
        return run_with(cache_from(self._cache), partial(self._reset, self._key_of(who)))

    def _key_of(self, who: Key) -> bytes:
        return encode_key(self._name + b":" + encode_key(who) + self._suffix)

    async def _reset(self, key: bytes, cache: _cache.Cache) -> None:
        await cache.delete(key, consistency=Consistency.LINEARIZABLE, timeout=self._rule.timeout_s)
        counter_of(cache, key, self._rule).forget()

    @must_be_awaited
    async def _hit(self, key: bytes, cost: int, cache: _cache.Cache) -> Hit:
        counter = counter_of(cache, key, self._rule)
        left = self._rule.limit - await counter.position(cache, cost)
        if left >= 0:
            return Hit(is_allowed=True, left=left)
        now = cache._driver.now()  # noqa: SLF001 - same package
        return Hit(is_allowed=False, left=0, retry_after_s=max(0.0, counter.ends_at - now))
