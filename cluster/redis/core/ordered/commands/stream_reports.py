"""XPENDING and XINFO: reports on a stream and its consumer groups."""

from collections.abc import Sequence
from itertools import islice
from typing import Final

from cluster.redis.core.commands.answers import NO_LIST, Answer
from cluster.redis.core.commands.cell import SYNTAX, CommandError, integer
from cluster.redis.core.commands.lists import NO_KEY
from cluster.redis.core.commands.syntax import help_of, misuse_of, wrong_options
from cluster.redis.core.ordered.commands.entries import RowStream
from cluster.redis.core.ordered.commands.groups import NO_GROUP, group_at
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows
from cluster.redis.core.ordered.commands.stream_notes import ID_MAX, UNKNOWN, StreamGroup, id_text
from cluster.redis.core.ordered.commands.streams import bound_in, entries_answer

LISTED: Final = 10
"""The default COUNT of XINFO STREAM FULL."""
_RANGE_WORDS: Final = 3
_PENDING_WORDS_MAX: Final = 6
"""XPENDING has `start end count` after its group, and at most `IDLE ms` and a consumer besides."""


@ON_ROWS.executes("xpending")
def _xpending(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XPENDING key group [[IDLE min-idle-time] start end count [consumer]]."""
    key, group, *rest = arguments
    if not rest:
        stream, _ = group_at(keys, key, group)
        return _summary(stream, group)
    idle_ms_min = 0
    if _RANGE_WORDS <= len(rest) <= _PENDING_WORDS_MAX and rest[0].upper() == b"IDLE":
        _, idle_text, *rest = rest
        idle_ms_min = integer(idle_text)
    if not _RANGE_WORDS <= len(rest) <= _PENDING_WORDS_MAX:
        raise CommandError(SYNTAX)
    start, end, count_text, *consumers = rest
    count = max(0, integer(count_text))
    first, last = bound_in(start, is_start=True), bound_in(end, is_start=False)
    stream, _ = group_at(keys, key, group)
    found = (
        (id_text(entry.entry_id), entry.consumer, idle_ms, entry.count)
        for entry in stream.notes.pending(group, *consumers[:1], first=first, last=last)
        if (idle_ms := max(0, keys.wall_ms - entry.at_ms)) >= idle_ms_min
    )
    return [list(row) for row in islice(found, count)]


def _summary(stream: RowStream, group: bytes) -> Answer:
    """The short form of XPENDING: the count, the first and last id, and each consumer's count."""
    notes = stream.notes
    if not (counts := notes.pending_counts(group)):
        return [0, None, None, NO_LIST]
    ends = (id_text(next(notes.pending(group, is_reversed=x)).entry_id) for x in (False, True))
    return [sum(counts.values()), *ends, [[name, b"%d" % counts[name]] for name in sorted(counts)]]


@ON_ROWS.executes("xinfo")
def _xinfo(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XINFO STREAM key ... | GROUPS key | CONSUMERS key group."""
    if text := help_of("xinfo", arguments) or misuse_of("xinfo", arguments):
        return text
    subject = arguments[0].lower().decode()
    stream = keys.cell(arguments[1]).collection(RowStream)
    if not stream.exists:
        raise CommandError(NO_KEY)
    notes, now = stream.notes, keys.wall_ms
    if subject == "stream":
        return _stream(stream, arguments)
    if subject == "groups":
        return [
            {
                b"name": each.name,
                b"consumers": notes.consumer_count(each.name),
                b"pending": notes.pending_count(each.name),
                **_progress(stream, each),
            }
            for each in notes.groups()
        ]
    _, group = group_at(keys, arguments[1], arguments[2], NO_GROUP)
    pending = notes.pending_counts(group.name)
    return [
        {
            b"name": each.name,
            b"pending": pending.get(each.name, 0),
            b"idle": max(0, now - each.seen_ms),
            b"inactive": UNKNOWN if each.active_ms == UNKNOWN else max(0, now - each.active_ms),
        }
        for each in notes.consumers(group.name)
    ]


def _progress(stream: RowStream, group: StreamGroup) -> dict[bytes, Answer]:
    """The fields of XINFO that say how far a group has read its stream."""
    past = stream.notes.past()
    added = len(stream) + past.removed
    read = group.read
    if not stream or max(group.last_id, past.deleted_id) < stream.first_id():
        read = past.removed
    elif read == UNKNOWN or past.deleted_id >= max(1, group.last_id):
        read = stream.rank(group.last_id, past)
    return {
        b"last-delivered-id": id_text(group.last_id),
        b"entries-read": None if group.read == UNKNOWN else group.read,
        b"lag": None if read == UNKNOWN else added - read,
    }


def _stream(stream: RowStream, arguments: Sequence[bytes]) -> Answer:
    """XINFO STREAM key [FULL [COUNT count]]."""
    past, groups = stream.notes.past(), stream.notes.groups()
    found: dict[bytes, Answer] = {
        b"length": len(stream),
        b"radix-tree-keys": 0,
        b"radix-tree-nodes": 0,
        b"last-generated-id": id_text(stream.last_id),
        b"max-deleted-entry-id": id_text(past.deleted_id),
        b"entries-added": len(stream) + past.removed,
        b"recorded-first-entry-id": id_text(stream.first_id()),
    }
    match [word.upper() for word in arguments[2:]]:
        case []:
            oldest = entries_answer(stream.between(0, ID_MAX), count=1)
            newest = entries_answer(stream.between(0, ID_MAX, is_reversed=True), count=1)
            first = oldest[0] if oldest else None
            last = newest[0] if newest else None
            return {**found, b"groups": len(groups), b"first-entry": first, b"last-entry": last}
        case [b"FULL"]:
            count: int | None = LISTED
        case [b"FULL", b"COUNT", given]:
            count = LISTED if integer(given) < 0 else integer(given) or None
        case _:
            raise wrong_options("xinfo", arguments[0])
    found[b"entries"] = entries_answer(stream.between(0, ID_MAX), count)
    return {**found, b"groups": [_whole_group(stream, each, count) for each in groups]}


def _whole_group(stream: RowStream, group: StreamGroup, count: int | None) -> Answer:
    """A group as XINFO STREAM FULL shows it, with up to `count` entries in each list."""

    def pending(*consumer: bytes) -> dict[bytes, Answer]:
        some: list[Answer] = [
            [id_text(each.entry_id), *([] if consumer else [each.consumer]), each.at_ms, each.count]
            for each in islice(stream.notes.pending(group.name, *consumer), count)
        ]
        return {b"pel-count": stream.notes.pending_count(group.name, *consumer), b"pending": some}

    consumers: list[Answer] = [
        {b"name": x.name, b"seen-time": x.seen_ms, b"active-time": x.active_ms, **pending(x.name)}
        for x in stream.notes.consumers(group.name)
    ]
    return {b"name": group.name, **_progress(stream, group), **pending(), b"consumers": consumers}
