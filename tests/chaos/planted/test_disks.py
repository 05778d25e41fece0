"""The swarm searches for the known bugs of nodes with disks, in plans with fitting faults.

`search_plans` plants a bug, and fails unless some plan violates the given property. If it misses a
rare bug, it skips the test.
"""

import pytest

from chaos._selftest.swarm.draw import draw
from chaos.history.violation import (
    BOUNDED_QUEUES,
    DURABILITY,
    FENCING,
    LIVENESS,
    PLANNED_SHARES,
    REGULAR_READS,
)
from tests.chaos.kit.search import search_plans
from tests.chaos.planted import disk_bugs

pytestmark = pytest.mark.nightly


COMMON = {
    disk_bugs.everyone_has_to_be_back,
    disk_bugs.nothing_is_synced,
    disk_bugs.copies_trust_their_disks,
}


def words_of(plan):
    """Return the methods of a plan's steps, the options that they set, and the fates of nodes."""
    return {"interval" if "fsync_interval_s" in plan.options else "strict"} | {
        word
        for step in plan.steps
        for word in (step.method, *step.options, step.options.get("fate"))
    }


@pytest.mark.parametrize(
    ("bug", "needs", "violated"),
    [
        (disk_bugs.changes_wait_for_no_disk, {"hang_disk", "change"}, PLANNED_SHARES),
        (disk_bugs.no_ceiling, {"clocks_ms", "interval"}, FENCING),
        (disk_bugs.everyone_has_to_be_back, {"never"}, LIVENESS),
        (disk_bugs.one_clock_expires_values, {"ahead"}, DURABILITY),
        (disk_bugs.late_disks_keep_their_writes, {"late", "interval"}, DURABILITY),
        (disk_bugs.nothing_is_synced, {"outage"}, DURABILITY),
        (disk_bugs.loaded_replicas_are_given_at_once, {"emptied", "interval"}, REGULAR_READS),
        (disk_bugs.failed_writes_keep_their_room, {"full_disk"}, BOUNDED_QUEUES),
        (disk_bugs.copies_trust_their_disks, {"clone"}, REGULAR_READS),
        (disk_bugs.own_replicas_count_unsaved, {"outage", "strict"}, REGULAR_READS),
        (disk_bugs.owners_answer_unsaved, {"outage", "strict"}, REGULAR_READS),
        (disk_bugs.direct_replies_are_unsaved, {"outage", "strict"}, REGULAR_READS),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_swarm_finds(bug, needs, violated, seeds, pytestconfig):
    kinds = ("outage", "clone") if "clone" in needs else ("outage",)
    plans = (draw(seed, kinds) for seed in seeds)
    fitting = (plan for plan in plans if needs <= words_of(plan))
    search_plans(bug, fitting, violated, pytestconfig, is_rare=bug not in COMMON)
