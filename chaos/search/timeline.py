"""Shows what the workers did in a failed run, interleaved with the faults."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from chaos.search.faults import InjectedFault
from chaos.simulated.workers.points import Point

ROWS_SHOWN: Final = 30
COMMITS: Final = ("COMMIT", "ROLLBACK")

Visit = tuple[str, Point]
Row = tuple[float, str]


def conflicts(points: Sequence[Visit], faults: Sequence[InjectedFault]) -> list[str]:
    """List the calls on the keys and tables that one client changed and another one used.

    Those of a call that a fault hit are included too, since a retry conflicts with its original.
    """
    calls = [(client, point) for client, point in points if point.result]
    users = defaultdict[str, set[str]](set)
    for client, point in calls:
        for subject in point.subjects:
            users[subject].add(client)
    hit = {each.call for each in faults}
    written = {subject for _, point in calls if point.key for subject in point.subjects}
    shared = {subject for subject in written if len(users[subject]) > 1}
    shared.update(subject for _, point in calls if point.call in hit for subject in point.subjects)
    rows: list[Row] = []
    repeated, writers = set[str](), set[str]()
    for client, point in calls:
        is_commit = point.call in COMMITS and client in writers
        via = f" via {point.library}" if point.library not in ("", point.place) else ""
        text = f"{client}  {point.call} -> {point.result}  ({point.place}{via})"
        if (is_commit or shared.intersection(point.subjects)) and text not in repeated:
            if point.key and point.ttl_s is not None:  # a change, after which polls matter again
                repeated.clear()
                writers.add(client)
            repeated.add(text)
            rows.append((point.at_s, text))
    return _with_faults(rows, faults) if rows else []


def steps(points: Sequence[Visit], faults: Sequence[InjectedFault]) -> list[str]:
    """List the lines that the clients ran."""
    rows, places = [], dict[str, tuple[str, str]]()
    for client, point in points:
        if point.source and places.get(client) != (point.place, point.library):
            places[client] = point.place, point.library
            inner = f"  ({point.library})" if point.library not in ("", point.place) else ""
            rows.append((point.at_s, f"{client}  {point.place}  {point.source}{inner}"))
    return _with_faults(rows, faults)


def _with_faults(rows: Iterable[Row], faults: Sequence[InjectedFault]) -> list[str]:
    """Format the rows that are closest to a fault or to the end of the run."""
    marks = [(each.at_s, f"fault: {each.text}") for each in faults]
    merged = sorted([*rows, *marks], key=lambda row: row[0])
    anchors = [len(merged) - 1, *map(merged.index, marks)]
    nearest = sorted(range(len(merged)), key=lambda index: min(abs(index - a) for a in anchors))
    lines, last = [], -1
    for index in sorted(nearest[:ROWS_SHOWN]):
        if index > last + 1:
            lines.append(f"{'':13}... {index - last - 1} more")
        lines.append("{:9.3f} s  {}".format(*merged[index]))
        last = index
    return lines
