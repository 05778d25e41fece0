"""HTTP requests for data: get, put, delete, increment, touch and expire one key of the cluster.

The body is the value itself. Its content type decides what clients read: a text for `text/*`, the
decoded value for `application/msgpack`, and bytes for everything else (`value_bodies`). A write
with a condition (`conditions`) is an atomic operation of level LINEARIZABLE: it reads the key, and
replaces the value if the key is unchanged by then. Otherwise it starts again.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from cluster.client import Cache, Consistency, Stamp
from cluster.client.values import OMITTED, TTL_S_MAX
from cluster.errors import InvalidKey, InvalidValue
from cluster.gateway.arguments import Arguments
from cluster.management.http.conditions import Conditions, tags_of
from cluster.management.http.request import arguments_of, body_of, check_wanted, key_of, query_of
from cluster.management.http.value_bodies import JSON, body_of_value, value_of_body

CACHE_PATH: Final = "/v1/cache/"
INCREMENT_PATH: Final = "/v1/incr/"
TOUCH_PATH: Final = "/v1/touch/"
EXPIRE_PATH: Final = "/v1/expire/"

TTL_S_MIN: Final = 0.001
NOT_MODIFIED: Final = 304


class DataEndpoints:
    """Handles the HTTP methods for data.

    Args:
        cache: returns a client of the cluster.
        value_bytes_max: largest value that the nodes store.
        read_level: consistency of reads that name no level.
        write_level: consistency of writes and deletes that name no level and have no condition.
    """

    def __init__(
        self,
        cache: Callable[[], Awaitable[Cache]],
        value_bytes_max: int,
        read_level: Consistency = Consistency.QUORUM,
        write_level: Consistency = Consistency.QUORUM,
    ) -> None:
        self.cache: Final = cache
        self.value_bytes_max: Final = value_bytes_max
        self.read_level: Final = read_level
        self.write_level: Final = write_level

    async def get(self, request: Request) -> Response:
        """Answer with the value of a key, or with 304 if the client has that version already."""
        if request.scope["path"] == CACHE_PATH:
            raise InvalidKey("the key is missing; /v1/cache without a / at its end lists keys")
        given = Arguments("get", query_of(request))
        given.allow("consistency")
        key = key_of(request, CACHE_PATH)
        level = level_of(given) or self.read_level
        conditions = Conditions.of(request.headers)
        cache = await self.cache()
        entry = await cache.get_entry(key, consistency=level)
        if entry is None:
            raise HTTPException(404, "no such key")
        accept = ", ".join(request.headers.getlist("accept"))
        body, content_type = body_of_value(entry.value, accept)
        plain_tag, json_tag = tags_of(entry.stamp)
        tag = json_tag if content_type == JSON else plain_tag
        headers = {
            "cache-control": "no-cache",  # caches have to ask whether it is still valid
            "etag": f'"{tag}"',
            "vary": "accept, upgrade-insecure-requests",
            "x-hypercache-stamp": str(entry.stamp),
        }
        if entry.expires_at is not None:
            headers["x-hypercache-expires"] = f"{entry.expires_at:.3f}"
        if not conditions.matches(plain_tag, json_tag):
            raise _not_met()
        if not conditions.is_new(tag):
            return Response(status_code=NOT_MODIFIED, headers=headers)
        headers |= {"content-type": content_type, "accept-ranges": "none"}
        return Response(body, headers=headers)

    async def put(self, request: Request, *, key_in_query: bool = False) -> Response:
        """Set a key if the conditions are met."""
        given = Arguments("put", query_of(request))
        key = _written_key(request, given, "ttl", "consistency", in_query=key_in_query)
        ttl = ttl_of(given)
        conditions, level = _conditions(request, given)
        body = await body_of(request, self.value_bytes_max)
        value = await value_of_body(request.headers, body)
        stored_body, _ = body_of_value(value, accept="")
        is_as_sent = stored_body == body
        cache = await self.cache()
        if not conditions:
            new = await cache.set(key, value, ttl, consistency=level or self.write_level)
            return _written(new, has_tag=is_as_sent)
        stamp: Stamp | None = None
        while stamp is None:  # again if the key has changed since it was read
            held = await _stamp_if_met(cache, key, conditions)
            if held is None:
                stamp = await cache.add(key, value, ttl)
            else:
                stamp = await cache.replace(key, value, ttl or OMITTED, expected=held)
        return _written(stamp, has_tag=is_as_sent)

    async def delete(self, request: Request, *, key_in_query: bool = False) -> Response:
        """Delete a key if the conditions are met. Without conditions, the key may be absent."""
        given = Arguments("delete", query_of(request))
        key = _written_key(request, given, "consistency", in_query=key_in_query)
        conditions, level = _conditions(request, given)
        await check_wanted(request)
        cache = await self.cache()
        if not conditions:
            return _written(await cache.delete(key, consistency=level or self.write_level))
        stamp: Stamp | None = None
        while stamp is None:  # again if the key has changed since it was read
            held = await _stamp_if_met(cache, key, conditions)
            if held is None:
                stamp = await cache.delete(key, consistency=Consistency.LINEARIZABLE)
            else:
                stamp = await cache.delete(key, expected=held)
        return _written(stamp)

    async def increment(self, request: Request) -> Response:
        """Add to the integer value of a key; answers with the sum."""
        given = await _posted("incr", request)
        given.allow("amount", "ttl")
        amount = given.given.get("amount", 1)
        cache = await self.cache()
        total = await cache.incr(key_of(request, INCREMENT_PATH), amount, ttl_of(given))
        return JSONResponse({"value": total})

    async def touch(self, request: Request) -> Response:
        """Let a key expire `ttl` seconds from now at the earliest."""
        given = await _posted("touch", request)
        given.allow("ttl", "consistency")
        given.need("ttl")
        key = key_of(request, TOUCH_PATH)
        level = level_of(given) or self.write_level
        ttl = given.number("ttl", default=0.0, low=TTL_S_MIN, high=TTL_S_MAX)
        cache = await self.cache()
        return _changed(await cache.touch(key, ttl, consistency=level))

    async def expire(self, request: Request) -> Response:
        """Set when a key expires: some time from now, or never."""
        given = await _posted("expire", request)
        given.allow("ttl", "consistency")
        given.need("ttl")
        key = key_of(request, EXPIRE_PATH)
        level = level_of(given) or self.write_level
        cache = await self.cache()
        return _changed(await cache.expire(key, ttl_of(given), consistency=level))


def _written_key(request: Request, given: Arguments, *allowed: str, in_query: bool) -> bytes:
    """Return the key of a write from its query or path, and refuse arguments not `allowed`."""
    if in_query:
        given.allow("key", "key_b64", *allowed)
        return given.key()
    given.allow(*allowed)
    return key_of(request, CACHE_PATH)


async def _posted(topic: str, request: Request) -> Arguments:
    """The arguments of a POST, which may have no conditions."""
    if Conditions.of(request.headers):
        raise InvalidValue(f"{topic}: does not accept conditions; omit If-Match and If-None-Match")
    return Arguments(topic, await arguments_of(request))


def _changed(existed: bool) -> Response:
    if not existed:
        raise HTTPException(404, "no such key")
    return Response(status_code=204)


def ttl_of(given: Arguments) -> float | None:
    """The lifetime in seconds; None for ever."""
    if given.given.get("ttl") is None:
        return None
    return given.number("ttl", default=0.0, low=TTL_S_MIN, high=TTL_S_MAX)


def level_of(given: Arguments) -> Consistency | None:
    """The consistency level; None if none is given."""
    name = given.text("consistency").upper()
    known = Consistency.__members__
    if name and name not in known:
        levels = ", ".join(known)
        raise InvalidValue(f"{given.topic}: consistency must be one of {levels}, not {name!r:.40}")
    return known.get(name)


def _conditions(request: Request, given: Arguments) -> tuple[Conditions, Consistency | None]:
    """The conditions and the consistency level of a write."""
    conditions = Conditions.of(request.headers)
    level = level_of(given)
    if conditions and level not in (None, Consistency.LINEARIZABLE):
        text = f"{given.topic}: with a condition it is LINEARIZABLE; omit consistency"
        raise InvalidValue(text)
    return conditions, level


async def _stamp_if_met(cache: Cache, key: bytes, conditions: Conditions) -> Stamp | None:
    """Read the stamp of a key, None if it is absent; raises 412 unless the conditions hold."""
    entry = await cache.get_entry(key, consistency=Consistency.LINEARIZABLE)
    tags = () if entry is None else tags_of(entry.stamp)
    if not conditions.matches(*tags) or not conditions.is_new(*tags):
        raise _not_met()
    return None if entry is None else entry.stamp


def _not_met() -> HTTPException:
    return HTTPException(412, "the key does not meet the condition; nothing was changed")


def _written(stamp: Stamp, *, has_tag: bool = True) -> Response:
    """Answer with the new stamp.

    It is also sent as an entity tag, but only if a GET would return the body as it was sent (RFC
    9110, section 9.3.4).
    """
    headers = {"x-hypercache-stamp": str(stamp)}
    if has_tag:
        headers["etag"] = f'"{stamp}"'
    return Response(status_code=204, headers=headers)
