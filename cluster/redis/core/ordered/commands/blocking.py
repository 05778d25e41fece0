"""Pops from the first of several keys, and the commands that wait.

Here none of them waits: they answer as within MULTI. `wait_of` says what the caller may wait for.
"""

from collections.abc import Callable, Sequence
from decimal import ROUND_CEILING
from typing import Final, TypeAlias

from cluster.core.storage.integers import INTEGER_MAX
from cluster.redis.core.commands import lists, sorted_sets
from cluster.redis.core.commands.answers import NO_LIST, Answer
from cluster.redis.core.commands.cell import SYNTAX, CommandError, integer_from, long_double_in
from cluster.redis.core.commands.table import RedisCommand
from cluster.redis.core.ordered.commands import streams
from cluster.redis.core.ordered.commands.backlogs import note_pop
from cluster.redis.core.ordered.commands.elements import RowList
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows, RowCell
from cluster.redis.core.ordered.commands.moves import SIDES, is_first_of, lmove

_SCORES: Final = (b"MIN", b"MAX")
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
    if command.find_keys is not None:  # it counts its keys, and has its timeout before them
        names, _, _ = _pop_in(words[2:], SIDES if command.group == "list" else _SCORES)
        return [*names], _seconds(words[1])
    if command.last > 0:  # it moves from its first key to its last, and may name their sides
        for word in words[command.last + 1 : -1]:
            is_first_of(SIDES, word)
        return [words[1]], _seconds(words[-1])
    return [*words[1:-1]], _seconds(words[-1])


def group_of(command: RedisCommand, words: Sequence[bytes]) -> bytes | None:
    """The consumer group for which a blocking command reads, if any."""
    is_in_group = command.name == "xreadgroup"
    return streams.read_in(words[1:], command.name).reader[0] if is_in_group else None


def _seconds(text: bytes) -> float:
    """Read a timeout. Like Redis, round it up to milliseconds, so that a tiny one still ends."""
    seconds = long_double_in(text, "ERR timeout is not a float or out of range")
    milliseconds = (seconds * 1000).to_integral_value(ROUND_CEILING)
    if milliseconds < 0:
        raise CommandError("ERR timeout is negative")
    if milliseconds > INTEGER_MAX:
        raise CommandError("ERR timeout is out of range")
    return int(milliseconds) / 1000


def _pop_in(
    arguments: Sequence[bytes], ends: tuple[bytes, bytes]
) -> tuple[Sequence[bytes], bool, int]:
    """The keys of LMPOP or ZMPOP, whether it takes from the first end, and how many."""
    stop = 1 + integer_from(1, arguments[0], "ERR numkeys should be greater than 0")
    if stop >= len(arguments):
        raise CommandError(SYNTAX)
    is_first = is_first_of(ends, arguments[stop])
    options = arguments[stop + 1 :]
    count = 1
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


def _pop_many(take: _Taker, keys: KeyRows, arguments: Sequence[bytes], *, waits: bool) -> Answer:
    names, is_first, count = _pop_in(arguments, SIDES if take is _elements else _SCORES)
    for key in names:
        taken = take(keys.cell(key), count, is_first)
        if waits or take is _elements:  # the members of a polled sorted set may not be due yet
            note_pop(keys, key, took=taken, waits=waits)
        if taken:
            return [key, taken]
    return NO_LIST


def _pop_one(take: _Taker, keys: KeyRows, arguments: Sequence[bytes], *, is_first: bool) -> Answer:
    """Take one member from the first key that has any. The last argument is the timeout."""
    for key in arguments[:-1]:
        for taken in take(keys.cell(key), 1, is_first):
            note_pop(keys, key, took=True)
            return [key, *taken] if isinstance(taken, list) else [key, taken]
        note_pop(keys, key, took=False)
    return NO_LIST


@ON_ROWS.executes("lpop")
def _lpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _polled(keys, arguments[0], lists.lpop(keys.cell(arguments[0]), arguments[1:]))


@ON_ROWS.executes("rpop")
def _rpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _polled(keys, arguments[0], lists.rpop(keys.cell(arguments[0]), arguments[1:]))


def _polled(keys: KeyRows, key: bytes, answer: Answer) -> Answer:
    note_pop(keys, key, took=key in keys.changed, waits=False)
    return answer


@ON_ROWS.executes("lmpop")
def _lmpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_many(_elements, keys, arguments, waits=False)


@ON_ROWS.executes("zmpop")
def _zmpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_many(_members, keys, arguments, waits=False)


@ON_ROWS.executes("blmpop")
def _blmpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_many(_elements, keys, arguments[1:], waits=True)


@ON_ROWS.executes("bzmpop")
def _bzmpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_many(_members, keys, arguments[1:], waits=True)


@ON_ROWS.executes("blpop")
def _blpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_one(_elements, keys, arguments, is_first=True)


@ON_ROWS.executes("brpop")
def _brpop(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_one(_elements, keys, arguments, is_first=False)


@ON_ROWS.executes("bzpopmin")
def _bzpopmin(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_one(_members, keys, arguments, is_first=True)


@ON_ROWS.executes("bzpopmax")
def _bzpopmax(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _pop_one(_members, keys, arguments, is_first=False)


@ON_ROWS.executes("blmove")
def _blmove(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return lmove(keys, arguments[:-1], waits=True)


@ON_ROWS.executes("brpoplpush")
def _brpoplpush(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return lmove(keys, [*arguments[:-1], b"RIGHT", b"LEFT"], waits=True)
