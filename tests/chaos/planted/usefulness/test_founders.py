"""The swarm's trial of founders finds the faults of earlier releases.

`search_plans` plants a bug, and fails unless some plan violates the given property. `shows` plays a
script once without a bug, when all properties have to hold, and once with each bug, when the
property beside it has to be violated.
"""

import random
from unittest.mock import patch

import pytest

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.trials import founders
from chaos.history import violation
from cluster.core.replicator.recovery.stray_writes import StrayWrites
from cluster.core.ring_keeper.earlier_cluster import EarlierClusterProof
from tests.chaos.kit.search import search_plans
from tests.chaos.scripted.kit import shows

pytestmark = pytest.mark.swarm


def stray_writes_are_dropped():
    """Founders drop their replicas when they learn the later ring."""
    return patch.object(StrayWrites, "set_aside", lambda *_: None)


def a_doubt_passes_for_a_proof():
    """A founder that has skipped a ring passes on its records, as in 0.5.0."""
    return patch.object(EarlierClusterProof, "add", lambda proof, *_: _complete(proof))


def _complete(proof):
    proof.is_complete = True


@shows({stray_writes_are_dropped: violation.DURABILITY}, nodes=1)
async def test_three_founders_restart_empty_behind_a_cut(world):
    await founders.restart_empty(world, random.Random(world.seed), 3, has_old_disks=True)


@pytest.mark.nightly
@shows({a_doubt_passes_for_a_proof: violation.NO_RESURRECTION}, nodes=1)
async def test_a_founder_is_only_away(world):
    await founders.stay_away(world, random.Random(world.seed))


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "violated"),
    [
        (stray_writes_are_dropped, violation.DURABILITY),
        (a_doubt_passes_for_a_proof, violation.NO_RESURRECTION),
    ],
)
def test_the_swarm_finds_the_bug(bug, violated, seeds, pytestconfig):
    plans = (plan for plan in map(draw, seeds) if founders.FOUNDERS in plan.kinds)
    search_plans(bug, plans, violated, pytestconfig, is_rare=False)
