"""A limit on how often something may happen, counted in the whole cluster.

    from cluster.client.limiting import RateLimit

    logins = RateLimit(cache, "logins", 5, per=60)

    if not logins.hit(address).is_allowed:  # on trio and asyncio with `await` in front
        ...

A window of `per` seconds begins with the first hit, and the clocks of the nodes decide when it
ends. Each hit is one atomic step on one key. So a window never allows more hits than the limit.
Within `per` seconds that span two windows there may be twice as many.

While the cluster does not answer, every hit is allowed, so that a failing cache does not stop the
service.
"""

from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar, overload

import attrs

from cluster.client.adapters.runtimes import CacheSource, cache_from, run_with
from cluster.client.drivers.time_check import check_time
from cluster.client.methods import cache as _cache
from cluster.client.methods.calls import cluster_time_s
from cluster.client.methods.error_log import warn
from cluster.client.methods.retry_pauses import PASSING
from cluster.client.values import (
    Duration,
    Key,
    check_timeout,
    encode_key,
    plain_number,
    seconds_of,
    ttl_to_ms,
)
from cluster.errors import ClusterError, InvalidValue, StoreFull

__all__ = ["Hit", "RateLimit"]

if TYPE_CHECKING:
    from cluster.client import blocking

H = TypeVar("H")
"""The return type of `hit`: a `Hit`, or an awaitable of one."""

TIMEOUT_S: Final = 0.5
"""Seconds that a hit may wait for the cluster, unless `timeout` is given."""

SUFFIX: Final = b":rate"
"""Added to the name of a limit and `who` to make the key of a counter.

The first colon of a key ends the name of the limit. If the name itself has a colon, its length
follows this suffix. Otherwise the limits `api` and `api:user` could share a counter.
"""


@attrs.frozen
class Hit:
    """The result of a hit: whether it is allowed, and what is left of the limit.

    Attributes:
        is_allowed: whether the hit was within the limit.
        left: how many more hits this window allows.
        retry_after_s: seconds until the window ends, if the hit was not allowed; else 0.
    """

    is_allowed: bool
    left: int
    retry_after_s: float = 0.0


class RateLimit(Generic[H]):
    """A limit on the hits of each user, address or the like within a time window.

    Args:
        cache: the client that `connect` returns, or a function that returns it, for programs that
            connect later.
        name: of the limit. All limits of the same name in the cluster share their counters.
        limit: how many hits a window allows.
        per: length of a window in seconds.
        strict: whether errors of the cluster are raised. Otherwise every hit is allowed while the
            cluster does not answer.
        timeout: seconds for which a hit may wait for the cluster.

    Raises:
        InvalidValue: an argument is not allowed.
    """

    @overload  # first, as a function of unknown type mostly returns such a cache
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
            raise InvalidValue(f"a limit is a number of hits from 0 up, not {limit!r:.80}")
        if not ttl_to_ms(per, "per"):
            raise InvalidValue("a limit is for so many seconds: give per")
        self._cache = cache
        self._name = encode_key(name)
        self._suffix = SUFFIX
        if b":" in self._name:  # then only its length tells where the name ends in a key
            self._suffix += b"%d" % len(self._name)
        self._limit = limit
        self._per_s = seconds_of(per)
        self._strict = strict
        self._timeout_s = check_timeout(timeout)

    def hit(self, who: Key = "-", cost: int = 1) -> H:
        """Count a hit, whether it is allowed or not; await it unless the cache is one for threads.

        Args:
            who: a user, address or the like whose hits are counted separately.
            cost: how many hits this one counts as.

        Raises:
            InvalidKey: the name and `who` together are too long for a key.
            InvalidValue: the cost is not allowed.
        """
        cost = plain_number(cost)
        if type(cost) is not int or cost < 1:
            raise InvalidValue(f"a hit counts as 1 or more, not {cost!r:.80}")
        key = encode_key(self._name + b":" + encode_key(who) + self._suffix)
        hit: H = run_with(cache_from(self._cache), partial(self._hit, key, cost))
        return hit

    async def _hit(self, key: bytes, cost: int, cache: _cache.Cache) -> Hit:
        try:
            count = await cache.incr(key, cost, self._per_s, timeout=self._timeout_s)
        except (*PASSING, StoreFull) as error:
            if self._strict:
                raise
            warn("a hit was not counted, and allowed", error)
            return Hit(is_allowed=True, left=self._limit)
        if count <= self._limit:
            return Hit(is_allowed=True, left=self._limit - count)
        return Hit(is_allowed=False, left=0, retry_after_s=await self._left_s(key, cache))

    async def _left_s(self, key: bytes, cache: _cache.Cache) -> float:
        """Return the seconds until the window ends; after an error, a whole window."""
        try:
            entry = await cache.get_entry(key, timeout=self._timeout_s)
        except ClusterError:
            return self._per_s
        if entry is None or entry.expires_at is None:
            return 0.0
        driver = cache._driver  # noqa: SLF001 - they are of one package
        await check_time(driver, driver.deadline(self._timeout_s))
        return max(0.0, entry.expires_at - cluster_time_s(driver))
