"""A write at ONE is kept although its coordinator has missed an atomic operation long before.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

from contextlib import suppress

import pytest

from chaos.history.violation import DURABILITY
from cluster.errors import ClusterError
from tests.chaos.kit.playing import NO_IDLING, play
from tests.chaos.kit.search import search_runs
from tests.chaos.planted import bugs

pytestmark = pytest.mark.swarm

KEYS = [f"k{number}" for number in range(8)]


async def scenario(world):
    """n1 and n2 add keys without n3. 20 s later, a client that reaches only n3 sets them at ONE."""
    async with world.client(timeout_s=0.5) as atomic, world.client(level="ONE") as alone:
        world.partition("c2", ("n1", "n2"))
        world.partition(("n1", "n2"), "n3")
        await world.sleep(10)
        for key in KEYS:
            with suppress(ClusterError):  # some ask n3 first, which can do nothing
                await atomic.add(key, atomic.new_value())
        await world.sleep(20)
        for key in KEYS:
            with suppress(ClusterError):
                await alone.set(key, alone.new_value())
        world.heal()
    await world.settle(**NO_IDLING)
    world.check_all()


def test_it_is_in_the_final_reads():
    run = play(scenario)
    assert not run.violations
    assert run.counters["register_adoptions"] > 3


@pytest.mark.nightly
def test_it_is_missed_if_nobody_takes_it_in(seeds):
    runs = (play(scenario, seed=seed) for seed in seeds)
    search_runs(bugs.late_writes_are_left_behind, runs, DURABILITY)
