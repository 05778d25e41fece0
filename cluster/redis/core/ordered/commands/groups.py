"""Commands that change consumer groups."""

from collections.abc import Sequence
from itertools import islice, takewhile
from typing import Final

from cluster.core.storage.integers import INTEGER_MAX, INTEGER_MIN
from cluster.redis.core.commands.answers import NO_LIST, OK, Answer, MapOfPairs
from cluster.redis.core.commands.cell import SYNTAX, CommandError, integer, integer_from
from cluster.redis.core.commands.syntax import help_of, misuse_of, wrong_options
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
from cluster.redis.core.ordered.commands.streams import StreamRead, bound_in, read_in, told

CLAIMED: Final = 100
LOOKS_PER_CLAIM: Final = 10
"""The default COUNT of XAUTOCLAIM, and how many pending entries it looks at for each."""

NO_GROUP: Final = "NOGROUP No such consumer group '{1}' for key name '{0}'"
_NO_KEY_OR_GROUP: Final = "NOGROUP No such key '{}' or consumer group '{}'"
_NO_KEY: Final = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use "
    "the MKSTREAM option to create an empty stream automatically."
)
_NO_LAST_ID: Final = (
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of "
    "this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would "
    "just return an empty result set."
)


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
    if text := help_of("xgroup", arguments) or misuse_of("xgroup", arguments):
        return text
    action = arguments[0].lower().decode()
    if action == "restore":
        return _restore(keys, arguments[1], arguments[2:])
    (_, key, name, *rest), (creates, read) = arguments, _group_options(action, arguments)
    cell = keys.cell(key)
    stream = cell.collection(RowStream)
    if cell.is_absent and not creates:
        raise CommandError(_NO_KEY)
    if cell.is_absent:
        stream.create()
        cell.keep(stream)
    notes = stream.notes
    keys.stirred.append(key)
    if action == "destroy":
        return _destroy_group(keys, key, notes, name)
    if action != "create":
        group_at(keys, key, name, NO_GROUP)
    if action == "delconsumer":
        return _delete_consumer(keys, key, notes, name, rest[0])
    if action == "createconsumer":
        return int(_add_consumer(keys, key, notes, name, rest[0]))
    signs = {b"$": stream.last_id} | ({b"-": 0, b"+": ID_MAX} if action == "setid" else {})
    last_id = signs[rest[0]] if rest[0] in signs else id_in(rest[0])
    if action == "create" and notes.group(name):
        raise CommandError("BUSYGROUP Consumer Group name already exists")
    notes.put(StreamGroup(name, last_id, read))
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
    creates, read, options = False, UNKNOWN, iter(arguments[4:])
    for option in map(bytes.upper, options):
        if option == b"MKSTREAM" and action == "create":
            creates = True
        elif option != b"ENTRIESREAD" or (value := next(options, None)) is None:
            raise wrong_options("xgroup", arguments[0])
        elif (read := integer(value)) < UNKNOWN:
            raise CommandError("ERR value for ENTRIESREAD must be positive or -1")
    return creates, read


def _restore(keys: KeyRows, key: bytes, words: Sequence[bytes]) -> Answer:
    """Add a note from a backup. Without one, count the members that a stream has so far."""
    cell = keys.cell(key)
    stream = cell.collection(RowStream)
    if not words:
        return len(stream) + (stream.count_notes() or int(stream.notes.past() != StreamPast()))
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
    wanted, found = read_in(arguments, "xreadgroup"), MapOfPairs()
    error = f"{_NO_KEY_OR_GROUP} in XREADGROUP with GROUP option"
    for key, text in zip(wanted.keys, wanted.ids, strict=True):
        (stream, group), new = group_at(keys, key, wanted.reader[0], error), list[Answer]()
        if text == b"$":
            raise CommandError(_NO_LAST_ID)
        if text != b">":
            found.append([key, _deliver_again(stream, wanted, id_in(text), keys.wall_ms)])
        elif new := _deliver(stream, group, wanted, keys.wall_ms):
            found.append([key, new])
        _visit(keys, key, stream.notes, group.name, wanted.reader[1], got=new and wanted.needs_ack)
    return found or NO_LIST


def _deliver(stream: RowStream, group: StreamGroup, read: StreamRead, wall_ms: int) -> list[Answer]:
    if group.last_id >= stream.last_id:
        return []
    entries = [*islice(stream.between(group.last_id + 1, ID_MAX), read.count)]
    notes, past = stream.notes, stream.notes.past()
    whole_from = max(stream.first_id(), past.deleted_id + 1) if entries else 0
    for entry_id, _ in entries:
        has_no_gap = group.read != UNKNOWN and group.last_id >= whole_from
        group.read = min(group.read + 1 if has_no_gap else stream.rank(entry_id, past), INTEGER_MAX)
        group.last_id = entry_id
        if read.needs_ack:
            notes.put(PendingEntry(group.name, read.reader[1], entry_id, wall_ms))
    if entries:
        notes.put(group)
    return told(entries)


