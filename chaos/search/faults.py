"""Random faults that strike where application code waits.

Invariant: a fault is identified by the seed and a visit, such as "c2 is about to send its third
request from this line". Removing other faults shifts all times but leaves this fault in place, so
failures shrink well.

Faults favour writes and lock holders. A line becomes a less likely target with every visit
and hit, or a polling loop would attract them all. Durations are aimed too: a pause often just
outlasts the TTL of a key in use, and replies are lost until the request times out.
"""

import math
import random
import signal
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from contextvars import Context
from functools import partial
from operator import itemgetter
from typing import Final

import attrs
import trio

from chaos.errors import NotPossible, ScenarioError
from chaos.runner.drawn_faults import DRAWS, Scene
from chaos.search import redis_faults
from chaos.search.systematic import FIRST, HEAD_START_S, HOLDS, OUTLAST, STALL, Steering, stall
from chaos.search.ttls import Ttls
from chaos.simulated.fast_forward import fast_forward, ttls_left_s
from chaos.simulated.workers.calls import lose_call
from chaos.simulated.workers.points import (
    AFTER_CALL,
    AFTER_REQUEST,
    BEFORE_CALL,
    BEFORE_QUERY,
    BEFORE_REQUEST,
    IN_SLEEP,
    NO_PLACE,
    Point,
    point_here,
)
from chaos.simulated.workers.redis.commands import REDIS_REPLY
from chaos.simulated.workers.redis.tcp import RETRANSMIT_S
from chaos.simulated.world import SimulatedWorld
from chaos.world.base import UP
from chaos.world.redis import NEEDS_SERVER
from cluster.environment import random_stream

KINDS: Final = ("pause", "crash", "isolate", "lose_replies", "network", "nodes")
REDIS_KINDS: Final = (*redis_faults.DEFAULT_KINDS, *redis_faults.OPTIONAL_KINDS)
OPTIONAL_KINDS: Final = ("sigterm", *redis_faults.OPTIONAL_KINDS)
"""A test must name these. They are then the main kinds of the seeds that have no other."""
WORKER_KINDS: Final = ("pause", "crash", "sigterm", "lose_replies")
"""The kinds that affect a worker even if it does not use the cache."""
THEMES: Final[tuple[tuple[str, tuple[str, ...]], ...]] = (
    ("", ()),
    ("pause", (BEFORE_REQUEST, BEFORE_QUERY, BEFORE_CALL, IN_SLEEP)),
    ("pause", (AFTER_REQUEST, AFTER_CALL, IN_SLEEP)),
    ("lose_replies", ()),
    ("crash", ()),
)
"""Seeds take turns with these main kinds and moments, since mixed faults often mask each other."""
FACTORS: Final = {BEFORE_QUERY: 0.2, IN_SLEEP: 0.3, AFTER_REQUEST: 0.3, BEFORE_REQUEST: 0.1}
"""How likely other points are to be hit than writes."""
THEME_SHARE: Final = 0.9
CLUSTER_KINDS: Final = {
    "network": ("drop", "delay", "cut", "clog", "blackhole", "partition"),
    "nodes": ("pause", "lag", "isolate", "crash"),
}
RATES: Final = (1.0, 1.0, 0.6, 0.6, 0.3, 0.5, 0.1)
"""For each round of themes, the probability of a fault at the first write of a line."""
REDIS_ADD: Final = ("add", BEFORE_REQUEST, REDIS_REPLY)
FAULTS_MAX: Final = 12
"""The limit for one block. A fault that outlasts a TTL also counts once per `COUNTED_S`."""
COUNTED_S: Final = 2.0
OUTLAST_SHARE: Final = 0.8
LOST_S_MAX: Final = 60.0
"""Longer timeouts are not aimed at, since idle nodes cost CPU time too."""
EXPIRED_S: Final = 5.0
"""How long an extended pause continues after the TTL, so that the other workers can act."""
LATE_S_MAX: Final = 0.05
PAUSE_S_MAX: Final = 5.0
GRACE_S: Final = 30.0
"""The time between SIGTERM and a kill, as in Kubernetes."""
RECOVERY_S: Final = 30.0
RECONNECT_S: Final = 2.0


@attrs.frozen
class InjectedFault:
    """A random fault that has struck. Its `id` selects it in a replay of the same seed.

    The fields from `place` on, and `source`, are those of its `Point`.
    """

    id: str
    at_s: float
    text: str
    source: str
    kind: str
    place: str
    library: str
    library_source: str
    call: str
    result: str


