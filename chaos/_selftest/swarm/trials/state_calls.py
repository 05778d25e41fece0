"""The calls by which programs write state or change it later, for each interface of the cache.

The Django and Flask backends cannot be imported without their frameworks. Their `add` and `incr`
are those of the Python client, and Django's locks are a `FixedLease`.
"""

import enum
import json
import math
from collections.abc import Awaitable, Callable
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import attrs
import trio
from starlette.exceptions import HTTPException
from starlette.requests import Request

from chaos.clients.recorder import ATOMIC
from chaos.clients.redis.client import error_of
from chaos.clients.redis.link import ErrorReply, RedisLink
from chaos.world import World
from cluster.client import Cache
from cluster.client.limiting import RateLimit
from cluster.client.methods.fixed_lease import FixedLease
from cluster.errors import ClusterError, Contended, StoreFull, Unavailable
from cluster.management.http.data_endpoints import CACHE_PATH, INCREMENT_PATH, DataEndpoints

DAY_S: Final = 86_400
FINITE_TTLS_S: Final = (3, 59, 61, 7_200, 14 * DAY_S)
TTLS_S: Final = (*FINITE_TTLS_S, None)
NO_TTL: Final = (None,)
LOCK_TTLS_S: Final = (600, 7_200)
"""They outlast all faults, so that no holder has a reason to give its lock up."""
HITS_MAX: Final = 100


@attrs.frozen
class Caller:
    """The connections of one program. Its Redis commands go to `database`."""

    world: World
    cache: Cache
    link: RedisLink | None
    database: int
    timeout_s: float


class StateEffect(enum.Enum):
    """What a call does to a key."""

    ADDS = enum.auto()
    """It writes only an absent key."""
    REPLACES = enum.auto()
    """It writes only an existing key, and keeps its expiry."""
    MODIFIES = enum.auto()
    """It creates the key, or changes it and keeps its expiry."""
    SETS = enum.auto()
    TOUCHES = enum.auto()
    EXPIRES = enum.auto()
    DELETES = enum.auto()
    LOOKS = enum.auto()


@attrs.frozen
class StateCall:
    """One call of an interface.

    Attributes:
        name: what violations call it.
        effect: what it does.
        send: takes a caller, key, value and TTL, and returns whether the call found the key.
        ttls_s: the TTLs that it may get.
        evictable: its argument of that name.
        level: its consistency level.
        takes_number: whether it also works on a key to which a plain write has given a number.
    """

    name: str
    effect: StateEffect
    send: Callable[[Caller, str, str, Any], Awaitable[object]]
    ttls_s: tuple[float | None, ...] = TTLS_S
    evictable: bool | None = None
    level: str = ATOMIC
    takes_number: bool = False


@attrs.frozen(kw_only=True)
class Interface:
    """The calls of one interface.

    Attributes:
        writes: those that make a key state.
        plain_writes: those that do not.
        others: those that test or delete a key, or change its expiry.
        look: an atomic call that writes nothing; None if only `writes` can address the key.
    """

    writes: tuple[StateCall, ...]
    plain_writes: tuple[StateCall, ...] = ()
    others: tuple[StateCall, ...] = ()
    look: StateCall | None = None


# ---------------------------------------------------------------------- the Python client


async def _add(caller: Caller, key: str, value: str, ttl_s: float | None) -> bool:
    return await caller.cache.add(key, value, ttl_s) is None


async def _add_many(caller: Caller, key: str, value: str, ttl_s: float | None) -> bool:
    return not await caller.cache.add_many({key: {"payload": value}}, ttl_s)


async def _update(caller: Caller, key: str, value: str, ttl_s: float | None) -> bool:
    _, found = await caller.cache.update(
        key, lambda old: [value, old is not None], ttl_s, keep_ttl=True
    )
    return bool(found)


async def _incr(caller: Caller, key: str, _value: str, ttl_s: float | None) -> bool:
    return await caller.cache.incr(key, 1, ttl_s) > 1


async def _incr_many(caller: Caller, key: str, _value: str, ttl_s: float | None) -> bool:
    return await caller.cache.incr_many({key: 1}, ttl_s) != {key: 1}


def _set(name: str, level: str = "QUORUM", **declared: bool) -> StateCall:
    async def send(caller: Caller, key: str, value: str, ttl_s: float | None) -> None:
        how: dict[str, Any] = {"consistency": level, **declared}
        if name.startswith("set_many"):
            await caller.cache.set_many({key: value}, ttl_s, **how)
        else:
            await caller.cache.set(key, value, ttl_s, **how)

    return StateCall(name, StateEffect.SETS, send, level=level, evictable=declared.get("evictable"))


