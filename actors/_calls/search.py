"""Finds calls, and all trace records that belong to a call.

A call links to the requests that carried it, and each request links to its rounds. A link may be
recorded after the records that it leads to, so the source is read until a pass finds no new link.

A paused node cannot record its pause, so `with_silences` infers it from a gap in an unsampled
trace. For example, between records at 1.0 s and 1.5 s it inserts a note at 1.5 s that took 0.5 s.
The note is a plain tuple in the order of `actors._fields`: SEQ and AT come from the later record,
KIND is "note", TYPE is "Silence", TOOK is the gap, and the other nine fields are empty.
"""

import heapq
import itertools
import math
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

import attrs

from actors._errors import TraceFormatError
from actors._fields import (
    ACTOR,
    AT,
    CAUSE_ID,
    CHAIN_ID,
    KIND,
    MESSAGE_ID,
    OUTCOME,
    SEQ,
    TOOK,
    TYPE,
    WAITED,
    is_end,
    is_hold,
)
from actors._old_phrases import combined
from actors._trace import TraceLog
from actors._trace_files.entries import RECORD, Entry, Filter, entries_of
from actors._trace_files.reader import TraceReader
from actors._vocabulary import Vocabulary

RECORDS_MAX: Final = 20_000  # records kept per call; the rest are only counted
HOLDS_MAX: Final = 2_000  # holds kept per call
PASSES_MAX: Final = 10
CACHED_MAX: Final = 200_000  # entries that `for_calls` keeps in memory
AROUND_S: Final = 0.2  # a hold may be recorded this long after the records that it delayed
SILENCE_S: Final = 0.02
LOST_PROBE_S: Final = 2.0  # how long a lost probe or handshake may keep a peer unreachable
# A note about probes is valid from about its first probe until the next one.
PROBES_BEFORE_S: Final = 5.0
PROBES_AFTER_S: Final = 2.0
MAILBOX_S: Final = 0.001
LINKS: Final = frozenset({"call", "attempt"})
OF_CALLS: Final = LINKS | {"answer", "wait", "fault", "note"}
_OF_CALLS_OR_HOLDS: Final = OF_CALLS | {"handle", "fail"}


@attrs.frozen
class Source:
    """Returns all entries afresh on each call. Each node's entries are in order."""

    read: Callable[[], Iterable[Entry]]
    vocabulary: Vocabulary

    def __call__(self) -> Iterable[Entry]:
        """Start another pass."""
        return self.read()


def span_of(entry: Entry) -> tuple[float, float]:
    """Return the wall-clock start and end of the event that a record describes."""
    wall_s, _, record = entry
    at_s = wall_s - record[WAITED]
    if record[KIND] == "deliver":
        return at_s, wall_s
    if record[TYPE] in {"RoundTrip", "Saturated"}:
        return at_s - PROBES_BEFORE_S, at_s + PROBES_AFTER_S
    if ">" in record[ACTOR] and not record[CAUSE_ID]:
        return at_s, at_s + LOST_PROBE_S
    return (at_s, at_s + record[TOOK]) if record[KIND] == "fault" else (at_s - record[TOOK], at_s)


