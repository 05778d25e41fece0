"""The blocks of a lock's holders exclude each other, and their tokens rise."""

import attrs

from chaos.checkers.locks import Hold, check, check_turns
from chaos.checkers.power_cuts import Doubt
from chaos.history.violation import EXCLUSION, FENCING, LIVENESS
from tests.chaos.checkers.kit.histories import kinds

FIRST = Hold(client="c1", token="2", asked_s=0, entered_s=1, left_s=5)
SECOND = Hold(client="c2", token="3", asked_s=2, entered_s=6, left_s=7)


def found(*, clocks_apart_s=0.0, doubts=(), **changes):
    """Return the properties that `FIRST` and `SECOND` violate, after these changes to `SECOND`."""
    return kinds(check("job", [attrs.evolve(SECOND, **changes), FIRST], clocks_apart_s, doubts))


def test_blocks_overlap_only_as_far_as_clocks_differ_beyond_their_limit():
    """Locks tolerate clocks that are 0.5 s apart, so 0.7 s excuses an overlap of 0.2 s."""
    assert found() == []
    assert found(clocks_apart_s=0.5, entered_s=4.9) == [EXCLUSION]
    assert found(clocks_apart_s=0.7, entered_s=4.9) == []
    assert found(clocks_apart_s=0.7, entered_s=4.7) == [EXCLUSION]
    assert found(clocks_apart_s=0.7, entered_s=3, left_s=3.01) == [EXCLUSION]


def test_later_callers_may_overtake_a_waiter_once():
    """A caller counts as later only if it has asked more than 0.5 s after the waiter."""

    def turns(*times):
        holds = [attrs.evolve(FIRST, asked_s=asked, entered_s=entered) for asked, entered in times]
        return kinds(check_turns("job", holds))

    assert turns((0, 1), (0.1, 2), (0.2, 3), (0.3, 4)) == []
    assert turns((0, 3), (0.1, 2), (0.2, 1)) == []
    assert turns((0, 2), (1, 1), (2, 3)) == []
    assert turns((0, 3), (1, 1), (2, 2)) == [LIVENESS]


def test_a_power_cut_excuses_only_the_blocks_that_it_met():
    assert found(doubts=[Doubt(1, 2)], entered_s=4) == []
    assert found(doubts=[Doubt(8, 9)], entered_s=4) == [EXCLUSION]


def test_tokens_rise_whatever_clocks_and_disks_do():
    assert found(token="1", asked_s=0) == [FENCING]
    assert found(token="2") == [FENCING]
    assert found(clocks_apart_s=60, doubts=[Doubt(0, 9)], token="1") == [FENCING]
