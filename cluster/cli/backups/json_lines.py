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
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from math import isfinite, isinf
from typing import Any, Final

import attrs
import msgpack

from cluster.cli.backups.importing import record_of
from cluster.cli.backups.redis_values import body_from
from cluster.cli.backups.written_values import written_value
from cluster.cli.terminal.output import json_text
from cluster.client.typed_values import unpacked
from cluster.client.values import ValueCodec
from cluster.core.journal.frames import Stored
from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.core.messages.operations import Purpose
from cluster.core.reserved_keys import DATABASES, database_of
from cluster.core.storage import record as rec
from cluster.core.storage.members import is_redis_collection
from cluster.core.storage.protection import purpose_of
from cluster.core.types import WALL_MS_MAX, CoreError, check_key
from cluster.errors import InvalidValue
from cluster.management.exports.export_file import PART_BYTES, ExportPart
from cluster.parsing.text_file import UNDECODABLE, text_stream
from cluster.redis.core.commands.cell import CommandError
from cluster.redis.core.commands.packed import (
    TYPE_NAMES,
    NoCollectionError,
    Set,
    SortedSet,
    collection_of,
)
from cluster.redis.core.commands.sorted_sets import score_in
from cluster.redis.core.ordered.commands.layout import digest_of
from cluster.redis.core.ordered.commands.stream_notes import (
    PendingEntry,
    StreamConsumer,
    StreamGroup,
    StreamPast,
    id_in,
    note_in,
)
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
_ROWS: Final = {"hash": "[field, value]", "zset": "[score, member]", STREAM: "[id, field, value]"}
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
    more: dict[str, Any] = {"expires_at": expiry_ms / 1000} if expiry_ms else {}
    purpose = purpose_of(record)
    if purpose is not _default_purpose(body):
        more["protected"] = purpose is not Purpose.CACHE
        if purpose is Purpose.REDIS_STATE and database_of(key) == 0:
            more["database"] = 0  # other clients share it; see `_purpose_in`
    encoding = body[0]
    if encoding in {rec.STR, rec.MSGPACK}:
        with suppress(*_UNFIT):  # it has no readable form
            line = json_text({"key": key, **_readable(body), **more})
            if encoding == rec.STR or _body_in(json.loads(line), lambda: 0) == body:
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
    if type(found) is SortedSet and not all(map(isfinite, found.values())):
        raise ValueError("JSON has only finite numbers")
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


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        _check_distinct(name for name, _ in pairs)
    return fields


def _float(text: str) -> float:
    if isinf(number := float(text)):
        raise ValueError(f"the number {text:.80} is too large for a float")
    return number


_DECODER: Final = json.JSONDecoder(object_pairs_hook=_object, parse_float=_float)
"""Refuses what `json.loads` would silently drop, or turn into infinity."""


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
    fields = _DECODER.decode(line)
    if type(fields) is not dict or "key" not in fields or "value" not in fields:
        raise ValueError('it is not an object with "key" and "value"')
    database = _database_in(fields.get("database"))
    # Only Redis clients read the other databases, and they cannot read the values of Python.
    if fields.get("type") == STRING or (database and fields.get("type") is None):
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
    body = _body_in(fields, wall_ms)
    purpose = _purpose_in(fields, key, body)
    return _RecordLine(key, record_of(body, _expiry_in(fields, wall_ms), purpose))


def _default_purpose(body: bytes) -> Purpose:
    """Return the purpose without "protected". Only modifying commands build a Redis collection."""
    return Purpose.REDIS_STATE if is_redis_collection(record_of(body, 0)) else Purpose.CACHE


def _purpose_in(fields: dict[str, Any], key: bytes, body: bytes) -> Purpose:
    """Return a key's purpose. State belongs to Redis clients if the line names their database."""
    if "protected" not in fields:
        return _default_purpose(body)
    if type(fields["protected"]) is not bool:
        raise ValueError('"protected" must be true or false')
    if not fields["protected"]:
        return Purpose.CACHE
    is_of_redis = fields.get("database") is not None or database_of(key)
    return Purpose.REDIS_STATE if is_of_redis else Purpose.STATE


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
    kind = STRING if fields["type"] == "bytes" else fields["type"]
    if kind not in [*TYPES]:
        raise ValueError(f"the type {kind!r:.80} is not one of {', '.join(TYPES)}")
    if (kind == STREAM) != ("last_id" in fields):
        raise ValueError('a stream needs a "last_id", and other types have none')
    value = fields["value"]
    members = [(_string(value),)] if kind == STRING else _members(kind, value, wall_ms)
    at, length = fields.get("from", 0), fields.get("length", len(members))
    if type(at) is not int or type(length) is not int or not 0 <= length <= WALL_MS_MAX:
        raise ValueError('"from" and "length" must be member counts')
    last_id = _bytes(fields.get("last_id", ""), '"last_id"')
    piece = checked(KeyPiece(key, kind, members, length, at, _expiry_in(fields, wall_ms), last_id))
    if kind == STREAM and piece.is_whole:
        _check_notes(piece)
    return piece


