"""Lets hours or days pass in the simulation, at the cost of a few seconds.

Invariant: there is one clock. A skip advances it while no task runs, as if every machine had been
suspended, so nodes, clients, workers and the history still agree on the time.

Skips alternate with periods of normal simulation, and each ends just before a wait ends or a key
expires. Suppose that c1 is paused for two hours with a one-hour lock, which c2 polls every second.
c2 polls ten times, and the clock skips to just before the lock expires. c2 takes the lock on time
and does its work. A second skip leads to the end of the pause.

So c2 has overslept once, as in a pause of its own. That applies to the waits that begin during the
fast-forward and have less than `PERIOD_S` left. The threshold doubles with each period, because a
worker that renews a lease for a month would otherwise stop the clock every few seconds.
"""

from collections.abc import Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final

import trio

from chaos.simulated.rows import expiries_ms
from chaos.simulated.watch import expiries_s, is_idle

if TYPE_CHECKING:
    from chaos.simulated.world import SimulatedWorld

PERIOD_S: Final = 10.0
"""The time that is simulated normally before each skip."""
LEAD_S: Final = 5.0
"""How long before its target a skip ends, so that overdue timers have fired by then."""
IDLE_POLL_S: Final = 0.001
IDLE_POLLS_MAX: Final = 1000


async def fast_forward(world: "SimulatedWorld", seconds: float) -> None:
    """Sleep, and skip most of the time. None of it counts towards the run's time limit."""
    end_s = world.now_s() + seconds
    ends_s = world.cluster.skip_ends_s
    with trio.move_on_at(end_s), ExitStack() as stack:
        ends_s.append(end_s)
        stack.callback(ends_s.remove, end_s)
        kept, threshold_s = {*_deadlines_s()}, PERIOD_S
        while True:
            world.cluster.clock.extend_horizon(min(PERIOD_S, end_s - world.now_s()))
            await trio.sleep(PERIOD_S)
            await _wait_until_idle(world)
            now_s = world.now_s()
            far_s = now_s + threshold_s
            kept = {at_s for at_s in _deadlines_s() if at_s in kept or at_s > far_s}
            expiries = (now_s + ttl_s for _, ttl_s in ttls_left_s(world) if ttl_s > threshold_s)
            skip_s = min([*ends_s, *kept, *expiries]) - LEAD_S - now_s
            if skip_s > 0:
                _skip(world, skip_s)
            threshold_s *= 2


async def _wait_until_idle(world: "SimulatedWorld") -> None:
    """Wait for an instant without calls in flight, which a skip would time out."""
    alarm = world.cluster.clock.alarm()
    for _ in range(IDLE_POLLS_MAX):  # a busy worker or a slow link may never allow one
        await alarm.wait(world.now_s())  # returns when no other task can run
        if is_idle(world.cluster):
            return
        world.cluster.clock.extend_horizon(IDLE_POLL_S)
        await trio.sleep(IDLE_POLL_S)


def ttls_left_s(world: "SimulatedWorld") -> Iterator[tuple[bytes, float]]:
    """Yield the keys of all nodes and servers with their remaining TTLs; negative means none."""
    yield from ((key, at_s - world.now_s()) for key, at_s in expiries_s(world.cluster))
    for life in world.cluster.lives.values():
        yield from ((key, (ms - life.node.wall_ms()) / 1000) for key, ms in expiries_ms(life))
    for server in world.redis_servers.values():
        for database in server.databases.values():
            yield from ((key, ms / 1000) for key, ms in database.ttls_ms().items())


def _deadlines_s() -> Iterator[float]:
    """Yield the deadlines of all sleeps and timeouts. trio has no public API for this."""
    task: Any = trio.lowlevel.current_task()
    for at_s, _, scope in task._runner.deadlines._heap:  # noqa: SLF001 - see above
        if at_s == scope._registered_deadline:  # noqa: SLF001 - other entries are stale
            yield at_s


def _skip(world: "SimulatedWorld", seconds: float) -> None:
    number = world.event("phase", f"fast-forward by {seconds:,.0f} s", lasting=True)
    world.cluster.clock.skip(seconds)
    world.cluster.skipped_s += seconds
    world.event_over(number)
