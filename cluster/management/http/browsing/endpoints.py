"""HTTP requests of the console's page of keys: list, describe, show, and change.

A change of a value names the stamp that the user has seen, and is an atomic operation. It keeps the
type of the value (`readable`) and the time at which it expires.
"""

from collections.abc import Mapping
from typing import Any, Final

import trio
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from cluster.client import Stamp
from cluster.client.control.answers import bytes_of
from cluster.core.identity.identity import Scope
from cluster.core.reserved_keys import DATABASES as ORDERED
from cluster.core.storage import record as rec
from cluster.errors import ClusterError, InvalidKey, InvalidValue
from cluster.gateway.access.access_control import Principal
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import error_body, stamp_text, text_or_b64
from cluster.gateway.topics import NUMBER_MAX
from cluster.management.control.api import ControlAccess
from cluster.management.http.batch_endpoints import READ_BYTES_MAX, BatchEndpoints
from cluster.management.http.browsing.databases import BrowsedDatabases
from cluster.management.http.browsing.ordered import (
    BrowsedOrdered,
    content_of_page,
    summary_of_piece,
)
from cluster.management.http.browsing.readable import (
    SHOWN_BYTES_MAX,
    content_of,
    edited,
    summary_of,
)
from cluster.management.http.data_endpoints import TTL_S_MIN, DataEndpoints, ttl_of
from cluster.management.http.in_flight import Page
from cluster.management.http.request import arguments_of, query_of
from cluster.redis.core.ordered.pieces import KeyPiece, name_of
from cluster.redis.core.ordered.snapshots import PagePlace
from cluster.redis.topics.reading import cursor_in

DESCRIBE_PATH: Final = "/v1/browse/describe"
CHANGE_PATH: Final = "/v1/browse/change"

DESCRIBED_MAX: Final = 100
DESCRIBED_BYTES_MAX: Final = 1024 * 1024
"""Most keys in a request to describe them, and the bytes of values after which the answer ends."""
BODY_BYTES_MAX: Final = 8 * SHOWN_BYTES_MAX
"""Largest body of a request; the source of a value is indented, and then escaped."""


