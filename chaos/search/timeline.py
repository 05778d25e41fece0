"""Shows what the workers did in a failed run, interleaved with the faults.

A run can have thousands of calls, and a report has room for 30. So repeated polls become one row,
and routine calls such as heartbeats give way to the others. Of those, the report keeps the closest
to a fault, a call without a reply, a write that two workers have both tried, or the end of the run.
"""

import math
import re
from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

import attrs

from chaos.search.activity import Visit, has_written, is_write
from chaos.search.faults import InjectedFault
from chaos.simulated.workers.descriptions import is_empty, is_failure
from chaos.simulated.workers.points import Point

ROWS_SHOWN: Final = 30
COMMITS: Final = ("COMMIT", "ROLLBACK")
NO_REPLY: Final = "no reply"
ROUTINE_MIN: Final = 4
"""A worker's call is routine if it makes it this often, with the same result."""
NUMBER: Final = re.compile(r"[\d.]+")


@attrs.define
class _Row:
    at_s: float
    text: str
    is_anchor: bool = False
    is_routine: bool = False
    count: int = 1
    until_s: float = 0.0
    variants: set[tuple[str, int]] = attrs.field(factory=set)
    """The text and the checksum of each call that it stands for."""

    def repetitions(self) -> str:
        if self.count == 1:
            return ""
        is_same = len(self.variants) == 1
        times = f"{self.count} times" if is_same else f"and {self.count - 1} similar"
        return f"  {times} until {self.until_s:.3f} s"


def conflicts(points: Sequence[Visit], faults: Sequence[InjectedFault]) -> list[str]:
    """List the calls that can explain a failure."""
    calls = [*_relevant(_ended(points), faults)]
    patterns = Counter(_pattern(*each) for each in calls)
    rows = list[_Row]()
    versions = Counter[str]()
    shown = dict[object, _Row]()
    """The rows by their call and the versions of its keys, so a write ends a series of polls."""
    writes = dict[str, tuple[_Row, str]]()
    """By their text, the successful writes with their clients."""

    def state(point: Point) -> tuple[int, ...]:
        return tuple(versions[each] for each in point.subjects) or (versions.total(),)

    for client, point in calls:
        pattern = _pattern(client, point)
        is_routine = patterns[pattern] >= ROUTINE_MIN
        is_poll = not has_written(point) or (is_routine and _is_idle_script(point))
        call = pattern if is_poll else (client, point.call, point.result, point.place)
        if (is_poll or is_routine) and (row := shown.get((call, state(point)))) is not None:
            row.count, row.until_s = row.count + 1, point.at_s
            row.variants.add((point.call, point.content))
            continue
        via = f" via {point.library}" if point.library not in ("", point.place) else ""
        text = f"{client}  {point.call} -> {point.result}  ({point.place}{via})"
        rows.append(row := _Row(point.at_s, text, _is_unanswered(point), is_routine))
        row.variants.add((point.call, point.content))
        earlier, writer = writes.get(point.call, (row, client))
        if writer != client and is_empty(point.result) and not is_routine:
            row.is_anchor = earlier.is_anchor = True
        if not is_poll:
            writes[point.call] = row, client
            versions.update(point.subjects)
        shown[call, state(point)] = row
    return _with_faults(rows, faults) if rows else []


def on_awaited_locks(points: Sequence[Visit]) -> list[Visit]:
    """Select the calls on the locks that a worker has failed to take in its last call."""
    last = {(client, point.caller): point for client, point in points if point.result}
    refused = (each for each in last.values() if is_write(each) and not has_written(each))
    locks = {x for each in refused if each.is_about_lock for x in each.subjects}
    return [(client, point) for client, point in points if not locks.isdisjoint(point.subjects)]


def _ended(points: Sequence[Visit]) -> list[Visit]:
    """Return the calls with their results, at the times at which Redis has executed them.

    Other calls count as executed when they end. One without a reply stays where it began.
    """
    waiting = defaultdict[tuple[str, str], list[int]](list)
    for index, (client, point) in enumerate(points):
        if point.call and not point.result:
            waiting[client, point.call].append(index)
        elif waiting[client, point.call]:
            waiting[client, point.call].pop()
    unanswered = {index for indexes in waiting.values() for index in indexes}
    calls = [
        (client, attrs.evolve(point, result=point.result or NO_REPLY, at_s=_executed(point)[0]))
        for index, (client, point) in enumerate(points)
        if point.result or index in unanswered
    ]
    return sorted(calls, key=lambda call: _executed(call[1]))


