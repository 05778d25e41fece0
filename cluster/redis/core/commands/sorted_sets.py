"""Commands on sorted sets."""

import re
from collections.abc import Iterable, Sequence, Sized
from itertools import islice
from math import inf, isinf, isnan, nextafter
from typing import Final

import attrs

from cluster.redis.core.commands.answers import NO_LIST, Answer, Pairs, without_negative_zero
from cluster.redis.core.commands.cell import SYNTAX, CommandError, count_in, integer, no_float
from cluster.redis.core.commands.hashes import chosen, picks_in, without
from cluster.redis.core.commands.interface import Scores, Value
from cluster.redis.core.commands.lists import places_of
from cluster.redis.core.commands.packed import Ranked, SortedSet

NOT_FLOAT: Final = "ERR value is not a valid float"
_SCORE_CHARS_MAX: Final = 512
_FINITE_AND_NOT_ZERO: Final = re.compile(rb"[-+]?[0.]*+[1-9]")


def score_in(text: bytes, error: str = NOT_FLOAT) -> float:
    """Read a number that neither overflows nor underflows a double; raises as `float_in`."""
    score = float_in(text, error)
    if (isinf(score) or not score) and _FINITE_AND_NOT_ZERO.match(text):
        raise CommandError(error)
    return score


def float_in(text: bytes, error: str) -> float:
    """Read a number, which may be rounded to zero or infinity.

    Raises:
        CommandError: with this text, if it is none.
    """
    try:
        score = float(text) if len(text) <= _SCORE_CHARS_MAX and b"_" not in text else None
    except ValueError:
        score = None
    if score is None or isnan(score) or text != text.strip():
        raise no_float(text, error)
    return score


def _sorted(cell: Value) -> Scores:
    """The members, for a command that needs their order."""
    members = cell.members(SortedSet)
    cell.handled += len(members)
    return members


def members_answer(rows: Iterable[Ranked], *, has_scores: bool) -> Answer:
    """Members as an answer."""
    if has_scores:
        return Pairs([member, score] for score, member in rows)
    return [member for _, member in rows]


# ---------------------------------------------------------------------- changing


def zadd(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]."""
    options, rest = _zadd_options(arguments)
    pairs = [(score_in(score), member) for score, member in zip(rest[::2], rest[1::2], strict=True)]
    members = cell.members(SortedSet)
    added = changed = 0
    score: float | None = None
    stored, scores = members.among(member for _, member in pairs), dict[bytes, float]()
    for given, member in cell.counted(pairs):
        before = scores.get(member, stored.get(member))
        score = _new_score(before, given, options)
        if score is not None and score != before:
            scores[member] = without_negative_zero(score)
            if before is None:
                added += 1
            changed += 1
    if changed:
        members.update(scores.items())
        cell.keep(members)
    if b"INCR" in options:
        return score
    return changed if b"CH" in options else added


def _zadd_options(arguments: Sequence[bytes]) -> tuple[set[bytes], list[bytes]]:
    """The options of ZADD, checked against each other, and the words after them."""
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
    return options, rest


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


def zincrby(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZINCRBY key increment member."""
    return zadd(cell, [b"INCR", *arguments])