async def _delete(caller: Caller, key: str, _value: str, _ttl_s: None) -> None:
    await caller.cache.delete(key)


async def _look(caller: Caller, key: str, _value: str, _ttl_s: None) -> bool:
    return await caller.cache.get_entry(key, consistency=ATOMIC) is not None


async def _hit(caller: Caller, key: str, _value: str, ttl_s: float) -> bool:
    limit = RateLimit(caller.cache, key, HITS_MAX, ttl_s, strict=True, timeout=caller.timeout_s)
    return (await limit.hit()).left < HITS_MAX - 1


async def _django_lock(caller: Caller, key: str, value: str, ttl_s: float | None) -> bool:
    lease = FixedLease.new(caller.cache, key.encode(), value.encode(), ttl_s or math.inf)
    return not await lease.acquire(0.0, caller.timeout_s)


async def _lock(caller: Caller, key: str, _value: str, ttl_s: float) -> bool:
    """Try to take a lock in a new client, which holds it until the run ends."""
    send, receive = trio.open_memory_channel[bool | ClusterError](math.inf)

    async def hold() -> None:
        try:
            connecting = caller.world.cache(timeout=caller.timeout_s)
            async with connecting as cache, cache.lock(key, ttl_s, timeout=caller.timeout_s):
                send.send_nowait(False)
                await trio.sleep_forever()
        except Contended:
            send.send_nowait(True)
        except ClusterError as error:
            send.send_nowait(error)

    caller.world.spawn(hold)
    if isinstance(found := await receive.receive(), ClusterError):
        raise found
    return found


_ADD: Final = StateCall("add", StateEffect.ADDS, _add)
PYTHON: Final = Interface(
    writes=(
        _ADD,
        StateCall("add_many", StateEffect.ADDS, _add_many),
        StateCall("update", StateEffect.MODIFIES, _update, takes_number=True),
        StateCall(
            "replace", StateEffect.REPLACES, lambda c, k, v, _: c.cache.replace(k, v), NO_TTL,
            takes_number=True,
        ),
        StateCall("incr", StateEffect.MODIFIES, _incr, takes_number=True),
        StateCall("incr_many", StateEffect.MODIFIES, _incr_many),
        _set("set(evictable=False)", ATOMIC, evictable=False),
        _set("set_many(evictable=False)", ATOMIC, evictable=False),
    ),
    plain_writes=(_set("set"), _set("set_many"), _set("set", "ONE"), _set("set", ATOMIC)),
    others=(
        _ADD,
        StateCall(
            "touch", StateEffect.TOUCHES, lambda c, k, _, ttl: c.cache.touch(k, ttl), FINITE_TTLS_S,
            level="QUORUM",
        ),
        StateCall(
            "expire", StateEffect.EXPIRES, lambda c, k, _, ttl: c.cache.expire(k, ttl),
            level="QUORUM",
        ),
        StateCall("delete", StateEffect.DELETES, _delete, NO_TTL),
    ),
    look=StateCall("get_entry", StateEffect.LOOKS, _look, NO_TTL),
)  # fmt: skip
LOCKS: Final = Interface(
    writes=(
        StateCall("lock", StateEffect.ADDS, _lock, LOCK_TTLS_S),
        StateCall("Django lock", StateEffect.ADDS, _django_lock, (*LOCK_TTLS_S, None)),
        StateCall("RateLimit", StateEffect.MODIFIES, _hit, FINITE_TTLS_S),
    )
)


# ---------------------------------------------------------------------- HTTP


def _endpoints(caller: Caller) -> DataEndpoints:
    """Return the handlers of a node's HTTP port, which simulated nodes do not open."""

    async def cache() -> Cache:
        return caller.cache

    return DataEndpoints(cache, value_bytes_max=1 << 20)


def _request(path: str, body: str, query: str = "", *headers: tuple[bytes, bytes]) -> Request:
    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": body.encode()}

    scope = {"type": "http", "raw_path": path.encode(), "query_string": query.encode()}
    return Request(scope | {"headers": headers, "state": {"limit": trio.CancelScope()}}, receive)


async def _put(condition: bytes, caller: Caller, key: str, value: str, ttl_s: float | None) -> bool:
    request = _request(CACHE_PATH + key, value, f"ttl={ttl_s}" if ttl_s else "", (condition, b"*"))
    try:
        await _endpoints(caller).put(request)
    except HTTPException as error:
        if error.status_code != HTTPStatus.PRECONDITION_FAILED:
            raise
        return condition == b"if-none-match"
    return condition == b"if-match"


async def _post_incr(caller: Caller, key: str, _value: str, ttl_s: float | None) -> bool:
    request = _request(INCREMENT_PATH + key, json.dumps({"ttl": ttl_s}))
    response = await _endpoints(caller).increment(request)
    return bool(json.loads(bytes(response.body))["value"] > 1)


