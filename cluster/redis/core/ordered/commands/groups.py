"""Commands that change consumer groups."""

from collections.abc import Sequence
from itertools import islice, takewhile
from typing import Final

from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN
from cluster.redis.core.commands.answers import NO_LIST, OK, Answer, MapOfPairs
from cluster.redis.core.commands.cell import SYNTAX, CommandError, integer, integer_from
from cluster.redis.core.commands.syntax import help_of, misuse_of, wrong_options
from cluster.redis.core.ordered.commands.backlogs import note_pop
from cluster.redis.core.ordered.commands.entries import RowStream
from cluster.redis.core.ordered.commands.keys import ON_ROWS, KeyRows
from cluster.redis.core.ordered.commands.stream_notes import (
    ID,
    ID_MAX,
    UNKNOWN,
    PendingEntry,
    StreamConsumer,
    StreamGroup,
    StreamNotes,
    StreamPast,
    id_in,
    id_text,
    note_in,
)
from cluster.redis.core.ordered.commands.streams import (
    StreamRead,
    bound_in,
    entries_answer,
    read_in,
)

CLAIMED: Final = 100
LOOKS_PER_CLAIM: Final = 10
"""The default COUNT of XAUTOCLAIM, and how many pending entries it looks at for each."""
PENDING_BYTES: Final = 500
"""At least twice the memory of a pending entry, so that one read leaves room for other readers."""

NO_GROUP: Final = "NOGROUP No such consumer group '{1}' for key name '{0}'"
_NO_KEY_OR_GROUP: Final = "NOGROUP No such key '{}' or consumer group '{}'"
_NO_KEY: Final = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use "
    "the MKSTREAM option to create an empty stream automatically."
)
_NO_LAST_ID: Final = (
    "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of "
    "this consumer by specifying a proper ID, or use the > ID to get new messages. The {0} ID "
    "would just return an empty result set."
)
_CLAIMED_MAX: Final = INTEGER_MAX // 16
"""The highest COUNT of XAUTOCLAIM, as in Redis."""


def group_at(
    keys: KeyRows, key: bytes, name: bytes, error: str = _NO_KEY_OR_GROUP
) -> tuple[RowStream, StreamGroup]:
    """A stream and one of its groups; raises `CommandError` if either is absent."""
    stream = keys.cell(key).collection(RowStream)
    if group := stream.notes.group(name):
        return stream, group
    raise CommandError(error.format(*(x.decode(errors="surrogateescape") for x in (key, name))))


