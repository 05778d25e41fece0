"""Three slowed nodes under a burst, or at 0.7 of their capacity while one of them is in trouble.

The *capacity* is the rate that a few callers get, each of which waits for its answer. It is
measured anew on each cluster. Then calls arrive at a multiple of that rate, whether or not earlier
ones have ended. The load repeats no call.
"""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final

import attrs
import trio

from cluster.bench.accounting import cpu_seconds
from cluster.bench.findings import Figure
from cluster.bench.load.generator import LoadError
from cluster.bench.nodes.slowed import SlowedCluster, launch_slowed
from cluster.bench.nodes.statistics import read_metrics, total_of
from cluster.bench.overload.callers import LoadCallers, PartSetup, open_callers
from cluster.bench.overload.judging import (
    NORMAL_S,
    RECOVERY_S_MAX,
    LoadPeriod,
    TimedCall,
    capacity_of,
    failed_share,
    goodput,
    if_punctual,
    recovery,
)
from cluster.bench.overload.plan import CallMix, Trouble
from cluster.client import connect
from cluster.launch import NodeProcess

NODES: Final = 3
CLIENTS: Final = 16
CALLERS: Final = 16
CACHE_CALLERS: Final = 6
"""Callers of `get` and `set`. With more, late answers would move calls off the direct path."""

USUAL: Final = 0.7
"""The load before and after a burst, and beside a node in trouble, relative to the capacity."""

BURSTS: Final = (2, 5)
SLOWER: Final = 4

WARM_PART: Final = 0.1
ADAPT_PART: Final = 0.25
CALM_PART: Final = 0.5
BURST_PART: Final = 1.5
TROUBLE_PART: Final = 2.5
"""The lengths of the periods, relative to the `seconds` of the plan."""

LED: Final = "hypercache_dist_ordered_led"