class RandomFaults:
    """The random faults of one run.

    Args:
        world: where to inject them.
        only: the ids of the faults that strike; None: they are drawn.

    Attributes:
        event_numbers: the events of the world that these faults have caused.
        is_used: whether the scenario has entered a block.
        blocks: the indexes of the points in each block that has ended.
        ttls: those that clients have set until the last block ended.
        outlasted_s: the longest TTL for which a pause was extended.
        steering: chooses the fault instead, in a run of the systematic phase.
    """

    def __init__(self, world: SimulatedWorld, only: Collection[str] | None) -> None:
        self.injected: Final[list[InjectedFault]] = []
        self.event_numbers: Final = set[int]()
        self.is_used = False
        self.blocks: Final = list[range]()
        self.ttls: Final = Ttls(partial(ttls_left_s, world))
        self.outlasted_s = 0.0
        aimed = [each for each in only or () if ":" in each]
        self.steering: Final = Steering(world, aimed[0]) if aimed else None
        self._world: Final = world
        self._only: Final = only
        self._round: Final = (world.seed - 1) // len(THEMES)
        self._main_kind, self._moments = THEMES[world.seed % len(THEMES)]
        self._visits: Final = Counter[tuple[str, ...]]()
        self._hits: Final = Counter[tuple[str, ...]]()
        self._may_extend = False
        self._struck: Final[list[tuple[str, Point, int]]] = []
        """For each injected fault: the client, the point, and the number of visits until then."""
        self._unentered: Final[list[Point]] = []
        self._left = 0
        self._began_s = 0.0
        self._ending = trio.Event()
        self._repairs: Final[list[trio.Event]] = []
        self._has_hit_clients = self._has_hit_nodes = False
        self._is_crashing = False

    def block(
        self, kinds: Iterable[str], without: Iterable[str], max_ttl: float | None
    ) -> AbstractAsyncContextManager[None]:
        """Implement `World.random_faults`."""
        __tracebackhide__ = True
        if max_ttl is not None and not (type(max_ttl) in (int, float) and max_ttl >= 0):
            raise ScenarioError(f"random_faults: max_ttl must be 0 or more, not {max_ttl!r:.80}")
        chosen = _chosen([*kinds], [*without], has_redis=bool(self._world.redis_servers))
        if not self._main_kind and (named := [kind for kind in chosen if kind in OPTIONAL_KINDS]):
            self._main_kind = named[self._round % len(named)]
        self._unentered.append(here := point_here(""))
        return self._block(chosen, max_ttl, here)

    def check_entered(self) -> None:
        """Raise if the scenario has asked for a block without entering it."""
        if self._unentered:
            raise ScenarioError(
                f"the random faults at {self._unentered[0].place} never started: write "
                "`async with world.random_faults():`"
            )

    def with_results(self) -> tuple[InjectedFault, ...]:
        """After the run, return the faults with the outcomes of the calls that they hit."""
        points = self._world.supervisor.simulation.points
        return tuple(
            _with_result(fault, client, point, points[number:])
            for fault, (client, point, number) in zip(self.injected, self._struck, strict=True)
        )

    @asynccontextmanager
    async def _block(
        self, kinds: list[str], max_ttl_s: float | None, place: Point
    ) -> AsyncIterator[None]:
        __tracebackhide__ = True
        self._unentered.remove(place)
        simulation, visits = self._world.supervisor.simulation, self._visits.total()
        if simulation.on_point is not None:
            raise NotPossible("random_faults blocks cannot overlap")
        simulation.on_point = partial(self._visit, kinds)
        self.is_used, self._may_extend, self.ttls.max_s = True, True, max_ttl_s
        simulation.start_delay_s = partial(self._start_delay_s, kinds)
        self._left, self._ending, self._began_s = FAULTS_MAX, trio.Event(), self._world.now_s()
        start = len(simulation.points)
        for client, point in simulation.points[self.blocks[-1].stop if self.blocks else 0 :]:
            self.ttls.note(client, point)
        try:
            yield
            self.blocks.append(range(start, len(simulation.points)))
        finally:
            simulation.on_point = simulation.start_delay_s = None
            self._ending.set()
        if self._visits.total() == visits:
            raise ScenarioError(
                "random_faults had nothing to hit: wait for workers or use a client in its block. "
                "Check that their client is not a mock. If they returned early because of a global "
                "from an earlier run, reset it"
            )
        await self._recover()

    async def _recover(self) -> None:
        while self._repairs:
            await self._repairs.pop().wait()
        if self._has_hit_clients and self._world.supervisor.redis is not None:
            await trio.sleep(2 * RETRANSMIT_S)  # a delayed command must not race with the checks
        has_own_clients = len(self._world.clients) > len(self._world.supervisor.workers)
        if self._has_hit_nodes or (self._has_hit_clients and (has_own_clients or self._living())):
            self._has_hit_clients = self._has_hit_nodes = False
            with trio.move_on_after(RECOVERY_S):  # the scenario's own faults may prevent it
                while not await self._world.is_whole():  # noqa: ASYNC110 - virtual time
                    await trio.sleep(RECONNECT_S / 4)
            await trio.sleep(RECONNECT_S)

    def _visit(self, kinds: list[str], client: str, point: Point) -> bool:
        self.ttls.note(client, point)
        line = client, point.source, point.moment
        site = *line, point.request
        self._visits[site] += 1
        if self.steering is not None:
            return self._visit_systematically(self.steering, kinds, client, point)
        rng = random_stream(self._world.seed, f"fault/{site}/{self._visits[site]}")
        fault_id = rng.randbytes(4).hex()
        is_main = rng.random() < THEME_SHARE and self._main_kind in kinds
        kind = self._main_kind if is_main else rng.choice(kinds)
        rate = self._rate_at(client, point)
        rate /= math.sqrt(self._visits[site]) * (1 + self._hits[line])
        is_drawn = rng.random() < rate and self._left > 0
        is_due = is_drawn if self._only is None else fault_id in self._only
        if not (is_due and self._is_possible(kind, client, point)):
            return False
        self._hits[line] += (has_struck := self._strike(fault_id, kind, client, point, rng))
        return has_struck

    def _visit_systematically(
        self, steering: Steering, kinds: list[str], client: str, point: Point
    ) -> bool:
        possible = (kind for kind in kinds if self._is_possible(kind, client, point))
        is_worker = client in self._world.supervisor.workers
        if not (is_worker and steering.visit(client, point, possible)):
            return False
        steering.release()
        rng = random_stream(self._world.seed, steering.id)
        return self._strike(steering.id, steering.kind, client, point, rng)

    def _strike(
        self, fault_id: str, kind: str, client: str, point: Point, rng: random.Random
    ) -> bool:
        events, inject = len(self._world.events), self._hold if kind in HOLDS else self._inject
        try:  # in an empty context, or the fault's tasks would belong to the worker
            what = Context().run(inject, kind, client, point, rng)
        except NotPossible:  # such as pausing a node that is down
            return False
        self._left -= 1
        moment = (
            point.moment.replace("before", "during") if kind == "lose_replies" else point.moment
        )
        text = f"{what} at {point.place}, {moment}"
        self._note(fault_id, "pause" if kind in HOLDS else kind, text, client, point)
        self.event_numbers.update(range(events, len(self._world.events)))
        return True

    def _note(self, fault_id: str, kind: str, text: str, client: str, point: Point) -> None:
        self.injected.append(
            InjectedFault(
                fault_id, self._world.now_s(), text, point.source, kind, point.place,
                point.library, point.library_source, point.call, point.result,
            )
        )  # fmt: skip
        self._struck.append((client, point, len(self._world.supervisor.simulation.points)))

    def _rate_at(self, client: str, point: Point) -> float:
        """Return the probability of a fault at the first visit of a point."""
        rate = RATES[self._round % len(RATES)]
        if self.ttls.may_hold(client) and point.moment in (IN_SLEEP, BEFORE_QUERY):
            return rate
        victim = self._victim()
        if victim and (client != victim or point.moment not in self._moments):
            return 0.0
        # An earlier pause would spoil the seeds that aim at the victim's first write.
        is_acquiring = (point.request, point.moment, point.replies) == REDIS_ADD
        is_write = point.key and not (victim and is_acquiring)  # aim at the writes under the lock
        return rate if is_write else FACTORS[point.moment] * (1 - rate if victim else rate)

    def _living(self) -> list[str]:
        workers = self._world.supervisor.workers
        return [name for name, worker in workers.items() if worker.process.is_alive]

    def _victim(self) -> str:
        """Return the worker that this seed pauses while the others run, if there is one."""
        living = self._living()
        return living[self._round % len(living)] if living and self._moments else ""

    def _start_delay_s(self, kinds: list[str], worker: str) -> float:
        """Give a victim a head start. Otherwise, workers start together in every other round."""
        if (steering := self.steering) is not None:
            steering.hold_back(worker, HEAD_START_S if "pause" in kinds else LATE_S_MAX)
            if steering.kind == FIRST and not self.injected:
                text = (
                    f"{steering.first} started first"
                    if steering.first
                    else "all workers started at once"
                )
                self._note(steering.id, FIRST, text, worker, Point("", NO_PLACE, ""))
            return 0.0
        victim = self._victim()
        is_late = worker != victim if victim else self._round % 2
        return random_stream(self._world.seed, f"start/{worker}").uniform(0, LATE_S_MAX) * is_late

    def _is_possible(self, kind: str, client: str, point: Point) -> bool:
        if redis_faults.is_possible(self._world, kind):
            return True
        if kind in CLUSTER_KINDS:
            return len(self._world.nodes) > 1
        if kind == "lose_replies":
            is_request = point.moment == BEFORE_REQUEST and bool(point.replies)
            return is_request or point.moment == BEFORE_CALL
        worker = self._world.supervisor.workers.get(client)
        is_ending = worker is not None and worker.will_restart and kind in ("crash", "sigterm")
        return kind == "isolate" or (worker is not None and not is_ending)

    def _inject(self, kind: str, client: str, point: Point, rng: random.Random) -> str:
        """Start a fault, schedule its end, and describe it."""
        world, scene = self._world, Scene(rng=rng, names=self._world.nodes)
        seconds = round(rng.uniform(0.05, PAUSE_S_MAX), 2)
        if kind == "crash":
            world.supervisor.workers[client].will_restart = True
            world.kill_client(client)
            self.ttls.forget(client)
            self._run(self._restart_after, seconds, client)
            return f"{client} was killed (and restarted after {seconds:g} s)"
        if kind == "sigterm":
            world.supervisor.workers[client].will_restart = True
            world.supervisor.workers[client].send_signal(signal.SIGTERM)
            self._run(self._restart_after_exit, seconds, client)
            return f"{client} got SIGTERM (and restarted {seconds:g} s after its exit)"
        if kind == "lose_replies" and point.moment == BEFORE_CALL:
            # The systematic phase has one try, and a lost reply is what duplicates an effect.
            lost = rng.choice((BEFORE_CALL, AFTER_CALL, AFTER_CALL))
            process = world.supervisor.workers[client].process
            text = f"{client} {lose_call(process, AFTER_CALL if self.steering else lost)}"
            world.event("fault", text, client)
            return text
        if kind == "lose_replies" and point.replies == REDIS_REPLY:
            assert world.supervisor.redis is not None, "it has made the point"
            text = f"{client} {world.supervisor.redis.lose_reply(point.timeout_s, rng)}"
            world.event("fault", text, client)
            return text
        self._has_hit_clients = True
        if redis_faults.is_possible(world, kind):
            handle = redis_faults.inject(world, kind, rng, self._began_s)
            self._run(self._stop_after, seconds, handle.stop)
            lasting = f" for {seconds:g} s" if handle.is_active else ""
            return f"{handle.text}{lasting} when {client} was"
        if kind in CLUSTER_KINDS:
            self._has_hit_nodes = True
            return f"{self._inject_in_cluster(kind, scene)} when {client} was"
        if kind == "lose_replies":
            seconds = min(max(point.timeout_s, 0.0), LOST_S_MAX)
            for reply in point.replies:  # the connections stay healthy, so that a retry works
                drop = world.drop("n*", client, 1, message=reply)
                self._run(self._stop_after, seconds, drop.stop)
            return f"{client} lost its replies for {seconds:.3g} s"
        if (ttls_s := self.ttls.short_s(client)) and rng.random() < OUTLAST_SHARE:
            seconds = rng.uniform(1.1, 1.5) * rng.choice(ttls_s)
            self._left -= int(seconds / COUNTED_S)
        seconds = max(seconds, PAUSE_S_MAX) if self.steering else seconds
        stop = getattr(world, kind)(client).stop
        if kind == "pause":
            self._run(self._end_pause, seconds, stop, client, len(self.injected), rng)
        else:
            self._run(self._stop_after, seconds, stop)
        return f"{client} was {kind}d for {seconds:.3g} s"

    def _hold(self, kind: str, client: str, point: Point, rng: random.Random) -> str:
        """Like `_inject`, for the pauses of the systematic phase."""
        world, steering, number = self._world, self.steering, len(self.injected)
        assert steering is not None, "it has chosen the kind"
        self._has_hit_clients = True
        if kind == STALL:
            who, stop = f"a thread or task of {client}", stall(world, client, point)
        else:
            who, stop = client, world.pause(client).stop
        if kind == OUTLAST:
            ttl_s = max([0.0, *self.ttls.short_s(client)])
            seconds = max(PAUSE_S_MAX, ttl_s + min(ttl_s / 2, EXPIRED_S))
            self._run(self._end_pause, seconds, stop, client, number, rng)
            return f"{client} was paused for {seconds:.3g} s"

        async def resume_when_quiet() -> None:
            with trio.move_on_after(PAUSE_S_MAX):
                await steering.quiet(self._ending)
            stop()
            fault = self.injected[number]
            text = fault.text.replace("paused", f"paused for {world.now_s() - fault.at_s:.3g} s", 1)
            self.injected[number] = attrs.evolve(fault, text=text)

        self._run(resume_when_quiet)
        return f"{who} was paused"

    async def _end_pause(
        self, seconds: float, stop: Callable[[], None], client: str, number: int, rng: random.Random
    ) -> None:
        """End a pause, unless it is the one of this block that is extended past a long TTL."""
        await self._stop_after(seconds)
        targets = self.ttls.long_s(client, self._living())
        is_possible = targets and self._may_extend and not self._ending.is_set()
        if is_possible and (self.steering or rng.random() < OUTLAST_SHARE):
            key, ttl_s = max(targets, key=itemgetter(1)) if self.steering else rng.choice(targets)
            self._may_extend, self.outlasted_s = False, max(self.outlasted_s, ttl_s)
            fault, more_s = self.injected[number], ttl_s + EXPIRED_S
            longer = f"{seconds + more_s:,.0f} s (past the TTL of {key}; others oversleep)"
            text = fault.text.replace(f"{seconds:.3g} s", longer, 1)
            self.injected[number] = attrs.evolve(fault, text=text)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._stop_after, math.inf, nursery.cancel_scope.cancel)
                await fast_forward(self._world, more_s)
                nursery.cancel_scope.cancel()
        stop()

    def _inject_in_cluster(self, kind: str, scene: Scene) -> str:
        world = self._world
        step = DRAWS[scene.rng.choice(CLUSTER_KINDS[kind])](scene)
        seconds = step.for_s or scene.span()
        if step.method != "crash":
            handle = getattr(world, step.method)(*step.subjects, **step.options)
            self._run(self._stop_after, seconds, handle.stop)
            return f"{handle.text} for {seconds:g} s"
        node = world.node(str(step.subjects[0]), UP)
        if self._is_crashing or not world.survives_a_crash():
            raise NotPossible("another crash could lose acknowledged writes")
        self._is_crashing = True
        self._run(self._crash_node, seconds, node)
        return f"crash {node} for {seconds:g} s"

    def _run(self, function: Callable[..., Awaitable[None]], *arguments: object) -> None:
        """Start a task for which the end of the block waits."""

        async def run() -> None:
            with suppress(NotPossible):  # the scenario has crashed or restarted the same target
                await function(*arguments)
            done.set()

        self._repairs.append(done := trio.Event())
        self._world.spawn(run)

    async def _stop_after(self, seconds: float, stop: Callable[[], None] = lambda: None) -> None:
        with trio.move_on_after(seconds):
            await self._ending.wait()
        stop()

    async def _restart_after(self, seconds: float, name: str) -> None:
        await self._stop_after(seconds)
        await self._world.restart(name)

    async def _restart_after_exit(self, seconds: float, name: str) -> None:
        await (worker := self._world.supervisor.workers[name]).exited(GRACE_S)
        self.ttls.forget(name)
        if worker.will_restart:  # otherwise the test has got its error
            await self._restart_after(seconds, name)

    async def _crash_node(self, seconds: float, node: str) -> None:
        self.event_numbers.add(len(self._world.events))
        await self._world.crash(node)
        await self._restart_after(seconds, node)
        self._is_crashing = False


