"""Shows a stored value to people, and turns their edited text into a value of the same type.

A value can be edited only if its text, left as it is, gives the same bytes again. So an edit
changes nothing but what the user has typed.
"""

import codecs
import json
import math
import re
from base64 import b64encode
from bisect import bisect_left
from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Any, Final

import msgpack

from cluster.client.display import displayed_value
from cluster.client.values import Packed, ValueCodec
from cluster.core.storage import record as rec
from cluster.core.storage.integers import integer_of_body
from cluster.errors import InvalidValue
from cluster.gateway.bodies import text_or_b64
from cluster.redis.core.commands.cell import MEMBERS_MAX
from cluster.redis.core.commands.packed import (
    TYPE_NAMES,
    Collection,
    Hash,
    NoCollectionError,
    Set,
    SortedSet,
    body_of_collection,
    collection_of,
    items_in,
)
from cluster.redis.core.ordered.commands.layout import number_bytes, short_name, sortable
from cluster.redis.core.ordered.snapshots import PagePlace

SHOWN_BYTES_MAX: Final = 100 * 1024
"""Of a larger value only the beginning is shown, and it cannot be edited."""
DECODED_BYTES_MAX: Final = 4 * 1024 * 1024
"""Larger msgpack values are shown as bytes, because decoding them would stall the node."""
ROWS_MAX: Final = 1000
CELL_BYTES_MAX: Final = 1024 * 1024
"""Most that is shown of the members in a page, and of one member."""

_FIRST_PAGE: Final = PagePlace()
_INDEX_BYTES: Final = len(number_bytes(0))
_TYPES: Final = {**TYPE_NAMES, SortedSet: "sorted set"}
_FORMS: Final = {
    "list": 'a list must remain a list of strings, such as ["a", "b"]',
    "set": 'a set must remain a list of strings, such as ["a", "b"]',
    "hash": 'a hash must remain an object of strings, such as {"name": "Ada"}',
    "sorted set": 'a sorted set must remain an object of numbers, such as {"ada": 1.5}',
}
_CONTROL: Final = re.compile(r"[\x00-\x08\x0e-\x1f]")
_CODEC: Final = ValueCodec()


def summary_of(key: bytes, record: bytes) -> dict[str, Any]:
    """The type, and the size as in `large_keys`; `members` is None except for Redis collections."""
    members = _collection(record)
    return {
        "type": _type_of(record, members),
        "bytes": len(key) + len(record),
        "members": None if members is None else len(members),
    }


def content_of(record: bytes, place: PagePlace = _FIRST_PAGE) -> dict[str, Any]:
    """A value as `rows`, `text` or `b64`, whether that `is_cut`, and its `source` for an edit.

    `source` is None if the value cannot be edited. `rows` are the page of members at `place`.
    A text `is_structured` if it is msgpack or complete JSON, so that it may be indented.
    """
    value = rec.value_of(record)
    members = _collection(record)
    is_large = len(value) > SHOWN_BYTES_MAX
    source = None if is_large else _source(record, members)
    if members is not None:
        return _page_at(members, place) | {"source": source}
    if _encoding(record) != rec.MSGPACK:
        text = _beginning(value, is_text=_encoding(record) == rec.STR)
    else:
        text = source or _as_python(record)
        if text and is_large:
            is_large = len(text.encode()) > SHOWN_BYTES_MAX
            text = _beginning(text.encode(), is_text=True)
    if text is not None:
        is_structured = _encoding(record) == rec.MSGPACK or (not is_large and _is_json(text))
        return {"text": text, "is_cut": is_large, "is_structured": is_structured, "source": source}
    return {"b64": b64encode(value[:SHOWN_BYTES_MAX]).decode(), "is_cut": is_large, "source": None}


def edited(record: bytes, text: str) -> bytes | str:
    """The value that takes the place of that of a record, from its edited source.

    Raises:
        InvalidValue: the value cannot be edited, or the text is not one of its type.
    """
    members = _collection(record)
    if len(rec.value_of(record)) > SHOWN_BYTES_MAX or _source(record, members) is None:
        raise InvalidValue("this value cannot be edited as text")
    return _parse_source(record, members, text)


def _encoding(record: bytes) -> int:
    return rec.flags_of(record) & rec.ENCODING_MASK


def _collection(record: bytes) -> Collection | None:
    if _encoding(record) == rec.MSGPACK:
        body = rec.body_of(record)
        with suppress(NoCollectionError):
            if items_in(body) <= MEMBERS_MAX:
                return collection_of(body)
    return None


def _type_of(record: bytes, members: Collection | None) -> str:
    if members is not None:
        return _TYPES[type(members)]
    if _encoding(record) == rec.MSGPACK:
        return "msgpack" if integer_of_body(rec.body_of(record)) is None else "integer"
    return "custom" if _encoding(record) == rec.CUSTOM else "string"


def _beginning(value: bytes, *, is_text: bool) -> str | None:
    """The part of a value that is shown, as text; None if it is binary."""
    decode = codecs.getincrementaldecoder("utf-8")().decode
    try:
        text = decode(value[:SHOWN_BYTES_MAX], len(value) <= SHOWN_BYTES_MAX)
    except UnicodeDecodeError:
        return None
    return text if is_text or not _CONTROL.search(text) else None


def _is_json(text: str) -> bool:
    with suppress(ValueError, RecursionError):
        return isinstance(json.loads(text), dict | list)
    return False


def _as_python(record: bytes) -> str | None:
    """A msgpack value as Python writes it, for those that JSON lacks; None if damaged or huge."""
    value = rec.value_of(record)
    try:
        return repr(displayed_value(value)) if len(value) <= DECODED_BYTES_MAX else None
    except InvalidValue, RecursionError:
        return None


