"""Commands on lists. Each reads the whole list, and writes it if it has changed."""

from collections.abc import Sequence
from typing import Final

from cluster.core.redis.answers import NO_LIST, OK, Answer
from cluster.core.redis.cell import SYNTAX, CommandError, KeyCell, count_in, integer

_NO_KEY: Final = "ERR no such key"

_NO_RANK: Final = (
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use "
    "negative to start from the end of the list"
)


def lpush(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LPUSH key element [element ...]."""
    items = [*reversed(arguments), *cell.members(list)]
    cell.keep(items)
    return len(items)


def rpush(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """RPUSH key element [element ...]."""
    items = [*cell.members(list), *arguments]
    cell.keep(items)
    return len(items)


def lpushx(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LPUSHX key element [element ...]."""
    return lpush(cell, arguments) if cell.members(list) else 0


def rpushx(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """RPUSHX key element [element ...]."""
    return rpush(cell, arguments) if cell.members(list) else 0


def lpop(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LPOP key [count]."""
    return _pop(cell, arguments, count_in(arguments, "lpop"), is_left=True)


def rpop(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """RPOP key [count]."""
    return _pop(cell, arguments, count_in(arguments, "rpop"), is_left=False)


def _pop(cell: KeyCell, arguments: Sequence[bytes], count: int, *, is_left: bool) -> Answer:
    items = cell.members(list)
    if not items:
        return NO_LIST if arguments else None
    middle = min(count, len(items)) if is_left else max(0, len(items) - count)
    taken, left = (items[:middle], items[middle:]) if is_left else (items[middle:], items[:middle])
    if taken:
        cell.keep(left)
    ordered = taken if is_left else taken[::-1]
    return list[Answer](ordered) if arguments else ordered[0]


def llen(cell: KeyCell, _: Sequence[bytes]) -> Answer:
    """LLEN key."""
    return len(cell.members(list))


def lrange(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LRANGE key start stop."""
    start, stop = map(integer, arguments)
    return list[Answer](part_of(cell.members(list), start, stop))


def part_of(items: list[bytes], start: int, stop: int) -> list[bytes]:
    """The items from one place to another; negative places count from the end."""
    start, stop = (at + len(items) if at < 0 else at for at in (start, stop))
    return items[max(0, start) : max(0, stop + 1)]


def lindex(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LINDEX key index."""
    items = cell.members(list)
    if not items:
        return None
    at = integer(arguments[0])
    return items[at] if -len(items) <= at < len(items) else None


def lset(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LSET key index element."""
    items = cell.members(list)
    if not items:
        raise CommandError(_NO_KEY)
    at = integer(arguments[0])
    if not -len(items) <= at < len(items):
        raise CommandError("ERR index out of range")
    items[at] = arguments[1]
    cell.keep(items)
    return OK


def lrem(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LREM key count element."""
    count, element = integer(arguments[0]), arguments[1]
    items = cell.members(list)
    places = [at for at, item in enumerate(items) if item == element]
    if count:
        places = places[:count] if count > 0 else places[count:]
    if places:
        gone = set(places)
        cell.keep([item for at, item in enumerate(items) if at not in gone])
    return len(places)


def ltrim(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LTRIM key start stop."""
    start, stop = map(integer, arguments)
    items = cell.members(list)
    left = part_of(items, start, stop)
    if len(left) < len(items):
        cell.keep(left)
    return OK


def linsert(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """LINSERT key BEFORE | AFTER pivot element."""
    where, pivot, element = arguments[0].upper(), *arguments[1:]
    if where not in (b"BEFORE", b"AFTER"):
        raise CommandError(SYNTAX)
    items = cell.members(list)
    if not items:
        return 0
    if pivot not in items:
        return -1
    items.insert(items.index(pivot) + (where == b"AFTER"), element)
    cell.keep(items)
    return len(items)


def lpos(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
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
    if len(options) % 2:
        raise CommandError(SYNTAX)
    rank, count, longest = given.get(b"RANK", 1), given.get(b"COUNT"), given.get(b"MAXLEN")
    items = cell.members(list)
    order = range(len(items)) if rank > 0 else range(len(items) - 1, -1, -1)
    places = [at for at in (order[:longest] if longest else order) if items[at] == element]
    places = places[abs(rank) - 1 :]
    if count is not None:
        return list[Answer](places[:count] if count else places)
    return places[0] if places else None
