"""Keys as JSON Lines: one object on each line, which people and other programs read and write.

    {"key": "user:1", "value": {"name": "Ada"}, "expires_at": 1767225600.5}

`type` says how to store a value that JSON cannot tell from others; see docs/reference/exports.md.
A value is written in a readable form only if that gives the same bytes again.

An export of several lines has `"export": "start"` in its first line and `"export": "end"` in its
last, which reveals a truncated file. Lines of their own would break programs that expect only keys.

This is stored data: every later release has to read it.
"""

import base64
import codecs
import io
import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import msgpack

from cluster.cli.backups.importing import record_of
from cluster.cli.backups.written_values import written_value
from cluster.cli.terminal.output import json_text
from cluster.client.typed_values import unpacked
from cluster.client.values import ValueCodec
from cluster.core.journal.frames import Stored
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.reserved_keys import DATABASES
from cluster.core.storage import record as rec
from cluster.core.storage.protection import is_state
from cluster.core.types import WALL_MS_MAX, CoreError, check_key
from cluster.errors import InvalidValue
from cluster.management.exports.export_file import PART_BYTES, ExportPart
from cluster.parsing.text_file import UNDECODABLE, text_stream
from cluster.redis.core.commands.packed import (
    TYPE_NAMES,
    Collection,
    Hash,
    NoCollectionError,
    Set,
    SortedSet,
    body_of_collection,
    collection_of,
)
from cluster.redis.core.ordered.commands.layout import digest_of
from cluster.redis.core.ordered.pieces import (
    EXPIRING_FIELD_WORDS,
    STREAM,
    STRING,
    TYPES,
    KeyPiece,
    Member,
    checked,
    name_of,
)
from cluster.wire.formats.msgpack_format import flaw_of

_COMMON_FIELDS: Final = ("key", "type", "value", "expires_at", "ttl", "database", "export")
FIELDS: Final = (*_COMMON_FIELDS, "protected")
ORDERED_FIELDS: Final = (*_COMMON_FIELDS, "from", "length", "last_id")
"""Those of a key in an ordered database."""
START_MARK: Final = '"export": "start"'
END_MARK: Final = '"export": "end"'
ESCAPED_MAX: Final = 8
"""Most characters of a line for each byte that is stored."""
EPOCH_S_MIN: Final = 1_000_000_000
"""Separates durations (up to 31 years) from times in seconds since 1970 (from 2001 on)."""
_ENCODINGS: Final = {"bytes": rec.BYTES, "serializer": rec.CUSTOM, "msgpack": rec.MSGPACK}
_NAMES: Final = {encoding: name for name, encoding in _ENCODINGS.items()}
_UNFIT: Final = (ValueError, TypeError, OverflowError, RecursionError, CoreError, InvalidValue)
_PYTHON: Final = "python"
"""The type of a value in which objects such as `{"$date": "2030-01-31"}` stand for other types."""
_MARK: Final = re.compile(r'"export": ?"(start|end)"}\s*$')
_NUMBER: Final = re.compile(r"\s*[-+]?(inf|(\d+(\.\d*)?|\.\d+)(e[-+]?\d+)?)\s*", re.IGNORECASE)
_MARK_CHARS: Final = 64
_LAYOUT_CHARS: Final = 4096
"""How much of a file `wrong_layout` needs."""


def is_json_lines(start: bytes) -> bool:
    """Whether a file begins with JSON. `start` may be binary, or end within a character."""
    return text_stream(io.BytesIO(start), errors="replace").read().lstrip()[:1] in {"{", "["}


def check_encoding(data: Stored) -> None:
    """Raise `CoreError` unless the whole file can be decoded."""
    with text_stream(_Reader(data)) as text:
        try:
            while text.read(PART_BYTES):
                pass
        except UnicodeError:
            raise CoreError(f"it {UNDECODABLE}") from None


def wrong_layout(data: Stored) -> str:
    """Describe a JSON array or indented objects, whose lines mean nothing alone; else return ""."""
    text = text_stream(_Reader(data)).read(_LAYOUT_CHARS).lstrip()
    advice = "but import needs one object on each line (JSON Lines); convert it with: jq -c"
    if re.match(r"\[\s*[{\]]", text):
        return f"it is a JSON array, {advice} '.[]' FILE"
    if re.match(r'{\s*[\r\n]\s*"', text):
        return f"its JSON objects span several lines, {advice} . FILE"
    return ""


