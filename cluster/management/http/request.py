"""Reads the query, path and body of an HTTP request, all within limits."""

import contextlib
import json
import math
import urllib.parse
from collections.abc import Iterator
from typing import Any, Final, NoReturn

import trio
from starlette.exceptions import HTTPException
from starlette.requests import Request

from cluster.errors import InvalidValue, Unavailable

QUERY_FIELDS_MAX: Final = 20
ARGUMENTS_BYTES_MAX: Final = 64 * 1024
"""Largest JSON object in the body of a POST."""
BODIES: Final = frozenset(("PUT", "POST"))
"""Methods of requests that have a body."""
BYTES_PER_S_MIN: Final = 50_000.0
"""Slowest rate for a body: the time that it takes at this rate is added to the request's time
limit."""


def query_of(request: Request) -> dict[str, Any]:
    """The query parameters by name; bytes that are not UTF-8 become surrogates.

    Raises:
        InvalidValue: a name appears twice, or there are too many.
    """
    raw = request.scope["query_string"].decode("latin-1")
    try:
        pairs = urllib.parse.parse_qsl(
            raw,
            keep_blank_values=True,
            errors="surrogateescape",
            max_num_fields=QUERY_FIELDS_MAX,
        )
    except ValueError as error:
        raise InvalidValue(f"the query cannot be read: {error}") from None
    query: dict[str, Any] = {}
    for name, value in pairs:
        if name in query:
            raise InvalidValue(f"{name!r:.80} is given twice")
        query[name] = value
    return query


def key_of(request: Request, prefix: str) -> bytes:
    """The key in a path: everything after the prefix, byte for byte; `/` and `%2F` are the same.

    Raises:
        HTTPException: a `/` of the prefix is percent-encoded, so this is a different path.
    """
    raw: bytes = request.scope["raw_path"]
    *before, key = map(urllib.parse.unquote_to_bytes, raw.split(b"/", prefix.count("/")))
    if [*before, b""] != prefix.encode().split(b"/"):
        raise HTTPException(404)
    return key


async def arguments_of(request: Request, bytes_max: int = ARGUMENTS_BYTES_MAX) -> dict[str, Any]:
    """The JSON object in the body of a POST; empty if there is no body.

    Raises:
        HTTPException: the body is too large.
        InvalidValue: it is no JSON object, or a name appears twice.
    """
    if query_of(request):
        raise InvalidValue("POST arguments must be in the body, as a JSON object")
    try:
        body = await body_of(request, bytes_max)
        given = json.loads(body or b"{}", parse_constant=_no_number, object_pairs_hook=_by_name)
        json.dumps(given, ensure_ascii=False).encode()  # lone surrogates cannot be sent back
    except ValueError, RecursionError:
        given = None
    if not isinstance(given, dict):
        raise InvalidValue('the body of a POST must be a JSON object, such as {"name": "value"}')
    return given


def _no_number(word: str) -> NoReturn:
    raise InvalidValue(f"{word} is not a number in JSON")


def _by_name(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """A JSON object as a dict; refuses names that appear twice."""
    found: dict[str, Any] = {}
    for name, value in pairs:
        if name in found:
            raise InvalidValue(f"{name!r:.80} is given twice")
        found[name] = value
    return found


@contextlib.contextmanager
def standing_clock(request: Request) -> Iterator[None]:
    """Stop the time limit of a request while it waits for its turn."""
    limit: trio.CancelScope = request.state.limit
    left_s = limit.deadline - trio.current_time()
    limit.deadline = math.inf
    try:
        yield
    finally:
        limit.deadline = trio.current_time() + left_s


def size_of(request: Request, bytes_max: int) -> int:
    """The length of the body. If it is not announced, assume the longest that is allowed."""
    announced = request.headers.get("content-length", "")
    if announced.isdecimal():
        return min(int(announced), bytes_max)
    return bytes_max if request.method in BODIES else 0


async def body_of(request: Request, bytes_max: int) -> bytes:
    """Read the body. One that is announced as too large is refused before it is sent.

    Received bytes extend the time limit of the request by the time they take at `BYTES_PER_S_MIN`.

    Raises:
        HTTPException: the body is too large.
        Unavailable: see `check_wanted`.
    """
    announced = request.headers.get("content-length", "")
    if announced.isdecimal() and int(announced) > bytes_max:
        raise _too_large(bytes_max)
    limit: trio.CancelScope = request.state.limit
    body = bytearray()  # tiny pieces would take many times their size
    async with contextlib.aclosing(request.stream()) as stream:
        async for chunk in stream:
            body += chunk
            limit.deadline += len(chunk) / BYTES_PER_S_MIN
            if len(body) > bytes_max:
                raise _too_large(bytes_max)
    await check_wanted(request)
    return bytes(body)


async def check_wanted(request: Request) -> None:
    """Raise `Unavailable` if a write has waited through a stall, and its client has left."""
    is_given_up = request.scope.get("is_given_up")
    if is_given_up is not None and await is_given_up():
        raise Unavailable(
            "the request was not executed, because this node stalled and the client closed its "
            "side of the connection: send it again"
        )


def _too_large(bytes_max: int) -> HTTPException:
    return HTTPException(413, f"the body must not exceed {bytes_max} bytes")
