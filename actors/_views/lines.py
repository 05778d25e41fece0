"""Formats trace records as text or JSON, with hexadecimal ids, and aligns table columns."""

import datetime as dt
import functools
import json
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from actors._trace import TraceLog, TraceRecord
from actors._trace_files.entries import Entry

WALL_FROM: Final = 1e8  # smaller times come from a simulated run, and are shown as seconds
WORDS_KEPT: Final = 4096  # size of the cache of JSON-encoded actor and type names


def text(entry: Entry) -> str:
    """Format an entry as one line: time, place, event, message and cause."""
    wall_s, node, record = entry
    (
        _, _, kind, actor, incarnation, message_id, cause_id, chain_id, type_name, queue_len,
        waited, took, outcome, size,
    ) = record  # fmt: skip
    line = (
        f"{time_text(wall_s)} {node} {kind:<7} {actor or '-'}.{incarnation} {type_name or '-'}"
        f"{ids_text(message_id, cause_id, chain_id)}"
    )
    if queue_len:
        line += f" queue={queue_len}"
    if waited:
        line += f" waited={waited * 1000:.3f}ms"
    if took:
        line += f" took={took * 1000:.3f}ms"
    if size:
        line += f" size={size}"
    if outcome:
        line += f" {outcome}"
    return line if line.isprintable() else printable(line)


def ids_text(message_id: int, cause_id: int, chain_id: int) -> str:
    """Format the non-zero ids as ` id=... cause=... chain=...`."""
    line = f" id={message_id:x}" if message_id else ""
    if cause_id:
        line += f" cause={cause_id:x}"
    return f"{line} chain={chain_id:x}" if chain_id else line


def printable(line: str) -> str:
    """Escape control characters, so that the text stays on one line and is safe for a terminal."""
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in line)


def line_of(record: TraceRecord, trace: TraceLog) -> str:
    """Format a record of `trace` as `python -m actors` does."""
    return text((trace.anchor_s + record.at, trace.node, attrs.astuple(record)))


def time_text(wall_s: float) -> str:
    """Format a time as UTC time of day with microseconds, or as seconds for a simulated run."""
    if wall_s < WALL_FROM:
        return f"{wall_s:.6f}"
    second, micro = divmod(round(wall_s * 1e6), 1_000_000)
    return f"{_second_text(second)}.{micro:06}"


@functools.lru_cache(maxsize=16)  # records are nearly sorted, so about one miss per second
def _second_text(second: int) -> str:
    return dt.datetime.fromtimestamp(second, dt.UTC).strftime("%H:%M:%S")


def as_json(entry: Entry) -> str:
    """Format an entry as JSON: `node`, `wall_s` and all fields of the record."""
    return f"{{{fields_json(entry)}}}"


def fields_json(entry: Entry) -> str:
    """Return an entry as members of a JSON object, to which a view can add its own.

    The text is built by hand, because `json.dumps` of a dict takes three times as long.
    """
    wall_s, node, record = entry
    (
        seq, at, kind, actor, incarnation, message_id, cause_id, chain_id, type_name, queue_len,
        waited, took, outcome, size,
    ) = record  # fmt: skip
    return (
        f'"node": {word(node)}, "wall_s": {wall_s:.6f}, "seq": {seq}, "at": {at:.9f}, '
        f'"kind": {word(kind)}, "actor": {word(actor)}, "incarnation": {incarnation}, '
        f'"message_id": "{message_id:x}", "cause_id": "{cause_id:x}", '
        f'"chain_id": "{chain_id:x}", "type": {word(type_name)}, "queue_len": {queue_len}, '
        f'"waited": {waited:.9f}, "took": {took:.9f}, "outcome": {word(outcome)}, "bytes": {size}'
    )


@functools.lru_cache(maxsize=WORDS_KEPT)
def word(value: str) -> str:
    """Encode a string as JSON."""
    return json.dumps(value)


def aligned(rows: Sequence[Sequence[str]], left: frozenset[int]) -> Iterator[str]:
    """Yield the rows as a table. Columns whose index is in `left` align left, the others right."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        cells = [
            cell.ljust(width) if number in left else cell.rjust(width)
            for number, (cell, width) in enumerate(zip(row, widths, strict=True))
        ]
        yield "  ".join(cells).rstrip()
