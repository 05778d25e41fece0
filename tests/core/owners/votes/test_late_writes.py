"""Writes at ONE and expiries that arrive late; the judge alone would allow more.

`seen` plays steps of docs/internals/explorer.md, and returns the result of each call. `set n1 x O
100` lets n1 write 100 to the key x at ONE; Q is QUORUM, and L is LINEARIZABLE.
"""

import pytest

from tests.core.owners.votes.races import seen

REGISTER_WITHOUT_N1 = "suspect n2 n1; incr n2 x L 5; wait 3000; trust n2 n1"


@pytest.mark.parametrize(("quiet_ms", "found"), [(12_000, 100), (5000, 5)])
@pytest.mark.parametrize(
    ("before", "after"), [("", ""), ("suspect n1 n2; suspect n1 n3", "heal; repair n2 n1 x")]
)
def test_a_write_at_one_joins_a_register_that_is_surely_older(before, after, quiet_ms, found):
    """The stamp of a register may be 10 s behind the clock. Within that time the register wins."""
    steps = f"""{REGISTER_WITHOUT_N1}; wait {quiet_ms}; {before}; set n1 x O 100; {after}
        wait 700; get n3 x"""
    assert seen("", steps) == [5, "ok", found]


def test_a_slow_expire_does_not_bring_back_the_value_that_it_has_read():
    steps = """set n1 x Q 1; hold n2 n1; hold n3 n1; expire n1 x; set n2 x Q 2; wait 10
        heal; get n3 x"""
    assert seen("", steps) == ["ok", True, "ok", 2]
