"""HTTP requests about many keys of the cluster: list keys, and get, set or delete several.

A batch answers with one result for each item, in the order of the request. Keys are written as in
all other answers: as text, or as `{"b64": ...}` if they are not UTF-8. The name of a value's field
states how the value is stored, so that one batch can write what another has read.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any, Final

import attrs
import msgpack
import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from cluster.client import Consistency
from cluster.client.control.answers import bytes_of
from cluster.client.control.key_listing import KeyListing
from cluster.client.control.owner_poll import OwnerPoll
from cluster.client.values import Packed
from cluster.core.globs import portable
from cluster.core.identity.identity import Scope
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.types import CoreError, check_key
from cluster.errors import (
    BatchError,
    ClusterError,
    Forbidden,
    InvalidKey,
    InvalidValue,
    ValueTooLarge,
)
from cluster.gateway.access.access_control import Principal
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import error_body, text_or_b64
from cluster.management.control.api import ControlAccess
from cluster.management.control.record_topics import (
    FIRST_CURSOR,
    KEYS_LIMIT_DEFAULT,
    format_cursor,
    parse_cursor,
)
from cluster.management.http.data_endpoints import DataEndpoints, level_of, ttl_of
from cluster.management.http.key_patterns import checked_pattern, matching
from cluster.management.http.request import arguments_of, query_of
from cluster.management.http.value_bodies import as_json, checked

LIST_PATH: Final = "/v1/cache"
GET_MANY_PATH: Final = "/v1/get_many"
SET_MANY_PATH: Final = "/v1/set_many"
DELETE_MANY_PATH: Final = "/v1/delete_many"

ITEMS_MAX: Final = 1000
"""Most items of a batch."""
BODY_BYTES_MAX: Final = 256 * 1024
"""Largest body of a batch: reading its JSON takes some milliseconds."""
ANSWER_BYTES_MAX: Final = 1024 * 1024
"""Most bytes of values in one answer."""
CHECKED_AT_ONCE: Final = 8
"""Listed keys that are read together to see whether they exist."""
READ_BYTES_MAX: Final = 8 * 1024 * 1024
"""Most bytes of values that are read together for one answer, however large they turn out."""
SMALL_BYTES: Final = 1024
MORE_AFTER_SMALL: Final = 4
"""Whenever the values of a read average at most `SMALL_BYTES`, the next read asks for twice as
many, up to `MORE_AFTER_SMALL` times the first number: they are probably small, too."""
VALUES: Final = ("text", "b64", "json", "msgpack_b64")
"""Fields for a value, by how it is stored: text, bytes, and for the last two msgpack."""


@attrs.frozen
class ClusterKeys:
    """A page of keys, and the owners that have not answered. The last page has no `cursor`."""

    keys: list[bytes]
    cursor: str | None
    silent: dict[str, str]
    done: float
    """The share of the ring that has been searched, with the pages before."""


class BatchEndpoints:
    """Handles requests about many keys.

    Args:
        control: knows the ring.
        data: has the client of the cluster, and the levels of requests that name none.
    """

    def __init__(self, control: ControlAccess, data: DataEndpoints) -> None:
        self._control: Final = control
        self._data: Final = data
        self._poll: Final = OwnerPoll()

    async def keys(self, request: Request) -> Response:
        """Answer with a page of the keys of the cluster."""
        principal: Principal = request.state.principal
        given = Arguments("keys", query_of(request), principal.identity)
        given.allow("cursor", "limit", "prefix", "prefix_b64", "match", "match_b64")
        limit = given.whole("limit", KEYS_LIMIT_DEFAULT, 1, LISTED_KEYS_MAX)
        match = checked_pattern(given.pattern())
        page = await self.page(given, given.raw("prefix"), match, limit, limit)
        keys = [text_or_b64(key) for key in page.keys]
        return JSONResponse({"keys": keys, "cursor": page.cursor, "silent": page.silent})

    async def page(
        self, given: Arguments, prefix: bytes, match: bytes, limit: int, keys_max: int
    ) -> ClusterKeys:
        """Return a page of the keys of the cluster.

        Args:
            given: has the cursor, and the identity that asks.
            prefix: of the wanted keys.
            match: a glob that they match.
            limit: most keys that each owner lists.
            keys_max: most keys of the page.
        """
        # As in the topic `keys`: one permitted prefix after the other.
        prefixes = given.asker.within(prefix)
        prefix_index, cursor = parse_cursor(given, len(prefixes))
        if not prefixes:
            return ClusterKeys(keys=[], cursor=None, silent={}, done=1.0)
        sent = portable(match)
        listing = KeyListing(self._ask, self._poll, prefixes[prefix_index], sent)
        page = await listing.page(cursor, limit)
        counts = page.counts()
        keys = sorted(counts, key=page.place)
        if sent != match:
            keys = await matching(keys, match)
        after = page.after
        partition = page.partition
        if len(keys) > keys_max:
            del keys[keys_max:]
            _, partition, _ = page.place(keys[-1])
            after = f"{partition:x}.{keys[-1].hex()}"
        # A key that too few owners have listed may be deleted, so it is read.
        gone = await self._absent([key for key in keys if counts[key] < page.witnesses])
        progress = (prefix_index + partition / page.partitions) / len(prefixes)
        if not after and prefix_index + 1 < len(prefixes):
            prefix_index += 1
            after = FIRST_CURSOR
        return ClusterKeys(
            [key for key in keys if key not in gone],
            format_cursor(prefix_index, after),
            dict(page.silent),
            progress,
        )

    async def _ask(self, topic: str, node: str | None = None, **arguments: Any) -> Any:
        if node is None:
            return await self._control.answer(topic, arguments, self._control.timeout_s)
        return await (await self._data.cache()).control(topic, node=node, **arguments)

    async def _absent(self, keys: Sequence[bytes]) -> set[bytes]:
        """Read keys, a few at a time since their values may be large; returns the absent ones."""
        cache = await self._data.cache()
        absent = set(keys)
        for at in range(0, len(keys), CHECKED_AT_ONCE):
            batch = keys[at : at + CHECKED_AT_ONCE]
            try:
                absent.difference_update(
                    await cache.get_many(batch, consistency=Consistency.QUORUM)
                )
            except BatchError as error:
                raise next(iter(error.errors.values())) from None
        return absent

    async def get_many(self, request: Request) -> Response:
        """Answer with the values of several keys."""
        given = Arguments("get_many", await arguments_of(request, BODY_BYTES_MAX))
        given.allow("keys", "consistency")
        level = level_of(given) or self._data.read_level
        keys = _keys(given)
        results, unread = _split_by_permission(request, Scope.READ, keys)
        cache = await self._data.cache()
        room_bytes = ANSWER_BYTES_MAX
        batch_size = max(1, READ_BYTES_MAX // self._data.value_bytes_max)
        batch_size_max = MORE_AFTER_SMALL * batch_size
        while unread and room_bytes > 0:
            batch, unread = unread[:batch_size], unread[batch_size:]
            values, errors = await _outcome(cache.get_many(batch, consistency=level))
            if sum(map(len, values.values())) <= SMALL_BYTES * len(batch):
                batch_size = min(2 * batch_size, batch_size_max)
            for key in batch:
                if key in errors:
                    results[key] = error_body(errors[key])
                elif key not in values:
                    results[key] = {"error": "NotFound", "message": "no such key"}
                elif len(values[key]) <= room_bytes:
                    room_bytes -= len(values[key])
                    results[key] = _shown(values[key])
                    if len(values[key]) > SMALL_BYTES:  # converting it may take milliseconds
                        await trio.lowlevel.checkpoint()
                else:
                    unread.append(key)
                    room_bytes = 0
        text = (
            f"a response can hold at most {ANSWER_BYTES_MAX} bytes of values: get this key "
            "separately"
        )
        results |= {key: error_body(ValueTooLarge(text)) for key in unread}
        return _answer(keys, results)

    async def set_many(self, request: Request) -> Response:
        """Store several values."""
        given = Arguments("set_many", await arguments_of(request, BODY_BYTES_MAX))
        given.allow("items", "ttl", "consistency")
        level = level_of(given) or self._data.write_level
        ttl = ttl_of(given)
        items = _list(given, "items")
        values: dict[bytes, bytes | str] = {}
        for place, item in enumerate(items):
            if not isinstance(item, dict) or "key" not in item or len(item) != 2:  # noqa: PLR2004 - the key and one more
                raise _invalid_item(place)
            [name] = item.keys() - {"key"}
            key = _key(f"set_many: items[{place}]", item["key"])
            if key in values:
                raise InvalidValue(f"set_many: items[{place}] repeats the key of an earlier item")
            values[key] = await _value(place, name, item[name])
        results, allowed = _split_by_permission(request, Scope.WRITE, list(values))
        if allowed:
            writes = {key: values[key] for key in allowed}
            stamps, errors = await _outcome(
                (await self._data.cache()).set_many(writes, ttl, consistency=level)
            )
            results |= _stamped(stamps, errors)
        return _answer(list(values), results)

    async def delete_many(self, request: Request) -> Response:
        """Delete several keys, whether or not they exist."""
        given = Arguments("delete_many", await arguments_of(request, BODY_BYTES_MAX))
        given.allow("keys", "consistency")
        level = level_of(given) or self._data.write_level
        keys = _keys(given)
        results, allowed = _split_by_permission(request, Scope.WRITE, keys)
        if allowed:
            stamps, errors = await _outcome(
                (await self._data.cache()).delete_many(allowed, consistency=level)
            )
            results |= _stamped(stamps, errors)
        return _answer(keys, results)


def _list(given: Arguments, name: str) -> list[Any]:
    given.need(name)
    items = given.given[name]
    if not isinstance(items, list) or len(items) > ITEMS_MAX:
        raise InvalidValue(f"{given.topic}: {name} must be a list of up to {ITEMS_MAX}")
    return items


def _keys(given: Arguments) -> list[bytes]:
    shown = _list(given, "keys")
    return [_key(f"{given.topic}: keys[{place}]", each) for place, each in enumerate(shown)]


def _key(place: str, shown: Any) -> bytes:
    """A key from its form in JSON. An error names its place in the request."""
    try:
        return check_key(bytes_of(shown))
    except (CoreError, ValueError) as error:
        text = f'{place}: a key must be a string, or {{"b64": "..."}} for any bytes: {error}'
        raise InvalidKey(text) from None


async def _value(place: int, name: str, shown: Any) -> bytes | str:
    """A value from its field in the item at this place."""
    try:
        if name == "json":
            return await checked(msgpack.packb(shown))
        if name in VALUES and isinstance(shown, str):
            if name == "text":
                return shown
            data = b64decode(shown, validate=True)
            return data if name == "b64" else await checked(data)
    except (ValueError, OverflowError, msgpack.UnpackException) as error:
        raise InvalidValue(
            f"set_many: items[{place}]: the value is not valid {name}: {error}"
        ) from None
    raise _invalid_item(place)


def _invalid_item(place: int) -> InvalidValue:
    fields = ", ".join(VALUES)
    text = f"an item needs a key and a value, which is in one of: {fields}"
    return InvalidValue(f"set_many: items[{place}]: {text}")


def _shown(value: bytes | str) -> dict[str, Any]:
    """The field for a value."""
    if isinstance(value, str):
        return {"text": value}
    if isinstance(value, Packed):
        converted = as_json(value)
        if converted is not None:
            return {"json": json.loads(converted)}
        return {"msgpack_b64": b64encode(value).decode()}
    return {"b64": b64encode(value).decode()}


def _split_by_permission(
    request: Request, scope: Scope, keys: Sequence[bytes]
) -> tuple[dict[bytes, dict[str, Any]], list[bytes]]:
    """The results of keys that the identity may not use, and the other keys, each once."""
    principal: Principal = request.state.principal
    if principal.may((scope,), keys):
        return {}, [*dict.fromkeys(keys)]
    results: dict[bytes, dict[str, Any]] = {}
    allowed = list[bytes]()
    for key in dict.fromkeys(keys):
        try:
            principal.check((scope,), (key,))
        except Forbidden as error:
            results[key] = error_body(error)
        else:
            allowed.append(key)
    return results, allowed


async def _outcome(
    batch: Awaitable[dict[bytes, Any]],
) -> tuple[Mapping[bytes, Any], Mapping[bytes, ClusterError]]:
    """Wait for a batch; returns the results and the errors by key."""
    try:
        return await batch, {}
    except BatchError as error:
        return error.results, error.errors


def _stamped(
    stamps: Mapping[bytes, Any], errors: Mapping[bytes, ClusterError]
) -> dict[bytes, dict[str, Any]]:
    done = {key: {"stamp": str(stamp)} for key, stamp in stamps.items()}
    return {**done, **{key: error_body(error) for key, error in errors.items()}}


def _answer(keys: Sequence[bytes], results: Mapping[bytes, dict[str, Any]]) -> Response:
    return JSONResponse({"results": [{"key": text_or_b64(key), **results[key]} for key in keys]})
