"""Commands on strings and counters: SET, APPEND, INCR and the like."""

from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Final

from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN
from cluster.redis.core.commands.answers import OK, Answer
from cluster.redis.core.commands.cell import (
    SYNTAX,
    UNUSUAL_FLOAT,
    CommandError,
    integer,
    long_double_in,
    refuse_newer,
)
from cluster.redis.core.commands.expiry import expiry_of, expiry_option
from cluster.redis.core.commands.interface import Value

NOT_FINITE: Final = "ERR increment would produce NaN or Infinity"
_CONDITIONS: Final = (b"NX", b"XX")
_FRACTION: Final = Decimal(1).scaleb(-17)
"""Redis keeps 17 digits after the point."""
_FLOAT_CHARS_MAX: Final = 256


def get(cell: Value, _: Sequence[bytes]) -> Answer:
    """GET key."""
    return cell.string()


def set_(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]."""
    value, *options = arguments
    condition = b""
    returns_old = False
    keeps_ttl = False
    time: tuple[bytes, bytes] | None = None
    at = 0
    while at < len(options):
        word = options[at].upper()
        is_same_unit = time is None or time[0] == word  # the last time counts
        if word in _CONDITIONS and condition in (b"", word):
            condition = word
        elif word == b"GET":
            returns_old = True
        elif word == b"KEEPTTL" and time is None:
            keeps_ttl = True
        elif expiry_option(word) and not keeps_ttl and is_same_unit and at + 1 < len(options):
            at += 1
            time = word, options[at]
        else:
            refuse_newer(word, (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
            raise CommandError(SYNTAX)
        at += 1
    expiry_ms = 0 if time is None else expiry_of(cell, *time, "set")
    before = cell.string() if returns_old else None
    if (condition == b"XX" and cell.is_absent) or (condition == b"NX" and not cell.is_absent):
        return before
    cell.replace(value, cell.expiry_ms if keeps_ttl else expiry_ms)
    return before if returns_old else OK


def setnx(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SETNX key value."""
    if not cell.is_absent:
        return 0
    cell.replace(arguments[0])
    return 1


def setex(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SETEX key seconds value."""
    return _set_until(cell, arguments, b"EX", "setex")


def psetex(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """PSETEX key milliseconds value."""
    return _set_until(cell, arguments, b"PX", "psetex")


def _set_until(cell: Value, arguments: Sequence[bytes], unit: bytes, name: str) -> Answer:
    time, value = arguments
    cell.replace(value, expiry_of(cell, unit, time, name))
    return OK


def getset(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """GETSET key value."""
    before = cell.string()
    cell.replace(arguments[0])
    return before


def getdel(cell: Value, _: Sequence[bytes]) -> Answer:
    """GETDEL key."""
    before = cell.string()
    cell.end()
    return before


def getex(cell: Value, options: Sequence[bytes]) -> Answer:
    """GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]."""
    word = options[0].upper() if options else b""
    is_persist = word == b"PERSIST" and len(options) == 1
    has_time = expiry_option(word) and len(options) == 2  # noqa: PLR2004 - the unit and the time
    if options and not (is_persist or has_time):
        raise CommandError(SYNTAX)
    before = cell.string()
    if options and before is not None:
        cell.expire_at(expiry_of(cell, word, options[1], "getex") if has_time else 0)
    elif has_time:
        with suppress(CommandError):  # Redis does not check the time for an absent key
            if expiry_of(cell, word, options[1], "getex") <= cell.wall_ms:
                cell.end()  # as a delete, it ends a claim
    return before


def strlen(cell: Value, _: Sequence[bytes]) -> Answer:
    """STRLEN key."""
    return len(cell.peek())


def append(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """APPEND key value."""
    size_bytes = len(cell.peek())
    cell.patch({size_bytes: arguments[0]})
    return size_bytes + len(arguments[0])


def getrange(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """GETRANGE key start end."""
    start, end = map(integer, arguments)
    string = cell.peek()
    if start < 0 and end < 0 and start > end:
        return b""
    start, end = (at + len(string) if at < 0 else at for at in (start, end))
    return bytes(string[max(0, start) : max(0, end) + 1])


def setrange(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SETRANGE key offset value."""
    offset = integer(arguments[0])
    value = arguments[1]
    if offset < 0:
        raise CommandError("ERR offset is out of range")
    size_bytes = len(cell.peek())
    if not value:
        return size_bytes
    cell.patch({offset: value})
    return max(size_bytes, offset + len(value))


def incr(cell: Value, _: Sequence[bytes]) -> Answer:
    """INCR key."""
    return _add(cell, 1)


def decr(cell: Value, _: Sequence[bytes]) -> Answer:
    """DECR key."""
    return _add(cell, -1)


def incrby(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """INCRBY key increment."""
    return _add(cell, integer(arguments[0]))


def decrby(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """DECRBY key decrement."""
    amount = integer(arguments[0])
    if amount == INTEGER_MIN:
        raise CommandError("ERR decrement would overflow")
    return _add(cell, -amount)


def _add(cell: Value, amount: int) -> int:
    string = cell.string()
    total = (0 if string is None else integer(string)) + amount
    if not INTEGER_MIN <= total <= INTEGER_MAX:
        raise CommandError("ERR increment or decrement would overflow")
    cell.put_integer(total)
    return total


def incrbyfloat(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """INCRBYFLOAT key increment."""
    string = cell.string()
    total = added(b"0" if string is None else string, arguments[0])
    cell.put(total)
    return total


def added(string: bytes, amount: bytes) -> bytes:
    """The sum of two decimal numbers, as Redis writes it."""
    increment, before = _decimal(amount), _decimal(string)
    if not (increment.is_finite() and before.is_finite()):
        raise CommandError(NOT_FINITE)
    total = increment + before
    # A `Decimal` has 28 digits, so large numbers have no room for all 17 after the point.
    rounded = total.quantize(_FRACTION) if total.adjusted() < 10 else total  # noqa: PLR2004 - 28 digits
    digits = f"{rounded:f}"
    digits = digits.rstrip("0").rstrip(".") if "." in digits else digits
    return digits.encode() if digits not in ("-0", "") else b"0"


def _decimal(string: bytes) -> Decimal:
    number = long_double_in(string, "ERR value is not a valid float")
    if max(len(string), abs(number.adjusted())) > _FLOAT_CHARS_MAX:
        raise CommandError(UNUSUAL_FLOAT)
    return number
