"""HSCAN, SSCAN and ZSCAN, and the arguments of SCAN."""

from collections.abc import Sequence
from typing import Final

import attrs

from cluster.redis.core.commands.answers import Answer, number_text
from cluster.redis.core.commands.cell import SYNTAX, CommandError, integer
from cluster.redis.core.commands.interface import Named, Value
from cluster.redis.core.commands.packed import Hash, Set, SortedSet
from cluster.redis.core.commands.patterns import glob

_CURSOR_DIGITS_MAX: Final = 20
"""Digits of the largest number of 64 bits."""


@attrs.define
class ScanOptions:
    """What a scan asks for.

    Attributes:
        count: about how many names it looks at.
        pattern: that they have to match.
        type_name: of the keys, in small letters; None: any.
    """

    count: int
    pattern: bytes
    type_name: bytes | None


def cursor_in(text: bytes) -> int:
    """Read a cursor; raises `CommandError` if it is none."""
    if text[:1] in (b"-", b"+") and text[1:].isdigit():  # Redis takes these
        raise CommandError("ERR signed cursors are not supported")
    if not text.isdigit() or len(text) > _CURSOR_DIGITS_MAX:
        raise CommandError("ERR invalid cursor")
    return int(text)


def scan_options(words: Sequence[bytes], *, has_type: bool = True) -> ScanOptions:
    """Read the arguments after the cursor; raises `CommandError` if they are wrong."""
    given = {word.upper(): value for word, value in zip(words[::2], words[1::2], strict=False)}
    kind = given.pop(b"TYPE", None) if has_type else None
    if len(words) % 2 or not given.keys() <= {b"MATCH", b"COUNT"}:
        raise CommandError(SYNTAX)
    count = integer(given.get(b"COUNT", b"10"))
    if count < 1:
        raise CommandError(SYNTAX)
    return ScanOptions(count, given.get(b"MATCH", b"*"), kind and kind.lower())


def hscan(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]."""
    has_values = [word.upper() for word in arguments[-1:]] != [b"NOVALUES"]
    options = arguments[1:] if has_values else arguments[1:-1]
    cursor, items = _page(cursor_in(arguments[0]), cell.members(Hash), options)
    if has_values:
        return [cursor, [word for pair in items for word in pair]]
    return [cursor, [field for field, _ in items]]


def sscan(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """SSCAN key cursor [MATCH pattern] [COUNT count]."""
    after, items = _page(cursor_in(arguments[0]), cell.members(Set), arguments[1:])
    return [after, [member for member, _ in items]]


def zscan(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """ZSCAN key cursor [MATCH pattern] [COUNT count]."""
    cursor, items = _page(cursor_in(arguments[0]), cell.members(SortedSet), arguments[1:])
    return [cursor, [word for member, score in items for word in (member, number_text(score))]]


def _page[V](
    cursor: int, members: Named[V], words: Sequence[bytes]
) -> tuple[bytes, list[tuple[bytes, V]]]:
    """The next cursor, and the items of this page that match."""
    if not members:  # Redis does not read the options then
        return b"0", []
    options = scan_options(words, has_type=False)
    after, items = members.page(cursor, options.count)
    if options.pattern == b"*":
        return b"%d" % after, list(items)
    matches = glob(options.pattern)
    return b"%d" % after, [item for item in items if matches(item[0])]
