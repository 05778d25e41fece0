"""Commands on any key: whether it exists, its type, and when it expires."""

from collections.abc import Container, Sequence
from typing import Final

from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN
from cluster.core.types import WALL_MS_MAX
from cluster.redis.core.commands.answers import Answer
from cluster.redis.core.commands.cell import CommandError, integer
from cluster.redis.core.commands.interface import Value

_MS_PER_S: Final = 1000
UNITS: Final = {
    b"EX": (_MS_PER_S, True),
    b"PX": (1, True),
    b"EXAT": (_MS_PER_S, False),
    b"PXAT": (1, False),
}
"""Milliseconds of each unit, and whether the time counts from now."""

INVALID_TIME: Final = "ERR invalid expire time in '{}' command"
ABSENT: Final = -2
NEVER: Final = -1
"""Answers of TTL and the like."""


def expiry_option(word: bytes) -> bool:
    """Whether a word says in which unit a time to live follows."""
    return word in UNITS


def expiry_of(cell: Value, unit: bytes, text: bytes, command: str) -> int:
    """When a value expires that is to live for this time, or until then.

    Raises:
        CommandError: the time is no integer, not above 0, or too far ahead.
    """
    time = integer(text)
    expiry_ms = _moment(cell, unit, time, command)
    if time <= 0:
        raise CommandError(INVALID_TIME.format(command))
    return expiry_ms


def _moment(cell: Value, unit: bytes, time: int, command: str) -> int:
    """Return when this time ends on the wall clock.

    A later time than clocks can show becomes the latest.
    """
    ms, is_from_now = UNITS[unit]
    moment = time * ms + (cell.wall_ms if is_from_now else 0)
    if moment > INTEGER_MAX or time * ms < INTEGER_MIN:
        raise CommandError(INVALID_TIME.format(command))
    return min(moment, WALL_MS_MAX)


def expire(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """EXPIRE key seconds [NX | XX | GT | LT]."""
    return _expire(cell, arguments, b"EX", "expire")


def pexpire(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """PEXPIRE key milliseconds [NX | XX | GT | LT]."""
    return _expire(cell, arguments, b"PX", "pexpire")


def expireat(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """EXPIREAT key unix-time-seconds [NX | XX | GT | LT]."""
    return _expire(cell, arguments, b"EXAT", "expireat")


def pexpireat(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]."""
    return _expire(cell, arguments, b"PXAT", "pexpireat")


def _expire(cell: Value, arguments: Sequence[bytes], unit: bytes, command: str) -> Answer:
    """EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT key time [NX | XX | GT | LT]."""
    time, *words = arguments
    options = _options(words)
    expiry_ms = _moment(cell, unit, integer(time), command)
    if cell.is_absent:
        if expiry_ms <= cell.wall_ms:
            cell.end()  # as a delete, it ends a claim
        return 0
    if options and not allows(options, cell.expiry_ms, expiry_ms):
        return 0
    cell.expire_at(max(1, expiry_ms))  # 0 would mean never
    return 1


def allows(options: Container[bytes], old_ms: int, new_ms: int) -> bool:
    """Whether NX, XX, GT and LT let a new expiry replace an old one, which is 0 for never."""
    return not (
        (b"NX" in options and old_ms)
        or (b"XX" in options and not old_ms)
        or (b"GT" in options and (not old_ms or new_ms <= old_ms))
        or (b"LT" in options and old_ms and new_ms >= old_ms)
    )


def _options(words: Sequence[bytes]) -> set[bytes]:
    options = {word.upper() for word in words}
    unknown = options - {b"NX", b"XX", b"GT", b"LT"}
    if unknown:
        word = next(word for word in words if word.upper() in unknown)
        raise CommandError(f"ERR Unsupported option {word.decode(errors='replace')}")
    if b"NX" in options and len(options) > 1:
        text = "NX and XX, GT or LT options at the same time are not compatible"
        raise CommandError(f"ERR {text}")
    if {b"GT", b"LT"} <= options:
        raise CommandError("ERR GT and LT options at the same time are not compatible")
    return options


def persist(cell: Value, _: Sequence[bytes]) -> Answer:
    """PERSIST key."""
    if not cell.expiry_ms:
        return 0
    cell.expire_at(0)
    return 1


def ttl(cell: Value, _: Sequence[bytes]) -> Answer:
    """TTL key."""
    return _in_seconds(_left_ms(cell))


def _in_seconds(answer_ms: int) -> int:
    """Round to the nearest second, as Redis does. `ABSENT` and `NEVER` stay as they are."""
    return answer_ms if answer_ms < 0 else (answer_ms + _MS_PER_S // 2) // _MS_PER_S


def pttl(cell: Value, _: Sequence[bytes]) -> Answer:
    """PTTL key."""
    return _left_ms(cell)


def _left_ms(cell: Value) -> int:
    if cell.is_absent:
        return ABSENT
    return cell.expiry_ms - cell.wall_ms if cell.expiry_ms else NEVER


def expiretime(cell: Value, _: Sequence[bytes]) -> Answer:
    """EXPIRETIME key."""
    end_ms = pexpiretime(cell, ())
    assert isinstance(end_ms, int)
    return _in_seconds(end_ms)


def pexpiretime(cell: Value, _: Sequence[bytes]) -> Answer:
    """PEXPIRETIME key."""
    if cell.is_absent:
        return ABSENT
    return cell.expiry_ms or NEVER


def delete(cell: Value, _: Sequence[bytes]) -> Answer:
    """DEL key [key ...], UNLINK key [key ...]: 1 for each key that existed."""
    existed = not cell.is_absent
    cell.end()
    return int(existed)


def exists(cell: Value, _: Sequence[bytes]) -> Answer:
    """EXISTS key [key ...], TOUCH key [key ...]: 1 for each key that exists."""
    return int(not cell.is_absent)


def type_(cell: Value, _: Sequence[bytes]) -> Answer:
    """TYPE key."""
    return cell.type_name()
