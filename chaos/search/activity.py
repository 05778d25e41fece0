"""Derives from the calls of one run whether it could have exposed a bug.

In a typical test, one worker stores a coupon (the setup), two redeem it during random faults (the
tested calls), and a last one reads the result (the check). If the two redeem another key, they
miss the setup. If each ends before the next starts, they never race. `doubts` judges these facts
once all runs are over, since a single run can lack any of them by chance.
"""

import enum
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import combinations, groupby, islice, pairwise, permutations
from typing import Final

from chaos.search.faults import LATE_S_MAX
from chaos.simulated.workers.descriptions import is_empty, is_failure
from chaos.simulated.workers.points import IN_SLEEP, NO_PLACE, Point

CONDITIONAL: Final = frozenset({
    "add", "replace", "pop", "touch", "del", "unlink", "getdel", "getex", "expire", "pexpire",
    "expireat", "persist", "hdel", "hsetnx", "msetnx", "srem", "spop", "smove", "lrem", "lpop",
    "rpop", "blpop", "brpop", "lmpop", "blmpop", "lmove", "blmove", "rpoplpush", "brpoplpush",
    "zrem", "zremrangebyscore", "zpopmin", "zpopmax", "bzpopmin", "bzpopmax", "xack", "xdel",
    "xreadgroup",
})  # fmt: skip
"""The writes whose empty reply means that they have changed nothing."""
COUNTING: Final = ("incr", "decr", "hincr", "zincr")
"""The beginnings of the writes that take a missing key for 0. Counting up from there is normal."""

Visit = tuple[str, Point]


class Fact(enum.Enum):
    """Something that is true of a run. Unless stated otherwise, it concerns the tested calls."""

    HAD_FAULT = enum.auto()
    """A fault was injected, whether or not it has reached the application."""
    CALLED = enum.auto()
    WROTE = enum.auto()
    FOUND = enum.auto()
    """A call has found something under its key."""
    FOUND_NOTHING = enum.auto()
    """A call has found nothing, although the setup or a fixture has left something."""
    RAN_APPLICATION = enum.auto()
    """A line of the application has made a call, unlike in `run_worker(store.set, ...)`."""
    RAN_OUTSIDE = enum.auto()
    """Such a line has made a call outside the random faults."""
    OVERLAPPED = enum.auto()
    """A worker was alive together with another one, or its threads or tasks took turns."""
    MET = enum.auto()
    """They have also made their calls at the same time."""
    OVERLAPPED_LATER = enum.auto()
    """Workers were alive together after the random faults."""
    OVERLAPPED_EARLIER = enum.auto()
    TOOK_TURNS = enum.auto()
    """Two workers have run the code under test, but one after the other."""
    USED_SETUP = enum.auto()
    MISSED_SETUP = enum.auto()
    """A call has found nothing or counted below 0, while no key of the setup was used."""


def facts_of(
    points: Sequence[Visit],
    blocks: Sequence[range],
    apart: Collection[tuple[str, str]],
    fixture_keys: Mapping[str, bool],
) -> Iterator[tuple[Fact, str]]:
    """Yield the facts of a run, each with an example for messages.

    Args:
        points: the visits of the run.
        blocks: the indexes of those during random faults. Without any, all calls count as tested.
        apart: the pairs of workers that were never alive together, in both orders.
        fixture_keys: those that fixtures have stored, and whether each belongs to the setup.
    """
    blocks = blocks or [range(len(points))]
    inside = [visit for block in blocks for visit in points[block.start : block.stop]]
    after = points[blocks[-1].stop :]
    rivals = _rivals(points, apart) & {client for client, _ in inside}
    has_met = _has_met(inside, rivals) or _has_interleaved(inside)
    if rivals or has_met:
        yield Fact.OVERLAPPED, ""
    if has_met:
        yield Fact.MET, ""
    else:
        yield from islice(_turns(inside), 1)
    if _rivals(after, apart):
        yield Fact.OVERLAPPED_LATER, ""
    if _rivals(points[: blocks[0].start], apart):
        yield Fact.OVERLAPPED_EARLIER, ""
    tested = [visit for visit in inside if visit[0] in rivals or not rivals]
    calls = [point for _, point in tested if point.result]
    if not calls:
        return
    setup = [point for _, point in points[: points.index(tested[0])] if point.result]
    prepared = [key for point in setup if has_written(point) for key in point.subjects]
    prepared += filter(fixture_keys.get, fixture_keys)
    answered = [each for each in calls if each.subjects and not is_failure(each.result)]
    misses = [each for each in answered if is_empty(each.result)]
    has_data = (prepared or fixture_keys) and not any(_ends(e, calls[0].at_s) for e in setup)
    outside = (each for _, each in (*points[: blocks[0].start], *after) if each.result)
    examples = {
        Fact.CALLED: calls,
        Fact.WROTE: filter(has_written, calls),
        Fact.FOUND: (each for each in answered if not is_empty(each.result)),
        Fact.FOUND_NOTHING: misses if has_data else (),
        Fact.RAN_APPLICATION: (each for each in calls if each.place != NO_PLACE),
        Fact.RAN_OUTSIDE: (each for each in outside if each.place != NO_PLACE),
    }
    for fact, matches in examples.items():
        yield from ((fact, _text(each)) for each in islice(matches, 1))
    if not {key for point in calls for key in point.subjects}.isdisjoint(prepared):
        yield Fact.USED_SETUP, ""
    elif prepared and (miss := min(_blind_calls(answered, setup), key=is_write, default=None)):
        yield Fact.MISSED_SETUP, f"it writes {prepared[0]}, but they get {_text(miss)}"