def _with_result(
    fault: InjectedFault, client: str, hit: Point, later: list[tuple[str, Point]]
) -> InjectedFault:
    if hit.moment not in (BEFORE_REQUEST, BEFORE_QUERY, BEFORE_CALL):
        return fault
    if fault.kind == "crash":
        return attrs.evolve(fault, result="never sent")
    for name, end in later:
        if end.result and (name, end.place) == (client, hit.place) and hit.call in ("", end.call):
            return attrs.evolve(fault, call=end.call, result=end.result)
    return fault


def _chosen(kinds: list[str], without: list[str], *, has_redis: bool) -> list[str]:
    known = (*KINDS, "sigterm", *REDIS_KINDS)
    for kind in (*kinds, *without):
        if str(kind) not in known:
            raise ScenarioError(f"unknown fault kind {kind!r}; choose from {', '.join(known)}")
    if not has_redis and any(kind in REDIS_KINDS for kind in kinds):
        raise ScenarioError(f"random_faults: {NEEDS_SERVER}")
    wanted = kinds or (*KINDS, *(redis_faults.DEFAULT_KINDS if has_redis else ()))
    if chosen := [kind for kind in known if kind in wanted and kind not in without]:
        return chosen
    raise ScenarioError("random_faults: `without` leaves no fault kind")
