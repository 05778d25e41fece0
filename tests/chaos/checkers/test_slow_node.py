"""The comparison of a slow node with a dead one."""

import pytest

from chaos._selftest.availability import slow_node
from chaos._selftest.availability.full_disk import CallKind, QueueCall
from chaos.history.violation import NO_WORSE_THAN_DEAD


def calls(*durations_s, error=""):
    return [QueueCall(CallKind.ADD, "SET", "n2", 10.0, 10.0 + x, error) for x in durations_s]


@pytest.mark.parametrize(
    ("slow", "holds"),
    [
        (calls(0.019, 0.019), True),
        (calls(0.021, 0.021), False),
        (calls(0.01, 0.01, 0.25), False),
        (calls(0.01, error="no quorum"), False),
    ],
)
def test_calls_succeed_and_take_at_most_twice_as_long_on_average(slow, holds):
    found = slow_node.check_latency(slow, calls(0.01), "lag n1")
    assert [each.property for each in found] == ([] if holds else [NO_WORSE_THAN_DEAD])


def test_an_overload_may_move_the_lead_only_once():
    assert [len(slow_node.check_leader_changes(x, "overload")) for x in range(3)] == [0, 0, 1]
