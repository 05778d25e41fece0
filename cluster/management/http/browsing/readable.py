"""Shows a stored value to people, and turns their edited text into a value of the same type.

A value can be edited only if its text, left as it is, gives the same bytes again. So an edit
changes nothing but what the user has typed.
"""

import codecs
import json
import math
import re
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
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

SHOWN_BYTES_MAX: Final = 100 * 1024
"""Of a larger value only the beginning is shown, and it cannot be edited."""
BINARY_BYTES_MAX: Final = 4096
ROWS_MAX: Final = 1000
CELL_BYTES_MAX: Final = 1024 * 1024
"""Most that is shown of binary data, of the members in a page, and of one member."""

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


def content_of(record: bytes, start: int = 0) -> dict[str, Any]:
    """A value as `rows`, `text` or `b64`, whether that `is_cut`, and its `source` for an edit.

    `source` is None if the value cannot be edited. `rows` are a page of members from `start` on.
    A text `is_structured` if it is complete JSON or msgpack, so that it may be indented.
    """
    value = rec.value_of(record)
    members = _collection(record)
    is_large = len(value) > SHOWN_BYTES_MAX
    source = None if is_large else _source(record, members)
    if members is not None:
        start = min(start, len(members) - 1)
        return page_of(_rows(members)[start:], start) | {"source": source}
    if _encoding(record) != rec.MSGPACK:
        text = _beginning(value, is_text=_encoding(record) == rec.STR)
    elif is_large:
        text = None
    else:
        text = source or _as_python(record)
    if text is not None:
        is_structured = not is_large and (_encoding(record) == rec.MSGPACK or _is_json(text))
        return {"text": text, "is_cut": is_large, "is_structured": is_structured, "source": source}
    shown = b64encode(value[:BINARY_BYTES_MAX]).decode()
    return {"b64": shown, "is_cut": len(value) > BINARY_BYTES_MAX, "source": None}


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
    """A msgpack value as Python writes it, for those that JSON lacks; None if it is damaged."""
    try:
        return repr(displayed_value(rec.value_of(record)))
    except InvalidValue, RecursionError:
        return None


def _rows(members: Collection) -> Sequence[Sequence[bytes]]:
    """The members of a collection, in the order in which Redis clients expect them."""
    if isinstance(members, SortedSet):
        ranked = sorted((score, name) for name, score in members.items())
        return [(name, repr(score).removesuffix(".0").encode()) for score, name in ranked]
    if isinstance(members, Hash):
        return sorted(members.items())
    if isinstance(members, Set):
        return [(name,) for name in sorted(members)]
    return [(b"%d" % at, item) for at, item in enumerate(members)]


def page_of(all_rows: Sequence[Sequence[bytes]], start: int) -> dict[str, Any]:
    """The `rows` that fit a page, and whether a member `is_cut`. The first is number `start`."""
    rows = list[Any]()
    room_bytes = SHOWN_BYTES_MAX
    is_cut = False
    for row in all_rows[:ROWS_MAX]:
        if room_bytes <= 0:
            break
        rows.append([_cell(each) for each in row])
        room_bytes -= sum(min(len(each), CELL_BYTES_MAX) for each in row)
        is_cut |= max(map(len, row)) > CELL_BYTES_MAX
    return {"rows": rows, "start": start, "is_cut": is_cut}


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
