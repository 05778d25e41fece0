"""Shows the history of keys: their calls, hints and repairs at all nodes.

The first pass collects the key records (`_key_log`), and merges those of one request into one row.
The second pass adds each call's outcome and requests from its call records.
"""

import heapq
import json
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs

from actors._calls.key_results import KeyHistoryRow, NodeAnswer, explain_misses
from actors._calls.search import LINKS, RECORDS_MAX, Source, span_of
from actors._episodes import episode_of
from actors._fields import (
    ACTOR,
    CAUSE_ID,
    CHAIN_ID,
    INCARNATION,
    KEY_KIND,
    KIND,
    MESSAGE_ID,
    OUTCOME,
    QUEUE_LEN,
    TYPE,
)
from actors._key_log import OUTCOME_SEPARATOR, KeyEffect, key_text
from actors._trace_files.entries import RECORD, Entry
from actors._trace_files.ids import client_name
from actors._trace_files.writer import DROPPED
from actors._views.lines import aligned, printable, time_text

HEADINGS: Final = ("since", "key", "nodes", "event", "by", "outcome", "result", "chain", "stamp")
NOTED_KEY_BYTES: Final = 100
"""The `Key` note of a reported call has at most this many bytes of its first key."""
UNKNOWN: Final = "unknown"
_ESCAPE: Final = re.compile(rb"\\(x[0-9A-Fa-f]{1,2}|[nrte'\\])")
_ESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"e": b"\x1b", b"'": b"'", b"\\": b"\\"}


def key_of(argument: str) -> bytes:
    r"""Return the key that an argument names, literally or in the shell's form `$'a\x00'`."""
    key = os.fsencode(argument)
    quoted = re.fullmatch(rb"\$'(.*)'", key, re.DOTALL)
    if quoted is None:
        return key
    return _ESCAPE.sub(lambda at: _ESCAPED.get(at[1]) or bytes([int(at[1][1:], 16)]), quoted[1])


def key_history(
    source: Source, nodes: set[str], keys: Sequence[bytes], since_s: float, until_s: float,
    warnings: list[str],
) -> list[KeyHistoryRow]:  # fmt: skip
    """Return the latest events of these keys, oldest first.

    `source` reads the files of `nodes`, and must include hops. `warnings` must list the gaps known
    so far, and is extended with any others. Events before `since_s` are read too, because they
    explain misses.
    """
    naming = _naming(source, nodes, keys, warnings)
    named = heapq.nlargest(RECORDS_MAX + 1, (x for x in naming if span_of(x[0])[0] <= until_s))
    named.reverse()
    if not named:
        return []
    calls = _LinkedCalls(source, {entry[RECORD][CHAIN_ID] for entry, _ in named} - {0})
    history = []
    for key in dict.fromkeys(keys):
        entries = [entry for entry, its_key in named if its_key == key]
        if all(each[RECORD][INCARNATION] == KeyEffect.FLUSHED_PREFIX for each in entries):
            continue  # nothing suggests that this key has existed
        events = _merged(each for each in entries if each[RECORD][KIND] == KEY_KIND)
        events += calls.join(events, {each[RECORD][CHAIN_ID] for each in entries})
        explain_misses(events, is_complete=not warnings)
        history += [attrs.evolve(each, key=key) for each in events if each.at_s >= since_s]
    if len(named) > RECORDS_MAX and span_of(named[0][0])[0] >= since_s:
        warnings.append("earlier events of this key are not shown: see --until")
    return sorted(history, key=lambda each: each.at_s)