def zrem(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREM key member [member ...]."""
    return without(cell, cell.members(SortedSet), arguments)


def _remove(cell: Value, rows: Iterable[Ranked]) -> int:
    return without(cell, cell.members(SortedSet), [member for _, member in rows])


def zpopmin(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZPOPMIN key [count]."""
    return _pop(cell, arguments, is_highest=False)


def zpopmax(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZPOPMAX key [count]."""
    return _pop(cell, arguments, is_highest=True)


def _pop(cell: Value, arguments: Sequence[bytes], *, is_highest: bool) -> Answer:
    """ZPOPMIN or ZPOPMAX key [count]."""
    taken = take(cell, count_in(arguments), is_highest=is_highest)
    if arguments:
        return members_answer(taken, has_scores=True)
    if not taken:
        return []
    score, member = taken[0]
    return [member, score]


def take(cell: Value, count: int, *, is_highest: bool) -> list[Ranked]:
    """Remove up to this many members with the lowest or highest scores."""
    taken = list(islice(_sorted(cell).by_score(-inf, inf, is_reversed=is_highest), count))
    _remove(cell, taken)
    return taken


# ---------------------------------------------------------------------- reading


def zcard(cell: Value, _: Sequence[bytes]) -> Answer:
    """ZCARD key."""
    return len(cell.members(SortedSet))


def zscore(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZSCORE key member."""
    return cell.members(SortedSet).get(arguments[0])


def zmscore(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZMSCORE key member [member ...]."""
    return list(map(cell.members(SortedSet).among(arguments).get, arguments))


def zrank(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZRANK key member [WITHSCORE]."""
    return _rank(cell, arguments, "zrank")


def zrevrank(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREVRANK key member [WITHSCORE]."""
    return _rank(cell, arguments, "zrevrank")


def _rank(cell: Value, arguments: Sequence[bytes], command: str) -> Answer:
    """ZRANK or ZREVRANK key member [WITHSCORE]."""
    member, *options = arguments
    if len(options) > 1:
        raise CommandError(f"ERR wrong number of arguments for '{command}' command")
    if options and options[0].upper() != b"WITHSCORE":
        raise CommandError(SYNTAX)
    members = _sorted(cell)
    score = members.get(member)
    if score is None:
        return NO_LIST if options else None
    rank = members.rank(member, score)
    rank = rank if command == "zrank" else len(members) - 1 - rank
    return [rank, score] if options else rank


def zrandmember(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZRANDMEMBER key [count [WITHSCORES]]."""
    members = cell.members(SortedSet)
    if not arguments:
        return next(iter(chosen(cell, members, 1)), None)
    has_scores = [word.upper() for word in arguments[1:]] == [b"WITHSCORES"]
    if len(arguments) > 1 and not has_scores:
        raise CommandError(SYNTAX)
    picks = chosen(cell, members, picks_in(arguments[0], has_pairs=has_scores), as_pairs=has_scores)
    return Pairs(picks) if has_scores else picks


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


def _ranged(cell: Value, first: bytes, last: bytes, wanted: _Range) -> Answer:
    return members_answer(_within(cell, first, last, wanted), has_scores=wanted.has_scores)


def _within(cell: Value, first: bytes, last: bytes, wanted: _Range) -> Iterable[Ranked]:
    if wanted.by == b"RANK":
        return _by_rank(cell, first, last, is_reversed=wanted.is_reversed)
    low, high = (last, first) if wanted.is_reversed else (first, last)
    by = _by_score if wanted.by == b"BYSCORE" else _by_name
    rows = by(cell, low, high, is_reversed=wanted.is_reversed, skip=max(0, wanted.offset))
    if wanted.offset < 0:
        return ()
    return islice(rows, None if wanted.count < 0 else wanted.count)


def _by_rank(cell: Value, first: bytes, last: bytes, *, is_reversed: bool = False) -> list[Ranked]:
    """The members from one place to another."""
    start, stop = integer(first), integer(last)
    members = _sorted(cell)
    places = places_of(len(members), start, stop)
    if not places:
        return []
    behind = len(members) - places.stop
    is_turned = behind < places.start  # the other end is nearer
    skip = min(behind, places.start)
    found = members.by_score(-inf, inf, is_reversed=is_reversed != is_turned, skip=skip)
    return [*islice(found, len(places))][:: -1 if is_turned else 1]


def _by_score(
    cell: Value, low: bytes, high: bytes, *, is_reversed: bool = False, skip: int = 0
) -> Iterable[Ranked]:
    min_score, max_score = _bounds(low, high)
    return _sorted(cell).by_score(min_score, max_score, is_reversed=is_reversed, skip=skip)


def _bounds(low: bytes, high: bytes) -> tuple[float, float]:
    """The lowest and highest score between two bounds, which `(` leaves out."""
    error = "ERR min or max is not a float"
    min_score, max_score = (float_in(each.removeprefix(b"("), error) for each in (low, high))
    is_above = low.startswith(b"(")
    is_below = high.startswith(b"(")
    # This holds for infinity, too, which has no next number.
    if min_score == max_score and (is_above or is_below):
        return inf, -inf
    min_score = nextafter(min_score, inf) if is_above else min_score
    max_score = nextafter(max_score, -inf) if is_below else max_score
    return min_score, max_score


def _by_name(
    cell: Value, low: bytes, high: bytes, *, is_reversed: bool = False, skip: int = 0
) -> Iterable[Ranked]:
    """The members between two bounds: `[a` with a, `(a` without; `-` and `+` are none."""
    for bound in (low, high):
        if bound not in (b"-", b"+") and bound[:1] not in (b"[", b"("):
            raise CommandError("ERR min or max not valid string range item")
    members = _sorted(cell)
    if low == b"+":
        return ()
    # A name with a zero byte appended is the next possible name.
    start = low[1:] + b"\0" * low.startswith(b"(")
    stop = None if high == b"+" else high[1:] + b"\0" * high.startswith(b"[")
    return members.by_name(start, stop, is_reversed=is_reversed, skip=skip)


def range_to_store(cell: Value, arguments: Sequence[bytes]) -> list[Ranked]:
    """The members that ZRANGESTORE takes from a key, given the arguments after it."""
    first, last, *words = arguments
    if b"WITHSCORES" in map(bytes.upper, words):
        raise CommandError(SYNTAX)
    wanted = _options(words, b"RANK", is_reversed=False, is_fixed=False)
    return list(_within(cell, first, last, wanted))


def zrange(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"RANK", is_reversed=False, is_fixed=False))


def zrevrange(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREVRANGE key start stop [WITHSCORES]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"RANK", is_reversed=True, is_fixed=True))


def zrangebyscore(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"BYSCORE", is_reversed=False, is_fixed=True))


def zrevrangebyscore(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"BYSCORE", is_reversed=True, is_fixed=True))


def zrangebylex(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZRANGEBYLEX key min max [LIMIT offset count]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"BYLEX", is_reversed=False, is_fixed=True))


def zrevrangebylex(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREVRANGEBYLEX key max min [LIMIT offset count]."""
    first, last, *words = arguments
    return _ranged(cell, first, last, _options(words, b"BYLEX", is_reversed=True, is_fixed=True))


def zcount(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZCOUNT key min max."""
    min_score, max_score = _bounds(*arguments)
    return _sorted(cell).count(min_score, max_score)


def zlexcount(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZLEXCOUNT key min max."""
    found = _by_name(cell, *arguments)
    # An ordinary database gives a list. An ordered one need not read all members to count them.
    if isinstance(found, Sized):
        return len(found)
    ends = [*islice(found, 1), *islice(_by_name(cell, *arguments, is_reversed=True), 1)]
    if len({score for score, _ in ends}) == 1:  # then all between the ends are in the range
        first, last = (cell.members(SortedSet).rank(name, score) for score, name in ends)
        return last - first + 1
    return len(list(_by_name(cell, *arguments)))


def zremrangebyscore(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREMRANGEBYSCORE key min max."""
    return _remove(cell, _by_score(cell, *arguments))


def zremrangebylex(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREMRANGEBYLEX key min max."""
    return _remove(cell, _by_name(cell, *arguments))


def zremrangebyrank(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZREMRANGEBYRANK key start stop."""
    return _remove(cell, _by_rank(cell, *arguments))
