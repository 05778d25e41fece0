"""The systematic phase, which tries one fault at each fault point before the random seeds.

Invariant: a run is identical to its survey until its one fault strikes, so every target is reached.

A survey is a run without faults that lists the targets. `first:` starts the workers together, and
`first:c2` gives one of them a head start. Suppose that c2 sends GET and then
DEL. The run `hold:c2:db8aed6d` starts c2 first, holds it before its DEL, and only then lets the
others start. They run until they have nothing new to do, and then c2 continues. `outlast` holds it
for seconds instead, and past its TTLs. `stall` holds only one of its threads or tasks.

A poller visits the same point forever. So visits are grouped into situations, by the preceding
result without its ids and times, and the targets in new situations go first.
"""

import re
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextvars import Context
from functools import partial
from itertools import groupby
from typing import Any, Final, NamedTuple

import trio

from chaos.simulated.workers.points import (
    AFTER_CALL,
    AFTER_REQUEST,
    ASYNCIO_CALLERS,
    BEFORE_CALL,
    BEFORE_REQUEST,
    IN_SLEEP,
    Point,
)
from chaos.simulated.world import SimulatedWorld

FIRST: Final = "first"
HOLD: Final = "hold"
OUTLAST: Final = "outlast"
STALL: Final = "stall"
HOLDS: Final = (HOLD, OUTLAST, STALL)
RANKS: Final = {
    HOLD: 0,
    "crash": 1,
    "sigterm": 1,
    OUTLAST: 2,
    STALL: 2,
    "isolate": 2,
    "lose_replies": 3,
}
"""The faults of this phase, and how long each waits for its turn."""
LESSER_RANK: Final = 3
"""Is added for a hold after a request, and for other faults at a read."""
WRAPPED_RANK: Final = -1
"""Faults at a wrapped call go first, or a library's own requests could use up the cap."""
REPEAT_RANK: Final = 2
RUNS_PER_SEED: Final = 4
"""The default cap."""
MERGED_VISITS_MAX: Final = 8000
"""Merged targets are tried until the phase has visited this many points, in a few CPU seconds."""
VISITS_MAX: Final = 2
SITUATIONS_MAX: Final = 6
"""The limits for one worker's targets: per situation, and of situations per point."""
QUIET_S: Final = 0.1
HEAD_START_S: Final = 2.0
VARYING: Final = re.compile(r"[\da-f.-]*\d[\da-f.-]{3,}")


class FaultTarget(NamedTuple):
    """A fault that a survey has found a place for.

    Attributes:
        id: the kind, the worker that starts first, and a checksum of the visit.
        client: the worker that it hits.
        site: identifies the fault point, whichever worker visits it.
        situation: the preceding result.
        rank: lower ones are tried first.
        visit: its index in the points of the survey.
        has_found: whether the call at that point has returned any data.
        is_distinct: whether it needs a run of its own; see `merging`.
    """

    id: str
    client: str
    site: int
    situation: str
    rank: int
    visit: int
    has_found: bool = False
    is_distinct: bool = True


class Coverage(NamedTuple):
    """How many of the workers' fault points a fault has hit, and how many runs were left out."""

    covered: int = 0
    points: int = 0
    untried: int = 0