def _naming(
    source: Source, loaded: set[str], keys: Sequence[bytes], warnings: list[str]
) -> Iterator[tuple[Entry, bytes]]:
    """Yield (entry, key) for each of `keys` that an entry names, and add any gaps to `warnings`.

    `Key` notes that may have been truncated are skipped.
    """
    texts = {key: key_text(key) for key in keys}
    noted = {x.decode(errors="backslashreplace"): x for x in keys if len(x) < NOTED_KEY_BYTES}
    incomplete = set()
    peers = set()
    for entry in source():
        _, node, record = entry
        if record[KIND] == KEY_KIND:
            names = tuple(record[OUTCOME].split(" "))
            are_prefixes = record[INCARNATION] == KeyEffect.FLUSHED_PREFIX
            for key, text in texts.items():
                if text.startswith(names) if are_prefixes else text in names:
                    yield entry, key
        elif record[TYPE] == "Key" and record[OUTCOME] in noted:
            yield entry, noted[record[OUTCOME]]
        elif record[TYPE] == DROPPED:
            incomplete.add(node)
        elif record[KIND] in {"read", "carry"} and record[OUTCOME]:
            peers.add(record[OUTCOME])  # any peer may have coordinated a call for this key
        elif record[KIND] == "decision":  # sampled files have no hops
            episode = episode_of(node, record, source.vocabulary)
            if episode.actor in source.vocabulary.peer_actors:
                peers.update(episode.peers)
    if nodes := ", ".join(sorted(peers - loaded)):
        warnings.append(f"events may be missing: no trace file was loaded for {nodes}")
    if nodes := ", ".join(sorted(incomplete)):
        warnings.append(f"events may be missing: {nodes} could not write all records")


def _merged(entries: Iterable[Entry]) -> list[KeyHistoryRow]:
    """Merge the records that share a trace id and event name into one row each."""
    events: dict[object, KeyHistoryRow] = {}
    for entry in entries:
        _, node, record = entry
        name, _, outcome = record[TYPE].partition(OUTCOME_SEPARATOR)
        chain = record[CHAIN_ID]
        begin_s, _ = span_of(entry)
        event = events.setdefault((chain or entry, name), KeyHistoryRow(begin_s, name, chain))
        event.by = event.by or record[ACTOR]
        event.outcomes[node] = outcome or event.outcomes.get(node, UNKNOWN)
        event.end_s = begin_s
        if chain and not outcome and name.islower():  # the arrival of a Python client's request
            event.caller = client_name(chain)
        stamp = f"{record[MESSAGE_ID]:016x}-{record[CAUSE_ID]:016x}" if record[MESSAGE_ID] else ""
        event.stamp = max(event.stamp, stamp)
        if record[INCARNATION]:
            event.answers.append(NodeAnswer(stamp, record[INCARNATION], record[QUEUE_LEN]))
    for event in events.values():
        event.conclude()
    return list(events.values())


class _LinkedCalls:
    """The calls that have one of the given trace ids, or that sent a request with such an id."""

    def __init__(self, source: Source, chains: set[int]) -> None:
        self._ends: dict[int, Entry] = {}
        self._requests = {chain: {chain} for chain in chains}
        self._clears: dict[str, list[Entry]] = {}
        self._names = {name: name for name in map(client_name, chains)}
        """Maps default client names to the names that a scenario gave them."""
        for entry in source():
            record = entry[RECORD]
            chain = record[CHAIN_ID]
            if record[KIND] in LINKS and (chain in chains or record[MESSAGE_ID] in chains):
                self._requests.setdefault(chain, {chain}).add(record[MESSAGE_ID] or chain)
            if record[KIND] != "call":
                continue
            if chain in chains:
                self._ends[chain] = entry
            if client_name(chain) in self._names and not record[ACTOR].startswith("/"):
                self._names[client_name(chain)] = record[ACTOR]
                if record[TYPE] in source.vocabulary.bulk_deletes:
                    self._clears.setdefault(record[ACTOR], []).append(entry)

    def join(self, events: Sequence[KeyHistoryRow], chains: set[int]) -> list[KeyHistoryRow]:
        """Add call details to a key's events, and return new rows for calls without an event."""
        # A node that runs a call for a client sends the requests under its own name. Copy the
        # client's name to them from the call's event.
        clients: dict[int, set[str]] = {}
        for event in events:
            end = self._ends.get(event.chain)
            if end is not None and end[RECORD][ACTOR].startswith("/"):
                event.outcomes = dict.fromkeys(event.outcomes, end[RECORD][OUTCOME])
                for request in self._requests[event.chain]:
                    clients.setdefault(request, set()).add(event.by)
        for event in events:
            if event.chain in clients:
                event.by = ", ".join(sorted(clients[event.chain]))
                event.caller = ""
            event.caller = self._names.get(event.caller, event.by)
            if event.result == "deleted":
                event.result = self._kind_of_delete(event)
        listed = {event.chain for event in events}
        return [
            _event_of_call(end)
            for chain, end in self._ends.items()
            if chain in chains and not self._requests[chain] & listed
        ]

    def _kind_of_delete(self, event: KeyHistoryRow) -> str:
        """Return the result text for a deletion, distinguishing `clear` from `delete`.

        A long call reports only its first and last requests. The other requests of a `clear` can
        therefore be matched only by time.
        """
        clears = self._clears.get(event.caller, ())
        if any(event.chain in self._requests.get(end[RECORD][CHAIN_ID], ()) for end in clears):
            return "cleared"
        is_during = any(begin_s < event.at_s < end_s for begin_s, end_s in map(span_of, clears))
        return "deleted during clear" if is_during else "deleted"


