"""Commands on hashes and sets."""

from collections.abc import Sequence
from itertools import repeat
from typing import Any, Final, cast

from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN
from cluster.redis.core.commands.answers import OK, Answer, Pairs, SetMembers, bytes_in
from cluster.redis.core.commands.cell import (
    SYNTAX,
    UNUSUAL_FLOAT,
    CommandError,
    count_in,
    integer,
    integer_from,
)
from cluster.redis.core.commands.interface import Named, Value
from cluster.redis.core.commands.packed import Hash, Set
from cluster.redis.core.commands.strings import NOT_FINITE, added

PICKED_AT_ONCE: Final = 500


def pairs_of(arguments: Sequence[bytes], command: str) -> Sequence[tuple[bytes, bytes]]:
    """Divide arguments into pairs.

    Raises:
        CommandError: one is left.
    """
    if len(arguments) % 2:
        raise CommandError(f"ERR wrong number of arguments for '{command}' command")
    return list(zip(arguments[::2], arguments[1::2], strict=True))


def chosen(cell: Value, members: Named[Any], count: int, *, as_pairs: bool = False) -> list[Any]:
    """Choose names, or pairs with their values: distinct ones, or any if the number is negative.

    Raises as `Value.check_picks`, which only a negative number needs.
    """
    if count < 0 and members:
        cell.check_picks(-count, 0)  # before any member is read
    found = members.candidates(cell.rng, abs(count))
    among: list[Any] = [*map(list, found.items())] if as_pairs else [*found]
    if count >= 0 or not among:
        return cell.rng.sample(among, min(abs(count), len(among)))
    picks, size_bytes, least_bytes = list[Any](), 0, min(map(bytes_in, among))
    while left := -count - len(picks):
        some = cell.rng.choices(among, k=min(left, PICKED_AT_ONCE))
        size_bytes += sum(map(bytes_in, some))
        cell.check_picks(left, size_bytes + (left - len(some)) * least_bytes)
        picks += cell.counted(some)
    return picks


def picks_in(text: bytes, *, has_pairs: bool = False) -> int:
    """Read how many members a command picks; negative: it may pick one several times.

    Raises:
        CommandError: it is no integer, or is out of the range that Redis accepts.
    """
    count = integer(text)
    if abs(count) > INTEGER_MAX // (2 if has_pairs else 1):
        raise CommandError("ERR value is out of range")
    return count


# ---------------------------------------------------------------------- hashes


