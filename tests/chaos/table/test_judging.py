"""Which failed calls are violations beside one sick node."""

import pytest

from chaos._selftest.availability.sick_node import Handicap, UnservedCall, check_calls
from chaos.history.violation import HEALTHY_MAJORITY, NO_WORSE_THAN_DEAD

OWNERS = {"key": ["n1", "n2", "n3"]}
SICK = Handicap("n1", 0.0)
FULL_DISK = Handicap("n2", 0.0, serves_keys=True)


@pytest.mark.parametrize(
    ("key", "handicaps", "upsets", "violated"),
    [
        ("key", [], [], [HEALTHY_MAJORITY]),
        ("key", [SICK], [], [HEALTHY_MAJORITY]),
        ("key", [SICK, SICK], [], [HEALTHY_MAJORITY]),
        ("key", [SICK], [(0.0, 99.0), (103.0, 200.0)], [HEALTHY_MAJORITY]),
        ("key", [SICK], [(0.0, 100.0)], []),
        ("key", [SICK], [(101.0, 101.0)], []),
        ("key", [SICK, Handicap("n2", 101.0)], [], []),
        ("key", [SICK, Handicap("n2", 0.0, 99.0)], [], [HEALTHY_MAJORITY]),
        ("key", [SICK, Handicap("n4", 0.0)], [], [HEALTHY_MAJORITY]),
        ("key", [SICK, FULL_DISK], [], [NO_WORSE_THAN_DEAD]),
        ("", [SICK], [], [HEALTHY_MAJORITY]),
        ("", [SICK, Handicap("n4", 0.0)], [], []),
        ("", [SICK, FULL_DISK], [], []),
    ],
)
def test_a_failure_needs_an_upset_or_two_unhealthy_replicas(key, handicaps, upsets, violated):
    """The call fails from second 100 to 102; the key "" means that it needs disks or unknown keys.

    An upset is a span in which any call may fail. A handicap is a span in which a node is
    unhealthy.
    """
    failure = UnservedCall("a write", key, (100.0, 102.0), "Timeout")
    assert [each.property for each in check_calls([failure], handicaps, upsets, OWNERS)] == violated


@pytest.mark.parametrize(
    ("owners", "void", "stopped", "must_succeed"),
    [
        ("n2 n3 n4", "n2", "n3", False),
        ("n2 n3 n4", "", "n3", True),
        ("n2 n3 n4", "n1", "n3", True),
        ("n2 n3 n4", "n4", "n3", True),
        ("n2 n3 n4", "n2", "n2", True),
        ("n2 n3 n4", "n2", "n5", True),
        ("n1 n2 n3", "n2", "n5", True),
        ("n3 n4 n5", "n2", "n3", True),
    ],
)
def test_a_broken_link_costs_one_replica_if_its_other_end_is_excluded(
    owners, void, stopped, must_succeed
):
    handicaps = [Handicap("n1", 0.0, other_end="n2"), Handicap(stopped, 90.0)]
    failure = UnservedCall("a write", "k", (100.0, 102.0), "Timeout", frozenset(void.split()))
    found = check_calls([failure], handicaps, [], {"k": owners.split()})
    assert [each.property for each in found] == [HEALTHY_MAJORITY] * must_succeed