# ------------------------------------------------------------------ writing


def line_of(key: bytes, record: bytes) -> bytes:
    """Return the line of a record that has a value."""
    expiry_ms = rec.expiry_of(record)
    body = rec.body_of(record)
    more = {"expires_at": expiry_ms / 1000} if expiry_ms else {}
    if is_state(record):
        more["protected"] = True
    encoding = body[0]
    if encoding in {rec.STR, rec.MSGPACK}:
        with suppress(*_UNFIT):  # it has no readable form
            line = json_text({"key": key, **_readable(body), **more})
            if encoding == rec.STR or _body_in(json.loads(line)) == body:
                return f"{line}\n".encode()
    payload = body[1:]
    value = {"b64": base64.b64encode(payload).decode()} if encoding == rec.MSGPACK else payload
    fields = {"key": key, "type": _NAMES.get(encoding, "bytes"), "value": value, **more}
    return f"{json_text(fields)}\n".encode()


def line_of_piece(database: int, piece: KeyPiece) -> bytes:
    """Return the line of a piece; a member of one word stands without a list around it."""
    kind = piece.type_name
    words_per_member, _, _ = TYPES[kind]
    value: Any = [words[0] for words in piece.members] if words_per_member == 1 else piece.members
    if piece.has_field_expiries:
        value = [[name, content, int(expiry) / 1000 or None] for name, content, expiry in value]
    fields: dict[str, Any] = {"database": database, "key": piece.key}
    if kind == STRING:
        fields |= {"type": "bytes", "value": value[0]}
    else:
        fields |= {"type": kind, "value": value}
    if not piece.is_whole:
        fields |= {"from": piece.at, "length": piece.length}
    if kind == STREAM:
        fields["last_id"] = piece.last_id
    if piece.expiry_ms:
        fields["expires_at"] = piece.expiry_ms / 1000
    return f"{json_text(fields)}\n".encode()


def with_mark(line: bytes, mark: str) -> bytes:
    """Add `START_MARK` or `END_MARK` to a line, as its last field."""
    return line.removesuffix(b"}\n") + f", {mark}}}\n".encode()


def _readable(body: bytes) -> dict[str, Any]:
    """Return the JSON fields of a text or of a msgpack value."""
    encoding = body[0]
    payload = body[1:]
    if encoding == rec.STR:
        return {"value": payload.decode()}
    try:
        found = collection_of(body)
    except NoCollectionError:
        if flaw := flaw_of(payload, strict=False, what="it"):
            raise ValueError(flaw) from None
        value = unpacked(payload, lambda name, content: {f"${name}": content})
        json.dumps(value)  # refuses bytes, timestamps and the like
        is_plain = msgpack.packb(value) == payload
        return {"value": value} if is_plain else {"type": _PYTHON, "value": value}
    return {"type": TYPE_NAMES[type(found)], "value": [*found] if type(found) is Set else found}


# ------------------------------------------------------------------ reading


@attrs.frozen
class _RecordLine:
    key: bytes
    record: bytes


@attrs.frozen
class _PieceLine:
    database: int
    piece: KeyPiece


