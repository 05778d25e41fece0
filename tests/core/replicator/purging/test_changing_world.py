"""Owners change while keys expire and are purged: no acknowledged write is lost, nothing comes
back.
"""

import pytest

from tests.core.replicator.purging.changing_world import ReturnedError, Rules, World


@pytest.mark.parametrize("seed", range(10))
def test_no_change_of_owners_brings_back_what_has_ended(seed):
    world = World(seed)
    world.run(400)
    assert world.done


@pytest.mark.slow
def test_nor_do_many_changes_with_all_that_is_forgotten_in_between():
    changes = forgotten = 0
    for seed in range(40):
        world = World(seed)
        world.stride(40)
        changes += world.changes
        forgotten += sum(node.purge.counters.gone_purged for node in world.nodes.values())
    assert min(changes, forgotten) > 80


@pytest.mark.parametrize(
    ("seed", "rules"),
    [
        (18, Rules(keeps_moving=False)),
        (931, Rules(skips_strangers=False)),
        (13, Rules(drops=False)),
    ],
    ids=["forgets", "asks no age", "keeps copies"],
)
def test_the_model_finds_what_is_left_out(seed, rules):
    with pytest.raises(ReturnedError):
        World(seed, rules).stride(40)
    World(seed).stride(40)