class Steering:
    """Steers one run of the phase, and lists its targets.

    Attributes:
        id: the kind, the worker that gets a head start, and the visit to hit; or only two of them.
    """

    def __init__(self, world: SimulatedWorld, fault_id: str) -> None:
        self.id: Final = fault_id
        self.kind, self.first, self._visit_id = [*self.id.split(":"), "", ""][:3]
        self._targets: Final[list[FaultTarget]] = []
        self._callers: Final = set[tuple[str, int]]()
        self._world: Final = world
        self._visits: Final = Counter[tuple[str, int]]()
        self._situations: Final = dict[tuple[str, int], Counter[str]]()
        self._latest: Final = dict[str, tuple[Point, str]]()
        self._news = 0
        self._late: Final[list[Callable[[], None]]] = []
        self._has_begun = self._has_released = False

    def visit(self, client: str, point: Point, kinds: Iterable[str]) -> bool:
        """Note a worker's visit, given the kinds that can strike, and return whether it is due."""
        site = _checksum(
            point.source, point.library_source, point.path, point.moment, point.request
        )
        self._visits[client, site] += 1
        visit_id = f"{_checksum(client, site, self._visits[client, site]):08x}"
        self._callers.add((client, point.caller))
        last, situation = self._latest.get(client, (None, ""))
        situation = VARYING.sub("#", point.result) or situation
        self._latest[client] = point, situation
        seen = self._situations.setdefault((client, site), Counter())
        if situation in seen or len(seen) < SITUATIONS_MAX:
            self._news += situation not in seen
            seen[situation] += 1
            visit = len(self._world.supervisor.simulation.points) - 1
            for kind, rank in _ranked(kinds, last, point) if seen[situation] <= VISITS_MAX else ():
                fault_id = f"{kind}:{self.first}:{visit_id}"
                self._targets.append(FaultTarget(fault_id, client, site, situation, rank, visit))
        return visit_id == self._visit_id

    def targets(self) -> tuple[FaultTarget, ...]:
        """After a survey, return what it has found."""
        callers = Counter(client for client, _ in self._callers)
        is_useful = lambda each: callers[each.client] > 1 or not each.id.startswith(STALL)  # noqa: E731
        return () if self._visit_id else tuple(filter(is_useful, self._targets))

    def hold_back(self, worker: str, limit_s: float) -> None:
        """Keep a new worker waiting for `release`, unless it is the first."""
        workers = self._world.supervisor.workers
        first = workers.get(self.first)
        if self._has_released or first is None or not first.process.is_alive:
            return

        async def release_later() -> None:
            await trio.sleep(limit_s)
            self.release()

        if not self._has_begun:
            self._has_begun = True
            first.process.at_exit.callback(self.release)
            Context().run(self._world.spawn, release_later)
        if worker != self.first:
            self._late.append(workers[worker].process.pause())

    def release(self) -> None:
        """End the head start. This is idempotent."""
        self._has_released = True
        while self._late:
            self._late.pop(0)()

    async def quiet(self, ending: trio.Event) -> None:
        """Wait until the running workers have ended, are blocked or only repeat themselves."""
        news = None
        while news != self._news and not ending.is_set():
            news = self._news
            with trio.move_on_after(QUIET_S):
                await ending.wait()


FIRST_RUN: Final = (f"{FIRST}:",)
"""The fault ids of the first run, which only lists the targets."""