HTTP: Final = attrs.evolve(
    PYTHON,
    writes=(
        StateCall("PUT If-None-Match", StateEffect.ADDS, partial(_put, b"if-none-match")),
        StateCall(
            "PUT If-Match",
            StateEffect.REPLACES,
            partial(_put, b"if-match"),
            NO_TTL,
            takes_number=True,
        ),
        StateCall("POST incr", StateEffect.MODIFIES, _post_incr),
    ),
)


# ---------------------------------------------------------------------- the Redis cache port

_SCRIPTS: Final = {
    "$add": "return redis.call('get', KEYS[1]) or redis.call('set', KEYS[1], ARGV[1]) and 0",
    "$exists": "return redis.call('exists', KEYS[1])",
}


def _redis(
    commands: str, effect: StateEffect, if_absent: object = None, **fields: Any
) -> StateCall:
    """Describe a pipeline whose last answer is `if_absent` exactly if the key was absent.

    Semicolons separate its commands. `$px` stands for the option that sets the TTL, if any.
    """

    async def send(caller: Caller, key: str, value: str, ttl_s: float | None) -> bool:
        ms = str(round((ttl_s or 0) * 1000))
        words = {"$key": [key], "$value": [value], "$ms": [ms], "$px": ["PX", ms] if ttl_s else []}
        words |= {name: [source] for name, source in _SCRIPTS.items()}
        pipeline = [
            [word for each in command.split() for word in words.get(each, [each])]
            for command in f"SELECT {caller.database}; {commands}".split(";")
        ]
        assert caller.link is not None, "only callers with a link get these calls"
        await caller.link.open()
        answers = await caller.link.ask(pipeline, caller.timeout_s)
        for answer in answers:
            if isinstance(answer, ErrorReply):
                if answer.text.startswith("OOM"):
                    raise StoreFull(answer.text)
                raise error_of(answer) or AssertionError(f"{commands}: {answer.text}")
        if commands.endswith("EXEC") and answers[-1] is None:
            raise Unavailable("EXEC returned nil")
        return bool(answers[-1] != (len(value) if if_absent is len else if_absent))

    ttls_s = TTLS_S if "$px" in commands else FINITE_TTLS_S if "$ms" in commands else NO_TTL
    return StateCall(commands.replace("$", ""), effect, send, ttls_s, **fields)


_SET_NX: Final = _redis("SET $key $value NX $px", StateEffect.ADDS, "OK")
REDIS: Final = Interface(
    writes=(
        _SET_NX,
        _redis("SETNX $key $value", StateEffect.ADDS, 1),
        _redis("MULTI; SET $key $value NX $px; EXEC", StateEffect.ADDS, ["OK"]),
        _redis("EVAL $add 1 $key $value", StateEffect.ADDS, 0),
        _redis("SET $key $value XX KEEPTTL", StateEffect.REPLACES, None, takes_number=True),
        _redis(
            "WATCH $key; MULTI; EXISTS $key; SET $key $value KEEPTTL; EXEC", StateEffect.MODIFIES,
            [0, "OK"], takes_number=True,
        ),
        _redis("INCR $key", StateEffect.MODIFIES, 1, takes_number=True),
        _redis("APPEND $key $value", StateEffect.MODIFIES, len, takes_number=True),
        _redis("SETBIT $key 4000 1", StateEffect.MODIFIES, 0),
        _redis("PFADD $key $value", StateEffect.MODIFIES, 1),
        _redis("HSET $key field $value", StateEffect.MODIFIES, 1),
        _redis("HINCRBY $key field 1", StateEffect.MODIFIES, 1),
        _redis("RPUSH $key $value", StateEffect.MODIFIES, 1),
        _redis("SADD $key $value", StateEffect.MODIFIES, 1),
        _redis("ZADD $key 1 $value", StateEffect.MODIFIES, 1),
    ),
    plain_writes=(
        _redis("SET $key $value $px", StateEffect.SETS),
        _redis("MSET $key $value", StateEffect.SETS),
        _redis("MULTI; SET $key $value $px; EXEC", StateEffect.SETS),
    ),
    others=(
        _SET_NX,
        _redis("PEXPIRE $key $ms", StateEffect.EXPIRES, 0),
        _redis("MULTI; PERSIST $key; EXISTS $key; EXEC", StateEffect.EXPIRES, [0, 0]),
        _redis("DEL $key", StateEffect.DELETES),
    ),
    look=_redis("EVAL $exists 1 $key", StateEffect.LOOKS, 0),
)  # fmt: skip
