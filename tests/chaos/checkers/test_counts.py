"""The bounds of a count whose call lasts from second 5 to second 6.

`WriteTimes` are the seconds at which a write was sent and acknowledged; a missing one means never.
A `Doubt` is the span whose writes a power cut may have lost.
"""

import pytest

from chaos.checkers.counts import Count, CountedMember, CountedSet, WriteTimes, check
from chaos.checkers.power_cuts import Doubt

ADDED = WriteTimes(1, 2)


def allowed(*writes, doubts=(), may_evict=False):
    """Return the counts that pass for a set of one member, given its addition and its removal."""

    def holds(number):
        counted = CountedSet(
            "counted", [CountedMember("member", *writes)], [Count(number, "n1", 5, 6)]
        )
        return not check(counted, doubts, may_evict=may_evict)

    return [*filter(holds, range(3))]


@pytest.mark.parametrize(
    ("write", "after_addition", "after_removal"),
    [
        pytest.param(WriteTimes(3, 4), [1], [0], id="before"),
        pytest.param(WriteTimes(3, 5.5), [0, 1], [0, 1], id="meanwhile"),
        pytest.param(WriteTimes(3), [0, 1], [0, 1], id="unknown"),
        pytest.param(WriteTimes(7, 8), [0], [1], id="later"),
        pytest.param(WriteTimes(), [0], [1], id="refused"),
    ],
)
def test_only_a_write_under_way_leaves_a_choice(write, after_addition, after_removal):
    assert allowed(write) == after_addition
    assert allowed(ADDED, write) == after_removal


def test_a_power_cut_excuses_only_the_writes_of_its_span():
    assert allowed(ADDED, doubts=[Doubt(1.5, 3)]) == [0, 1]
    assert allowed(ADDED, doubts=[Doubt(0, 0.5), Doubt(2.5, 3)]) == [1]
    assert allowed(ADDED, WriteTimes(3, 4), doubts=[Doubt(3.5, 4.5)]) == [0, 1]


def test_eviction_brings_nothing_back():
    assert allowed(ADDED, may_evict=True) == [0, 1]
    assert allowed(ADDED, WriteTimes(3, 4), may_evict=True) == [0]
