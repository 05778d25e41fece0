"""Commands on the entries of streams. Trimming is exact, also with `~`."""

import re
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

import attrs

from cluster.core.storage.integers import INTEGER_MIN
from cluster.redis.core.commands.answers import NO_LIST, Answer, MapOfPairs
from cluster.redis.core.commands.cell import (
    SYNTAX,
    CommandError,
    integer,
    integer_from,
    refuse_newer,
)
from cluster.redis.core.ordered.commands.entries import RowStream
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows
from cluster.redis.core.ordered.commands.stream_notes import ID_MAX, SEQUENCES, id_in, id_text

TRIMMED_MAX: Final = 10_000
"""Most entries that a command with `~` and without LIMIT removes, as in Redis."""


def entries_answer(
    entries: Iterable[tuple[int, list[bytes]]], count: int | None = None
) -> list[Answer]:
    """The first entries, or all, as an answer has them."""
    return [[id_text(entry_id), words] for entry_id, words in islice(entries, count)]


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
                refuse_newer(word, (b"KEEPREF", b"DELREF", b"ACKED"))
                refuse_newer(word, (b"IDMP", b"IDMPAUTO") if is_add else ())
                break
            at += 1
        return words[at:]

    def _read_threshold(self, by: bytes, values: Sequence[bytes]) -> int:
        """Read `[= | ~] threshold` after MAXLEN or MINID; returns how many words that took."""
        if self.by:
            text = "MAXLEN and MINID options at the same time are not compatible"
            raise CommandError(f"{SYNTAX}, {text}")
        has_sign = len(values) > 1 and values[0] in (b"~", b"=")
        value = values[1] if has_sign else values[0]
        self.by = by
        self.is_rough = has_sign and values[0] == b"~"
        self.threshold = id_in(value) if by == b"MINID" else _not_negative(value, "MAXLEN")
        return 2 if has_sign else 1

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
        limit = TRIMMED_MAX if self.is_rough and self.limit is None else self.limit
        removed_max = limit or len(stream)
        if self.by == b"MAXLEN":
            excess = max(0, len(stream) - self.threshold)
            return stream.trim(ID_MAX, min(removed_max, excess))
        if self.by == b"MINID":
            return stream.trim(self.threshold - 1, removed_max)
        return 0


def _not_negative(text: bytes, option: str) -> int:
    number = integer(text)
    if number < 0:
        raise CommandError(f"ERR The {option} argument must be >= 0.")
    return number


