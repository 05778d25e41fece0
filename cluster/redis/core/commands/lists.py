"""Commands on lists."""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from cluster.core.storage.integers import INTEGER_MAX
from cluster.redis.core.commands.answers import NO_LIST, OK, Answer
from cluster.redis.core.commands.cell import SYNTAX, CommandError, count_in, integer
from cluster.redis.core.commands.interface import Value
from cluster.redis.core.commands.packed import List

NO_KEY: Final = "ERR no such key"

_NO_RANK: Final = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use "
    "negative to start from the end of the list"
)


def lpush(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LPUSH key element [element ...]."""
    return _push(cell, arguments, is_left=True)


def rpush(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """RPUSH key element [element ...]."""
    return _push(cell, arguments, is_left=False)


def _push(cell: Value, elements: Sequence[bytes], *, is_left: bool) -> int:
    items = cell.members(List)
    items.push(elements, is_left=is_left)
    cell.keep(items)
    return len(items)


def lpushx(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LPUSHX key element [element ...]."""
    return lpush(cell, arguments) if cell.members(List) else 0


def rpushx(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """RPUSHX key element [element ...]."""
    return rpush(cell, arguments) if cell.members(List) else 0


def lpop(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LPOP key [count]."""
    return _pop(cell, arguments, count_in(arguments, "lpop"), is_left=True)


def rpop(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """RPOP key [count]."""
    return _pop(cell, arguments, count_in(arguments, "rpop"), is_left=False)


def _pop(cell: Value, arguments: Sequence[bytes], count: int, *, is_left: bool) -> Answer:
    """LPOP or RPOP; with a count in `arguments`, the answer is a list."""
    items = cell.members(List)
    if not items:
        return NO_LIST if arguments else None
    taken = items.take(count, is_left=is_left)
    if taken:
        cell.keep(items)
    return taken if arguments else taken[0]


def llen(cell: Value, _: Sequence[bytes]) -> Answer:
    """LLEN key."""
    return len(cell.members(List))


def lrange(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LRANGE key start stop."""
    start, stop = map(integer, arguments)
    items = cell.members(List)
    return items.part(places_of(len(items), start, stop))


def places_of(length: int, start: int, stop: int) -> range:
    """The places from one to another that exist; negative ones count from the end."""
    first = max(0, start + length) if start < 0 else start
    end = max(0, stop + length + 1) if stop < 0 else min(stop + 1, length)
    return range(first, end)


def lindex(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LINDEX key index."""
    items = cell.members(List)
    if not items:
        return None
    at = integer(arguments[0])
    return items[at % len(items)] if -len(items) <= at < len(items) else None


def lset(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LSET key index element."""
    items = cell.members(List)
    if not items:
        raise CommandError(NO_KEY)
    at = integer(arguments[0])
    if not -len(items) <= at < len(items):
        raise CommandError("ERR index out of range")
    items[at % len(items)] = arguments[1]
    cell.keep(items)
    return OK


def lrem(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LREM key count element."""
    count = integer(arguments[0])
    element = arguments[1]
    items = cell.members(List)
    removed = items.remove_equal(element, count)
    if removed:
        cell.keep(items)
    return removed


def ltrim(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LTRIM key start stop."""
    start, stop = map(integer, arguments)
    items = cell.members(List)
    kept = places_of(len(items), start, stop)
    if not kept:
        cell.end()
    elif len(kept) < len(items):
        items.trim(kept)
        cell.keep(items)
    return OK


def linsert(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LINSERT key BEFORE | AFTER pivot element."""
    where, pivot, element = arguments
    where = where.upper()
    if where not in (b"BEFORE", b"AFTER"):
        raise CommandError(SYNTAX)
    items = cell.members(List)
    if not items:
        return 0
    at = next(items.find(pivot, len(items), is_left=True), None)
    if at is None:
        return -1
    items.insert(at + 1 if where == b"AFTER" else at, element)
    cell.keep(items)
    return len(items)


def lpos(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """LPOS key element [RANK rank] [COUNT count] [MAXLEN length]."""
    element, *options = arguments
    given: dict[bytes, int] = {}
    for word, value in zip(map(bytes.upper, options[::2]), options[1::2], strict=False):
        if word not in (b"RANK", b"COUNT", b"MAXLEN"):
            raise CommandError(SYNTAX)
        if word != b"RANK" and not value.isdigit():
            raise CommandError(f"ERR {word.decode()} can't be negative")
        given[word] = integer(value)
        if given.get(b"RANK") == 0:
            raise CommandError(_NO_RANK)
        if given[word] < -INTEGER_MAX:
            bounds = f"{-INTEGER_MAX} and {INTEGER_MAX}"
            raise CommandError(f"ERR value is out of range, value must between {bounds}")
    if len(options) % 2:
        raise CommandError(SYNTAX)
    rank = given.get(b"RANK", 1)
    count = given.get(b"COUNT")
    compared_max = given.get(b"MAXLEN")
    items = cell.members(List)
    distances = items.find(element, compared_max or len(items), is_left=rank > 0)
    equal = (at if rank > 0 else len(items) - 1 - at for at in distances)
    places = islice(equal, abs(rank) - 1, None)
    return next(places, None) if count is None else list(islice(places, count or None))
