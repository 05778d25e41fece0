"""The calls of each load, for asyncio, whose clients take less CPU time than those for trio."""

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from functools import partial
from typing import Final, TypeAlias

from cluster.bench.overload.plan import CALL_TIMEOUT_S, CallMix
from cluster.bench.overload.redis_pools import PoolExhausted, RedisPools, RefusedRedisCall
from cluster.client.asyncio import Cache, connect
from cluster.client.machine.core import KEYS_BEFORE_DIRECT
from cluster.errors import ClusterError
from cluster.net.tls.files import TlsFiles, dialling_context

KEYS: Final = 5_000
WRITE_SHARE: Final = 0.3
PUSH_SHARE: Final = 0.5
FILL_BATCH: Final = 50
SETUP_TIMEOUT_S: Final = 25.0
"""At 30 s or more, the client would warn that the timeout may be meant as a TTL."""
LOCK_TTL_S: Final = 10.0

FAILURES: Final = (ClusterError, OSError, PoolExhausted, RefusedRedisCall)
"""The errors with which a call can end."""

MakeCall: TypeAlias = Callable[[], Awaitable[None]]


def name_of(failure: Exception) -> str:
    """Return the word under which a failure is counted."""
    return str(failure) if isinstance(failure, RefusedRedisCall) else type(failure).__name__


@asynccontextmanager
async def open_calls(
    kind: CallMix,
    addresses: Sequence[str],
    *,
    clients: int,
    value: bytes,
    tls_ca: str | None,
    rng: random.Random,
) -> AsyncIterator[MakeCall]:
    """Connect and write the keys that calls will read; yield a function that makes one call.

    Args:
        kind: of the calls.
        addresses: the ports of the nodes for this kind.
        clients: number of Python clients that share the calls.
        value: the value of all writes.
        tls_ca: file of the nodes' certificate authority; None: no TLS.
        rng: chooses clients, keys and operations.
    """
    async with AsyncExitStack() as stack:
        if kind.uses_redis:
            tls = None if tls_ca is None else dialling_context(TlsFiles(ca=tls_ca))
            pools = stack.enter_context(closing(RedisPools(addresses, kind.database, tls, rng)))
            call = partial(_REDIS_CALLS[kind], pools, value, rng)
        else:
            caches = [
                await stack.enter_async_context(connect(*addresses, tls=tls_ca))
                for _ in range(clients)
            ]
            for cache in caches:  # from now on they use the direct path
                keys = [_key(number) for number in range(KEYS_BEFORE_DIRECT + 1)]
                await cache.get_many(keys, timeout=SETUP_TIMEOUT_S)
            call = partial(_call_with_random_client, _CLIENT_CALLS[kind], caches, value, rng)
        if kind is CallMix.CACHE:
            items = dict.fromkeys(map(_key, range(KEYS)), value)
            await caches[0].set_many(items, ttl=None, timeout=SETUP_TIMEOUT_S)
        elif kind is CallMix.REDIS:
            for first in range(0, KEYS, FILL_BATCH):
                pairs = ((_key(number), value) for number in range(first, first + FILL_BATCH))
                await pools.ask(b"MSET", *(word for pair in pairs for word in pair))
        yield call


def _key(number: int) -> bytes:
    return b"key-%d" % number


async def _call_with_random_client(
    call: Callable[[Cache, bytes, random.Random], Awaitable[None]],
    caches: Sequence[Cache],
    value: bytes,
    rng: random.Random,
) -> None:
    await call(rng.choice(caches), value, rng)


async def _get_or_set(cache: Cache, value: bytes, rng: random.Random) -> None:
    key = _key(rng.randrange(KEYS))
    await (cache.set(key, value) if rng.random() < WRITE_SHARE else cache.get(key))


async def _count(cache: Cache, _value: bytes, rng: random.Random) -> None:
    await cache.incr(b"counter-%d" % rng.randrange(KEYS))


async def _lock(cache: Cache, _value: bytes, rng: random.Random) -> None:
    async with cache.lock(b"job-%d" % rng.getrandbits(64), LOCK_TTL_S, timeout=CALL_TIMEOUT_S):
        pass


async def _redis_get_or_set(pools: RedisPools, value: bytes, rng: random.Random) -> None:
    key = _key(rng.randrange(KEYS))
    await (pools.ask(b"SET", key, value) if rng.random() < WRITE_SHARE else pools.ask(b"GET", key))


async def _push_or_pop(pools: RedisPools, value: bytes, rng: random.Random) -> None:
    is_push = rng.random() < PUSH_SHARE
    await (pools.ask(b"LPUSH", b"queue", value) if is_push else pools.ask(b"RPOP", b"queue"))


_CLIENT_CALLS: Final = {
    CallMix.CACHE: _get_or_set,
    CallMix.COUNTERS: _count,
    CallMix.LOCKS: _lock,
}
_REDIS_CALLS: Final = {CallMix.REDIS: _redis_get_or_set, CallMix.QUEUE: _push_or_pop}
