"""Open-loop workloads, and the checks of a cluster under overload."""

import math
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Final

import attrs
import trio

from chaos.checkers import locks
from chaos.checkers.nodes import saturation
from chaos.clients.hypercache import Client
from chaos.clients.open_calls import call_lock, call_ordered, call_python, call_redis
from chaos.clients.open_load import Call, OpenLoad, Period
from chaos.clients.ordered.load import OrderedPlan, OrderedWorker
from chaos.clients.pool import ClientPool
from chaos.clients.workload import WorkloadPlan
from chaos.errors import NotPossible, ScenarioError
from chaos.world.base import CRASHED, FAILED, STOPPED
from chaos.world.bursts import Bursts
from chaos.world.ordered import Transacting
from cluster.environment import random_stream
from cluster.errors import ClusterError

VALUES: Final = "values"
COUNTERS: Final = "counters"
LOCKS: Final = "locks"
REDIS: Final = "redis"
ORDERED: Final = "ordered"
MIXES: Final[Mapping[str, Mapping[str, float]]] = {
    VALUES: {"get": 7, "set": 3},
    COUNTERS: {"incr": 1},
    LOCKS: {"add": 1},
    REDIS: {"get": 6, "set": 3, "incr": 1},
    ORDERED: {"transaction": 1, "push": 1},
}
"""The operation mix of each kind of recorded call."""

WARM_UP_KEYS: Final = [f"warm-up-{number}" for number in range(40)]
"""Reading this many keys switches a client to the direct path, as in a busy application."""
FINISH_S: Final = 10.0
"""Seconds that calls in flight get to finish when a load ends."""

MULTIPLES: Final = (2, 5)
"""The overloads in `demand_recovery`, as multiples of the capacity."""
BURST_S: Final = 4.0
"""Seconds that each overload lasts. Only the second half is measured, because by then the first
excess calls have timed out.
"""
CALM_SHARE: Final = 0.7
"""The load after the overloads, as a share of the capacity."""
RECOVERY_S: Final = 5.0
"""Seconds allowed for recovery after the overloads."""
RECOVERED_S: Final = 1.5
"""Seconds for which calls are checked after the recovery."""
TRANSITIONS: Final = "hypercache_dist_member_transitions_total"


