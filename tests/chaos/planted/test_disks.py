"""The swarm finds each known bug of nodes with disks, in a plan of its own drawing."""

import pytest

from chaos.history.violation import (
    BOUNDED_QUEUES,
    DURABILITY,
    FENCING,
    LIVENESS,
    NO_INVENTED_VALUE,
    PLANNED_SHARES,
)
from chaos.swarm.draw import draw
from chaos.swarm.judge import judge, play_plan
from tests.chaos.planted import disk_bugs

pytestmark = pytest.mark.swarm


@pytest.mark.parametrize(
    ("bug", "seed", "violated"),
    [
        (disk_bugs.changes_wait_for_no_disk, 2646, PLANNED_SHARES),
        (disk_bugs.no_ceiling, 379, FENCING),
        (disk_bugs.everyone_has_to_be_back, 10, LIVENESS),
        (disk_bugs.one_clock_expires_values, 814, DURABILITY),
        (disk_bugs.late_disks_keep_their_writes, 281, DURABILITY),
        (disk_bugs.nothing_is_synced, 15, DURABILITY),
        (disk_bugs.loaded_copies_are_given_at_once, 1284, NO_INVENTED_VALUE),
        (disk_bugs.failed_writes_keep_their_room, 700, BOUNDED_QUEUES),
    ],
    ids=lambda each: getattr(each, "__name__", None),
)
def test_the_swarm_finds(bug, seed, violated):
    with bug():
        assert violated in judge(play_plan(draw(seed, ("outage",)))).signature