def _deliver_again(stream: RowStream, read: StreamRead, after: int, wall_ms: int) -> list[Answer]:
    found = list[Answer]()
    for each in [*islice(stream.notes.pending(*read.reader, first=after + 1), read.count)]:
        if words := stream.entry(each.entry_id):
            _hand_over(stream, each, each.consumer, wall_ms, each.count + 1)
        found.append([id_text(each.entry_id), words or NO_LIST])
    return found


def _hand_over(stream: RowStream, old: PendingEntry, to: bytes, at_ms: int, count: int) -> None:
    stream.notes.put(PendingEntry(old.group, to, old.entry_id, at_ms, min(count, INTEGER_MAX)))


@ON_ROWS.executes("xack")
def _xack(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    key, name, *ids = arguments
    notes = keys.cell(key).collection(RowStream).notes
    return sum(notes.acknowledge(name, id_in(each)) for each in ids) if notes.group(name) else 0


@ON_ROWS.executes("xclaim")
def _xclaim(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    key, name, consumer, least, *rest = arguments
    (stream, group), now, claimed = group_at(keys, key, name), keys.wall_ms, list[Answer]()
    idle_ms = integer_from(INTEGER_MIN, least, "ERR Invalid min-idle-time argument for XCLAIM")
    ids = [*map(id_in, takewhile(ID.fullmatch, rest))]
    options = _claim_options(rest[len(ids) :], now)
    if options["LASTID"] > group.last_id:
        stream.notes.put(StreamGroup(name, options["LASTID"], group.read))
    at_ms, count = options["TIME"] if 0 <= options["TIME"] <= now else now, options["RETRYCOUNT"]
    for entry_id in ids:
        old, words = stream.notes.pending_at(name, entry_id), stream.entry(entry_id)
        if not words:
            stream.notes.acknowledge(name, entry_id)
        elif max(0, now - old.at_ms) >= idle_ms if old else "FORCE" in options:
            old = old or PendingEntry(name, consumer, entry_id, at_ms)
            usual = old.count + ("JUSTID" not in options)
            _hand_over(stream, old, consumer, at_ms, usual if count < 0 else count)
            claimed.append(id_text(entry_id) if "JUSTID" in options else [id_text(entry_id), words])
    _visit(keys, key, stream.notes, name, consumer, got=claimed)
    return claimed


def _claim_options(words: Sequence[bytes], wall_ms: int) -> dict[str, int]:
    """The options of XCLAIM by their names; IDLE becomes TIME."""
    options, rest = {"TIME": wall_ms, "RETRYCOUNT": UNKNOWN, "LASTID": 0}, iter(words)
    for word in rest:
        name = word.upper().decode("latin-1")
        error = f"ERR Invalid {name} option argument for XCLAIM"
        if name in ("FORCE", "JUSTID"):
            options[name] = 1
        elif name not in (*options, "IDLE") or (value := next(rest, None)) is None:
            raise CommandError(f"ERR Unrecognized XCLAIM option '{word.decode(errors='replace')}'")
        elif name == "IDLE":
            options["TIME"] = wall_ms - integer_from(INTEGER_MIN, value, error)
        elif name == "LASTID":
            options[name] = id_in(value)
        else:
            options[name] = integer_from(INTEGER_MIN, value, error)
    return options


@ON_ROWS.executes("xautoclaim")
def _xautoclaim(keys: KeyRows, arguments: Sequence[bytes]) -> Answer:
    (key, name, consumer, least, start), options = arguments[:5], iter(arguments[5:])
    idle_ms = integer_from(INTEGER_MIN, least, "ERR Invalid min-idle-time argument for XAUTOCLAIM")
    first, count, has_words = bound_in(start, is_start=True), CLAIMED, True
    for option in map(bytes.upper, options):
        if option == b"JUSTID":
            has_words = False
        elif option != b"COUNT" or (value := next(options, None)) is None:
            raise CommandError(SYNTAX)
        elif (count := integer_from(1, value, error := "ERR COUNT must be > 0")) > INTEGER_MAX >> 4:
            raise CommandError(error)
    (stream, _), claimed, deleted = group_at(keys, key, name), list[Answer](), list[Answer]()
    pending = iter([*islice(stream.notes.pending(name, first=first), count * LOOKS_PER_CLAIM + 1)])
    for old in islice(pending, count * LOOKS_PER_CLAIM):
        text, words = id_text(old.entry_id), stream.entry(old.entry_id)
        if not words:
            stream.notes.acknowledge(name, old.entry_id)
            deleted.append(text)
        elif max(0, keys.wall_ms - old.at_ms) >= idle_ms:
            _hand_over(stream, old, consumer, keys.wall_ms, old.count + has_words)
            claimed.append([text, words] if has_words else text)
        if len(claimed) + len(deleted) == count:
            break
    _visit(keys, key, stream.notes, name, consumer, got=claimed)
    return [id_text(next((each.entry_id for each in pending), 0)), claimed, deleted]