def _blind_calls(calls: Sequence[Point], setup: Sequence[Point]) -> Iterator[Point]:
    """Yield the calls that find no value to depend on. They may change one that the setup reads."""
    read = {key for point in setup for key in point.subjects}
    for each in calls:
        has_missed = is_empty(each.result) and not has_written(each) and each.request != "add"
        is_related = is_write(each) and not read.isdisjoint(each.subjects)
        is_negative = each.request.startswith(COUNTING) and "-" in each.result
        if (has_missed or is_negative) and not is_related:
            yield each


def _ends(point: Point, by_s: float) -> bool:
    """Whether a call has deleted a key, or given it a TTL that is over by a certain time."""
    has_expired = bool(point.ttl_s and point.at_s + point.ttl_s <= by_s)
    return has_expired or (point.request in ("del", "delete", "unlink") and has_written(point))


def _rivals(visits: Sequence[Visit], apart: Collection[tuple[str, str]]) -> set[str]:
    clients = {client for client, point in visits if point.moment != IN_SLEEP}
    return {pair[0] for pair in permutations(clients, 2) if pair not in apart}


def _has_met(visits: Sequence[Visit], rivals: Collection[str]) -> bool:
    """Whether only their start delays have kept the calls of two workers apart."""
    calls = [(client, e.at_s) for client, e in visits if client in rivals and e.moment != IN_SLEEP]
    return any(a != b and b_s - a_s <= LATE_S_MAX for (a, a_s), (b, b_s) in pairwise(calls))


def _has_interleaved(visits: Sequence[Visit]) -> bool:
    """Whether a thread or task has continued after a call by another one."""
    callers = (point.caller for _, point in visits if point.moment != IN_SLEEP)
    turns = [caller for caller, _ in groupby(callers)]
    return len(turns) > len({*turns})


def _turns(visits: Sequence[Visit]) -> Iterator[tuple[Fact, str]]:
    """Find workers that could have raced. A task queue's producer and its worker may take turns."""
    calls = [visit for visit in visits if visit[1].result and visit[1].place != NO_PLACE]
    first = dict(reversed(calls))
    direct = {client for client, point in calls if not point.library}
    for one, other in combinations(reversed(first), 2):
        starts = {(first[each].place, first[each].path) for each in (one, other)}
        if len(starts) == 1 or {one, other} <= direct:
            yield Fact.TOOK_TURNS, f"{one} and {other}"


def is_write(point: Point) -> bool:
    """Whether a call may change something."""
    return bool(point.key) or point.request in ("eval", "evalsha")


def has_written(point: Point) -> bool:
    """Whether a call is a write, unless its result shows that it had nothing to change."""
    has_no_effect = is_empty(point.result) or is_failure(point.result)
    return is_write(point) and not (point.request in CONDITIONAL and has_no_effect)


def _text(point: Point) -> str:
    return f"`{point.call} -> {point.result}` ({point.place})"