@ON_ROWS.executes("xgroup")
def _xgroup(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XGROUP subcommand key group [argument ...]."""
    if text := help_of("xgroup", arguments) or misuse_of("xgroup", arguments):
        return text
    action = arguments[0].lower().decode()
    if action == "restore":
        return _restore(keys, arguments[1], arguments[2:])
    _, key, name, *rest = arguments
    has_mkstream, entries_read = _group_options(action, arguments)
    cell = keys.cell(key)
    stream = cell.collection(RowStream)
    if cell.is_absent and not has_mkstream:
        raise CommandError(_NO_KEY)
    if cell.is_absent:
        stream.create()
        cell.keep(stream)
    notes = stream.notes
    keys.stirred.append(key)
    if action == "destroy":
        return _destroy_group(keys, key, notes, name)
    if action != "create":
        group_at(keys, key, name, NO_GROUP)  # raises if it is absent
    if action == "delconsumer":
        return _delete_consumer(keys, key, notes, name, rest[0])
    if action == "createconsumer":
        return int(_add_consumer(keys, key, notes, name, rest[0]))
    special_ids = {b"$": stream.last_id} | ({b"-": 0, b"+": ID_MAX} if action == "setid" else {})
    last_id = special_ids[rest[0]] if rest[0] in special_ids else id_in(rest[0])
    if action == "create" and notes.group(name):
        raise CommandError("BUSYGROUP Consumer Group name already exists")
    notes.put(StreamGroup(name, last_id, entries_read))
    note_pop(keys, key, name, took=False)
    keys.note_event(f"xgroup-{action}", key)
    return OK


def _destroy_group(keys: KeyRows, key: bytes, notes: StreamNotes, name: bytes) -> int:
    if notes.group(name) is None:
        return 0
    notes.remove(name)
    keys.note_event("xgroup-destroy", key)
    return 1


def _delete_consumer(
    keys: KeyRows, key: bytes, notes: StreamNotes, group: bytes, name: bytes
) -> int:
    if notes.has_consumer(group, name):
        keys.note_event("xgroup-delconsumer", key)
    return notes.remove(group, name)


def _add_consumer(keys: KeyRows, key: bytes, notes: StreamNotes, group: bytes, name: bytes) -> bool:
    """Create a consumer unless it exists; returns whether it is new."""
    is_new = notes.add_consumer(group, name, keys.wall_ms)
    if is_new:
        keys.note_event("xgroup-createconsumer", key)
    return is_new


def _group_options(action: str, arguments: Sequence[bytes]) -> tuple[bool, int]:
    """Whether XGROUP has MKSTREAM, and its ENTRIESREAD."""
    has_mkstream = False
    entries_read = UNKNOWN
    options = iter(arguments[4:])
    for option in map(bytes.upper, options):
        if option == b"MKSTREAM" and action == "create":
            has_mkstream = True
            continue
        value = next(options, None)
        if option != b"ENTRIESREAD" or value is None:
            raise wrong_options("xgroup", arguments[0])
        entries_read = integer(value)
        if entries_read < UNKNOWN:
            raise CommandError("ERR value for ENTRIESREAD must be positive or -1")
    return has_mkstream, entries_read


def _restore(keys: KeyRows, key: bytes, words: Sequence[bytes]) -> Answer:
    """Add a note from a backup. Without one, count the members that a stream has so far."""
    cell = keys.cell(key)
    stream = cell.collection(RowStream)
    if not words:
        note_count = stream.count_notes()
        if not note_count and stream.notes.past() != StreamPast():
            note_count = 1
        return len(stream) + note_count
    stream.restore(note_in(words))
    cell.keep(stream)
    return OK


def _visit(
    keys: KeyRows, key: bytes, notes: StreamNotes, group: bytes, name: bytes, *, got: object
) -> None:
    """Note that a consumer has asked for entries, which creates it, and whether it `got` any."""
    _add_consumer(keys, key, notes, group, name)
    if got:
        notes.put(StreamConsumer(group, name, keys.wall_ms, active_ms=keys.wall_ms))
    else:
        notes.note_visit(group, name, keys.wall_ms)


@ON_ROWS.executes("xreadgroup")
def _xreadgroup(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XREADGROUP GROUP group consumer [option ...] STREAMS key [key ...] id [id ...]."""
    wanted = read_in(arguments, "xreadgroup")
    group_name, consumer = wanted.reader
    found = MapOfPairs()
    error = f"{_NO_KEY_OR_GROUP} in XREADGROUP with GROUP option"
    for key, text in zip(wanted.keys, wanted.ids, strict=True):
        stream, group = group_at(keys, key, group_name, error)
        new = list[Answer]()
        if text in (b"$", b"+"):
            raise CommandError(_NO_LAST_ID.format(text.decode()))
        if text != b">":
            found.append([key, _deliver_again(stream, wanted, id_in(text), keys.wall_ms)])
        elif new := _deliver(keys, stream, group, wanted):
            found.append([key, new])
        _visit(keys, key, stream.notes, group.name, consumer, got=new and wanted.needs_ack)
        note_pop(keys, key, group_name, took=new)
    return found or NO_LIST


def _deliver(
    keys: KeyRows, stream: RowStream, group: StreamGroup, read: StreamRead
) -> list[Answer]:
    """Give a consumer the entries that are new to its group, and advance the group past them."""
    if group.last_id >= stream.last_id:
        return []
    _, consumer = read.reader
    count = read.count
    if read.needs_ack:  # a reader without COUNT could otherwise never drain a full database
        fitting = keys.room_bytes() / (PENDING_BYTES + 2 * len(group.name + consumer))
        count = int(max(1, min(count or len(stream), fitting)))
    entries = [*islice(stream.between(group.last_id + 1, ID_MAX), count)]
    notes, past = stream.notes, stream.notes.past()
    gapless_from = max(stream.first_id(), past.deleted_id + 1) if entries else 0
    for entry_id, _ in entries:
        has_no_gap = group.read != UNKNOWN and group.last_id >= gapless_from
        entries_read = group.read + 1 if has_no_gap else stream.rank(entry_id, past)
        group.read = min(entries_read, INTEGER_MAX)
        group.last_id = entry_id
    if read.needs_ack:
        notes.put_pending(PendingEntry(group.name, consumer, x, keys.wall_ms) for x, _ in entries)
    if entries:
        notes.put(group)
    return entries_answer(entries)


def _deliver_again(stream: RowStream, read: StreamRead, after: int, wall_ms: int) -> list[Answer]:
    """Give a consumer its pending entries behind the id `after`; deleted ones have no fields."""
    found, handed = list[Answer](), list[PendingEntry]()
    for each in [*islice(stream.notes.pending(*read.reader, first=after + 1), read.count)]:
        if words := stream.entry(each.entry_id):
            handed.append(_handed(each, each.consumer, wall_ms, each.count + 1))
        found.append([id_text(each.entry_id), words or NO_LIST])
    stream.notes.put_pending(handed)
    return found


def _handed(old: PendingEntry, to: bytes, at_ms: int, count: int) -> PendingEntry:
    """An entry as pending at the consumer `to`, with the time and number of its deliveries."""
    return PendingEntry(old.group, to, old.entry_id, at_ms, min(count, INTEGER_MAX))


@ON_ROWS.executes("xack")
def _xack(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    key, name, *ids = arguments
    notes = keys.cell(key).collection(RowStream).notes
    return notes.acknowledge(name, map(id_in, ids)) if notes.group(name) else 0


@ON_ROWS.executes("xclaim")
def _xclaim(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XCLAIM key group consumer min-idle-time id [id ...] [option ...]."""
    key, name, consumer, idle_text, *rest = arguments
    stream, group = group_at(keys, key, name)
    now = keys.wall_ms
    idle_ms = integer_from(INTEGER_MIN, idle_text, "ERR Invalid min-idle-time argument for XCLAIM")
    ids = [*map(id_in, takewhile(ID.fullmatch, rest))]
    options = _claim_options(rest[len(ids) :], now)
    if options["LASTID"] > group.last_id:
        stream.notes.put(StreamGroup(name, options["LASTID"], group.read))
    at_ms = options["TIME"] if 0 <= options["TIME"] <= now else now
    is_just_id = "JUSTID" in options
    claimed, handed, notes = list[Answer](), dict[int, PendingEntry](), stream.notes
    for entry_id in ids:
        old = handed.get(entry_id) or notes.pending_at(name, entry_id)
        fields = stream.entry(entry_id)
        may_claim = max(0, now - old.at_ms) >= idle_ms if old else "FORCE" in options
        if not fields:
            stream.notes.acknowledge(name, [entry_id])
        elif may_claim:
            old = old or PendingEntry(name, consumer, entry_id, at_ms)
            deliveries = options["RETRYCOUNT"]
            if deliveries < 0:  # not given
                deliveries = old.count if is_just_id else old.count + 1
            handed[entry_id] = _handed(old, consumer, at_ms, deliveries)
            claimed.append(id_text(entry_id) if is_just_id else [id_text(entry_id), fields])
    notes.put_pending(handed.values())
    _visit(keys, key, notes, name, consumer, got=claimed)
    return claimed


def _claim_options(words: Sequence[bytes], wall_ms: int) -> dict[str, int]:
    """The options of XCLAIM by their names; IDLE becomes TIME."""
    options = {"TIME": wall_ms, "RETRYCOUNT": UNKNOWN, "LASTID": 0}
    rest = iter(words)
    for word in rest:
        name = word.upper().decode("latin-1")
        error = f"ERR Invalid {name} option argument for XCLAIM"
        if name in ("FORCE", "JUSTID"):
            options[name] = 1
            continue
        value = next(rest, None)
        if name not in (*options, "IDLE") or value is None:
            raise CommandError(f"ERR Unrecognized XCLAIM option '{word.decode(errors='replace')}'")
        if name == "IDLE":
            options["TIME"] = wall_ms - integer_from(INTEGER_MIN, value, error)
        elif name == "LASTID":
            options[name] = id_in(value)
        else:
            options[name] = integer_from(INTEGER_MIN, value, error)
    return options


@ON_ROWS.executes("xautoclaim")
def _xautoclaim(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    """XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]."""
    key, group, consumer, idle_text, start, *options = arguments
    error = "ERR Invalid min-idle-time argument for XAUTOCLAIM"
    idle_ms_min = integer_from(INTEGER_MIN, idle_text, error)
    first = bound_in(start, is_start=True)
    count, is_just_id = _autoclaim_options(options)
    stream, _ = group_at(keys, key, group)
    looks_max = count * LOOKS_PER_CLAIM
    pending = stream.notes.pending(group, first=first)
    claimed, deleted, handed = list[Answer](), list[int](), list[PendingEntry]()
    for old in islice(pending, looks_max):
        entry_id = id_text(old.entry_id)
        fields = stream.entry(old.entry_id)
        if not fields:
            deleted.append(old.entry_id)
        elif max(0, keys.wall_ms - old.at_ms) >= idle_ms_min:
            deliveries = old.count if is_just_id else old.count + 1
            handed.append(_handed(old, consumer, keys.wall_ms, deliveries))
            claimed.append(entry_id if is_just_id else [entry_id, fields])
        if len(claimed) + len(deleted) == count:
            break
    cursor = next((each.entry_id for each in pending), 0)
    stream.notes.acknowledge(group, deleted)
    stream.notes.put_pending(handed)
    _visit(keys, key, stream.notes, group, consumer, got=claimed)
    return [id_text(cursor), claimed, [*map(id_text, deleted)]]


def _autoclaim_options(words: Sequence[bytes]) -> tuple[int, bool]:
    """The COUNT of XAUTOCLAIM, and whether it has JUSTID."""
    count = CLAIMED
    is_just_id = False
    options = iter(words)
    for option in map(bytes.upper, options):
        if option == b"JUSTID":
            is_just_id = True
            continue
        value = next(options, None)
        if option != b"COUNT" or value is None:
            raise CommandError(SYNTAX)
        error = "ERR COUNT must be > 0"
        count = integer_from(1, value, error)
        if count > _CLAIMED_MAX:
            raise CommandError(error)
    return count, is_just_id
