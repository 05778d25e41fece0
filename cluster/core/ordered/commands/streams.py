"""Commands on streams, without consumer groups. Trimming is exact, also with `~`."""

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Final

import attrs

from cluster.core.ordered.commands.entries import ID_MAX, SEQUENCES, RowStream
from cluster.core.ordered.commands.keys import KeyRows, KeysFunction
from cluster.core.redis.answers import NO_LIST, Answer, MapOfPairs
from cluster.core.redis.cell import SYNTAX, CommandError, integer, integer_from
from cluster.core.storage.integers import INTEGER_MIN

TRIMMED_MAX: Final = 10_000
"""Most entries that a command with `~` and without LIMIT removes, as in Redis."""

_ID: Final = re.compile(rb"([0-9]{1,20})(?:-([0-9]{1,20}))?")
_INVALID_ID: Final = "ERR Invalid stream ID specified as stream command argument"


def _id_in(text: bytes, sequence: int = 0) -> int:
    """Read an id; `sequence` stands in for a second part that is left out."""
    found = _ID.fullmatch(text)
    ms, sequence = (int(found[1]), int(found[2] or sequence)) if found else (SEQUENCES, 0)
    if max(ms, sequence) >= SEQUENCES:
        raise CommandError(_INVALID_ID)
    return ms * SEQUENCES + sequence


def _id_text(entry_id: int) -> bytes:
    return b"%d-%d" % divmod(entry_id, SEQUENCES)


def _told(entries: Iterable[tuple[int, list[bytes]]], count: int | None) -> list[Answer]:
    return [[_id_text(entry_id), words] for entry_id, words in islice(entries, count)]


# ---------------------------------------------------------------------- changing


@attrs.define
class _Options:
    """The options of XADD and XTRIM.

    Attributes:
        by: MAXLEN, MINID, or empty if nothing is trimmed.
        threshold: the length or the id.
        is_rough: whether it came with `~`.
        limit: most entries that are removed; 0: any number.
        creates: whether an absent stream is created.
    """

    by: bytes = b""
    threshold: int = 0
    is_rough: bool = False
    limit: int | None = None
    creates: bool = True

    def read(self, words: Sequence[bytes], *, is_add: bool) -> Sequence[bytes]:
        """Read options; returns the words after them."""
        at = 0
        while at < len(words):
            word, values = words[at].upper(), words[at + 1 : at + 3]
            if word in (b"MAXLEN", b"MINID") and values:
                at += self._read_threshold(word, values)
            elif word == b"LIMIT" and values:
                self.limit = _not_negative(values[0], "LIMIT")
                at += 1
            elif word == b"NOMKSTREAM" and is_add:
                self.creates = False
            else:
                break
            at += 1
        return words[at:]

    def _read_threshold(self, by: bytes, values: Sequence[bytes]) -> int:
        if self.by:
            text = "MAXLEN and MINID options at the same time are not compatible"
            raise CommandError(f"{SYNTAX}, {text}")
        has_sign = len(values) > 1 and values[0] in (b"~", b"=")
        self.by, self.is_rough, value = by, has_sign and values[0] == b"~", values[has_sign]
        self.threshold = _id_in(value) if by == b"MINID" else _not_negative(value, "MAXLEN")
        return 1 + has_sign

    def check(self, *, is_add: bool) -> None:
        """Raise `CommandError` if the options do not fit together."""
        if self.limit and not self.by:
            text = "LIMIT cannot be used without specifying a trimming strategy"
        elif not (self.by or is_add):
            text = "XTRIM must be called with a trimming strategy"
        elif self.limit is not None and not self.is_rough:
            text = "LIMIT cannot be used without the special ~ option"
        else:
            return
        raise CommandError(f"{SYNTAX}, {text}")

    def trim(self, stream: RowStream) -> int:
        """Remove the oldest entries; returns how many."""
        most = (TRIMMED_MAX if self.is_rough and self.limit is None else self.limit) or len(stream)
        if self.by == b"MAXLEN":
            return stream.remove(0, ID_MAX, min(most, max(0, len(stream) - self.threshold)))
        return stream.remove(0, self.threshold - 1, most) if self.by else 0


def _not_negative(text: bytes, option: str) -> int:
    number = integer(text)
    if number < 0:
        raise CommandError(f"ERR The {option} argument must be >= 0.")
    return number