def _event_of_call(end: Entry) -> KeyHistoryRow:
    _, node, record = end
    begin_s, _ = span_of(end)
    by = record[ACTOR]
    outcomes = {node: record[OUTCOME]}
    return KeyHistoryRow(begin_s, record[TYPE], record[CHAIN_ID], by, outcomes=outcomes, caller=by)


def _without_polls(
    events: Iterable[KeyHistoryRow], locks: tuple[bytes, ...]
) -> list[list[KeyHistoryRow]]:
    """Group the repeated attempts of each client that waits for a lock."""
    groups = []
    polls: dict[object, list[KeyHistoryRow]] = {}
    for each in events:
        group: list[KeyHistoryRow] = []
        if each.key.endswith(locks) and each.is_write:
            polls.clear()
        elif each.key.endswith(locks):
            same = each.key, each.caller, each.event, each.result, frozenset(each.outcomes.values())
            group = polls.setdefault(same, group)
        if not group:
            groups.append(group)
        group.append(each)
    return groups


def table(
    events: Sequence[KeyHistoryRow], keys: Sequence[bytes], locks: tuple[bytes, ...]
) -> Iterator[str]:
    """Format the events, given the suffixes of locks. Outcomes are in the order of the nodes."""
    rows: list[Sequence[str]] = [HEADINGS]
    for each, *repeats in _without_polls(events, locks):
        nodes, outcomes = zip(*sorted(each.outcomes.items()), strict=True)
        outcome = outcomes[0] if len(set(outcomes)) == 1 else ",".join(outcomes)
        event = f"{each.event} ({1 + len(repeats)} times)" if repeats else each.event
        host = re.sub(r":\d+$", "", each.by)
        by = each.caller if each.caller in {each.by, host} else f"{each.caller} ({host})"
        detail = f"ttl {round(each.ttl_s, 2):.12g} s" if each.ttl_s else each.reason
        result = f"{each.result}: {detail}" if detail else each.result
        chain = f"{each.chain:x}" if each.chain else ""
        cells = (key_text(each.key), ",".join(nodes), event, by, outcome, result, chain, each.stamp)
        rows.append((time_text(each.at_s), *(printable(cell) or "-" for cell in cells)))
    if len({*keys, *(each.key for each in events)}) == 1:
        rows = [(since, *rest) for since, _, *rest in rows]
    return aligned(rows, frozenset(range(len(HEADINGS))))


def as_json_lines(events: Sequence[KeyHistoryRow]) -> Iterator[str]:
    """Yield one object for each event."""
    for each in events:
        fields = attrs.asdict(each, filter=lambda field, _: field.name not in {"end_s", "answers"})
        key = each.key.decode(errors="backslashreplace")
        yield json.dumps(fields | {"chain": f"{each.chain:x}", "key": key})
