"""Ordinary and atomic operations on the same new keys: none is lost, and none executed twice.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

import pytest

from chaos.history.violation import LINEARIZABLE
from tests.chaos.kit.playing import NO_IDLING, play
from tests.chaos.kit.search import search_runs
from tests.chaos.planted import bugs

MIX = {"get": 3, "set": 4, "incr": 4}
LEVELS = ("QUORUM", "LINEARIZABLE")


async def scenario(world):
    world.skew("n2", -100)  # its writes seem older than others' ballots
    world.delay("n*", "n*", low_ms=1, high_ms=60)  # so that much happens between two rounds
    async with world.workload(
        clients=8, keys=3, fresh_s=0.2, rate=300, mix=MIX, levels=LEVELS, mixed=True
    ):
        await world.sleep(6)
    world.heal()
    await world.settle(**NO_IDLING)
    world.check_all()


@pytest.mark.swarm
def test_all_of_it_has_one_order():
    run = play(scenario)
    assert not run.violations
    assert run.counters["register_upgrades"] > 20


@pytest.mark.nightly
@pytest.mark.parametrize(
    "bug",
    [bugs.ordinary_writes_pass_promises, bugs.what_was_tried_is_forgotten],
    ids=lambda bug: bug.__name__,
)
def test_a_planted_bug_is_found(bug, seeds):
    search_runs(bug, (play(scenario, seed=seed) for seed in seeds), LINEARIZABLE)
