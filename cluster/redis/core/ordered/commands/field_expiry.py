"""Commands that set and read the expiries of hash fields. Arguments are read as in Redis 8."""

from collections.abc import Collection, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Final

import attrs

from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.cell import CommandError, integer, integer_from
from cluster.redis.core.commands.expiry import ABSENT, INVALID_TIME, NEVER, UNITS, allows
from cluster.redis.core.commands.hashes import fields_in
from cluster.redis.core.ordered.commands.expiring_hash import ExpiringHash
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows, RowCell
from cluster.redis.core.ordered.commands.layout import FIELD_EXPIRY_MS_MAX

_KEPT, _CHANGED, _DELETED = range(3)
"""What HEXPIRE answers for a field that exists."""
_COUNT_MAX: Final = (1 << 31) - 1
_CONDITIONS: Final = b"NX", b"XX", b"GT", b"LT"


@attrs.define
class _Request:
    """The arguments of a command that changes expiries.

    Attributes:
        fields: the words after `FIELDS numfields`.
        flags: the options without a value.
        expiry_ms: the new expiry, which may have passed; None if the command names none.
    """

    fields: Sequence[bytes] = ()
    flags: set[bytes] = attrs.Factory(set)
    expiry_ms: int | None = None


def _moment(wall_ms: int, unit: bytes, text: bytes, command: str) -> int:
    """Read a time in a unit such as `EX`. The result is above 0, which would mean never."""
    time = integer(text)
    if time < 0:
        raise CommandError("ERR invalid expire time, must be >= 0")
    ms, is_from_now = UNITS[unit]
    expiry_ms = time * ms + (wall_ms if is_from_now else 0)
    if expiry_ms > FIELD_EXPIRY_MS_MAX:
        raise CommandError(INVALID_TIME.format(command))
    return max(1, expiry_ms)


def _request_in(
    arguments: Sequence[bytes], command: str, flags: Collection[bytes], wall_ms: int
) -> _Request:
    """Read options and fields, which may come in any order."""
    request, words = _Request(), iter(arguments)
    has_units = command in ("hgetex", "hsetex")
    for word in words:
        option = word.upper()
        if option == b"FIELDS":
            if request.fields:
                raise CommandError("ERR FIELDS keyword specified multiple times")
            request.fields = _counted(words, command, has_units=has_units)
        elif has_units and option in (*UNITS, *flags):
            _check_alone(request, option, command)
            if option in flags:
                request.flags.add(option)
            elif (time := next(words, None)) is None:
                raise CommandError("ERR missing expire time")
            else:
                request.expiry_ms = _moment(wall_ms, option, time, command)
        elif option in flags:
            request.flags.add(option)
        else:
            shown = word[:128].rstrip(b"\r\n").decode(errors="replace")
            raise CommandError(f"ERR unknown argument: {shown}")
    if not request.fields:
        raise CommandError("ERR missing FIELDS argument")
    return request


def _counted(words: Iterator[bytes], command: str, *, has_units: bool) -> list[bytes]:
    """Take a number of fields, and then these; for HSETEX each has a value."""
    given = [*islice(words, 1 if has_units else 2)]
    if not given and has_units:
        raise CommandError(f"ERR wrong number of arguments for '{command}' command")
    if not (has_units or given[1:]):
        raise CommandError("ERR FIELDS requires at least numfields and one field argument")
    why = (
        "invalid number of fields"
        if has_units
        else "Parameter `numFields` should be greater than 0"
    )
    count = integer_from(1, given[0], f"ERR {why}")
    if count > _COUNT_MAX:
        raise CommandError(f"ERR {why}")
    count *= 2 if command == "hsetex" else 1
    fields = given[1:]
    fields += islice(words, count - len(fields))
    if len(fields) < count:
        raise CommandError("ERR wrong number of arguments")
    return fields


def _check_alone(request: _Request, option: bytes, command: str) -> None:
    """Raise `CommandError` if HGETEX or HSETEX already has an option of the same kind."""
    conditions = {b"FXX", b"FNX"}
    if option in conditions:
        is_second, kind = bool(request.flags & conditions), "FXX or FNX"
    else:
        is_second = request.expiry_ms is not None or bool(request.flags - conditions)
        kind = f"EX, PX, EXAT, PXAT or {'KEEPTTL' if command == 'hsetex' else 'PERSIST'}"
    if is_second:
        raise CommandError(f"ERR Only one of {kind} arguments can be specified")


def _change(
    keys: KeyRows, cell: RowCell, fields: ExpiringHash, names: Sequence[bytes], expiry_ms: int
) -> None:
    """Give existing fields an expiry, or none for 0. A time that has passed deletes them."""
    if not names:
        return
    if 0 < expiry_ms <= keys.wall_ms:
        fields.remove(names)
        keys.note_event("hdel", cell.key)
    else:
        fields.set_expiries(dict.fromkeys(names, expiry_ms))
        keys.note_event("hexpire" if expiry_ms else "hpersist", cell.key)
    cell.keep(fields)


