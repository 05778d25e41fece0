"""A record that only one of two owners holds is copied to the other one, and stays where it was.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

from contextlib import suppress

import pytest

from chaos.history.violation import REGULAR_READS
from cluster.errors import ClusterError
from tests.chaos.kit.playing import NO_IDLING, play
from tests.chaos.kit.search import search_runs
from tests.chaos.planted import bugs

pytestmark = pytest.mark.swarm

KEYS = [f"k{number}" for number in range(20)]


async def scenario(world):
    """Write keys without n3, let anti-entropy repair it, and read them from n1 and n2."""
    async with world.client(timeout_s=0.5) as client:
        away = world.isolate("n3")
        for key in KEYS:
            with suppress(ClusterError):  # some ask n3 first, which can do nothing
                await client.set(key, client.new_value())
        await world.sleep(10)  # it is not sent again
        away.stop()
        await world.sleep(120)  # replicas are compared
        world.isolate("n3")
        for key in KEYS:
            with suppress(ClusterError):
                await client.get(key)
        world.heal()
    await world.settle(**NO_IDLING)
    world.check_all()


def test_it_is_still_there_when_the_other_one_is_gone():
    run = play(scenario, options={"no_hints": True})
    assert not run.violations
    assert run.counters["hypercache_dist_repair_keys_total"] > 10


@pytest.mark.nightly
def test_a_repair_that_removes_it_is_found(seeds):
    runs = (play(scenario, seed=seed, options={"no_hints": True}) for seed in seeds)
    search_runs(bugs.repair_removes_what_the_peer_lacks, runs, REGULAR_READS)
