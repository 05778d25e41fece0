"""Observes one run, to tell what it has tested."""

import math
import sys
import traceback
import weakref
from collections import Counter
from collections.abc import Callable
from itertools import permutations
from typing import Any, Final

from chaos.history.result import Run, RunEvent
from chaos.search.activity import Fact, facts_of
from chaos.search.faults import WORKER_KINDS, RandomFaults
from chaos.search.swallowed import ErrorTracer
from chaos.search.systematic import FIRST
from chaos.search.tally import PLACED, RESTARTED, Mistake, Tally
from chaos.simulated.workers.escapes import REDIS_CLIENTS
from chaos.simulated.workers.points import NO_PLACE, Point, is_users, point_here, point_in
from chaos.simulated.workers.process import POINTS_KEPT, Process
from chaos.simulated.workers.redis.commands import SentCommand
from chaos.simulated.workers.threads import WorkerThread
from chaos.simulated.world import SimulatedWorld
from cluster.core.telemetry.calls import OK
from cluster.errors import ClusterError, Contended, Overloaded, TransientError

MISTAKES_KEPT: Final = 20
NEED_NO_FAULT: Final = (Contended, Overloaded)
"""The application's own workers can cause these."""


class Observer:
    """Notes which workers run, and which errors of the client the application gets.

    Applications swallow errors, and the client has too many entry points to wrap. So each error is
    noted when it is created, and judged by its traceback when it is freed or the run ends. Keeping
    it any longer would keep the application's local variables alive.
    """

    def __init__(self, world: SimulatedWorld, faults: RandomFaults) -> None:
        self._world: Final = world
        self._faults: Final = faults
        self._workers_run: Final = set[str]()
        self._alive_together: Final = set[frozenset[str]]()
        self._tracer: Final = ErrorTracer(world.supervisor.patches)
        self._mistakes: Final = Counter[Mistake]()
        self._unsent_calls = 0
        self._errors: Final = dict[int, tuple[weakref.ref[ClusterError], bool, str]]()
        """By id: the error, whether a fault can explain it, and the place of a worker's mistake."""
        patches = world.supervisor.patches
        patches.redirect(WorkerThread, "run", self._run_thread)
        patches.redirect(ClusterError, "__init__", self._create_error)
        patches.redirect(SentCommand, "after", self._end_redis_command)
        patches.set(ClusterError, "__del__", lambda error: self._judge(error))  # noqa: PLW0108 - a function binds
        patches.callback(self._judge_all)
        for name in sys.modules.keys() & REDIS_CLIENTS if world.supervisor.redis else ():
            patches.redirect(sys.modules[name].DataError, "__init__", self._create_data_error)

    def _run_thread(self, process: Process, run: Callable[..., None], thread: object) -> None:
        self._workers_run.add(process.name)
        workers = self._world.supervisor.workers.values()
        self._alive_together.add(frozenset(each.name for each in workers if each.process.is_alive))
        run(thread)

    def _create_error(
        self, process: Process, create: Callable[..., None], error: ClusterError, *arguments: Any
    ) -> None:
        create(error, *arguments)
        if not process.is_alive:
            return
        is_transient = isinstance(error, TransientError)
        is_explained = is_transient and (
            isinstance(error, NEED_NO_FAULT) or any(map(_is_fault, self._world.events))
        )
        # A mistake counts even if the client only logs it, as `cached` and `ignore_errors` do.
        place = NO_PLACE if is_transient or not process.environment else point_here("").place
        self._errors[id(error)] = weakref.ref(error), is_explained, place

    def _judge_all(self) -> None:
        for reference, _, _ in list(self._errors.values()):
            if (error := reference()) is not None:
                self._judge(error)

    def _judge(self, error: ClusterError) -> None:
        stack = list(traceback.walk_tb(error.__traceback__))[::-1]
        if (noted := self._errors.pop(id(error), None)) is None or not stack:
            return
        _, is_explained, place = noted
        if place == NO_PLACE:
            place = point_in("", stack).place
        if place == NO_PLACE or is_users(stack[0][0]):  # handled by us, or raised by a mock
            return
        self._unsent_calls += not error.chain
        if not is_explained:
            self._note(Mistake(type(error).__name__, place, str(error)))

    def _end_redis_command(
        self, _: Process, after: Callable[..., Point], command: SentCommand, here: Point, error: str
    ) -> Point:
        point = after(command, here, error)
        if command.mistake and not error:
            self._note(Mistake("ResponseError", point.place, command.mistake))
        return point

    def _create_data_error(
        self, process: Process, create: Callable[..., None], error: Any, *args: Any, **kwargs: Any
    ) -> None:
        """Note an argument that redis-py refuses to send. `except RedisError` catches that too."""
        create(error, *args, **kwargs)
        if process.is_alive and process.environment is not None:
            self._note(Mistake("DataError", point_here("").place, str(error).rstrip(".")))

    def _note(self, mistake: Mistake) -> None:
        if mistake in self._mistakes or len(self._mistakes) < MISTAKES_KEPT:
            self._mistakes[mistake] += 1

    def tally(self, run: Run, error: BaseException | None) -> Tally:
        """Return what the run has tested. The error that has ended it is reported elsewhere."""
        supervisor = self._world.supervisor
        calls = sum(run.calls.values()) + self._unsent_calls
        injected = (each for each in self._faults.injected if each.kind != FIRST)
        struck = [each for each in injected if calls or each.kind in WORKER_KINDS]
        restarts = {number for each in supervisor.workers.values() for number in each.restarts}
        own = {PLACED: self._count_placed(run, restarts), RESTARTED: len(restarts)}
        faults = Counter(each.kind for each in struck) + Counter(own)
        mistakes = {each: n for each, n in self._mistakes.items() if each.message not in str(error)}
        points = supervisor.simulation.points
        together = {pair for names in self._alive_together for pair in permutations(names, 2)}
        apart = {*permutations(supervisor.workers, 2)} - together
        blocks = self._faults.blocks if len(points) < POINTS_KEPT else ()
        examples = dict(facts_of(points, blocks, apart, supervisor.simulation.fixture_keys))
        examples.update((Fact.HAD_FAULT, each.text) for each in run.events if _is_fault(each))
        return Tally(
            seeds=1,
            faults=faults,
            lines=Counter(each.place for each in struck if each.place != NO_PLACE),
            calls=calls,
            failed_calls=calls - run.calls.get(OK, 0) - run.calls.get("cancelled", 0),
            has_random_faults=self._faults.is_used,
            longest_ttl_s=self._faults.ttls.longest_s,
            outlasted_s=self._faults.outlasted_s,
            workers=frozenset(supervisor.workers),
            workers_run=frozenset(self._workers_run),
            workers_at_once=max(map(len, self._alive_together), default=0),
            escapes=Counter(supervisor.simulation.escapes),
            mistakes=Counter(mistakes),
            swallowed=Counter(self._tracer.swallowed(error)),
            facts=Counter(examples.keys()),
            examples=examples,
        )

    def _count_placed(self, run: Run, restarts: set[int]) -> int:
        """Count the scenario's own faults that hit a worker, or the cluster before its last use."""
        ends_s = [each.complete_s for each in run.own_calls]
        is_unknown = run.outcomes or self._unsent_calls  # a failed `connect` leaves no call
        last_s = math.inf if is_unknown else max(ends_s, default=-math.inf)
        workers = self._world.supervisor.workers.keys()
        others = self._faults.event_numbers | restarts
        return sum(
            each.at_s <= last_s or not workers.isdisjoint(each.subjects)
            for number, each in enumerate(run.events)
            if _is_fault(each) and each.frames != 0 and number not in others
        )


def _is_fault(event: RunEvent) -> bool:
    return event.kind != "phase" and not event.text.startswith(("restart ", "heal "))
