"""Plays the trials of a plan."""

from typing import Final

from chaos._selftest.availability import spare_memory
from chaos._selftest.swarm.plan import Plan
from chaos._selftest.swarm.trials.founders import FOUNDERS, judge_founders
from chaos._selftest.swarm.trials.fresh_clients import (
    FRESH_CLIENTS,
    demand_calls_beside_frozen_node,
    demand_calls_with_lost_frames,
)
from chaos._selftest.swarm.trials.full_cache import FULL_CACHE, FullCache
from chaos._selftest.swarm.trials.lock_line import LOCK_LINE, demand_end_of_line, has_quick_locks
from chaos._selftest.swarm.trials.long_absence import ABSENCE, LongAbsence
from chaos._selftest.swarm.trials.spare_memory import SPARE, miss_sessions_and_pages, suits_trial
from chaos.history.violation import LIVENESS, Violation
from chaos.world import World
from cluster.environment import random_stream
from cluster.errors import ClusterError


class Trials:
    """The trials that the kinds of a plan name."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world: Final = world
        self._plan: Final = plan
        self._rng: Final = random_stream(plan.seed, "trials")
        tombstone_max_bytes = plan.options.get("tombstone_max_bytes", 0)
        self._full_cache: Final = FullCache(world, self._rng, tombstone_max_bytes, plan.sites)
        if SPARE in plan.kinds:
            world.may_evict = False

    async def run(self) -> None:
        """Play the loads that prepare trials during the faults, until cancelled."""
        if FULL_CACHE in self._plan.kinds:
            await self._full_cache.run()

    async def judge(self) -> None:
        """Play the trials, unless the run has failed already: they need a healthy cluster."""
        world = self._world
        plan = self._plan
        try:
            if not world.violations:
                await self._play()
        except* ClusterError as errors:
            text = f"a call failed despite a healthy majority: {_first(errors)}"
            world.found([Violation(LIVENESS, text, at_s=world.now_s())])
        if SPARE in plan.kinds:
            world.found(spare_memory.check(world.memory_samples, plan.options["memory_max_bytes"]))

    async def _play(self) -> None:
        world = self._world
        plan = self._plan
        rng = self._rng
        if LOCK_LINE in plan.kinds and has_quick_locks(plan.options):
            await demand_end_of_line(world)
        if SPARE in plan.kinds and suits_trial(plan.options):
            await miss_sessions_and_pages(world, rng)
        if FRESH_CLIENTS in plan.kinds:
            await demand_calls_with_lost_frames(world)
            await demand_calls_beside_frozen_node(world, rng)
        if FULL_CACHE in plan.kinds:
            await self._full_cache.judge()
        if ABSENCE in plan.kinds:
            await LongAbsence(world, rng).judge(has_limit="memory_max_bytes" in plan.options)
        if FOUNDERS in plan.kinds:
            await judge_founders(world, rng)


def _first(error: BaseException) -> BaseException:
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error
