"""Finds the fault points of a survey that need a systematic run of their own.

A task queue's worker makes hundreds of calls, and most of them are equivalent as places for a
fault. Suppose that it registers itself, polls twice, pops a job, sends a heartbeat and acknowledges
the job. A crash at the heartbeat leaves the job as a crash after the pop or before the
acknowledgement does. So only those two round trips are distinct, and the others are merged: polls
that find nothing, repeated commands, and the worker's start, which ends when it first changes what
another client has written. The application's own lines are always distinct.

This is a heuristic, so merged points are still tried if runs are short; see `PhaseSchedule`.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

import attrs

from chaos.search.activity import Visit, has_written, is_write
from chaos.search.systematic import HOLD, OUTLAST, STALL, FaultTarget
from chaos.simulated.workers.descriptions import is_empty, is_failure
from chaos.simulated.workers.points import AFTER_REQUEST, BEFORE_REQUEST, Point


@attrs.define
class _RoundTrip:
    """A command or a pipeline, with the fault points before and after it."""

    has_ended: bool = False
    has_found: bool = False
    is_distinct: bool = False


def classified(targets: Sequence[FaultTarget], points: Sequence[Visit]) -> Iterator[FaultTarget]:
    """Set `has_found` and `is_distinct` in the targets of a survey, given all of its visits."""
    trips = _round_trips(points) if targets else []
    has_rivals = len({each.client for each in targets}) > 1
    callers = defaultdict[str, set[int]](set)
    for (client, point), trip in zip(points, trips, strict=False):
        if trip.is_distinct:
            callers[client].add(point.caller)
    for target in targets:
        point, trip = points[target.visit][1], trips[target.visit]
        is_needed = {  # among rivals, a library's call needs only one pause on each side
            HOLD: has_rivals and not (point.library and point.moment == BEFORE_REQUEST),
            OUTLAST: not (has_rivals and point.library and point.moment == AFTER_REQUEST),
            STALL: len(callers[target.client]) > 1,
        }.get(target.id.partition(":")[0], is_write(point) or not _is_request(point))
        yield target._replace(has_found=trip.has_found, is_distinct=trip.is_distinct and is_needed)


def _round_trips(points: Sequence[Visit]) -> list[_RoundTrip]:
    """Return the round trip of each visit."""
    trips, latest = list[_RoundTrip](), dict[object, _RoundTrip]()
    writers, sent = defaultdict[str, set[str]](set), set[object]()
    starting, started = defaultdict[str, list[_RoundTrip]](list), set[str]()
    for client, point in points:
        trip = latest.get(line := (client, point.caller, point.place, point.path))
        if trip is None or (trip.has_ended and not point.result):
            trip = latest[line] = _RoundTrip(is_distinct=not (point.library and _is_request(point)))
        trips.append(trip)
        trip.has_ended |= bool(point.result)
        if not point.result or is_failure(point.result) or point.result.startswith("NOSCRIPT"):
            continue
        is_read = bool(point.subjects) and point.request != "watch"
        has_found = (is_read or is_write(point)) and not is_empty(point.result)
        is_shared = has_found and any(writers[key] - {client} for key in point.subjects)
        trip.has_found |= has_found
        if is_shared and is_write(point) and client not in started:
            started.add(client)
            for each in starting[client]:
                each.is_distinct = each is trip
        command = client, point.request, point.subjects
        is_new = command not in sent or point.request.startswith("eval")
        if is_new and (has_found or has_written(point)):
            sent.add(command)
            trip.is_distinct = True
            if point.library and not is_shared and client not in started:
                starting[client].append(trip)
        for key in point.subjects if has_written(point) else ():
            writers[key].add(client)
    return trips


def _is_request(point: Point) -> bool:
    return point.moment in (BEFORE_REQUEST, AFTER_REQUEST)
