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
        has_values: whether the fields of a hash come with their values.
    """

    count: int
    pattern: bytes
    type_name: bytes | None
    has_values: bool


def cursor_in(text: bytes) -> int:
    """Read a cursor; raises `CommandError` if it is none."""
    if text[:1] in (b"-", b"+") and text[1:].isdigit():  # Redis takes these
        raise CommandError("ERR signed cursors are not supported")
    if not text.isdigit() or len(text) > _CURSOR_DIGITS_MAX:
        raise CommandError("ERR invalid cursor")
    return int(text)


def scan_options(words: Sequence[bytes], *own: bytes) -> ScanOptions:
    """Read the arguments after the cursor; raises `CommandError` if they are wrong.

    `own` is the option that the command has besides MATCH and COUNT, if any.
    """
    given, rest = dict[bytes, bytes](), iter(words)
    for option in map(bytes.upper, rest):
        if option == b"NOVALUES" and option not in own:
            raise CommandError("ERR NOVALUES option can only be used in HSCAN")
        value = b"" if option == b"NOVALUES" else next(rest, None)
        if value is None or option not in (b"MATCH", b"COUNT", *own):
            raise CommandError(SYNTAX)
        given[option] = value
    kind = given.get(b"TYPE")
    count = integer(given.get(b"COUNT", b"10"))
    if count < 1:
        raise CommandError(SYNTAX)
    return ScanOptions(
        count, given.get(b"MATCH", b"*"), kind and kind.lower(), b"NOVALUES" not in given
    )


def hscan(cell: Value, arguments: Sequence[bytes]) -> Answer:
    """HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]."""
    cursor, items = _page(cursor_in(arguments[0]), cell.members(Hash), arguments[1:], b"NOVALUES")
    if items and scan_options(arguments[1:], b"NOVALUES").has_values:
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
    cursor: int, members: Named[V], words: Sequence[bytes], *own: bytes
) -> tuple[bytes, list[tuple[bytes, V]]]:
    """The next cursor, and the items of this page that match."""
    if not members:  # Redis does not read the options then
        return b"0", []
    options = scan_options(words, *own)
    after, items = members.page(cursor, options.count)
    if options.pattern == b"*":
        return b"%d" % after, list(items)
    matches = glob(options.pattern)
    return b"%d" % after, [item for item in items if matches(item[0])]
