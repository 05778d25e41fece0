"""Converts HTTP bodies to stored values, and values to bodies.

Texts are stored as text, whatever their charset was, and sent as UTF-8. Values have no headers of
their own, so a body that needs one to make sense (`Content-Encoding`) is refused.
"""

import codecs
import json
import re
from email.message import Message
from typing import Final

import attrs
import msgpack
import trio
from starlette.datastructures import Headers
from starlette.exceptions import HTTPException

from cluster.client.typed_values import HEADS, unpacked
from cluster.client.values import Packed
from cluster.errors import InvalidValue

BYTES: Final = "application/octet-stream"
TEXT: Final = "text/plain; charset=utf-8"
MSGPACK: Final = "application/msgpack"
JSON: Final = "application/json"
FORM: Final = "multipart/form-data"

UTF8: Final = "utf-8"
CHARSETS: Final = frozenset(
    (UTF8, "ascii", "iso8859-1", "iso8859-15", "cp1252", "utf-16", "utf-16-le", "utf-16-be")
)
"""Accepted charsets by their names in Python. Requests may use any of their many other names."""
UNSUPPORTED: Final = 415
JSON_BYTES_MAX: Final = 16 * 1024
"""Largest msgpack value that is converted to JSON: that takes 6 ms at most, without a pause."""
ITEMS_AT_ONCE: Final = 5_000
"""Items of a msgpack value that are checked before other tasks run: some 3 ms."""
ACCEPT_CHARS_MAX: Final = 2048
"""Longest part of `Accept` that is read: all of 32 KiB would block other requests for 0.1 s."""

_WEIGHT: Final = re.compile(r"0(\.[0-9]*)?|1(\.0*)?")
_LISTS: Final = frozenset((*range(0x90, 0xA0), 0xDC, 0xDD))
_MAPS: Final = frozenset((*range(0x80, 0x90), 0xDE, 0xDF))
"""First bytes of lists and maps in msgpack."""


async def value_of_body(headers: Headers, body: bytes) -> bytes | str:
    """Convert a body to a value; msgpack stays packed.

    Raises:
        HTTPException: its encoding or charset is not supported.
        InvalidValue: the body does not match its content type.
    """
    if "content-range" in headers:
        raise InvalidValue(
            "the body must be a complete value: send all of it, without Content-Range"
        )
    encoding = headers.get("content-encoding", "").strip().lower()
    if encoding not in ("", "identity"):
        text = f"Content-Encoding is not supported: send the body as it is, not as {encoding!r:.40}"
        raise HTTPException(UNSUPPORTED, text, {"accept-encoding": "identity"})
    declared = headers.get("content-type", "")
    kind = declared.partition(";")[0].strip().lower()
    if kind == FORM:
        text = (
            f"send the value as the raw request body, not as {FORM}: use curl -T FILE, or "
            "--data-binary"
        )
        raise HTTPException(UNSUPPORTED, text)
    try:
        if kind.startswith("text/"):
            return body.decode(_charset(declared))
        if kind == MSGPACK:
            return await checked(body)
    except (ValueError, msgpack.UnpackException) as error:
        raise InvalidValue(
            f"the body is not valid {kind}: {str(error) or type(error).__name__}"
        ) from None
    return body


def body_of_value(value: bytes | str, accept: str) -> tuple[bytes, str]:
    """Convert a value to a body and its content type.

    A client that prefers JSON to the value's own type gets JSON. Texts and bytes are then sent
    unchanged, since it is not recorded whether they are JSON. A msgpack value is converted if JSON
    can represent it.

    Args:
        value: as it is stored.
        accept: the client's `Accept` header; if it is empty, the client accepts every type.
    """
    if isinstance(value, Packed):
        body = bytes(value)
        own_type = MSGPACK
    elif isinstance(value, str):
        body = value.encode()
        own_type = TEXT
    else:
        body, own_type = value, BYTES
    if weight_of(JSON, accept) <= weight_of(own_type.partition(";")[0], accept):
        return body, own_type
    converted = as_json(body) if own_type is MSGPACK else body
    return (body, own_type) if converted is None else (converted, JSON)