def with_silences(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Add a `Silence` note wherever the unsampled trace of one node has a gap."""
    last_s = math.inf
    for entry in entries:
        wall_s, node, record = entry
        if record[KIND] not in {"send", "timer"}:  # these continue during a simulated pause
            gap_s = wall_s - last_s
            if gap_s >= SILENCE_S and record[ACTOR].startswith("/"):
                silence = *record[:2], "note", "", 0, 0, 0, 0, "Silence", 0, 0, gap_s, "", 0
                yield wall_s, node, silence
            last_s = wall_s
        yield entry


def files_as_source(
    paths: Iterable[str | Path], errors: list[str], *, hops: bool = False, keys: bool = False
) -> Source:
    """Return a source that reads each file until it ends or is damaged.

    Each pass over the files appends its read errors to `errors`.
    """
    names = list(paths)

    def readers() -> Iterator[TraceReader]:
        for name in names:
            try:
                with TraceReader(name) as reader:
                    yield reader
            except (OSError, TraceFormatError) as error:
                errors.append(str(error))

    def read() -> Iterator[Entry]:
        for reader in readers():
            entries = entries_of(reader, Filter(hops=hops, keys=keys), errors)
            yield from entries if reader.header.is_sampled else with_silences(entries)

    return Source(read, combined(each.header.vocabulary for each in readers()))


def for_calls(source: Source) -> Source:
    """Omit the messages that explain no call. If few entries remain, read the files only once."""

    def read() -> Iterator[Entry]:
        in_hand: dict[str, Entry] = {}  # matters only if a note of that actor follows
        for entry in source():
            record = entry[RECORD]
            if record[KIND] in {"deliver", "handle"} and not is_hold(record):
                in_hand[record[ACTOR]] = entry
            elif record[KIND] not in {"send", "timer"}:
                if record[KIND] in {"note", "handle"} and record[ACTOR] in in_hand:
                    yield in_hand.pop(record[ACTOR])
                yield entry

    cached = list(itertools.islice(read(), CACHED_MAX))
    return Source(cached.copy if len(cached) < CACHED_MAX else read, source.vocabulary)


def memory_as_source(trace: TraceLog, chains: Iterable[int]) -> Source:
    """Return a source with a node's ring buffer and its retained records for these trace ids."""
    ring = trace.raw()
    first = ring[0][SEQ] if ring else math.inf
    kept = trace.kept.records_for(chains)
    older = sorted(each for each in kept if each[SEQ] < first or each[TYPE] == "Watched")
    entries = [(trace.anchor_s + each[AT], trace.node, each) for each in older]
    entries += with_silences((trace.anchor_s + each[AT], trace.node, each) for each in ring)
    return Source(lambda: entries, trace.vocabulary)


def holds_between(source: Source, first_s: float, last_s: float) -> list[Entry]:
    """Return the holds in or near a wall-clock interval."""
    holds = (each for each in source() if is_hold(each[RECORD]))
    return [each for each in holds if _is_near(_reach_of(each), first_s, last_s)]


def _reach_of(hold: Entry) -> tuple[float, float]:
    """Return a hold's span. A `Watched` note can also report a delay from the previous period."""
    begin_s, end_s = span_of(hold)
    return begin_s - (hold[RECORD][TOOK] if hold[RECORD][TYPE] == "Watched" else 0), end_s


def _is_near(span: tuple[float, float], first_s: float, last_s: float) -> bool:
    begin_s, end_s = span
    return begin_s < last_s + AROUND_S and end_s > first_s - AROUND_S


@attrs.define(eq=False)
class CallRecords:
    """The records of one call, and the holds that occurred at about the same time."""

    vocabulary: Vocabulary
    entries: list[Entry] = attrs.field(factory=list)
    holds: list[Entry] = attrs.field(factory=list)
    left_out: int = 0


def records_of(source: Source, chains: Iterable[int]) -> dict[int, CallRecords]:
    """Return the records of each of these calls.

    A record can link to another request of the same call, so the source is read repeatedly until no
    new links appear.
    """
    found = {chain: CallRecords(source.vocabulary) for chain in chains}
    calls_by_id = {chain: {chain} for chain in found}
    spans: dict[int, tuple[float, float]] = {}
    if not found:
        return found
    for _ in range(PASSES_MAX):
        found = {chain: CallRecords(source.vocabulary) for chain in found}
        _read(source(), calls_by_id, spans, found)
        links_before = sum(map(len, calls_by_id.values()))
        spans_before = dict(spans)
        for chain, records in found.items():
            for entry in records.entries:
                record = entry[RECORD]
                if record[KIND] not in OF_CALLS or is_hold(record):
                    continue
                times = *span_of(entry), *spans.get(chain, ())
                spans[chain] = min(times), max(times)
                if link := record[MESSAGE_ID] or record[CAUSE_ID]:
                    calls_by_id.setdefault(link, set()).add(chain)
        links = sum(map(len, calls_by_id.values()))
        if links == links_before and spans == spans_before:
            break
    return found


def _read(
    entries: Iterable[Entry],
    calls_by_id: dict[int, set[int]],
    spans: dict[int, tuple[float, float]],
    found: dict[int, CallRecords],
) -> None:
    """Add each call's entries to `found`, along with the holds near the call's time span."""
    # The batch that each actor is handling, to which the actor's next notes belong.
    in_hand: dict[str, Entry] = {}
    for entry in entries:
        record = entry[RECORD]
        # A `handle` record ends the batch. It never becomes a hold, because its `waited` is 0.
        if record[KIND] in {"deliver", "handle"}:
            in_hand[record[ACTOR]] = entry
        if not record[CHAIN_ID] and record[KIND] not in _OF_CALLS_OR_HOLDS:
            continue
        subject = record[CHAIN_ID] or (record[CAUSE_ID] if record[KIND] in OF_CALLS else 0)
        for chain in calls_by_id.get(subject, ()):
            records = found[chain]
            batch = in_hand.get(record[ACTOR])
            if len(records.entries) >= RECORDS_MAX:
                records.left_out += 1
                continue
            records.entries.append(entry)
            is_in_batch = batch and record[KIND] == "note" and batch[RECORD][SEQ] < record[SEQ]
            if batch and is_in_batch and batch[RECORD][WAITED] >= MAILBOX_S:
                records.holds.append(batch)
        if is_hold(record):
            span = _reach_of(entry)
            for chain, (first_s, last_s) in spans.items():
                if _is_near(span, first_s, last_s) and len(found[chain].holds) < HOLDS_MAX:
                    found[chain].holds.append(entry)


def worst_calls(source: Source, count: int, wanted: Filter, *, failed: bool) -> list[Entry]:
    """Return the end records of the slowest calls, or of the latest failed ones.

    A request counts as a call unless it is part of a recorded call. Idle waits are excluded.
    """

    def ranked() -> Iterator[tuple[float, Entry]]:
        blocked: dict[int, float] = {}
        for entry in source():
            _, node, record = entry
            if record[TYPE] in source.vocabulary.idle_waits:
                blocked[record[CHAIN_ID]] = blocked.get(record[CHAIN_ID], 0.0) + record[TOOK]
            elif is_end(record) and record[TYPE] not in source.vocabulary.own_requests:
                took_s = record[TOOK] - blocked.pop(record[CHAIN_ID], 0.0)
                if failed and record[OUTCOME] == "ok":
                    continue
                begin_s, end_s = span_of(entry)
                is_in_period = end_s >= wanted.since_s and begin_s <= wanted.until_s
                if is_in_period and any(wanted.of_file(node, [record])):
                    rank = end_s if failed else took_s
                    yield rank, entry

    worst: dict[int, Entry] = {}
    for _, end in heapq.nlargest(count + RECORDS_MAX, ranked()):
        if end[RECORD][KIND] == "call":
            worst.pop(end[RECORD][CHAIN_ID], None)
        worst.setdefault(end[RECORD][CHAIN_ID], end)
    if worst:
        _drop_parts_of_calls(worst, source())
    return list(worst.values())[:count]


def _drop_parts_of_calls(ends: dict[int, Entry], entries: Iterable[Entry]) -> None:
    """Remove the requests that are part of another call from `ends`, which is keyed by trace id."""
    for _, _, record in entries:
        request = record[MESSAGE_ID]
        if record[KIND] not in LINKS or request not in ends:
            continue
        is_call_itself = request == record[CHAIN_ID] and ends[request][RECORD][KIND] == "call"
        if not is_call_itself:
            del ends[request]