def _members(kind: str, value: Any, wall_ms: Callable[[], int]) -> Sequence[Member]:
    """Return the members of a collection in any database, in the form that pieces have."""
    if kind in {"hash", "zset"} and type(value) is dict:
        value = [[*pair] if kind == "hash" else [*reversed(pair)] for pair in value.items()]
    if type(value) is not list or not (value or kind == STREAM):
        form = "object or array" if kind in {"hash", "zset"} else "array"
        raise ValueError(f"the value of a {kind} must be a JSON {form} that is not empty")
    if kind in {"list", "set"}:
        members = [(_bytes(each, f"a member of a {kind}"),) for each in value]
        return members if kind == "list" else [*dict.fromkeys(members)]
    if not all(type(row) is list and len(row) > 1 for row in value):
        raise ValueError(f"each row of a {kind} must be a list like {_ROWS[kind]}")
    if kind == "zset":
        value = [[_score(score), *rest] for score, *rest in value]
    elif kind == "hash" and any(len(row) == EXPIRING_FIELD_WORDS for row in value):
        value = [
            [*row[:2], str(_expiry_in({"expires_at": [*row, None][2]}, wall_ms)), *row[3:]]
            for row in value
        ]
    rows = [tuple(_bytes(word, f"an item of a {kind}") for word in row) for row in value]
    if kind != STREAM:
        rows = [*dict.fromkeys(rows)]
        _check_distinct(row[1] if kind == "zset" else row[0] for row in rows)
    return rows


def _score(value: Any) -> str:
    with suppress(CommandError):
        if type(value) in {int, float, str}:
            return repr(score_in(str(value).encode()))
    raise ValueError(f"the scores of a zset must be numbers, not {value!r:.80}")


def _check_distinct(names: Iterable[str | bytes]) -> None:
    for name, count in Counter(names).items():
        if count > 1:
            raise ValueError(f"{name!r:.80} has {count} values; keep one of them")


def _check_notes(stream: KeyPiece) -> None:
    """Refuse consumer groups that a node would reject only after it has stored the entries."""
    entries, notes = stream.entries_and_notes()
    last_id = id_in(entries[-1][0]) if entries else 0
    owners = set[tuple[bytes, ...]]()
    for words in notes:
        match note_in(words):
            case StreamPast(past_id, removed) if removed >= 0:
                last_id = max(last_id, past_id)
            case StreamGroup(name):
                owners.add((name,))
            case StreamConsumer(group, name) if (group,) in owners:
                owners.add((group, name))
            case PendingEntry(group, name) if (group, name) in owners:
                pass
            case _:
                raise ValueError(f"the row {words!r:.80} is invalid, or precedes its owner's row")
    if notes and last_id != id_in(stream.last_id):
        raise ValueError('"last_id" differs from the last id in the rows of the stream')


def _reason(error: Exception) -> str:
    if isinstance(error, json.JSONDecodeError):
        return f"it is not a complete JSON object (column {error.colno}: {error.msg})"
    return "it is nested too deeply" if isinstance(error, RecursionError) else str(error)


def _body_in(fields: dict[str, Any], wall_ms: Callable[[], int]) -> bytes:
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
    if kind == "bytes":
        return bytes((rec.BYTES,)) + _string(value)
    if kind == "msgpack" and type(value) is not dict:
        raise ValueError('a value of type msgpack must be {"b64": ...}; for JSON, omit the "type"')
    if kind in _ENCODINGS:
        return bytes((_ENCODINGS[kind],)) + _bytes(value, f"a value of type {kind}")
    members = _members(kind, value, wall_ms)
    if checked(KeyPiece(b"", kind, members, len(members))).has_field_expiries:
        raise ValueError('fields can expire only in an ordered "database", 16 to 31')
    return body_from(kind, members)


def _typed(fields: dict[str, Any]) -> Any:
    name = next(iter(fields), "")
    is_typed = len(fields) == 1 and name.startswith("$")
    return written_value(name[1:], fields[name]) if is_typed else fields


def _string(value: Any) -> bytes:
    """Return the value of a Redis string, in which a counter has digits."""
    if type(value) is int:
        return b"%d" % value
    return _bytes(value, 'unless "type" names a collection, the value')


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
