"""Lists the longest mailbox waits, handler runs and application durations in a trace."""

import heapq
from collections.abc import Iterable, Iterator
from typing import Final

import attrs

from actors._trace import TraceRecord
from actors._trace_files.entries import RECORD, Entry
from actors._views.lines import aligned, fields_json, printable, time_text

COUNT: Final = 20
COUNT_MAX: Final = 100_000
TITLES: Final = {
    "wait": "longest waits in a mailbox",
    "handling": "longest handler runs",
    "note": "longest durations recorded by the application",
}
HEADINGS: Final = ("ms", "since", "node", "actor", "type", "id", "cause", "chain", "outcome")
LEFT: Final = frozenset(range(1, len(HEADINGS)))


@attrs.define
class Slowest:
    """The longest entries of one category, as a heap with the shortest on top."""

    count: int
    found: list[tuple[float, int, Entry]] = attrs.field(factory=list)
    _seen: int = 0

    def add(self, length_s: float, entry: Entry) -> None:
        """Keep the entry if it is among the longest. Ties favour the earlier entry."""
        self._seen += 1
        item = (length_s, -self._seen, entry)
        if len(self.found) < self.count:
            heapq.heappush(self.found, item)
        elif item > self.found[0]:
            heapq.heapreplace(self.found, item)

    @property
    def least_s(self) -> float:
        """The duration that an entry must exceed to be kept."""
        return self.found[0][0] if len(self.found) == self.count else 0.0

    def longest_first(self) -> list[tuple[float, Entry]]:
        """Return (duration, entry) pairs, longest first."""
        return [(length_s, entry) for length_s, _, entry in sorted(self.found, reverse=True)]


def gather(entries: Iterable[Entry], count: int) -> dict[str, Slowest]:
    """Return the `count` longest entries per category in `TITLES`. The input may be unsorted."""
    slowest = {sort: Slowest(count) for sort in TITLES}
    waits, handlings, notes = slowest.values()
    wait_s = handling_s = note_s = 0.0
    for entry in entries:
        _, _, kind, _, _, _, _, _, _, _, waited, took, _, _ = entry[RECORD]
        if kind == "deliver":
            if waited > wait_s:
                waits.add(waited, entry)
                wait_s = waits.least_s
        elif kind == "handle":
            if took > handling_s:
                handlings.add(took, entry)
                handling_s = handlings.least_s
        elif kind == "note" and took > note_s:
            notes.add(took, entry)
            note_s = notes.least_s
    return slowest


def tables(slowest: dict[str, Slowest]) -> Iterator[str]:
    """Yield a table for each category that has entries."""
    filled = {sort: found for sort, found in slowest.items() if found.found}
    for number, (sort, found) in enumerate(filled.items()):
        if number:
            yield ""
        yield TITLES[sort]
        rows = [_row(length_s, entry) for length_s, entry in found.longest_first()]
        yield from aligned([HEADINGS, *rows], LEFT)


def _row(length_s: float, entry: Entry) -> tuple[str, ...]:
    wall_s, node, fields = entry
    record = TraceRecord(*fields)
    ids = (record.message_id, record.cause_id, record.chain_id)
    return (
        f"{length_s * 1000:.3f}",
        time_text(wall_s - length_s),
        printable(node),
        printable(f"{record.actor or '-'}.{record.incarnation}"),
        printable(record.type or "-"),
        *(f"{value:x}" if value else "-" for value in ids),
        printable(record.outcome),
    )


def as_json_lines(slowest: dict[str, Slowest]) -> Iterator[str]:
    """Yield a JSON object per entry: `slow` (its category), `seconds` and the record's fields."""
    for sort, found in slowest.items():
        for length_s, entry in found.longest_first():
            yield f'{{"slow": "{sort}", "seconds": {length_s}, {fields_json(entry)}}}'