def _hexpire(command: str, unit: bytes, keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """HEXPIRE and the like: key time [NX | XX | GT | LT] FIELDS numfields field [field ...]."""
    cell = keys.cell(arguments[0])
    fields = cell.expiring_hash()
    expiry_ms = _moment(keys.wall_ms, unit, arguments[1], command)
    request = _request_in(arguments[2:], command, _CONDITIONS, keys.wall_ms)
    if len(request.flags) > 1:
        raise CommandError("ERR Multiple condition flags specified")
    expiries = fields.expiries(request.fields)
    answers, changed = list[Answer](), list[bytes]()
    for name in request.fields:  # one that is named twice sees its new expiry
        if name not in expiries:
            answers.append(ABSENT)
        elif not allows(request.flags, expiries[name], expiry_ms):
            answers.append(_KEPT)
        elif expiry_ms <= keys.wall_ms:
            del expiries[name]
            changed.append(name)
            answers.append(_DELETED)
        else:
            expiries[name] = expiry_ms
            changed.append(name)
            answers.append(_CHANGED)
    _change(keys, cell, fields, changed, expiry_ms)
    return answers


def _httl(unit: bytes, keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """HTTL, HEXPIRETIME and the like: key FIELDS numfields field [field ...]. Seconds round up."""
    fields = keys.cell(arguments[0]).expiring_hash()
    names = fields_in(arguments[1:])
    ms, is_from_now = UNITS[unit]
    since_ms = keys.wall_ms if is_from_now else 0
    times = {
        name: -((since_ms - expiry_ms) // ms) if expiry_ms else NEVER
        for name, expiry_ms in fields.expiries(names).items()
    }
    return [times.get(name, ABSENT) for name in names]


for _unit, _setting, _reading in (
    (b"EX", "hexpire", "httl"),
    (b"PX", "hpexpire", "hpttl"),
    (b"EXAT", "hexpireat", "hexpiretime"),
    (b"PXAT", "hpexpireat", "hpexpiretime"),
):
    ON_ROWS.executes(_setting)(partial(_hexpire, _setting, _unit))
    ON_ROWS.executes(_reading)(partial(_httl, _unit))


@ON_ROWS.executes("hpersist")
def _hpersist(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """HPERSIST key FIELDS numfields field [field ...]."""
    cell = keys.cell(arguments[0])
    fields = cell.expiring_hash()
    names = fields_in(arguments[1:])
    expiries, answers = fields.expiries(names), list[Answer]()
    _change(keys, cell, fields, [*filter(expiries.get, expiries)], 0)
    for name in names:
        if expiries.get(name):
            expiries[name] = 0
            answers.append(_CHANGED)
        else:
            answers.append(NEVER if name in expiries else ABSENT)
    return answers


@ON_ROWS.executes("hgetex")
def _hgetex(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """HGETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST] FIELDS numfields field [field ...]."""
    cell = keys.cell(arguments[0])
    fields = cell.expiring_hash()
    request = _request_in(arguments[1:], "hgetex", (b"PERSIST",), keys.wall_ms)
    values = fields.among(request.fields)
    if request.flags:
        expiries = fields.expiries(values)
        _change(keys, cell, fields, [*filter(expiries.get, expiries)], 0)
    elif request.expiry_ms:
        _change(keys, cell, fields, [*values], request.expiry_ms)
        if request.expiry_ms <= keys.wall_ms:  # a field that is named twice is gone by then
            return [values.pop(name, None) for name in request.fields]
    return [*map(values.get, request.fields)]


@ON_ROWS.executes("hsetex")
def _hsetex(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """HSETEX key [FNX | FXX] [EX s | ... | KEEPTTL] FIELDS numfields field value [...]."""
    request = _request_in(arguments[1:], "hsetex", (b"FNX", b"FXX", b"KEEPTTL"), keys.wall_ms)
    cell = keys.cell(arguments[0])
    fields = cell.expiring_hash()
    values = dict(zip(request.fields[::2], request.fields[1::2], strict=True))
    if b"FNX" in request.flags and fields.among(values):
        return 0
    if b"FXX" in request.flags and len(fields.among(values)) < len(values):
        return 0
    if b"KEEPTTL" in request.flags:
        for name, value in values.items():
            fields[name] = value
    else:
        fields.update(values.items())
    keys.note_event("hset", cell.key)
    cell.keep(fields)
    if request.expiry_ms:
        _change(keys, cell, fields, [*values], request.expiry_ms)
    return 1