def _executed(point: Point) -> tuple[float, float]:
    if point.execution is None or point.execution.at_s is None:
        return point.at_s, math.inf
    return point.execution.at_s, point.execution.number


def _relevant(calls: Sequence[Visit], faults: Sequence[InjectedFault]) -> Iterator[Visit]:
    """Yield the calls on the keys and tables that one caller has changed and another one used.

    Failed calls count too, with their keys, since a retry conflicts with its original. So does
    everything from a worker with a cancelled call, whose connection others may reuse.
    """
    users = defaultdict[str, set[tuple[str, int]]](set)
    for client, point in calls:
        for subject in point.subjects:
            users[subject].add((client, point.caller))
    hit = {each.call for each in faults}
    cancelled = {client for client, point in calls if point.result.startswith("cancelled")}
    shared = {
        subject
        for _, point in calls
        for subject in point.subjects
        if point.call in hit
        or _is_unanswered(point)
        or (is_write(point) and len(users[subject]) > 1)
    }
    writers = set[str]()
    for client, point in calls:
        is_shared = not shared.isdisjoint(point.subjects)
        if is_shared and is_write(point):
            writers.add(client)
        is_commit = point.call in COMMITS and client in writers
        if is_shared or is_commit or _is_unanswered(point) or client in cancelled:
            yield client, point


def _pattern(client: str, point: Point) -> tuple[object, ...]:
    """Return what the repetitions of a call share, although it may contain the time or a token."""
    is_miss = is_empty(point.result) and point.subjects and not has_written(point)
    call = point.request if is_miss and point.request else point.call
    if is_empty(point.result) or not is_write(point):
        call = NUMBER.sub("", call)
    return client, point.place, point.library, call, point.subjects, point.result


def _is_idle_script(point: Point) -> bool:
    return point.request.startswith("eval") and is_empty(point.result)


def _is_unanswered(point: Point) -> bool:
    return point.result == NO_REPLY or is_failure(point.result)


def steps(points: Sequence[Visit], faults: Sequence[InjectedFault]) -> list[str]:
    """List the lines that the clients ran."""
    rows, places = [], dict[str, tuple[str, str]]()
    for client, point in points:
        if point.source and places.get(client) != (point.place, point.library):
            places[client] = point.place, point.library
            inner = f"  ({point.library})" if point.library not in ("", point.place) else ""
            rows.append(_Row(point.at_s, f"{client}  {point.place}  {point.source}{inner}"))
    return _with_faults(rows, faults)


def _with_faults(rows: list[_Row], faults: Sequence[InjectedFault]) -> list[str]:
    """Format the rows that matter most."""
    marks = [_Row(each.at_s, f"fault: {each.text}", is_anchor=True) for each in faults]
    rows = sorted([*rows, *marks], key=lambda row: row.at_s)
    # Distances are counted without the routine rows, which only fill the remaining space.
    places = [*accumulate(not row.is_routine for row in rows)]
    anchors = [
        place
        for place, row in zip(places, rows, strict=True)
        if row.is_anchor and not row.is_routine
    ]
    anchors += places[-1:]

    def rank(index: int) -> tuple[bool, bool, int]:
        row, at = rows[index], bisect(anchors, places[index])
        distance = min(abs(places[index] - each) for each in anchors[max(at - 1, 0) : at + 1])
        return not row.text.startswith("fault: "), row.is_routine, distance

    lines, last = [], -1
    for index in sorted(sorted(range(len(rows)), key=rank)[:ROWS_SHOWN]):
        if index > last + 1:
            lines.append(f"{'':13}... {sum(e.count for e in rows[last + 1 : index])} more")
        row, last = rows[index], index
        lines.append(f"{row.at_s:9.3f} s  {row.text}{row.repetitions()}")
    if last < len(rows) - 1:
        lines.append(f"{'':13}... {sum(e.count for e in rows[last + 1 :])} more")
    return lines
