"""Commands that move or copy a value or a member to another key, and MSETNX."""

from collections.abc import Sequence
from typing import Final

from cluster.redis.core.commands import hashes
from cluster.redis.core.commands.answers import OK, Answer, ErrorCause, Problem
from cluster.redis.core.commands.cell import SYNTAX, CommandError
from cluster.redis.core.commands.lists import NO_KEY
from cluster.redis.core.commands.packed import Set
from cluster.redis.core.ordered.commands.backlogs import note_pop
from cluster.redis.core.ordered.commands.elements import RowList
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows

SIDES: Final = (b"LEFT", b"RIGHT")


def is_first_of(choices: tuple[bytes, bytes], word: bytes) -> bool:
    """Which of two words this is; raises `CommandError` if it is neither."""
    if word.upper() not in choices:
        raise CommandError(SYNTAX)
    return word.upper() == choices[0]


def _move_key(keys: KeyRows, arguments: Sequence[bytes], *, replaces: bool) -> Answer:
    """RENAME source target, which `replaces` an existing target, or RENAMENX."""
    source = keys.cell(arguments[0])
    if source.is_absent:
        raise CommandError(NO_KEY)
    target = keys.cell(arguments[1])
    is_moved = source.key != target.key and (replaces or target.is_absent)
    if is_moved:
        source.give(target, is_copy=False)
    return OK if replaces else int(is_moved)


@ON_ROWS.executes("rename")
def _rename(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _move_key(keys, arguments, replaces=True)


@ON_ROWS.executes("renamenx")
def _renamenx(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _move_key(keys, arguments, replaces=False)


@ON_ROWS.executes("copy")
def _copy(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    options = [word.upper() for word in arguments[2:]]
    if b"DB" in options[:-1]:
        raise CommandError(
            Problem(
                "ERR COPY between databases is not supported: omit DB",
                cause=ErrorCause.UNKNOWN_COMMAND,
            )
        )
    if any(word != b"REPLACE" for word in options):
        raise CommandError(SYNTAX)
    if arguments[0] == arguments[1]:
        raise CommandError("ERR source and destination objects are the same")
    source, target = map(keys.cell, arguments[:2])
    if source.is_absent or not (options or target.is_absent):
        return 0
    source.give(target, is_copy=True)
    return 1


@ON_ROWS.executes("msetnx")
def _msetnx(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    pairs = hashes.pairs_of(arguments, "msetnx")
    if not all(cell.is_absent for cell in keys.cells(arguments[::2])):
        return 0
    for cell, (_, value) in zip(keys.cells(arguments[::2]), pairs, strict=True):
        cell.replace(value)
    return 1


def lmove(keys: KeyRows, arguments: Sequence[bytes], *, waits: bool = False) -> Answer:
    """LMOVE source destination LEFT | RIGHT LEFT | RIGHT."""
    from_left, to_left = (is_first_of(SIDES, word) for word in arguments[2:])
    source = keys.cell(arguments[0])
    source_list = source.collection(RowList)
    if not source_list:
        note_pop(keys, source.key, took=False, waits=waits)
        return None
    target = source if arguments[1] == source.key else keys.cell(arguments[1])
    target_list = target.collection(RowList)
    moved = source_list.take(1, is_left=from_left)
    target_list.push(moved, is_left=to_left)
    target.keep(target_list)
    source.keep(source_list)
    note_pop(keys, source.key, took=True, waits=waits)
    return moved[0]


ON_ROWS.executes("lmove")(lmove)  # as a decorator, it would hide `waits` from type checkers


@ON_ROWS.executes("rpoplpush")
def rpoplpush(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """RPOPLPUSH source destination."""
    return lmove(keys, [*arguments, b"RIGHT", b"LEFT"])


@ON_ROWS.executes("smove")
def _smove(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """SMOVE source destination member."""
    source = keys.cell(arguments[0])
    member = arguments[2:]
    if source.is_absent:
        return 0
    target = keys.cell(arguments[1])
    target.members(Set)  # its type is checked even if nothing moves
    if source.key == target.key:
        return hashes.sismember(source, member)
    if not hashes.srem(source, member):
        return 0
    hashes.sadd(target, member)
    return 1