class BrowsingEndpoints:
    """Handles the requests under `/v1/browse/`.

    Args:
        control: has the clock and the time limit of the node.
        data: has the client of the cluster.
        batches: lists the stored keys.
    """

    def __init__(
        self, control: ControlAccess, data: DataEndpoints, batches: BatchEndpoints
    ) -> None:
        self._wall_ms: Final = control.wall_ms
        self._data: Final = data
        self._ordered: Final = BrowsedOrdered(control.ordered, control.timeout_s)
        self._databases: Final = BrowsedDatabases(batches, data, self._ordered, control.timeout_s)
        self.pages: Final[Mapping[str, Page]] = {
            "/v1/browse/keys": self._keys,
            DESCRIBE_PATH: self._describe,
            "/v1/browse/value": self._value,
            CHANGE_PATH: self._change,
        }

    async def _keys(self, request: Request) -> Response:
        """Answer with a page of the keys of one database, or of all."""
        given = Arguments("keys", query_of(request), request.state.principal.identity)
        given.allow("database", "search", "search_b64", "cursor")
        database = self._database(given) if given.has("database") else None
        return JSONResponse(await self._databases.page(database, given.raw("search"), given))

    async def _describe(self, request: Request) -> Response:
        """Answer with type, size and expiry of the first keys; of fewer if values are large."""
        given = Arguments("describe", await arguments_of(request, BODY_BYTES_MAX))
        given.allow("database", "keys")
        given.need("keys")
        keys = [self._key(request, given, name) for name in _names(given)]
        if (database := self._database(given)) in ORDERED:
            pieces = await self._ordered.samples(database, _names(given), DESCRIBED_BYTES_MAX)
            summaries = [self._piece_summary(piece) if piece else None for piece in pieces]
            return JSONResponse({"results": summaries})
        keys_per_read = max(1, READ_BYTES_MAX // self._data.value_bytes_max)
        results = list[Any]()
        room_bytes = DESCRIBED_BYTES_MAX
        while len(results) < len(keys) and room_bytes > 0:
            unread = keys[len(results) :]
            for record in await self._databases.records(unread[:keys_per_read]):
                if isinstance(record, bytes):
                    room_bytes -= len(record)
                    results.append(self._summary(keys[len(results)], record))
                    await trio.lowlevel.checkpoint()  # reading a collection takes milliseconds
                else:
                    results.append(None if record is None else error_body(record))
        return JSONResponse({"results": results})

    async def _value(self, request: Request) -> Response:
        """Answer with a value as people read it."""
        given = Arguments("value", query_of(request))
        given.allow("database", "key", "key_b64", "start", "cursor", "before")
        start = given.whole("start", default=0, low=0, high=NUMBER_MAX)
        before = cursor_in(given.text("before"))
        place = PagePlace(start, before or cursor_in(given.text("cursor")), is_before=bool(before))
        key = self._key(request, given, given.raw("key"))
        if (database := self._database(given)) in ORDERED:
            found = await self._ordered.members(database, given.raw("key"), place)
            if found is None:
                raise _absent()
            page, size = found
            fixed = size | {"is_ordered": True, "may_change": False, "at_ms": self._wall_ms()}
            return JSONResponse(self._piece_summary(page.piece) | content_of_page(page) | fixed)
        record = await self._record(key)
        return JSONResponse(
            {
                **self._summary(key, record),
                **content_of(record, place),
                "stamp": stamp_text(rec.value_stamp_of(record)),
                "written_ms": Stamp(rec.value_stamp_of(record)).wall_ms,
                "stored_key": text_or_b64(key),
                "may_change": request.state.principal.may((Scope.WRITE,), (key,)),
            }
        )

    async def _change(self, request: Request) -> Response:
        """Edit a value, set its expiry, or delete it."""
        given = Arguments("change", await arguments_of(request, BODY_BYTES_MAX))
        given.allow("database", "key", "key_b64", "stamp", "source", "ttl", "delete")
        if given.has("source") + given.has("ttl") + given.flag("delete") != 1:
            raise InvalidValue("change: needs one of source, ttl and delete")
        key = self._key(request, given, given.raw("key"), Scope.WRITE)
        if self._database(given) in ORDERED:
            raise InvalidValue("change: only Redis clients change the keys of an ordered database")
        stamp = Stamp.parse(given.text("stamp")) if given.has("stamp") else None
        if given.has("source"):
            await self._edit(key, stamp, given.given["source"])
        elif given.has("ttl"):
            if stamp is not None:
                raise InvalidValue("change: ttl takes no stamp")
            if not await (await self._data.cache()).expire(key, ttl_of(given)):
                raise _absent()
        elif stamp is None:
            await (await self._data.cache()).delete(key)
        elif await (await self._data.cache()).delete(key, expected=stamp) is None:
            await self._record(key)  # says so if the key is gone
            raise _changed()
        return Response(status_code=204)

    async def _edit(self, key: bytes, stamp: Stamp | None, source: object) -> None:
        """Replace a value by its edited text, if it still has this stamp; its expiry stays."""
        if stamp is None or not isinstance(source, str):
            raise InvalidValue("change: source must be a string, and needs the stamp of the value")
        record = await self._record(key)
        if rec.value_stamp_of(record) != stamp:
            raise _changed()
        value = edited(record, source)
        cache = await self._data.cache()
        new_stamp = await cache.replace(key, value, expected=stamp)
        if new_stamp is None:
            raise _changed()

    def _database(self, given: Arguments) -> int:
        return given.whole("database", default=0, low=0, high=self._databases.count - 1)

    def _key(
        self, request: Request, given: Arguments, name: bytes, scope: Scope = Scope.READ
    ) -> bytes:
        """Return the key with the prefix of its database; raises if the asker lacks `scope`."""
        database = self._database(given)
        key = (name_of if database in ORDERED else self._databases.stored_key)(database, name)
        principal: Principal = request.state.principal
        principal.check((scope,), (key,))
        return key

    async def _record(self, key: bytes) -> bytes:
        (record,) = await self._databases.records([key])
        if isinstance(record, ClusterError):
            raise record
        if record is None:
            raise _absent()
        return record

    def _summary(self, key: bytes, record: bytes) -> dict[str, Any]:
        return {**summary_of(key, record), "ttl": self._left_s(rec.expiry_of(record))}

    def _piece_summary(self, piece: KeyPiece) -> dict[str, Any]:
        return {**summary_of_piece(piece), "ttl": self._left_s(piece.expiry_ms)}

    def _left_s(self, expiry_ms: int) -> float | None:
        """The seconds until an expiry; None for never."""
        return max(TTL_S_MIN, (expiry_ms - self._wall_ms()) / 1000) if expiry_ms else None


def _names(given: Arguments) -> list[bytes]:
    shown = given.given["keys"]
    if not isinstance(shown, list) or len(shown) > DESCRIBED_MAX:
        raise InvalidValue(f"describe: keys must be a list of up to {DESCRIBED_MAX}")
    try:
        names = [bytes_of(each) for each in shown]
    except ValueError:
        raise InvalidKey(
            'describe: a key must be a string, or {"b64": "..."} for any bytes'
        ) from None
    if len(set(names)) < len(names):
        raise InvalidKey("describe: a key appears twice")
    return names


def _absent() -> HTTPException:
    return HTTPException(404, "no such key")


def _changed() -> HTTPException:
    return HTTPException(412, "the key now has a different stamp; nothing was changed")