def parts_in(
    data: Stored,
    begin: int,
    value_max: int,
    wall_ms: Callable[[], int],
    leave_out: Callable[[str, str], None],
) -> Iterator[ExportPart]:
    """Yield the keys of a file in the parts that an export would have.

    A part has records of ordinary keys, and pieces of the keys of one ordered database. The last
    part has only the number of all keys, and is omitted if an export lacks its end.

    Args:
        data: the whole file, which has passed `check_encoding`.
        begin: lines that end before this offset are passed over.
        value_max: most bytes of a value; much longer lines are not read.
        wall_ms: the clock, from which a `ttl` counts.
        leave_out: called with the name of each bad line, and the reason.
    """
    records = dict[bytes, bytes]()
    part_bytes = 0
    total_keys = 0
    open_exports = 0  # files may have been joined or sorted
    read_until = begin
    database = 0
    pieces = list[KeyPiece]()

    def part() -> ExportPart:
        keys, values = [*records], [*records.values()]
        return ExportPart(
            keys=keys, records=values, database=database, pieces=pieces, end=read_until
        )

    chars_max = ESCAPED_MAX * value_max + PART_BYTES
    for number, (line, end) in enumerate(_lines(data, chars_max), 1):
        # A line that is too long to read may have had the end mark. It is reported anyway.
        open_exports = 0 if line is None else open_exports + _exports_opened_by(line)
        if end <= begin:
            continue
        parsed = None
        try:
            parsed = _parsed(line, wall_ms)
        except _UNFIT as error:
            leave_out(f"line {number}", _reason(error))
        is_full = part_bytes >= PART_BYTES or number % LISTED_KEYS_MAX == 0
        if is_full or not _may_join(parsed, records, database, pieces):
            yield part()
            records = {}
            pieces = []
            part_bytes = 0
        if isinstance(parsed, _PieceLine):
            database = parsed.database
            pieces.append(parsed.piece)
            part_bytes += parsed.piece.weight
            if parsed.piece.is_last:
                total_keys += 1
        elif parsed is not None:
            records[parsed.key] = parsed.record
            part_bytes += len(parsed.record)
            total_keys += 1
        read_until = end
    yield part()
    if open_exports <= 0:
        yield ExportPart(total=total_keys, end=len(data))


def has_undeclared_keys(
    data: Stored, value_max: int, wall_ms: Callable[[], int], prefix: bytes
) -> bool:
    """Whether a file has ordinary keys with a prefix, and no mark shows that it is an export."""
    lines = _lines(data, ESCAPED_MAX * value_max + PART_BYTES)
    if any(_exports_opened_by(line) for line, _ in lines if line):
        return False
    parts = parts_in(data, 0, value_max, wall_ms, lambda *_: None)  # the import reports bad lines
    return any(key.startswith(prefix) for part in parts for key in part.keys)


def _exports_opened_by(line: str) -> int:
    """Return 1 for the first line of an export, -1 for its last, and 0 for any other."""
    found = _MARK.search(line[-_MARK_CHARS:])
    return 0 if found is None else 1 if found[1] == "start" else -1


def _may_join(
    line: _RecordLine | _PieceLine | None,
    records: dict[bytes, bytes],
    database: int,
    pieces: list[KeyPiece],
) -> bool:
    """Whether a line may join the part that has these records, and these pieces of a database."""
    if isinstance(line, _PieceLine):
        # A piece of a divided key is the only piece of its part, so the first one tells.
        are_whole = all(each.is_whole for each in (*pieces[:1], line.piece))
        return line.database == database and are_whole
    return line is None or line.key not in records


class _Reader(io.RawIOBase):
    """Reads a stored file from its beginning."""

    def __init__(self, data: Stored) -> None:
        self._data = data
        self._at = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        piece = self._data[self._at : self._at + len(buffer)]
        buffer[: len(piece)] = piece
        self._at += len(piece)
        return len(piece)


def _lines(data: Stored, chars_max: int) -> Iterator[tuple[str | None, int]]:
    """Yield each line, or None if it is too long, and the offset of its end."""
    end, is_long = 0, False
    with text_stream(_Reader(data), newline="") as text:
        encoder = codecs.getincrementalencoder(text.encoding)()  # it counts a byte order mark once
        for line in iter(partial(text.readline, chars_max), ""):
            end += len(encoder.encode(line))
            if len(line) == chars_max and not line.endswith(("\n", "\r")) and end < len(data):
                is_long = True
                continue
            yield None if is_long else line, end
            is_long = False