@ON_ROWS.executes("xadd")
def _xadd(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XADD key [option ...] id field value [field value ...]."""
    options = _Options()
    given, *words = options.read(arguments[1:], is_add=True) or [b"*"]
    lowest_id, highest_id = _allowed_ids(given, keys.wall_ms)
    options.check(is_add=True)
    if not words or len(words) % 2:
        raise CommandError("ERR wrong number of arguments for 'xadd' command")
    if highest_id == 0:
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    cell = keys.cell(arguments[0])
    stream = cell.collection(RowStream)
    if cell.is_absent and not options.creates:
        return None
    if stream.last_id == ID_MAX:
        text = "The stream has exhausted the last possible ID, unable to add more items"
        raise CommandError(f"ERR {text}")
    entry_id = max(lowest_id, stream.last_id + 1)
    if entry_id > highest_id:
        text = "The ID specified in XADD is equal or smaller than the target stream top item"
        raise CommandError(f"ERR {text}")
    stream.append(entry_id, words)
    if options.trim(stream):
        keys.note_event("xtrim", cell.key)
    cell.keep(stream)
    return id_text(entry_id)


def _allowed_ids(given: bytes, wall_ms: int) -> tuple[int, int]:
    """The lowest and highest id that XADD may choose for `*`, `ms-*` or an exact id."""
    if given == b"*":
        return wall_ms * SEQUENCES, ID_MAX
    lowest = id_in(re.sub(rb"-\*\Z", b"-0", given))
    highest = lowest + SEQUENCES - 1 if given.endswith(b"*") else lowest
    return lowest, highest


@ON_ROWS.executes("xtrim")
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


@ON_ROWS.executes("xdel")
def _xdel(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XDEL key id [id ...]."""
    cell = keys.cell(arguments[0])
    stream = cell.collection(RowStream)
    ids = [] if cell.is_absent else list(map(id_in, arguments[1:]))
    if removed := stream.remove(ids):
        cell.keep(stream)
    return removed


# ---------------------------------------------------------------------- reading


@ON_ROWS.executes("xlen")
def _xlen(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return len(keys.cell(arguments[0]).collection(RowStream))


def bound_in(text: bytes, *, is_start: bool) -> int:
    """The first or last id of a range; `(` leaves out the one that follows it."""
    if text in (b"-", b"+"):
        return 0 if text == b"-" else ID_MAX
    entry_id = id_in(text.removeprefix(b"("), 0 if is_start else SEQUENCES - 1)
    if text.startswith(b"("):
        entry_id += 1 if is_start else -1
    if not 0 <= entry_id <= ID_MAX:
        raise CommandError(f"ERR invalid {'start' if is_start else 'end'} ID for the interval")
    return entry_id


@ON_ROWS.executes("xrange")
def _xrange(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _entries_between(keys, arguments, is_reversed=False)


@ON_ROWS.executes("xrevrange")
def _xrevrange(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    return _entries_between(keys, arguments, is_reversed=True)


def _entries_between(keys: KeyRows, arguments: Sequence[bytes], *, is_reversed: bool) -> Answer:
    """XRANGE key start end [COUNT count]; XREVRANGE has the end first."""
    key, start, end, *options = arguments
    if is_reversed:
        start, end = end, start
    first, last = bound_in(start, is_start=True), bound_in(end, is_start=False)
    count = None
    for at in range(0, len(options), 2):
        if options[at].upper() != b"COUNT" or at + 1 == len(options):
            raise CommandError(SYNTAX)
        count = max(0, integer(options[at + 1]))
    stream = keys.cell(key).collection(RowStream)
    if count == 0 and stream.exists:
        return NO_LIST
    return entries_answer(stream.between(first, last, is_reversed=is_reversed), count)


@attrs.frozen
class StreamRead:
    """The arguments of XREAD or XREADGROUP.

    Attributes:
        keys: of the streams.
        ids: for each, after which entry it reads; `$` stands for the last one, and `+` for
            the one before that.
        count: most entries of each; None: all.
        block_ms: how long it waits, 0 for ever; None: not at all.
        reader: the group and the consumer; empty for XREAD.
        needs_ack: whether new entries become pending.
    """

    keys: Sequence[bytes]
    ids: Sequence[bytes]
    count: int | None
    block_ms: int | None
    reader: Sequence[bytes]
    needs_ack: bool


def read_in(arguments: Sequence[bytes], name: str = "xread") -> StreamRead:
    """Read the arguments of one of these commands; raises `CommandError` if they are wrong."""
    count = block_ms = None
    reader, needs_ack, words = list[bytes](), True, iter(arguments)
    for option in map(bytes.upper, words):
        if option == b"NOACK" and name != "xread":
            needs_ack = False
        elif (value := next(words, None)) is None:
            break
        elif option == b"GROUP" and name != "xread":
            reader = [value, *islice(words, 1)]
        elif option == b"COUNT":
            count = max(0, integer(value)) or None
        elif option == b"BLOCK":
            error = "ERR timeout is not an integer or out of range"
            block_ms = integer_from(INTEGER_MIN, value, error)
            if block_ms < 0:
                raise CommandError("ERR timeout is negative")
        elif option == b"STREAMS":
            keys, ids = _halves([value, *words], name)
            if name != "xread" and not reader:
                raise CommandError("ERR Missing GROUP option for XREADGROUP")
            return StreamRead(keys, ids, count, block_ms, reader, needs_ack)
        else:
            refuse_newer(option, (b"MAXCOUNT", b"MAXSIZE"))
            refuse_newer(option, () if name == "xread" else (b"CLAIM",))
            break
    raise CommandError(SYNTAX)


def _halves(words: Sequence[bytes], name: str) -> tuple[Sequence[bytes], Sequence[bytes]]:
    """Divide the words after STREAMS into keys and ids."""
    half, odd = divmod(len(words), 2)
    if odd:
        ids = "an ID, '+', or '$'" if name == "xread" else "an ID or '>'"
        text = f"for each stream key {ids} must be specified."
        raise CommandError(f"ERR Unbalanced '{name}' list of streams: {text}")
    return words[:half], words[half:]


@ON_ROWS.executes("xread")
def _xread(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XREAD [COUNT count] [BLOCK ms] STREAMS key [key ...] id [id ...]."""
    wanted = read_in(arguments)
    found = MapOfPairs()
    for key, text in zip(wanted.keys, wanted.ids, strict=True):
        stream = keys.cell(key).collection(RowStream)
        if text == b"+":
            entries = entries_answer(stream.between(0, ID_MAX, is_reversed=True), 1)
        else:
            seen = stream.last_id if text == b"$" else id_in(text)
            entries = entries_answer(stream.between(seen + 1, ID_MAX), wanted.count)
        if entries:
            found.append([key, entries])
    return found or NO_LIST
