"""The guarantees of near caches hold under faults, and planted bugs that break them are found.

`search_runs` plants a bug, and fails unless some run violates the given properties. `search_plans`
plants a bug, and fails unless some plan violates the given property.
"""

from contextlib import nullcontext

import pytest

from chaos._selftest.swarm.draw import draw
from chaos.history.violation import NEAR_READS, REGULAR_READS, WATCHED_KEYS
from chaos.scenarios import near_clients
from tests.chaos.kit.playing import play
from tests.chaos.kit.search import search_plans, search_runs
from tests.chaos.planted import near_bugs

pytestmark = pytest.mark.swarm


def played(seed):
    return play(near_clients.scenario, seed=seed, nodes=near_clients.NODES, flows=False, options={})


@pytest.mark.nightly
@pytest.mark.parametrize("telling", [nullcontext, near_bugs.nodes_that_tell_nothing])
def test_it_holds_whether_or_not_nodes_tell_of_changes(telling):
    with telling():
        run = played(1)
    assert not run.violations
    assert sum(each.near_s > 0 for each in run.history.operations) > 1000


@pytest.mark.nightly
@pytest.mark.parametrize(
    "bug", [near_bugs.leases_that_begin_with_the_answer, near_bugs.answers_that_overtake_writes]
)
def test_a_planted_bug_is_found(bug, seeds):
    search_runs(bug, map(played, seeds), NEAR_READS)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "wanted"),
    [
        (near_bugs.watches_that_trust_invalidations, WATCHED_KEYS),
        (near_bugs.watches_that_go_back, REGULAR_READS),
    ],
)
def test_the_swarm_finds_a_bug_of_watches(bug, wanted, seeds, pytestconfig):
    plans = (plan for plan in map(draw, seeds) if any(e.has_near_lease for e in plan.loads))
    search_plans(bug, plans, wanted, pytestconfig, is_rare=False)
