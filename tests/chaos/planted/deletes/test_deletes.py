"""The swarm finds planted bugs in the ways by which deleted keys give their room back.

`search_plans` plants a bug, and fails unless some plan violates the given property.
"""

from unittest.mock import patch

import pytest

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.loads.deletes import DELETES
from chaos.history.violation import LIVENESS, NO_RESURRECTION
from cluster.core.replicator.purging import tombstone_gc
from cluster.core.storage import record as rec
from cluster.core.storage.memory.watermarks import Watermarks
from tests.chaos.kit.search import search_plans


def tombstones_that_leave_no_watermark():
    raise_for = Watermarks.raise_for

    def unless_deleted(watermarks, key, record):
        if not rec.is_tombstone(record):
            raise_for(watermarks, key, record)

    return patch.object(Watermarks, "raise_for", unless_deleted)


def tombstones_that_stay_for_hours():
    return patch.object(tombstone_gc, "EARLY_AGE_MS", 4 * 3_600_000)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "eviction", "violated"),
    [
        (tombstones_that_leave_no_watermark, "lfu", NO_RESURRECTION),
        (tombstones_that_stay_for_hours, "none", LIVENESS),
    ],
)
def test_the_swarm_finds_a_bug_of_deletes(bug, eviction, violated, seeds, pytestconfig):
    plans = (plan for plan in map(draw, seeds) if DELETES in plan.kinds)
    fitting = (plan for plan in plans if plan.options["eviction"] == eviction)
    search_plans(bug, fitting, violated, pytestconfig, is_rare=False)
