"""Shows the history of one key: its calls, hints and repairs at all nodes.

The first pass collects the key records (`_key_log`), and merges those of one request into one row.
The second pass adds what the records of whole calls know: their outcomes, and their requests.
"""

import heapq
import json
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs

from actors._calls.search import LINKS, RECORDS_MAX, Source, span_of
from actors._fields import ACTOR, CAUSE_ID, CHAIN_ID, KEY_KIND, KIND, MESSAGE_ID, OUTCOME, TYPE
from actors._key_log import OUTCOME_SEPARATOR, key_text
from actors._trace_files.entries import RECORD, Entry
from actors._trace_files.writer import DROPPED
from actors._views.lines import aligned, printable, time_text

HEADINGS: Final = ("since", "nodes", "event", "by", "outcome", "chain", "stamp")
NOTED_KEY_BYTES: Final = 100
"""The note `Key` of a reported call has at most this many bytes of its first key."""
UNKNOWN: Final = "unknown"
_ESCAPE: Final = re.compile(rb"\\(x[0-9A-Fa-f]{1,2}|[nrte'\\])")
_ESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"e": b"\x1b", b"'": b"'", b"\\": b"\\"}


@attrs.define
class KeyHistoryRow:
    """One row. `outcomes` has the outcome at each node that recorded the event."""

    at_s: float
    event: str
    chain: int
    by: str = ""
    stamp: str = ""
    outcomes: dict[str, str] = attrs.field(factory=dict)


def key_of(argument: str) -> bytes:
    r"""Return the key that an argument names, literally or in the shell's form `$'a\x00'`."""
    key = os.fsencode(argument)
    quoted = re.fullmatch(rb"\$'(.*)'", key, re.DOTALL)
    if quoted is None:
        return key
    return _ESCAPE.sub(lambda at: _ESCAPED.get(at[1]) or bytes([int(at[1][1:], 16)]), quoted[1])


def key_history(
    source: Source, nodes: set[str], key: bytes, since_s: float, until_s: float, warnings: list[str]
) -> list[KeyHistoryRow]:
    """Return the latest events of a key in order of time, and add a warning for each gap.

    The source has the files of `nodes`, and must include hops.
    """
    naming = _naming(source(), nodes, key, warnings)
    entries = heapq.nlargest(
        RECORDS_MAX + 1, (each for each in naming if since_s <= span_of(each)[0] <= until_s)
    )
    if len(entries) > RECORDS_MAX:
        warnings.append("earlier events of this key are not shown: see --until")
    entries.reverse()
    events = _merged(each for each in entries if each[RECORD][KIND] == KEY_KIND)
    if entries:
        events += _join_calls(source(), events, {each[RECORD][CHAIN_ID] for each in entries} - {0})
    return sorted(events, key=lambda each: each.at_s)


def _naming(
    entries: Iterable[Entry], loaded: set[str], key: bytes, warnings: list[str]
) -> Iterator[Entry]:
    """Yield the records that name a key. A note that may be truncated names none."""
    text = key_text(key)
    noted = key.decode(errors="backslashreplace") if len(key) < NOTED_KEY_BYTES else None
    incomplete = set()
    peers = set()
    for entry in entries:
        _, node, record = entry
        if record[KIND] == KEY_KIND:
            if text in record[OUTCOME].split(" "):
                yield entry
        elif record[TYPE] == "Key" and record[OUTCOME] == noted:
            yield entry
        elif record[TYPE] == DROPPED:
            incomplete.add(node)
        elif record[KIND] in {"read", "carry"} and record[OUTCOME]:
            peers.add(record[OUTCOME])  # any peer may have coordinated a call for this key
    if nodes := ", ".join(sorted(peers - loaded)):
        warnings.append(f"events may be missing: no trace file was loaded for {nodes}")
    if nodes := ", ".join(sorted(incomplete)):
        warnings.append(f"events may be missing: {nodes} could not write all records")


def _merged(entries: Iterable[Entry]) -> list[KeyHistoryRow]:
    """Return one event for all records with the same trace id and name."""
    events: dict[object, KeyHistoryRow] = {}
    for entry in entries:
        _, node, record = entry
        name, _, outcome = record[TYPE].partition(OUTCOME_SEPARATOR)
        chain = record[CHAIN_ID]
        begin_s, _ = span_of(entry)
        event = events.setdefault((chain or entry, name), KeyHistoryRow(begin_s, name, chain))
        event.by = event.by or record[ACTOR]
        event.outcomes[node] = outcome or event.outcomes.get(node, UNKNOWN)
        if record[MESSAGE_ID]:  # of the versions that a read found, the newest counts
            event.stamp = max(event.stamp, f"{record[MESSAGE_ID]:016x}-{record[CAUSE_ID]:016x}")
    return list(events.values())


def _join_calls(
    entries: Iterable[Entry], events: Sequence[KeyHistoryRow], chains: set[int]
) -> list[KeyHistoryRow]:
    """Complete events from the calls with these trace ids. Returns the calls without any event."""
    ends: dict[int, Entry] = {}
    requests = {chain: {chain} for chain in chains}
    for entry in entries:
        record = entry[RECORD]
        if record[KIND] in LINKS and record[CHAIN_ID] in chains:
            requests[record[CHAIN_ID]].add(record[MESSAGE_ID] or record[CHAIN_ID])
            if record[KIND] == "call":
                ends[record[CHAIN_ID]] = entry
    # A port sends its requests in the name of its node, so only its calls name the real clients.
    clients: dict[int, set[str]] = {}
    for event in events:
        end = ends.get(event.chain)
        if end is not None and end[RECORD][ACTOR].startswith("/"):
            event.outcomes = dict.fromkeys(event.outcomes, end[RECORD][OUTCOME])
            for request in requests[event.chain] - {event.chain}:
                clients.setdefault(request, set()).add(event.by)
    for event in events:
        event.by = ", ".join(sorted(clients.get(event.chain, [event.by])))
    listed = {event.chain for event in events}
    return [_event_of_call(end) for chain, end in ends.items() if not requests[chain] & listed]


def _event_of_call(end: Entry) -> KeyHistoryRow:
    _, node, record = end
    begin_s, _ = span_of(end)
    outcomes = {node: record[OUTCOME]}
    return KeyHistoryRow(begin_s, record[TYPE], record[CHAIN_ID], record[ACTOR], outcomes=outcomes)


def table(events: Sequence[KeyHistoryRow]) -> Iterator[str]:
    """Return the events as lines. Where nodes differ, their outcomes follow the order of nodes."""
    rows = []
    for each in events:
        nodes, outcomes = zip(*sorted(each.outcomes.items()), strict=True)
        outcome = outcomes[0] if len(set(outcomes)) == 1 else ",".join(outcomes)
        chain = f"{each.chain:x}" if each.chain else ""
        cells = (",".join(nodes), each.event, each.by, outcome, chain, each.stamp)
        rows.append((time_text(each.at_s), *(printable(cell) or "-" for cell in cells)))
    return aligned([HEADINGS, *rows], frozenset(range(len(HEADINGS))))


def as_json_lines(events: Sequence[KeyHistoryRow]) -> Iterator[str]:
    """Return one object for each event."""
    return (json.dumps(attrs.asdict(each) | {"chain": f"{each.chain:x}"}) for each in events)