def _parsed(line: str | None, wall_ms: Callable[[], int]) -> _RecordLine | _PieceLine | None:
    """Return the key and record of a line, or its ordered database and piece; None: it is empty."""
    if line is None:
        raise ValueError("it is too long for any value that the nodes accept (--value-max)")
    line = line.removeprefix("\ufeff").rstrip()  # files that were joined have several marks
    if not line:
        return None
    if line.startswith("["):
        raise ValueError(
            "it starts a JSON array; write one object on each line, as jq -c '.[]' does"
        )
    fields = json.loads(line)
    if type(fields) is not dict or "key" not in fields or "value" not in fields:
        raise ValueError('it is not an object with "key" and "value"')
    database = _database_in(fields.get("database"))
    if fields.get("type") == STRING:
        fields["type"] = "bytes"
    known = ORDERED_FIELDS if database in DATABASES else FIELDS
    for name in fields:
        if name not in known:
            raise ValueError(f"the field {name!r:.80} is not one of {', '.join(known)}")
    key = _bytes(fields["key"], "the key")
    if fields.get("type") == "zset" and _may_be_swapped(fields, database):
        raise ValueError(
            "its rows have two numbers, so they may be [score, member] or [member, score]; write "
            'the value as an object: {"member": score, ...}'
        )
    if database in DATABASES:
        return _PieceLine(database, _piece_in(key, fields, wall_ms))
    key = check_key(name_of(database, key) if database else key)
    protect = fields.get("protected", False)
    if type(protect) is not bool:
        raise ValueError('"protected" must be true or false')
    record = record_of(_body_in(fields), _expiry_in(fields, wall_ms), protect=protect)
    return _RecordLine(key, record)


def _may_be_swapped(fields: dict[str, Any], database: int) -> bool:
    """Whether a sorted set consists of rows of two quoted numbers that no export has written.

    An export has rows only in ordered databases, begins such a line with the database, and sorts
    the rows by the digests of their members.
    """
    rows = fields["value"]
    if type(rows) is not list or not all(type(row) is list and len(row) == 2 for row in rows):  # noqa: PLR2004 - pairs
        return False
    if not all(type(word) is str and _NUMBER.fullmatch(word) for row in rows for word in row):
        return False
    digests = [digest_of(member.encode()) for _, member in rows]
    if database in DATABASES and next(iter(fields)) == "database" and digests == sorted(digests):
        return False
    return any(score != member for score, member in rows)


def _database_in(given: Any) -> int:
    text = "0" if given is None else str(given)
    if not text.isdecimal() or int(text) > DATABASES[-1]:
        raise ValueError(
            f'"database" must be a number from 0 to {DATABASES[-1]}, not {given!r:.80}'
        )
    return int(text)


def _piece_in(key: bytes, fields: dict[str, Any], wall_ms: Callable[[], int]) -> KeyPiece:
    expiry_ms = _expiry_in(fields, wall_ms)
    kind = fields.get("type", "bytes")
    value = fields["value"]
    if kind == "bytes":
        kind = STRING
        value = [str(value) if type(value) is int else value]
    elif kind == "hash" and type(value) is dict:  # objects, as in other databases
        value = [[field, content] for field, content in value.items()]
    elif kind == "zset" and type(value) is dict:
        value = [[str(score), name] for name, score in value.items()]
    if type(kind) is not str or type(value) is not list:
        raise ValueError('in an ordered database, a value whose "type" is not bytes must be a list')
    members: list[Member] = []
    has_expiries = kind == "hash" and _has_field_expiries(value)
    for member in value:
        words = member if type(member) is list else [member]
        if has_expiries:
            at = words[2] if words[2:] else None
            words = [*words[:2], str(_expiry_in({"expires_at": at}, wall_ms)), *words[3:]]
        members.append([_bytes(word, "a member") for word in words])
    at, length = fields.get("from", 0), fields.get("length", len(members))
    if type(at) is not int or type(length) is not int or not 0 <= length <= WALL_MS_MAX:
        raise ValueError('"from" and "length" must be member counts')
    last_id = _bytes(fields.get("last_id", ""), '"last_id"')
    return checked(KeyPiece(key, kind, members, length, at, expiry_ms, last_id))


def _has_field_expiries(rows: list[Any]) -> bool:
    return any(type(row) is list and len(row) == EXPIRING_FIELD_WORDS for row in rows)


def _reason(error: Exception) -> str:
    if isinstance(error, json.JSONDecodeError):
        return f"it is not a complete JSON object (column {error.colno}: {error.msg})"
    return "it is nested too deeply" if isinstance(error, RecursionError) else str(error)


