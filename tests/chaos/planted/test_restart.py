"""A restarted node has forgotten what it accepted, and has no vote until it has recovered it.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

from contextlib import suppress

import pytest

from chaos.history.violation import LINEARIZABLE
from cluster.errors import ClusterError
from tests.chaos.kit.playing import NO_IDLING, play
from tests.chaos.kit.search import search_runs
from tests.chaos.planted import bugs

pytestmark = pytest.mark.swarm

KEYS = [f"k{number}" for number in range(8)]


async def scenario(world):
    """Increment at n1 and n2, and then again where only n3 and the restarted n1 can answer."""
    async with world.client(timeout_s=0.5) as client:
        away = world.isolate("n3")
        for key in KEYS:
            with suppress(ClusterError):  # some ask n3 first, which can do nothing
                await client.incr(key)
        await world.crash("n1")
        away.stop()
        world.isolate("n2")  # the only node that still has the counters
        await world.restart("n1")
        await world.sleep(5)
        for key in KEYS:
            with suppress(ClusterError):
                await client.incr(key)
        world.heal()
    await world.settle(**NO_IDLING)
    world.check_all()


def test_nothing_is_counted_anew():
    assert not play(scenario).violations


@pytest.mark.nightly
def test_it_is_if_the_node_votes_at_once(seeds):
    """With this bug, the restarted n1 and n3 are a majority that counts from zero again."""
    runs = (play(scenario, seed=seed) for seed in seeds)
    search_runs(bugs.a_restarted_node_votes, runs, LINEARIZABLE)
