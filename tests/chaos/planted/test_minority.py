"""If a read has found a record at one owner only, later reads of other owners find it, too.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

from contextlib import suppress

import pytest

from chaos.history.violation import READS_NEVER_GO_BACK
from cluster.errors import ClusterError
from tests.chaos.kit.playing import NO_IDLING, play
from tests.chaos.kit.search import search_runs
from tests.chaos.planted import bugs

pytestmark = pytest.mark.swarm

KEYS = [f"k{number}" for number in range(8)]
NO_HINTS = {"no_hints": True}
"""So that only reads bring the record to the others so soon."""


async def scenario(world):
    """Write values that reach only n1. Read them without n3, and then without n1."""
    world.partition("c*", ("n2", "n3"))
    async with world.client(timeout_s=0.2) as writer:
        for key in KEYS:
            await writer.set(key, writer.new_value())
        world.drop("n1", "n*", 1.0, message="ReplicaWrite")
        for key in KEYS:
            with suppress(ClusterError):  # n1 alone has it
                await writer.set(key, writer.new_value())
    world.heal()
    async with world.client() as reader:
        for away in ("n3", "n1"):
            cut = world.isolate(away)
            for key in KEYS:
                await reader.get(key)
            cut.stop()
    await world.settle(**NO_IDLING)
    world.check_all()


def test_they_do():
    """Later reads find the records, since the first reads have written them back."""
    run = play(scenario, options=NO_HINTS)
    assert not run.violations
    assert run.counters["write_backs"] >= len(KEYS)


@pytest.mark.nightly
def test_they_do_not_if_it_is_left_where_it_was(seeds):
    runs = (play(scenario, seed=seed, options=NO_HINTS) for seed in seeds)
    search_runs(bugs.reads_without_write_back, runs, READS_NEVER_GO_BACK)
