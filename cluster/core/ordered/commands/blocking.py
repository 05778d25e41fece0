"""Pops from the first of several keys, and the commands that wait.

Here none of them waits: they answer as within MULTI. `wait_of` says what the caller may wait for.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, TypeAlias

from cluster.core.ordered.commands import streams
from cluster.core.ordered.commands.elements import RowList
from cluster.core.ordered.commands.keys import KeyRows, KeysFunction, RowCell
from cluster.core.ordered.commands.moves import SIDES, is_first_of, lmove, rpoplpush
from cluster.core.redis import sorted_sets
from cluster.core.redis.answers import NO_LIST, Answer
from cluster.core.redis.cell import SYNTAX, CommandError, integer_from
from cluster.core.redis.table import RedisCommand
from cluster.core.storage.integers import INTEGER_MAX

_SCORES: Final = (b"MIN", b"MAX")
_ENDS: Final = {"blmpop": SIDES, "bzmpop": _SCORES}
_Taker: TypeAlias = Callable[[RowCell, int, bool], Sequence[Answer]]
"""Takes up to a number of members, from the first end or else from the last."""


def wait_of(command: RedisCommand, words: Sequence[bytes]) -> tuple[list[bytes], float]:
    """The keys that a blocking command waits for, and how many seconds; 0 means for ever.

    There are no keys for XREAD without BLOCK, which does not wait. A caller that asks again would
    miss entries with `$`, which is another id each time, so it has to replace that first.

    Raises:
        CommandError: the arguments are wrong.
    """
    if command.group == "stream":
        wanted = streams.read_in(words[1:], command.name)
        if wanted.block_ms is None:
            return [], 0.0
        return [*wanted.keys], wanted.block_ms / 1000
    if command.name in _ENDS:
        names, _, _ = _pop_in(words[2:], _ENDS[command.name])
        return [*names], _seconds(words[1])
    if command.name == "blmove":
        for word in words[3:5]:
            is_first_of(SIDES, word)
    is_move = command.name in ("blmove", "brpoplpush")
    return [*words[1 : 2 if is_move else -1]], _seconds(words[-1])


def group_of(command: RedisCommand, words: Sequence[bytes]) -> bytes | None:
    """The consumer group for which a blocking command reads, if any."""
    is_in_group = command.name == "xreadgroup"
    return streams.read_in(words[1:], command.name).reader[0] if is_in_group else None


def _seconds(text: bytes) -> float:
    seconds = sorted_sets.score_in(text, "ERR timeout is not a float or out of range")
    if seconds < 0:
        raise CommandError("ERR timeout is negative")
    if seconds * 1000 > INTEGER_MAX:
        raise CommandError("ERR timeout is out of range")
    return seconds


def _pop_in(
    arguments: Sequence[bytes], ends: tuple[bytes, bytes]
) -> tuple[Sequence[bytes], bool, int]:
    """The keys of LMPOP or ZMPOP, whether it takes from the first end, and how many."""
    stop = 1 + integer_from(1, arguments[0], "ERR numkeys should be greater than 0")
    if stop >= len(arguments):
        raise CommandError(SYNTAX)
    is_first, options, count = is_first_of(ends, arguments[stop]), arguments[stop + 1 :], 1
    if len(options) > 1 and options[0].upper() == b"COUNT":
        count = integer_from(1, options[1], "ERR count should be greater than 0")
        options = options[2:]
    if options:
        raise CommandError(SYNTAX)
    return arguments[1:stop], is_first, count


def _elements(cell: RowCell, count: int, is_left: bool) -> Sequence[Answer]:
    items = cell.collection(RowList)
    taken = items.take(count, is_left=is_left)
    cell.keep(items)
    return taken


def _members(cell: RowCell, count: int, is_lowest: bool) -> Sequence[Answer]:
    taken = sorted_sets.take(cell, count, is_highest=not is_lowest)
    return [[member, score] for score, member in taken]


def _pop_many(
    take: _Taker, ends: tuple[bytes, bytes], keys: KeyRows, arguments: Sequence[bytes]
) -> Answer:
    names, is_first, count = _pop_in(arguments, ends)
    for key in names:
        if taken := take(keys.cell(key), count, is_first):
            return [key, taken]
    return NO_LIST


def _pop_one(take: _Taker, is_first: bool, keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    for key in arguments[:-1]:
        for taken in take(keys.cell(key), 1, is_first):
            return [key, *taken] if isinstance(taken, list) else [key, taken]
    return NO_LIST


FUNCTIONS: Final[Mapping[str, KeysFunction]] = {
    "lmpop": partial(_pop_many, _elements, SIDES),
    "zmpop": partial(_pop_many, _members, _SCORES),
    "blmpop": lambda keys, arguments: _pop_many(_elements, SIDES, keys, arguments[1:]),
    "bzmpop": lambda keys, arguments: _pop_many(_members, _SCORES, keys, arguments[1:]),
    "blpop": partial(_pop_one, _elements, True),
    "brpop": partial(_pop_one, _elements, False),
    "bzpopmin": partial(_pop_one, _members, True),
    "bzpopmax": partial(_pop_one, _members, False),
    "blmove": lambda keys, arguments: lmove(keys, arguments[:-1]),
    "brpoplpush": lambda keys, arguments: rpoplpush(keys, arguments[:-1]),
}
