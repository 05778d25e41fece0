"""During ring changes, too, the checkers find planted bugs: each needs a scenario that shows it.

`search_runs` plants a bug, and fails unless some run violates the given properties.
"""

import pytest

from chaos.history.violation import (
    DURABILITY,
    OWNERS_ONLY,
    PLANNED_MOVES,
    PLANNED_SHARES,
    REGULAR_READS,
)
from chaos.runner.scenario import load, run_simulated
from tests.chaos.kit.search import search_runs
from tests.chaos.planted import ring_bugs as bugs
from tests.core.ring_keeper import left_out

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize(
    ("bug", "scenario", "wanted"),
    [
        (bugs.no_owner_pulls, "grow_and_shrink", {DURABILITY}),
        (bugs.remaining_owners_pull_nothing, "one_to_three_and_back", {DURABILITY, REGULAR_READS}),
        (
            bugs.former_owners_keep_their_replicas,
            "grow_and_shrink",
            {OWNERS_ONLY, PLANNED_MOVES},
        ),
        (bugs.one_table_is_asked, "writes_miss_the_target", {REGULAR_READS}),
        (bugs.any_epoch_is_answered, "old_ring_goes_on", {DURABILITY}),
        (bugs.pulls_count_for_ever, "cancelled_and_again", {DURABILITY}),
        (left_out.who_starts_reads_first, "voter_restarts", {PLANNED_MOVES}),
        (left_out.what_was_accepted_is_completed, "proposer_ends", {PLANNED_SHARES}),
        (left_out.the_latest_ring_is_proposed, "proposer_ends", {PLANNED_SHARES}),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_a_rule_that_is_left_out_is_found(bug, scenario, wanted, seeds):
    runs = (run_simulated(load(scenario), seed=seed, flows=False) for seed in seeds)
    assert not search_runs(bug, runs, *wanted).error