class OpenLoads(Bursts, Transacting):
    """Provides `open_load`, its calls and its checks; see `chaos.clients.open_load`."""

    def __init__(self, seed: int, nodes: tuple[str, ...], nursery: trio.Nursery) -> None:
        """Wrap nodes that are already running; see `WorldBase`."""
        super().__init__(seed, nodes, nursery)
        self._open_loads = 0
        self._call_sources = 0
        self._holds: Final[defaultdict[str, list[locks.Hold]]] = defaultdict(list)
        """For each lock of `recorded_calls`, the periods in which a client held it."""

    @asynccontextmanager
    async def open_load(
        self, call: Call, *, errors: tuple[type[Exception], ...] = ()
    ) -> AsyncIterator[OpenLoad]:
        """Generate independent calls: `await load.run(rate=500, seconds=5)`.

        Calls in flight at the end of the block are cancelled after 10 s.

        Args:
            call: an async function that makes one call, including retries. It receives the call
                number, starting at 1.
            errors: exceptions that count as failures, in addition to `ClusterError` and
                `trio.TooSlowError`. Any other exception ends the run.
        """
        if not callable(call):
            raise ScenarioError(
                f"open_load: expected an async function that takes a number, not {call!r:.80}"
            )
        await self.confirmed()
        self._open_loads += 1
        rng = random_stream(self.seed, f"open load/{self._open_loads}")
        failures: tuple[type[Exception], ...] = (ClusterError, trio.TooSlowError, *errors)
        async with trio.open_nursery() as nursery:
            yield OpenLoad(call, failures, nursery, rng, self.now_s, self._report_period)
            nursery.cancel_scope.relative_deadline = FINISH_S

    def _report_period(self, load: str, period: Period) -> None:
        number = self.event("fault", f"{load}: {period}")
        self.events[number] = attrs.evolve(self.events[number], at_s=period.begin_s)

    # ------------------------------------------------------------------ calls that are checked

    @asynccontextmanager
    async def recorded_calls(
        self, kind: str = VALUES, *, clients: int = 16, keys: int = 200, timeout_s: float = 2.0
    ) -> AsyncIterator[Call]:
        """Provide a call for `open_load` whose outcomes are checked. It never retries.

        Args:
            kind: `values` (`get` and `set`), `counters` or `locks`, by Python clients; `redis`
                (`GET`, `SET` and `INCR`) or `ordered` (database 16), by a pool of Redis clients.
            clients: the number of Python clients, or the Redis pool size.
            keys: how many keys or locks they share.
            timeout_s: timeout of every call.
        """
        if kind not in MIXES:
            raise ScenarioError(f"recorded_calls: kinds are {', '.join(MIXES)}, not {kind!r:.80}")
        if not min(clients, keys, timeout_s) > 0:
            raise ScenarioError("recorded_calls: clients, keys and timeout_s must be above 0")
        if (kind == REDIS and not self.has_redis) or (kind == ORDERED and not self.redis_ports):
            raise NotPossible(f"recorded_calls: {kind} needs nodes with the option resp")
        self._call_sources += 1
        prefix = f"open{self._call_sources}-"
        if kind == ORDERED:
            ordered = OrderedPlan(keys=keys, mix=MIXES[kind], timeout_s=timeout_s)
            async with AsyncExitStack() as stack:
                yield partial(
                    call_ordered, ClientPool(partial(self._worker, ordered), clients, stack)
                )
            return
        plan = WorkloadPlan(keys=keys, mix=MIXES[kind], key_prefix=prefix, timeout_s=timeout_s)
        rng = random_stream(self.seed, prefix)
        if kind == REDIS:
            async with AsyncExitStack() as stack:
                create = partial(self._plain_redis_client, rng, timeout_s)
                yield partial(call_redis, ClientPool(create, clients, stack), plan, rng)
            return
        async with self._python_clients(clients, timeout_s) as connected:
            if kind == LOCKS:
                yield partial(call_lock, connected, plan, rng, self._holds, self.moment_s)
            else:
                yield partial(call_python, connected, plan, rng)

    @asynccontextmanager
    async def _worker(self, plan: OrderedPlan) -> AsyncIterator[OrderedWorker]:
        async with self._ordered_client(self._use(plan.database).keys, plan.timeout_s) as client:
            yield OrderedWorker(plan, client)

    @asynccontextmanager
    async def _python_clients(self, count: int, timeout_s: float) -> AsyncIterator[list[Client]]:
        """Yield a list of connected clients. Clients that are slow to connect are added later."""
        connected: list[Client] = []
        has_all = trio.Event()

        async def connect(name: str) -> None:
            async with self.client(name=name, timeout_s=timeout_s, patience_s=math.inf) as client:
                with suppress(ClusterError):  # if this fails, the first calls use coordinators
                    await client.cache.get_many(WARM_UP_KEYS)
                connected.append(client)
                if len(connected) == count:
                    has_all.set()
                await trio.sleep_forever()

        await self.confirmed()
        async with trio.open_nursery() as nursery:
            for _ in range(count):
                nursery.start_soon(connect, self.new_client())
            with trio.move_on_after(timeout_s * self.slowness):
                await has_all.wait()
            yield connected
            nursery.cancel_scope.cancel("the calls are over")

    def _check_locks(self) -> None:
        doubts = self.doubts()
        for name, holds in self._holds.items():
            self.found(locks.check(name, holds, self.clocks_apart_s, doubts))

    # ------------------------------------------------------------------ checks

    async def demand_recovery(self, load: OpenLoad, capacity: float) -> None:
        """Overload the cluster, and report a violation unless it keeps serving and recovers.

        Under 2 and 5 times the `capacity`, in calls per second, goodput must reach 80 % of it.
        After 5 s at 70 %, calls must satisfy `demand_normal` again.
        """
        for times in MULTIPLES:
            burst = await load.run(times * capacity, BURST_S)
            goodput = burst.last(BURST_S / 2).goodput
            self.found(saturation.check_goodput(goodput, capacity, times, self.now_s()))
        await load.run(CALM_SHARE * capacity, RECOVERY_S)
        after = await load.run(CALM_SHARE * capacity, RECOVERED_S)
        self.demand_normal(after, f"{RECOVERY_S:g} s after the overload")

    def demand_normal(self, period: Period, when: str) -> None:
        """Report a violation unless 98 % of a period's calls succeeded, half of them in 0.25 s.

        `when` names the period in the violation.
        """
        median_s = period.latency_s()
        self.found(saturation.check_normal(period.success_share, median_s, when, period.end_s))

    async def demand_none_dead(self) -> None:
        """Report a violation if a running node was declared dead. Do not use with partitions."""
        ended = sum(state in (CRASHED, STOPPED, FAILED) for _, _, state in self.members)
        declared = {}
        for node in self.up():
            metrics = (await self.ask(node, "stats"))["metrics"]
            series = metrics[TRANSITIONS]["series"]
            declared[node] = sum(one["value"] for one in series if one["labels"]["state"] == "dead")
        self.found(saturation.check_deaths(declared, ended, self.now_s()))
