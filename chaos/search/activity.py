"""Derives from the calls of one run whether it could have exposed a bug.

In a typical test, one worker stores a coupon (the setup), two redeem it during random faults (the
tested calls), and a last one reads the result (the check). If the two redeem another key, they
write nothing and miss the setup. If they run in turn, they never race. `doubts` judges these facts
once all runs are over, since a single run can lack any of them by chance.
"""

import difflib
import enum
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import islice, permutations
from typing import Final

from chaos.search.faults import LATE_S_MAX
from chaos.simulated.workers.descriptions import is_empty, is_failure
from chaos.simulated.workers.points import IN_SLEEP, NO_PLACE, Point

CALLERS_COMPARED: Final = 50
KEYS_COMPARED: Final = 20
SIMILARITY_MIN: Final = 0.85
CONDITIONAL: Final = frozenset({
    "add", "replace", "pop", "touch", "del", "unlink", "getdel", "getex", "expire", "pexpire",
    "expireat", "persist", "hdel", "hsetnx", "msetnx", "srem", "spop", "smove", "lrem", "lpop",
    "rpop", "blpop", "brpop", "lmpop", "blmpop", "lmove", "blmove", "rpoplpush", "brpoplpush",
    "zrem", "zremrangebyscore", "zpopmin", "zpopmax", "bzpopmin", "bzpopmax", "xack", "xdel",
    "xreadgroup",
})  # fmt: skip
"""The writes whose empty reply means that they have changed nothing."""

Visit = tuple[str, Point]


class Fact(enum.Enum):
    """Something that is true of a run. Unless stated otherwise, it concerns the tested calls."""

    HAD_FAULT = enum.auto()
    """A fault was injected, whether or not it has reached the application."""
    CALLED = enum.auto()
    WROTE = enum.auto()
    READ = enum.auto()
    """A call has read a key or competed for one, so a rival could have changed its result."""
    RAN_APPLICATION = enum.auto()
    """A line of the application has made a call, unlike in `run_worker(store.set, ...)`."""
    RACED = enum.auto()
    """Two workers, threads or tasks were busy at the same time with a key that one writes."""
    RACED_OUTSIDE = enum.auto()
    """Only other workers, outside the random faults, have raced."""
    TOOK_TURNS = enum.auto()
    """There were several workers, but each had ended before the next one started."""
    USED_SETUP = enum.auto()
    MISSED_SETUP = enum.auto()
    """A read has found nothing, while no key of the setup was used."""
    NEAR_MISS = enum.auto()
    """A read has found nothing under a key that resembles an unused key of the setup."""
    CHECKED = enum.auto()
    CHECK_MISSED = enum.auto()
    """The check has read only unused keys, and one of them resembles a written key."""
    CHECKED_EARLY = enum.auto()
    """The test's last assertion has run between the start of a worker and its first step."""


def facts_of(
    points: Sequence[Visit], blocks: Sequence[range], apart: Collection[tuple[str, str]]
) -> Iterator[tuple[Fact, str]]:
    """Yield the facts of a run, each with an example for messages.

    Args:
        points: the visits of the run.
        blocks: the indexes of those during random faults. Without any, all calls count as tested.
        apart: the pairs of workers that were never alive together, in both orders.
    """
    blocks = blocks or [range(len(points))]
    inside = [visit for block in blocks for visit in points[block.start : block.stop]]
    clients = dict.fromkeys(client for client, point in inside if point.moment != IN_SLEEP)
    rivals = {pair[0] for pair in permutations(clients, 2) if pair not in apart}
    if len(clients) > 1 and not rivals:
        yield Fact.TOOK_TURNS, " and ".join(islice(clients, 2))
    tested = [visit for visit in inside if visit[0] in (rivals or clients)]
    calls = [point for _, point in tested if point.result]
    if not calls:
        return
    examples = {
        Fact.CALLED: calls,
        Fact.WROTE: filter(has_written, calls),
        Fact.READ: (each for each in calls if each.request == "add" or _is_read(each)),
        Fact.RAN_APPLICATION: (each for each in calls if each.place != NO_PLACE),
    }
    for fact, matches in examples.items():
        yield from ((fact, _text(each)) for each in islice(matches, 1))
    racers = {*_racers(points, apart)}
    if not racers.isdisjoint(rivals or clients):
        yield Fact.RACED, ""
    elif racers:
        yield Fact.RACED_OUTSIDE, ""
    setup = [point for _, point in points[: points.index(tested[0])] if is_write(point)]
    checks = [point for _, point in points[blocks[-1].stop :] if point.result and point.subjects]
    yield from _key_facts(setup, calls, checks)


