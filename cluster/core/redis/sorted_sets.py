"""Commands on sorted sets. Each reads the whole set, and writes it if it has changed."""

from collections.abc import Callable, Sequence
from math import isnan
from typing import Final, TypeAlias

import attrs

from cluster.core.redis.answers import NO_LIST, Answer, Pairs
from cluster.core.redis.cell import SYNTAX, CommandError, KeyCell, count_in, integer
from cluster.core.redis.hashes import chosen, picks_in
from cluster.core.redis.packed import SortedSet

NOT_FLOAT: Final = "ERR value is not a valid float"
_SCORE_CHARS_MAX: Final = 512

Row: TypeAlias = tuple[float, bytes]
"""Score and member, which is the order of a sorted set."""


def _score(text: bytes, error: str = NOT_FLOAT) -> float:
    try:
        score = float(text) if len(text) <= _SCORE_CHARS_MAX and b"_" not in text else None
    except ValueError:
        score = None
    if score is None or isnan(score) or text != text.strip():
        raise CommandError(error)
    return score


def _rows(cell: KeyCell) -> list[Row]:
    members = cell.members(SortedSet)
    cell.handled += len(members)
    return sorted((score, member) for member, score in members.items())


def _told(rows: Sequence[Row], *, has_scores: bool) -> Answer:
    if has_scores:
        return Pairs([member, score] for score, member in rows)
    return [member for _, member in rows]


# ---------------------------------------------------------------------- changing


def zadd(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]."""
    options = set[bytes]()
    rest = list(arguments)
    while rest and rest[0].upper() in (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"):
        options.add(rest.pop(0).upper())
    if not rest or len(rest) % 2:
        raise CommandError(SYNTAX)
    if {b"NX", b"XX"} <= options:
        raise CommandError("ERR XX and NX options at the same time are not compatible")
    if len(options & {b"NX", b"GT", b"LT"}) > 1:
        text = "GT, LT, and/or NX options at the same time are not compatible"
        raise CommandError(f"ERR {text}")
    if b"INCR" in options and len(rest) > 2:  # noqa: PLR2004 - one pair
        raise CommandError("ERR INCR option supports a single increment-element pair")
    pairs = [(_score(score), member) for score, member in zip(rest[::2], rest[1::2], strict=True)]
    members = cell.members(SortedSet)
    count = changed = 0
    score: float | None = None
    for given, member in pairs:
        before = members.get(member)
        score = _new_score(before, given, options)
        if score is not None and score != before:
            members[member] = score
            count += before is None
            changed += 1
    if changed:
        cell.keep(members)
    if b"INCR" in options:
        return score
    return changed if b"CH" in options else count


def _new_score(before: float | None, given: float, options: set[bytes]) -> float | None:
    """The score that a member gets; None if the options do not allow it."""
    if before is None:
        return None if b"XX" in options else given
    if b"NX" in options:
        return None
    score = before + given if b"INCR" in options else given
    if isnan(score):
        raise CommandError("ERR resulting score is not a number (NaN)")
    if (b"GT" in options and score <= before) or (b"LT" in options and score >= before):
        return None if b"INCR" in options else before
    return score


def zincrby(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZINCRBY key increment member."""
    return zadd(cell, [b"INCR", *arguments])


