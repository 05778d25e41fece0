"""The blocks of a lock's holders exclude each other, and their tokens rise."""

import attrs

from chaos.checkers.locks import Hold, check, check_turns
from chaos.checkers.power_cuts import Doubt
from chaos.history.violation import EXCLUSION, FENCING, LIVENESS
from tests.chaos.checkers.kit.histories import kinds

FIRST = Hold(client="c1", token="2", asked_s=0, entered_s=1, left_s=5)
SECOND = Hold(client="c2", token="3", asked_s=2, entered_s=6, left_s=7)


def found(*allowances, **changes):
    return kinds(check("job", [attrs.evolve(SECOND, **changes), FIRST], *allowances))


def test_blocks_overlap_only_as_far_as_clocks_differ_beyond_their_limit():
    assert found() == []
    assert found(0.5, entered_s=4.9) == [EXCLUSION]
    assert found(0.7, entered_s=4.9) == []
    assert found(0.7, entered_s=4.7) == [EXCLUSION]
    assert found(0.7, entered_s=3, left_s=3.01) == [EXCLUSION]


def test_later_callers_may_overtake_a_waiter_once():
    def turns(*times):
        holds = [attrs.evolve(FIRST, asked_s=asked, entered_s=entered) for asked, entered in times]
        return kinds(check_turns("job", holds))

    assert turns((0, 1), (0.1, 2), (0.2, 3), (0.3, 4)) == []
    assert turns((0, 3), (0.1, 2), (0.2, 1)) == []
    assert turns((0, 2), (1, 1), (2, 3)) == []
    assert turns((0, 3), (1, 1), (2, 2)) == [LIVENESS]


def test_a_power_cut_excuses_only_the_blocks_that_it_met():
    assert found(0, [Doubt(1, 2)], entered_s=4) == []
    assert found(0, [Doubt(8, 9)], entered_s=4) == [EXCLUSION]


def test_tokens_rise_whatever_clocks_and_disks_do():
    assert found(token="1", asked_s=0) == [FENCING]
    assert found(token="2") == [FENCING]
    assert found(60, [Doubt(0, 9)], token="1") == [FENCING]