def _key_facts(
    setup: list[Point], calls: list[Point], checks: list[Point]
) -> Iterator[tuple[Fact, str]]:
    """Compare the keys of the setup and the check with those of the tested calls."""
    prepared = [key for point in setup for key in point.subjects]
    used = {key for point in calls for key in point.subjects}
    misses = [point for point in calls if _is_read(point) and is_empty(point.result)]
    if not used.isdisjoint(prepared):
        yield Fact.USED_SETUP, ""
    elif prepared and misses:
        yield Fact.MISSED_SETUP, f"it writes {prepared[0]}, but they get {_text(misses[0])}"
    unused = {_without_numbers(key): key for key in prepared if key not in used}
    written = {*prepared, *(key for point in calls if is_write(point) for key in point.subjects)}
    unknown = {e.subjects[0]: e for e in misses if not e.library and e.subjects[0] not in written}
    for key, miss in islice(unknown.items(), KEYS_COMPARED):
        others = [each for each in islice(unused, KEYS_COMPARED) if each != _without_numbers(key)]
        if near := difflib.get_close_matches(_without_numbers(key), others, 1, SIMILARITY_MIN):
            yield Fact.NEAR_MISS, f"it writes {unused[near[0]]}, but they get {_text(miss)}"
    used.update(prepared)
    # Libraries look into many keys that stay empty, such as a queue's list of failed jobs.
    if any(e.library or not is_empty(e.result) or used.intersection(e.subjects) for e in checks):
        yield Fact.CHECKED, ""
    elif checks and (near := difflib.get_close_matches(checks[0].subjects[0], used, n=1)):
        yield Fact.CHECK_MISSED, f"it gets {_text(checks[0])}, but the workers use {near[0]}"


def _racers(visits: Sequence[Visit], apart: Collection[tuple[str, str]]) -> Iterator[str]:
    first, last = dict[object, int](), dict[object, int]()
    users = defaultdict[str, dict[tuple[str, int], bool]](dict)
    for index, (client, point) in enumerate(visits):
        caller = client, point.caller
        last[client] = last[caller] = index
        if point.moment != IN_SLEEP:
            first.setdefault(client, index)
            first.setdefault(caller, index)
        for key in point.subjects or ("",) * is_write(point):  # a script may not name its keys
            users[key][caller] = users[key].get(caller, False) or is_write(point)

    def starts_during(one: tuple[str, int], other: tuple[str, int]) -> bool:
        if one[0] == other[0]:
            return first[other] < first[one] < last[other]
        at_s = visits[first[one[0]]][1].at_s
        start_s, end_s = (visits[each[other[0]]][1].at_s for each in (first, last))
        # Workers that were started together can miss each other because of their start delays.
        return (one[0], other[0]) not in apart and start_s <= at_s <= end_s + LATE_S_MAX

    for writes in users.values():
        for one, other in permutations(islice(writes, CALLERS_COMPARED), 2):
            if (writes[one] or writes[other]) and starts_during(one, other):
                yield from (one[0], other[0])


def is_write(point: Point) -> bool:
    """Whether a call may change something."""
    return bool(point.key) or point.request in ("eval", "evalsha")


def _is_read(point: Point) -> bool:
    return bool(point.subjects) and not is_write(point)


def has_written(point: Point) -> bool:
    """Whether a call is a write, unless its result shows that it had nothing to change."""
    has_no_effect = is_empty(point.result) or is_failure(point.result)
    return is_write(point) and not (point.request in CONDITIONAL and has_no_effect)


def _without_numbers(key: str) -> str:
    """Keys that differ only in an id are not misspelt."""
    return re.sub(r"\d+", "0", key)


def _text(point: Point) -> str:
    return f"`{point.call} -> {point.result}` ({point.place})"