def weight_of(kind: str, accept: str) -> float:
    """How much a client prefers a media type: from 1 (most) down to 0 (not accepted).

    The most specific entry decides: `text/plain` before `text/*` before `*/*`. Parameters of media
    types are ignored. See RFC 9110, section 12.5.1.

    Args:
        kind: the media type in lower case, such as `text/plain`.
        accept: the `Accept` header; if it is empty, the client accepts every type.
    """
    if not accept.strip():
        return 1.0
    weights: dict[str, float] = {}
    for entry in accept[:ACCEPT_CHARS_MAX].split(","):
        name, *parameters = (part.strip().lower() for part in entry.split(";"))
        weights[name] = max(weights.get(name, 0.0), _weight(parameters))
    ranges = (kind, f"{kind.partition('/')[0]}/*", "*/*")
    return next((weights[each] for each in ranges if each in weights), 0.0)


def _weight(parameters: list[str]) -> float:
    for each in parameters:
        name, _, value = each.partition("=")
        if name.rstrip() == "q" and _WEIGHT.fullmatch(value.lstrip()):
            return float(value)
    return 1.0


def as_json(packed: bytes) -> bytes | None:
    """Convert a msgpack value to JSON; None if it is too large, or JSON cannot represent it."""
    if len(packed) > JSON_BYTES_MAX:
        return None
    try:
        _reader(packed).skip()  # as in `checked`
        value = unpacked(packed, lambda _name, content: content)
        return json.dumps(value, ensure_ascii=False, allow_nan=False).encode()
    except TypeError, ValueError, RecursionError, msgpack.UnpackException:
        return None


def _charset(declared: str) -> str:
    parsed = Message()
    parsed["content-type"] = declared
    name = parsed.get_content_charset(UTF8)
    try:
        known = codecs.lookup(name).name
    except LookupError:
        known = ""
    if known not in CHARSETS:
        raise HTTPException(UNSUPPORTED, f"unknown charset {name!r:.40}: send UTF-8")
    return known


@attrs.define
class _OpenContainer:
    """A list or map that is being read. In a map, keys and values both count as items."""

    items_left: int
    is_map: bool = False


async def checked(body: bytes) -> Packed:
    """Check every item of a msgpack value, a few at a time, without building the value.

    Unpacking allocates a list of the announced length before it reads the items, and announced
    lists may be nested. Also, 1 MB of valid items may take half a second to unpack.
    """
    _reader(body).skip()  # quickly finds truncated or too deeply nested values
    reader = _reader(body)
    stack = [_OpenContainer(items_left=1)]
    looked_at = 0
    while stack:
        container = stack[-1]
        if not container.items_left:
            stack.pop()
            continue
        container.items_left -= 1
        kind = body[reader.tell()]
        if kind not in _LISTS and kind not in _MAPS:
            reader.unpack()
        elif body.startswith(HEADS, reader.tell()):  # a map that marks the type of one item
            reader.read_map_header()
            reader.skip()
            stack.append(_OpenContainer(items_left=1))
        elif container.is_map and container.items_left % 2 == 1:  # this item is a key
            raise ValueError("a map key is a list or a map")
        elif kind in _LISTS:
            stack.append(_OpenContainer(reader.read_array_header()))
        else:
            stack.append(_OpenContainer(2 * reader.read_map_header(), is_map=True))
        looked_at += 1
        if looked_at % ITEMS_AT_ONCE == 0:
            await trio.lowlevel.checkpoint()
    if reader.tell() != len(body):
        raise ValueError(f"{len(body) - reader.tell()} bytes after the value")
    return Packed(body)


def _reader(body: bytes) -> msgpack.Unpacker:
    reader = msgpack.Unpacker(max_buffer_size=len(body), strict_map_key=False)
    reader.feed(body)
    return reader