class PhaseSchedule:
    """Chooses the runs of the phase. Call `learn` after each one.

    Args:
        runs_max: the cap, of which surveys take at most half.
        tries_all: whether to try the merged targets even if the runs are long.
    """

    def __init__(self, runs_max: int, *, tries_all: bool) -> None:
        self._runs_max: Final = runs_max
        self._tries_all: Final = tries_all
        self._targets: Final = dict[str, FaultTarget]()
        self._runs = self._visits = 0
        self._covered: Final = set[tuple[str, int]]()
        self._untried = 0

    def __iter__(self) -> Iterator[tuple[str, ...]]:
        """Yield the fault ids of each run."""
        if self._runs_max:
            yield FIRST_RUN
        workers = dict.fromkeys(each.client for each in self._targets.values())
        for worker in [*workers][: self._runs_max // 2] if len(workers) > 1 else ():
            yield (f"{FIRST}:{worker}",)
        ordered = _in_order(self._targets.values())
        self._untried = len(ordered)
        for target in ordered[: self._runs_max - self._runs]:
            if target.is_distinct or self._tries_all or self._visits < MERGED_VISITS_MAX:
                self._untried -= 1
                yield (target.id,)

    def learn(self, targets: Iterable[FaultTarget], struck: Iterable[str], visits: int) -> None:
        """Note the targets that a survey has listed, or the fault that has struck."""
        self._runs += 1
        self._visits += visits
        self._targets.update((each.id, each) for each in targets)
        hit = (self._targets[each] for each in struck if each in self._targets)
        self._covered.update((each.client, each.site) for each in hit)

    def coverage(self) -> Coverage:
        """Return what the runs have covered."""
        points = len({(each.client, each.site) for each in self._targets.values()})
        return Coverage(len(self._covered), points, self._untried)


def stall(world: SimulatedWorld, worker: str, point: Point) -> Callable[[], None]:
    """Stop the thread or task that is visiting a point, until the returned function is called."""
    world.event("fault", f"pause a thread or task of {worker}", worker)
    if (task := ASYNCIO_CALLERS.get(point.caller)) is None:
        return world.supervisor.workers[worker].process.pause(trio.lowlevel.current_task())
    loop, postponed = task.get_loop(), list[Callable[[], object]]()

    def call_soon(callback: Any, *args: Any, **kwargs: Any) -> object:
        if getattr(callback, "__self__", None) is task:  # its next step
            postponed.append(partial(loop.call_soon_threadsafe, callback, *args, **kwargs))
            return None
        return type(loop).call_soon(loop, callback, *args, **kwargs)

    def resume() -> None:
        del vars(loop)["call_soon"]
        while postponed and not loop.is_closed():
            postponed.pop(0)()

    vars(loop)["call_soon"] = call_soon
    return resume


def _in_order(targets: Iterable[FaultTarget]) -> list[FaultTarget]:
    """Sort the targets. Other start orders only add the situations that a head start lacks.

    Of those with the same kind, point and outcome, only the first can be distinct, in any worker.
    """
    ranked, led, outcomes = [], set[tuple[str, str, int, str]](), set[tuple[str, int, bool]]()
    sites, situations = Counter[tuple[str, int]](), Counter[tuple[str, int, str]]()

    def order(target: FaultTarget) -> int:
        first = target.id.split(":")[1]
        return 0 if first == target.client else 2 if first else 1

    for _, group in groupby(sorted(targets, key=order), key=lambda each: each.id.split(":")[1]):
        known = led.copy()
        for each in group:
            kind = each.id.partition(":")[0]
            if (key := (kind, each.client, each.site, each.situation)) not in known:
                led.add(key)
                site, situation = (kind, each.site), (kind, each.site, each.situation)
                rank = each.rank + sites[site] + REPEAT_RANK * situations[situation]
                is_distinct = each.is_distinct and (*site, each.has_found) not in outcomes
                ranked.append(each._replace(rank=rank, is_distinct=is_distinct))
                outcomes.add((*site, each.has_found))
                sites[site] += 1
                situations[situation] += 1
    return sorted(ranked, key=lambda each: (not each.is_distinct, each.rank))


def _ranked(kinds: Iterable[str], last: Point | None, point: Point) -> Iterator[tuple[str, int]]:
    """Yield the faults to try at a visit. All commands of a pipeline leave or arrive together."""
    is_request = point.moment in (BEFORE_REQUEST, AFTER_REQUEST)
    is_in_pipeline = is_request and last is not None and _call_of(last) == _call_of(point)
    for kind in kinds:
        if kind == "pause" and not is_in_pipeline:
            is_lesser = point.moment in (AFTER_REQUEST, AFTER_CALL)
            yield from ((each, RANKS[each] + LESSER_RANK * is_lesser) for each in HOLDS)
        elif kind == "isolate":  # so that a timeout cancels the task while it awaits the reply
            is_awaited = point.moment == BEFORE_REQUEST and point.caller in ASYNCIO_CALLERS
            yield from [(kind, RANKS[kind])] * (is_awaited and not is_in_pipeline)
        elif kind in RANKS and point.moment in (BEFORE_CALL, AFTER_CALL):
            yield kind, WRAPPED_RANK
        elif kind in RANKS and not (is_in_pipeline and last and (last.key or not point.key)):
            yield kind, RANKS[kind] + LESSER_RANK * (not point.key and point.moment != IN_SLEEP)


def _call_of(point: Point) -> object:
    return point.moment, point.place, point.path, point.caller


def _checksum(*parts: object) -> int:
    return zlib.crc32(repr(parts).encode())