def _xadd(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    options = _Options()
    given, *words = options.read(arguments[1:], is_add=True) or [b"*"]
    is_open = given.endswith(b"*")
    """Whether the sequence is to be chosen."""
    least = keys.wall_ms * SEQUENCES if given == b"*" else _id_in(re.sub(rb"-\*\Z", b"-0", given))
    options.check(is_add=True)
    if not words or len(words) % 2:
        raise CommandError("ERR wrong number of arguments for 'xadd' command")
    if not (least or is_open):
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    cell = keys.cell(arguments[0])
    stream = cell.collection(RowStream)
    if cell.is_absent and not options.creates:
        return None
    if stream.last_id == ID_MAX:
        text = "The stream has exhausted the last possible ID, unable to add more items"
        raise CommandError(f"ERR {text}")
    most = ID_MAX if given == b"*" else least + (SEQUENCES - 1) * is_open
    entry_id = max(least, stream.last_id + 1)
    if entry_id > most:
        text = "The ID specified in XADD is equal or smaller than the target stream top item"
        raise CommandError(f"ERR {text}")
    stream.append(entry_id, words)
    options.trim(stream)
    cell.keep(stream)
    return _id_text(entry_id)


def _xtrim(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    options = _Options()
    if options.read(arguments[1:], is_add=False):
        raise CommandError(SYNTAX)
    options.check(is_add=False)
    cell = keys.cell(arguments[0])
    stream = cell.collection(RowStream)
    if removed := options.trim(stream):
        cell.keep(stream)
    return removed


def _xdel(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    cell = keys.cell(arguments[0])
    stream = cell.collection(RowStream)
    ids = [] if cell.is_absent else list(map(_id_in, arguments[1:]))
    if removed := sum(stream.remove(each, each, 1) for each in ids):
        cell.keep(stream)
    return removed


# ---------------------------------------------------------------------- reading


def _xlen(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return len(keys.cell(arguments[0]).collection(RowStream))


def _bound(text: bytes, *, is_start: bool) -> int:
    """The first or last id of a range; `(` leaves out the one that follows it."""
    if text in (b"-", b"+"):
        return 0 if text == b"-" else ID_MAX
    entry_id = _id_in(text.removeprefix(b"("), 0 if is_start else SEQUENCES - 1)
    if text.startswith(b"("):
        entry_id += 1 if is_start else -1
    if not 0 <= entry_id <= ID_MAX:
        raise CommandError(f"ERR invalid {'start' if is_start else 'end'} ID for the interval")
    return entry_id


def _xrange(keys: KeyRows, arguments: Sequence[bytes], *, is_reversed: bool) -> Answer:
    start, end = arguments[1:3][:: -1 if is_reversed else 1]
    first, last, count = _bound(start, is_start=True), _bound(end, is_start=False), None
    for at in range(3, len(arguments), 2):
        if arguments[at].upper() != b"COUNT" or at + 1 == len(arguments):
            raise CommandError(SYNTAX)
        count = max(0, integer(arguments[at + 1]))
    stream = keys.cell(arguments[0]).collection(RowStream)
    if count == 0 and stream.exists:
        return NO_LIST
    return _told(stream.between(first, last, is_reversed=is_reversed), count)


@attrs.frozen
class StreamRead:
    """The arguments of XREAD.

    Attributes:
        keys: of the streams.
        ids: for each, after which entry it reads; `$` stands for the last one.
        count: most entries of each; None: all.
        block_ms: how long it waits, 0 for ever; None: not at all.
    """

    keys: Sequence[bytes]
    ids: Sequence[bytes]
    count: int | None
    block_ms: int | None


def read_in(arguments: Sequence[bytes]) -> StreamRead:
    """Read the arguments of XREAD; raises `CommandError` if they are wrong."""
    count = block_ms = None
    for at in range(0, len(arguments) - 1, 2):
        option, value = arguments[at].upper(), arguments[at + 1]
        if option == b"COUNT":
            count = max(0, integer(value)) or None
        elif option == b"BLOCK":
            error = "ERR timeout is not an integer or out of range"
            block_ms = integer_from(INTEGER_MIN, value, error)
            if block_ms < 0:
                raise CommandError("ERR timeout is negative")
        elif option == b"STREAMS":
            rest = arguments[at + 1 :]
            half, odd = divmod(len(rest), 2)
            if odd:
                text = "for each stream key an ID or '$' must be specified."
                raise CommandError(f"ERR Unbalanced 'xread' list of streams: {text}")
            return StreamRead(rest[:half], rest[half:], count, block_ms)
        else:
            break
    raise CommandError(SYNTAX)


def _xread(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    wanted, found = read_in(arguments), MapOfPairs()
    for key, text in zip(wanted.keys, wanted.ids, strict=True):
        stream = keys.cell(key).collection(RowStream)
        seen = stream.last_id if text == b"$" else _id_in(text)
        if entries := _told(stream.between(seen + 1, ID_MAX), wanted.count):
            found.append([key, entries])
    return found or NO_LIST


FUNCTIONS: Final[Mapping[str, KeysFunction]] = {
    "xadd": _xadd,
    "xtrim": _xtrim,
    "xdel": _xdel,
    "xlen": _xlen,
    "xrange": partial(_xrange, is_reversed=False),
    "xrevrange": partial(_xrange, is_reversed=True),
    "xread": _xread,
}