def _rows(members: Collection) -> list[tuple[bytes, Sequence[bytes]]]:
    """The members of a collection with their cursors, in the order that Redis clients expect."""
    if isinstance(members, SortedSet):
        return sorted(
            (sortable(score) + short_name(name), (name, repr(score).removesuffix(".0").encode()))
            for name, score in members.items()
        )
    if isinstance(members, Hash):
        return sorted((short_name(name), (name, value)) for name, value in members.items())
    if isinstance(members, Set):
        return sorted((short_name(name), (name,)) for name in members)
    return [(number_bytes(at) + short_name(x), (b"%d" % at, x)) for at, x in enumerate(members)]


def _page_at(members: Collection, place: PagePlace) -> dict[str, Any]:
    cursors, rows = zip(*_rows(members), strict=True)
    edge = min(place.start, len(rows))
    if place.cursor:
        edge = (_index_in_list if isinstance(members, list) else bisect_left)(cursors, place.cursor)
    if edge == len(rows) or (place.is_before and edge):
        start, end = edge - _count_fitting(rows[:edge][::-1]), edge
    else:
        start, end = edge, edge + _count_fitting(rows[edge:])
    return page_of(rows[start:end], start, cursors[start], cursors[end] if end < len(rows) else b"")


def _index_in_list(cursors: Sequence[bytes], wanted: bytes) -> int:
    """Where an element has moved to: the nearest equal one, or the start if it is gone."""
    index, element = int.from_bytes(wanted[:_INDEX_BYTES]), wanted[_INDEX_BYTES:]
    equal = (at for at, each in enumerate(cursors) if each[_INDEX_BYTES:] == element)
    return min(equal, key=lambda at: abs(at - index), default=0)


def _count_fitting(rows: Sequence[Sequence[bytes]]) -> int:
    """How many of the first rows make a page."""
    sizes = accumulate(sum(map(len, row)) for row in rows[:ROWS_MAX])
    return min(len(rows), ROWS_MAX, 1 + bisect_left([*sizes], SHOWN_BYTES_MAX))


def page_of(
    rows: Sequence[Sequence[bytes]], start: int, cursor: bytes, following: bytes
) -> dict[str, Any]:
    """A page whose first row is number `start`, with the cursors of a `MemberPage`."""
    return {
        "rows": [[*map(_cell, row)] for row in rows],
        "is_cut": any(len(each) > CELL_BYTES_MAX for row in rows for each in row),
        "start": start,
        "cursor": cursor.hex(),
        "following": following.hex(),
    }


def _cell(data: bytes) -> str | dict[str, str]:
    shown = text_or_b64(data)
    if len(data) <= CELL_BYTES_MAX:
        return shown
    start = data[:CELL_BYTES_MAX]
    return f"{start.decode(errors='ignore')}…" if isinstance(shown, str) else text_or_b64(start)


def _source(record: bytes, members: Collection | None) -> str | None:
    """The text that stands for exactly this value; None if there is none."""
    value = rec.value_of(record)
    if _encoding(record) in (rec.BYTES, rec.STR):
        text = _beginning(value, is_text=False)
        return None if text is None or "\r" in text else text  # text fields drop it
    with suppress(InvalidValue, TypeError, ValueError, RecursionError):
        plain = _CODEC.decode(record) if members is None else _plain(members)
        text = json.dumps(plain, ensure_ascii=False)
        if _parse_source(record, members, text) == value:
            return text
    return None


def _plain(members: Collection) -> Any:
    if isinstance(members, Hash):
        return {name.decode(): each.decode() for name, each in members.items()}
    if isinstance(members, SortedSet):
        return {name.decode(): score for name, score in members.items()}
    return [each.decode() for each in members]


def _parse_source(record: bytes, members: Collection | None, text: str) -> bytes | str:
    """Turn a text into a value of the record's type; `members` is its collection, if any."""
    if _encoding(record) != rec.MSGPACK:
        return text if _encoding(record) == rec.STR else text.encode()
    try:
        plain = json.loads(text)
        if members is not None:
            return Packed(body_of_collection(_like(members, plain))[1:])  # without the flags
        kind = type(_CODEC.decode(record))
        if type(plain) is kind:
            return Packed(msgpack.packb(plain))
    except InvalidValue:
        raise
    except json.JSONDecodeError as error:
        raise InvalidValue(f"this is not valid JSON: {error}") from None
    except (ValueError, OverflowError, RecursionError) as error:
        raise InvalidValue(f"this cannot be stored: {error}") from None
    raise InvalidValue(f"the value must remain of type {kind.__name__}")


def _like(members: Collection, plain: Any) -> Collection:
    """A collection of the same type as another one, from its form in JSON."""
    is_object = isinstance(members, Hash | SortedSet)
    fits = _is_score if isinstance(members, SortedSet) else _is_text
    has_form: bool = isinstance(plain, dict if is_object else list)
    if not has_form or not all(map(fits, plain.values() if is_object else plain)):
        raise InvalidValue(_FORMS[_TYPES[type(members)]])
    if not 0 < len(plain) <= MEMBERS_MAX:
        raise InvalidValue(f"it needs 1 to {MEMBERS_MAX} members; to empty it, delete the key")
    if isinstance(members, SortedSet):
        return SortedSet({name.encode(): float(score) for name, score in plain.items()})
    if isinstance(members, Hash):
        return Hash({name.encode(): each.encode() for name, each in plain.items()})
    texts = [each.encode() for each in plain]
    return Set(dict.fromkeys(texts)) if isinstance(members, Set) else texts


def _is_text(value: object) -> bool:
    return isinstance(value, str)


def _is_score(value: object) -> bool:
    return type(value) is int or (type(value) is float and not math.isnan(value))