def _body_in(fields: dict[str, Any]) -> bytes:
    kind = fields.get("type")
    value = fields["value"]
    if kind is None:
        if type(value) is str:
            return bytes((rec.STR,)) + value.encode()
        packed: bytes = msgpack.packb(value)
        return bytes((rec.MSGPACK,)) + packed
    known = (*_ENCODINGS, _PYTHON, *TYPE_NAMES.values())
    if kind not in known:
        raise ValueError(f"the type {kind!r:.80} is not one of {', '.join(known)}")
    if kind == _PYTHON:
        return ValueCodec().encode(json.loads(json.dumps(value), object_hook=_typed))
    if kind in _ENCODINGS:
        return bytes((_ENCODINGS[kind],)) + _bytes(value, f"a value of type {kind}")
    return body_of_collection(_collection(kind, value))


def _typed(fields: dict[str, Any]) -> Any:
    name = next(iter(fields), "")
    is_typed = len(fields) == 1 and name.startswith("$")
    return written_value(name[1:], fields[name]) if is_typed else fields


def _collection(kind: str, value: Any) -> Collection:
    """Convert the JSON value of a list, set, hash or zset; the last two may be lists of pairs."""
    is_list = kind in {"list", "set"}
    if not is_list and type(value) is list and all(type(each) is list for each in value):
        if kind == "hash" and _has_field_expiries(value):
            raise ValueError('fields can expire only in an ordered "database", 16 to 31')
        value = dict(value) if kind == "hash" else {name: float(score) for score, name in value}
    has_form = type(value) is (list if is_list else dict)
    if not value or not has_form:
        raise ValueError(
            f"a {kind} must be {'a list' if is_list else 'an object'} that is not empty"
        )
    if is_list:
        members = [_bytes(each, f"a member of a {kind}") for each in value]
        return members if kind == "list" else Set(dict.fromkeys(members))
    if kind == "hash":
        return Hash(
            {
                _bytes(field, "a field"): _bytes(content, "a field")
                for field, content in value.items()
            }
        )
    if any(type(each) not in {int, float} or each != each for each in value.values()):  # noqa: PLR0124 - NaN
        raise ValueError("the scores of a zset must be numbers")
    return SortedSet({_bytes(name, "a member"): float(each) for name, each in value.items()})


def _bytes(value: Any, what: str) -> bytes:
    if type(value) is str:
        return value.encode()
    if type(value) is dict and [*value] == ["b64"] and type(value["b64"]) is str:
        with suppress(ValueError):
            return base64.b64decode(value["b64"], validate=True)
    raise ValueError(f'{what} must be a string in quotes, or {{"b64": ...}} with base64')


def _expiry_in(fields: dict[str, Any], wall_ms: Callable[[], int]) -> int:
    """Return the expiry in milliseconds since the epoch; 0: never."""
    at: Any = fields.get("expires_at")
    ttl = fields.get("ttl")
    if ttl not in (None, -1):  # Redis answers -1 for a key without expiry
        if at is not None:
            raise ValueError('it has both "expires_at" and "ttl"')
        if type(ttl) in {int, float} and ttl >= EPOCH_S_MIN:
            raise ValueError(
                f'"ttl" is {ttl!r:.80} seconds, over 31 years; for a point in time, write '
                '"expires_at" in seconds since 1970, and for no expiry, null'
            )
        if type(ttl) not in {int, float} or not ttl > 0:
            raise ValueError(
                f'"ttl" must be a positive number of seconds, -1 or null, not {ttl!r:.80}'
            )
        return wall_ms() + max(1, round(float(ttl) * 1000))
    if at is None:
        return 0
    if isinstance(at, str):
        with suppress(ValueError):
            moment = written_value("datetime", at)
            at = moment.timestamp() if moment.tzinfo else at
    if isinstance(at, bool) or not isinstance(at, int | float) or not 0 < at <= WALL_MS_MAX / 1000:
        raise ValueError(
            '"expires_at" must be seconds since 1970, a timestamp with a time zone such as '
            f'"2030-01-31T12:00:00Z", or null, not {at!r:.80}'
        )
    if not isinstance(fields["expires_at"], str) and at < EPOCH_S_MIN <= wall_ms() / 1000:
        raise ValueError(f'"expires_at" is {at} seconds after 1970; for a duration, write "ttl"')
    return max(1, round(float(at) * 1000))