@attrs.frozen
class _Trial:
    """A slowed cluster whose capacity is known.

    Attributes:
        victim: the node that gets into trouble; the leader, if the load has one.
        capacity: the figure, in calls a second.
        calm: the first period of the load.
    """

    nodes: SlowedCluster
    callers: LoadCallers
    victim: NodeProcess
    capacity: Figure
    calm: LoadPeriod

    async def run(
        self, periods: Sequence[LoadPeriod], trouble: Callable[[float], Awaitable[None]]
    ) -> list[TimedCall]:
        """Run the load, and meanwhile the trouble, which is given the time when the load began."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trouble, trio.current_time())
            return await self.callers.on_time(self.calm, *periods)
        raise AssertionError("the nursery is never cancelled")


@asynccontextmanager
async def _open_trial(setup: PartSetup, trouble: Trouble) -> AsyncIterator[_Trial]:
    plan = setup.plan
    count = CACHE_CALLERS if setup.kind is CallMix.CACHE else CALLERS
    async with (
        launch_slowed(NODES, setup.options, setup.log_dir) as nodes,
        open_callers(setup, nodes.cluster.nodes, CLIENTS) as callers,
    ):
        await callers.in_turn(count, WARM_PART * plan.seconds)
        victim = await _choose_victim(setup, nodes.cluster.nodes)
        for node in nodes.cluster.nodes:
            nodes.slow(node, plan.slowdown)
        await callers.in_turn(count, ADAPT_PART * plan.seconds)  # clients learn the new latency
        began_s = trio.current_time()
        before_s = cpu_seconds(nodes.cluster.pids)
        rate = capacity_of(await callers.in_turn(count, plan.seconds), plan.seconds)
        worked_s = cpu_seconds(nodes.cluster.pids) - before_s
        if not rate:
            raise LoadError("the slowed nodes serve no calls: lower --slowdown, or raise --seconds")
        busy = worked_s * plan.slowdown / NODES / (trio.current_time() - began_s)
        capacity = Figure(
            name=f"capacity before the event '{trouble.value}'",
            value=rate,
            unit="calls/s",
            note=f"{count} callers; the nodes used {busy:.0%} of their CPU time",
        )
        calm = LoadPeriod(0.0, CALM_PART * plan.seconds, USUAL * rate)
        yield _Trial(nodes, callers, victim, capacity, calm)


async def _choose_victim(setup: PartSetup, nodes: Sequence[NodeProcess]) -> NodeProcess:
    if setup.kind is not CallMix.QUEUE:
        return nodes[-1]
    async with connect(*(node.ws for node in nodes), tls=setup.tls_ca) as cache:
        for node in nodes:
            if total_of(await read_metrics(cache, node.id), LED):
                return node
    raise LoadError("no node leads the ordered database of the load")


async def measure_burst(setup: PartSetup) -> list[Figure]:
    """Measure the goodput beyond the capacity, and the recovery afterwards."""
    seconds = setup.plan.seconds
    async with _open_trial(setup, Trouble.BURST) as trial:
        capacity = trial.calm.rate / USUAL
        periods = [trial.calm]
        for times in BURSTS:
            periods.append(periods[-1].then(BURST_PART * seconds, times * capacity))
        after_s = max(TROUBLE_PART * seconds, RECOVERY_S_MAX + NORMAL_S)
        after = periods[-1].then(after_s, trial.calm.rate)
        calls = await trial.callers.on_time(*periods, after)
        dead = _declared_dead("in the burst", trial.nodes.deaths())
    figures = [trial.capacity]
    for times, period in zip(BURSTS, periods[1:], strict=True):
        name = f"successful calls at {times} times the capacity, by the capacity"
        figures.append(if_punctual(goodput(name, calls, period, capacity), calls, period))
    recovered = recovery("back to normal after the burst", calls, after)
    return figures + [if_punctual(each, calls, *periods, after) for each in (recovered, dead)]


async def measure_outage(setup: PartSetup, *, restarts: bool) -> list[Figure]:
    """Measure the failures after a node was killed, and with `restarts` while it starts again.

    The last figure counts how often a running node was declared dead. So it leaves out the verdicts
    on the victim between its kill and its restart.
    """
    seconds = TROUBLE_PART * setup.plan.seconds
    async with _open_trial(setup, Trouble.RESTART if restarts else Trouble.KILLED) as trial:
        nodes = trial.nodes
        victim = trial.victim
        periods = {"killed": trial.calm.then(seconds, trial.calm.rate)}
        if restarts:
            periods["restarting"] = periods["killed"].then(seconds, trial.calm.rate)
        deaths_at_kill = deaths_at_restart = 0  # how often the victim was declared dead by then
        restart_took_s = 0.0

        async def kill(began_s: float) -> None:
            nonlocal deaths_at_kill, deaths_at_restart, restart_took_s
            await trio.sleep_until(began_s + periods["killed"].begin_s)
            deaths_at_kill = nodes.deaths()[victim.id]
            await victim.kill()
            await trio.sleep_until(began_s + periods["killed"].end_s)
            if restarts:
                await nodes.start_again(victim, setup.plan.slowdown)
                restart_took_s = trio.current_time() - began_s - periods["restarting"].begin_s
                deaths_at_restart = nodes.deaths()[victim.id]

        calls = await trial.run([*periods.values()], kill)
        deaths = nodes.deaths()
        if restarts:
            deaths[victim.id] += await nodes.unlogged_deaths(setup.tls_ca)
            deaths_while_down = deaths_at_restart - deaths_at_kill
        else:
            deaths_while_down = deaths[victim.id] - deaths_at_kill
    figures = [trial.capacity]
    for state, period in periods.items():
        name = f"failures at {USUAL} of the capacity with a node {state}"
        figures.append(if_punctual(failed_share(name, calls, period), calls, period))
    if restart_took_s > seconds / 2:  # it was down for most of the period "restarting"
        note = f"the node took {restart_took_s:.0f} of {seconds:.0f} s to start: raise --seconds"
        figures[-1] = attrs.evolve(figures[-1], value=None, note=note)
    dead = _declared_dead("beside the killed one", deaths - Counter({victim.id: deaths_while_down}))
    return [*figures, if_punctual(dead, calls, *periods.values())]


async def measure_slow_node(setup: PartSetup) -> list[Figure]:
    """Measure the failures while one node is slower than the others."""
    async with _open_trial(setup, Trouble.SLOW) as trial:
        period = trial.calm.then(TROUBLE_PART * setup.plan.seconds, trial.calm.rate)

        async def slow_down(began_s: float) -> None:
            await trio.sleep_until(began_s + period.begin_s)
            trial.nodes.slow(trial.victim, SLOWER * setup.plan.slowdown)

        calls = await trial.run([period], slow_down)
        dead = _declared_dead("while one is slower", trial.nodes.deaths())
    name = f"failures at {USUAL} of the capacity with a node {SLOWER} times slower"
    failed = failed_share(name, calls, period)
    return [trial.capacity, *(if_punctual(each, calls, period) for each in (failed, dead))]


def _declared_dead(when: str, deaths: Counter[str]) -> Figure:
    name = f"running nodes declared dead {when}"
    return Figure(name=name, value=len(deaths), bound=0, note=", ".join(sorted(deaths)))