def hset(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HSET key field value [field value ...]."""
    return _set(cell, pairs_of(arguments, "hset"))


def _set(cell: Value, pairs: Sequence[tuple[bytes, bytes]]) -> int:
    fields = cell.members(Hash)
    before = len(fields)
    fields.update(pairs)
    cell.keep(fields)
    return len(fields) - before


def hmset(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HMSET key field value [field value ...]."""
    _set(cell, pairs_of(arguments, "hmset"))
    return OK


def hsetnx(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HSETNX key field value."""
    fields = cell.members(Hash)
    if arguments[0] in fields:
        return 0
    return hset(cell, arguments)


def hget(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HGET key field."""
    return cell.members(Hash).get(arguments[0])


def hmget(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HMGET key field [field ...]."""
    return list(map(cell.members(Hash).among(arguments).get, arguments))


def hgetall(cell: Value, _: Sequence[bytes]) -> Answer:
    """HGETALL key."""
    return cast("dict[bytes, Answer]", cell.members(Hash).copy())


def hdel(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HDEL key field [field ...]."""
    return without(cell, cell.members(Hash), arguments)


def fields_in(arguments: Sequence[bytes]) -> Sequence[bytes]:
    """Read `FIELDS numfields field [field ...]`; raises `CommandError`."""
    if arguments[0].upper() != b"FIELDS":
        raise CommandError("ERR Mandatory argument FIELDS is missing or not at the right position")
    count = integer_from(1, arguments[1], "ERR Number of fields must be a positive integer")
    if count != len(arguments[2:]):
        raise CommandError("ERR The `numfields` parameter must match the number of arguments")
    return arguments[2:]


def hgetdel(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HGETDEL key FIELDS numfields field [field ...]."""
    fields = cell.members(Hash)
    names = fields_in(arguments)
    found = fields.among(names)
    values = {name: found[name] for name in names if name in found}
    without(cell, fields, [*values])
    return [values.pop(name, None) for name in names]


def hexists(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HEXISTS key field."""
    return int(arguments[0] in cell.members(Hash))


def hkeys(cell: Value, _: Sequence[bytes]) -> Answer:
    """HKEYS key."""
    return list(cell.members(Hash))


def hvals(cell: Value, _: Sequence[bytes]) -> Answer:
    """HVALS key."""
    return list(cell.members(Hash).values())


def hlen(cell: Value, _: Sequence[bytes]) -> Answer:
    """HLEN key."""
    return len(cell.members(Hash))


def hstrlen(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HSTRLEN key field."""
    return len(cell.members(Hash).get(arguments[0]) or b"")


def _number_in(fields: Named[bytes], field: bytes) -> bytes:
    text = fields.get(field)
    return b"0" if text is None else text


def hincrby(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HINCRBY key field increment."""
    field = arguments[0]
    amount = integer(arguments[1])
    fields = cell.members(Hash)
    try:
        total = integer(_number_in(fields, field)) + amount
    except CommandError:
        raise CommandError("ERR hash value is not an integer") from None
    if not INTEGER_MIN <= total <= INTEGER_MAX:
        raise CommandError("ERR increment or decrement would overflow")
    fields[field] = b"%d" % total
    cell.keep(fields)
    return total


def hincrbyfloat(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HINCRBYFLOAT key field increment."""
    field, increment = arguments[:2]
    if increment.strip(b"+-").lower() in (b"inf", b"infinity", b"nan"):
        raise CommandError("ERR value is NaN or Infinity")
    added(b"0", increment)  # a bad increment is refused before the key is looked at
    fields = cell.members(Hash)
    try:
        total = added(_number_in(fields, field), increment)
    except CommandError as error:
        if error.problem in (UNUSUAL_FLOAT, NOT_FINITE):
            raise
        raise CommandError("ERR hash value is not a float") from None
    fields[field] = total
    cell.keep(fields)
    return total


def hrandfield(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HRANDFIELD key [count [WITHVALUES]]."""
    fields = cell.members(Hash)
    if not arguments:
        return next(iter(chosen(cell, fields, 1)), None)
    has_values = [word.upper() for word in arguments[1:]] == [b"WITHVALUES"]
    if len(arguments) > 1 and not has_values:
        raise CommandError(SYNTAX)
    picks = chosen(cell, fields, picks_in(arguments[0], has_pairs=has_values), as_pairs=has_values)
    return Pairs(picks) if has_values else picks


# ---------------------------------------------------------------------- sets


def sadd(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SADD key member [member ...]."""
    members = cell.members(Set)
    before = len(members)
    members.update(zip(arguments, repeat(None)))
    if len(members) > before:
        cell.keep(members)
    return len(members) - before


def srem(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SREM key member [member ...]."""
    return without(cell, cell.members(Set), arguments)


def without(cell: Value, members: Named[Any], names: Sequence[bytes]) -> int:
    """Remove members of the collection of a key; returns how many were removed."""
    before = len(members)
    members.remove(names)
    if len(members) < before:
        cell.keep(members)
    return before - len(members)


def smembers(cell: Value, _: Sequence[bytes]) -> Answer:
    """SMEMBERS key; SUNION, SINTER and SDIFF join the answers for several keys."""
    return SetMembers(cell.members(Set))


def sismember(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SISMEMBER key member."""
    return int(arguments[0] in cell.members(Set))


def smismember(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SMISMEMBER key member [member ...]."""
    members = cell.members(Set).among(arguments)
    return [int(name in members) for name in arguments]


def scard(cell: Value, _: Sequence[bytes]) -> Answer:
    """SCARD key."""
    return len(cell.members(Set))


def spop(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SPOP key [count]."""
    count, members = count_in(arguments), cell.members(Set)
    names = chosen(cell, members, count)
    without(cell, members, names)
    return SetMembers(names) if arguments else next(iter(names), None)


def srandmember(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SRANDMEMBER key [count]."""
    if len(arguments) > 1:
        raise CommandError(SYNTAX)
    members = cell.members(Set)
    if arguments:
        return list[Answer](chosen(cell, members, picks_in(arguments[0])))
    return next(iter(chosen(cell, members, 1)), None)
