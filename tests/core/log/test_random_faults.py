"""Under random faults, no commit is lost, no confirmed read is stale, and the owners converge."""

from collections import Counter

import pytest

from tests.core.log.kit.checker import check
from tests.core.log.kit.faults import disturb
from tests.core.log.kit.toy import Operation
from tests.core.log.kit.toy_world import ToyWorld
from tests.core.log.kit.world import world_of
from tests.kit.edits import edited


def use(world, name):
    """Submit a write or a read at a node."""
    rng = world.rng
    key, value = b"k%d" % rng.randrange(6), rng.randbytes(rng.choice([0, 20, 20, 500]))
    if rng.random() < 0.6:
        world.start_write(name, key, value or None, takes_s=rng.choice([0.0, 0.0, 0.02]))
    else:
        world.submit(name, Operation(key))


def depose(world, leader):
    """Cut a leader off unnoticed, and use it after another node may have committed."""
    links = {frozenset((leader, each)) for each in world.names if world.is_linked(leader, each)}
    world.broken_links |= links
    for name in world.replica(leader).members:
        world.displace(name, leader)
    world.run_for(0.3)
    for name in world.leaders()[::-1]:
        use(world, name)
        world.run_for(0.05)
    world.broken_links -= links


def interrupt(world, leader):
    """Restart a leader in a transaction, or during its commit."""
    world.start_write(leader, b"k0", world.rng.randbytes(20), takes_s=0.02)
    world.run_for(world.rng.uniform(0, 0.04))
    (world.cut_power if world.has_disks and world.rng.random() < 0.5 else world.restart)(leader)


def play(seed, steps=60):
    """Run random operations and faults, then heal and check the world."""
    world = world_of(seed, ToyWorld)
    for _ in range(steps):
        leaders, dice = world.leaders(), world.rng.random()
        if not leaders or dice < 0.05:
            world.displace(world.rng.choice(world.names), world.rng.choice(world.names))
            world.run_for(world.rng.choice([0.03, 0.1]))
        elif dice < 0.25:
            (depose if dice < 0.2 else interrupt)(world, leaders[-1])
        for name in world.leaders():
            use(world, name)
        world.run_for(world.rng.choice([0, 0.005, 0.012, 0.03]))
        disturb(world)
        world.run_for(world.rng.choice([0, 0.005, 0.05, 2]))
    world.heal()
    world.restart_all()
    world.elect("n1")
    world.run_for(12)
    check(world)
    return world


@pytest.mark.parametrize("seed", [0, 1])
def test_a_short_run_is_linearizable(seed):
    assert any(each.answer for each in play(seed, steps=15).history)


@pytest.mark.slow
def test_long_runs_are_linearizable():
    totals, seeds = Counter(), range(12)
    for world in map(play, seeds):
        totals += world.log_events
        totals.update("writes" if x.token else "reads" for x in world.history if x.answer)
        totals["unanswered"] += sum(not each.answer for each in world.history)
        totals["ring changes"] += world.owners.epoch // 2
    assert min(totals[x] for x in ("writes", "reads", "unanswered")) > 5 * len(seeds), totals
    assert min(totals[x] for x in ("COPYING", "MEMBER_ADDED", "ring changes")) > 5, totals


PLANTED = {
    "one member suffices for a commit": (
        "quorum", "self.is_usable and all(answers)", "self.is_usable and any(answers)",
        "a commit was lost",
    ),
    "earlier answer confirms a read": (
        "quorum", "status.number < follower.needed", "False", "an answer is stale"
    ),
    "restored member is intact": (
        "takeover", "members\n        and each.last", "members or False and each.last",
        "a commit was lost|a loss was reported",
    ),
    "old owner keeps its rows": (
        "replica", "if self._is_owned() or not", "if True or not", "a former owner has rows"
    ),
    "transaction is not taken back": (
        "stored", "rows.abort()", "pass", "a value is wrong|different rows"
    ),
}  # fmt: skip
"""The module, the edit, and what the checker must then say."""


@pytest.mark.slow
@pytest.mark.parametrize("name", PLANTED)
def test_a_planted_bug_is_found(name):
    module, old, new, message = PLANTED[name]
    edit = {"file": f"cluster/core/log/{module}.py", "old": old, "new": new}
    with edited(name, edit), pytest.raises(AssertionError, match=message):
        [*map(play, range(1, 80, 2))]  # these have disks