def zrem(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZREM key member [member ...]."""
    return _without(cell, arguments)


def _without(cell: KeyCell, names: Sequence[bytes]) -> int:
    members = cell.members(SortedSet)
    before = len(members)
    for name in names:
        members.pop(name, None)
    if len(members) < before:
        cell.keep(members)
    return before - len(members)


def zpopmin(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZPOPMIN key [count]."""
    count = count_in(arguments)
    return _pop(cell, _rows(cell), arguments, count)


def zpopmax(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZPOPMAX key [count]."""
    count = count_in(arguments)
    return _pop(cell, _rows(cell)[::-1], arguments, count)


def _pop(cell: KeyCell, rows: Sequence[Row], arguments: Sequence[bytes], count: int) -> Answer:
    taken = rows[:count]
    _without(cell, [member for _, member in taken])
    if arguments:
        return _told(taken, has_scores=True)
    return [taken[0][1], taken[0][0]] if taken else []


# ---------------------------------------------------------------------- reading


def zcard(cell: KeyCell, _: Sequence[bytes]) -> Answer:
    """ZCARD key."""
    return len(cell.members(SortedSet))


def zscore(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZSCORE key member."""
    return cell.members(SortedSet).get(arguments[0])


def zmscore(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZMSCORE key member [member ...]."""
    return list(map(cell.members(SortedSet).get, arguments))


def zrank(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZRANK key member [WITHSCORE]."""
    return _rank(cell, arguments, "zrank")


def zrevrank(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZREVRANK key member [WITHSCORE]."""
    return _rank(cell, arguments, "zrevrank")


def _rank(cell: KeyCell, arguments: Sequence[bytes], command: str) -> Answer:
    member, *options = arguments
    if len(options) > 1:
        raise CommandError(f"ERR wrong number of arguments for '{command}' command")
    if options and options[0].upper() != b"WITHSCORE":
        raise CommandError(SYNTAX)
    for rank, (score, each) in enumerate(_rows(cell)[:: 1 if command == "zrank" else -1]):
        if each == member:
            return [rank, score] if options else rank
    return NO_LIST if options else None


def zrandmember(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZRANDMEMBER key [count [WITHSCORES]]."""
    members = cell.members(SortedSet)
    if not arguments:
        return next(iter(chosen(cell, members, 1)), None)
    has_scores = [word.upper() for word in arguments[1:]] == [b"WITHSCORES"]
    if len(arguments) > 1 and not has_scores:
        raise CommandError(SYNTAX)
    names = chosen(cell, members, picks_in(arguments[0], has_pairs=has_scores))
    return _told([(members[name], name) for name in names], has_scores=has_scores)


# ---------------------------------------------------------------------- ranges


@attrs.frozen
class _Range:
    """How ZRANGE and the like choose members.

    Attributes:
        by: RANK, BYSCORE or BYLEX.
        is_reversed: whether the highest come first.
        offset: how many are left out.
        count: how many are returned; negative: all.
        has_scores: whether scores are returned, too.
    """

    by: bytes = b"RANK"
    is_reversed: bool = False
    offset: int = 0
    count: int = -1
    has_scores: bool = False


def _options(words: Sequence[bytes], by: bytes, *, is_reversed: bool, is_fixed: bool) -> _Range:
    """Read the options after the bounds; `is_fixed`: the command sets kind and direction."""
    found = _Range(by, is_reversed)
    rest = list(words)
    while rest:
        word = rest.pop(0).upper()
        if word == b"WITHSCORES":
            found = attrs.evolve(found, has_scores=True)
        elif word == b"LIMIT" and len(rest) > 1:
            offset, count = integer(rest.pop(0)), integer(rest.pop(0))
            found = attrs.evolve(found, offset=offset, count=count)
        elif word in (b"BYSCORE", b"BYLEX") and not is_fixed and found.by == b"RANK":
            found = attrs.evolve(found, by=word)
        elif word == b"REV" and not is_fixed and not found.is_reversed:
            found = attrs.evolve(found, is_reversed=True)
        else:
            raise CommandError(SYNTAX)
    if found.count != -1 and found.by == b"RANK":
        text = "LIMIT is only supported in combination with either BYSCORE or BYLEX"
        raise CommandError(f"{SYNTAX}, {text}")
    if found.has_scores and found.by == b"BYLEX":
        text = "WITHSCORES not supported in combination with BYLEX"
        raise CommandError(f"{SYNTAX}, {text}")
    return found


def _ranged(cell: KeyCell, first: bytes, last: bytes, wanted: _Range) -> Answer:
    if wanted.by == b"RANK":
        start, stop = integer(first), integer(last)
        rows = _rows(cell)
        rows = rows[::-1] if wanted.is_reversed else rows
        return _told(_part(rows, start, stop), has_scores=wanted.has_scores)
    low, high = (last, first) if wanted.is_reversed else (first, last)
    is_within = (_by_score if wanted.by == b"BYSCORE" else _by_name)(low, high)
    rows = [row for row in _rows(cell) if is_within(row)]
    rows = rows[::-1] if wanted.is_reversed else rows
    if wanted.offset < 0:
        return []
    end = None if wanted.count < 0 else wanted.offset + wanted.count
    return _told(rows[wanted.offset : end], has_scores=wanted.has_scores)


def _part(rows: list[Row], start: int, stop: int) -> list[Row]:
    start, stop = (at + len(rows) if at < 0 else at for at in (start, stop))
    return rows[max(0, start) : max(0, stop + 1)]


def _by_score(low: bytes, high: bytes) -> Callable[[Row], bool]:
    """Whether a score is between two bounds, which `(` leaves out."""
    error = "ERR min or max is not a float"
    least, most = (_score(each.removeprefix(b"("), error) for each in (low, high))
    is_above, is_below = low.startswith(b"("), high.startswith(b"(")

    def is_within(row: Row) -> bool:
        score = row[0]
        return (score > least if is_above else score >= least) and (
            score < most if is_below else score <= most
        )

    return is_within


def _by_name(low: bytes, high: bytes) -> Callable[[Row], bool]:
    """Whether a member is between two bounds: `[a` with a, `(a` without; `-` and `+` are none."""
    for bound in (low, high):
        if bound not in (b"-", b"+") and bound[:1] not in (b"[", b"("):
            raise CommandError("ERR min or max not valid string range item")

    def is_above(name: bytes) -> bool:
        if low in (b"-", b"+"):
            return low == b"-"
        return name > low[1:] if low.startswith(b"(") else name >= low[1:]

    def is_below(name: bytes) -> bool:
        if high in (b"-", b"+"):
            return high == b"+"
        return name < high[1:] if high.startswith(b"(") else name <= high[1:]

    return lambda row: is_above(row[1]) and is_below(row[1])


def zrange(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"RANK", is_reversed=False, is_fixed=False))


def zrevrange(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZREVRANGE key start stop [WITHSCORES]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"RANK", is_reversed=True, is_fixed=True))


def zrangebyscore(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"BYSCORE", is_reversed=False, is_fixed=True))


def zrevrangebyscore(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"BYSCORE", is_reversed=True, is_fixed=True))


def zrangebylex(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZRANGEBYLEX key min max [LIMIT offset count]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"BYLEX", is_reversed=False, is_fixed=True))


def zcount(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZCOUNT key min max."""
    return sum(map(_by_score(*arguments), _rows(cell)))


def zlexcount(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZLEXCOUNT key min max."""
    return sum(map(_by_name(*arguments), _rows(cell)))


def zremrangebyscore(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZREMRANGEBYSCORE key min max."""
    is_within = _by_score(*arguments)
    return _without(cell, [row[1] for row in _rows(cell) if is_within(row)])


def zremrangebylex(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZREMRANGEBYLEX key min max."""
    is_within = _by_name(*arguments)
    return _without(cell, [row[1] for row in _rows(cell) if is_within(row)])


def zremrangebyrank(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZREMRANGEBYRANK key start stop."""
    start, stop = map(integer, arguments)
    return _without(cell, [member for _, member in _part(_rows(cell), start, stop)])
