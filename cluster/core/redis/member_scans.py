"""HSCAN, SSCAN and ZSCAN: the members of a collection, which are all in one page."""

from collections.abc import Callable, Sequence
from typing import Any

from cluster.core.redis.answers import Answer, number_text
from cluster.core.redis.cell import SYNTAX, CommandError, KeyCell, integer
from cluster.core.redis.packed import Hash, Set, SortedSet
from cluster.core.redis.patterns import glob


def hscan(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]."""
    has_values = [word.upper() for word in arguments[-1:]] != [b"NOVALUES"]
    matches = _matching(cell, Hash, arguments if has_values else arguments[:-1])
    found: list[Answer] = []
    for field, value in cell.members(Hash).items():
        if matches(field):
            found += (field, value) if has_values else (field,)
    return [b"0", found]


def sscan(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """SSCAN key cursor [MATCH pattern] [COUNT count]."""
    matches = _matching(cell, Set, arguments)
    return [b"0", [member for member in cell.members(Set) if matches(member)]]


def zscan(cell: KeyCell, arguments: Sequence[bytes]) -> Answer:
    """ZSCAN key cursor [MATCH pattern] [COUNT count]."""
    matches = _matching(cell, SortedSet, arguments)
    found: list[Answer] = []
    for member, score in cell.members(SortedSet).items():
        if matches(member):
            found += (member, number_text(score))
    return [b"0", found]


def _matching(
    cell: KeyCell, kind: type[Any], arguments: Sequence[bytes]
) -> Callable[[bytes], bool]:
    """Check cursor, type and options in turn; returns whether a name matches the pattern."""
    cursor, *options = arguments
    if not cursor.isdigit():
        raise CommandError("ERR invalid cursor")
    if not cell.members(kind):  # Redis does not read the options then
        options = []
    given = {word.upper(): value for word, value in zip(options[::2], options[1::2], strict=False)}
    if len(options) % 2 or not given.keys() <= {b"MATCH", b"COUNT"}:
        raise CommandError(SYNTAX)
    if integer(given.get(b"COUNT", b"1")) < 1:
        raise CommandError(SYNTAX)
    return glob(given.get(b"MATCH", b"*"))
