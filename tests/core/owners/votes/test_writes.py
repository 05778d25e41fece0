"""A write takes effect once, and is not lost, beside an owner that recovers or refuses.

`seen` plays steps of docs/internals/explorer.md. `set n1 xy Q 2` lets n1 write 2 to the keys x and
y at QUORUM. It returns a result for each key of each call. `skew=0,2` puts the clock of n2 ahead by
2 ms.
"""

import pytest

from tests.core.owners.votes.races import seen

RESTART = "kill n3; start n3"
RIVAL = "hold n2 n1; hold n2 n3; set n2 x Q 1"
"""Only n2 has this write, and its answers are late. Its clock has to be ahead."""
READ_AND_DELETE = "get n3 x; wait 60; delete n3 x"
END = "heal; pull n3; wait 700; get n3 x"


@pytest.mark.parametrize("ring", ["", "ring n1 134"])
@pytest.mark.parametrize("is_known", [False, True])
def test_a_write_is_not_acknowledged_below_a_record_that_an_owner_has_pulled_since(ring, is_known):
    write = "set n1 x Q 2"
    race = f"{RESTART}; {write}" if is_known else f"hold n1 n3; {write}; {RESTART}; free n1 n3"
    steps = f"hold n2 n1; hold n1 n2; set n2 x Q 1; {ring}; {race}; pull n3; wait 600; {END}"
    told = seen("nodes=4 skew=0,200", steps)
    may_time_out = not is_known  # n3 cannot tell whether its earlier boot has held the guess
    assert told == ["ok", "ok", 2] or (may_time_out and told == ["ok", "unknown", 1])


@pytest.mark.parametrize("lag_ms", [0, 600])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("refuse n3 FULL", "refuse n3"),
        ("refuse n3 OVERLOADED", "refuse n3"),
        ("clock n3 -600", "clock n3 0"),
        ("hold n1 n3", "suspect n1 n3; lose n1 n3; trust n1 n3"),
    ],
)
def test_a_value_that_was_read_and_deleted_is_not_written_again(before, after, lag_ms):
    steps = f"{RIVAL}; {before}; set n1 x Q 2; {after}; {READ_AND_DELETE}; wait {lag_ms}; {END}"
    *earlier_results, last_read = seen("skew=0,2", steps)
    assert earlier_results == ["ok", "ok", 2, "ok"]
    assert last_read != 2, "the deleted value must not return"


@pytest.mark.parametrize(("before", "after"), [("pull n3 x", ""), ("", "pull n3 x")])
def test_nor_beside_an_owner_that_votes_for_one_key_of_a_batch(before, after):
    """A value that was read and deleted is not written again, though n3 has recovered only x."""
    steps = f"""{RESTART}; {before}; hold n2 n1 1; hold n1 n2 1; set n1 xy Q 2; {after}
        {READ_AND_DELETE}; {END}"""
    assert seen("", steps) == ["ok", "ok", 2, "ok", None]


@pytest.mark.parametrize("ahead_ms", [0, 300])
@pytest.mark.parametrize("pull", ["", "pull n3"])
def test_a_value_that_an_earlier_boot_may_have_held_is_not_written_again(pull, ahead_ms):
    steps = f"""{RIVAL}; hold n3 n1; set n1 x Q 2; lose n3 n1; {READ_AND_DELETE}; lose n2 n3
        {RESTART}; {pull}; heal; wait 500; {END}"""
    *earlier_results, last_read = seen(f"skew={ahead_ms},{ahead_ms + 2}", steps)
    assert earlier_results[2:] == [2, "ok"]
    assert last_read != 2, "the deleted value must not return"


@pytest.mark.parametrize("silence", ["hold n3 n1", "suspect n1 n3", "hold n3 n1; ring n1 134"])
def test_a_silent_owner_may_have_held_a_value(silence):
    steps = f"""{RIVAL}; hold n3 n1; set n1 x Q 2; lose n3 n1; {READ_AND_DELETE}; {silence}
        free n2 n1; wait 500; {END}"""
    *earlier_results, last_read = seen("nodes=4 skew=0,2", steps)
    assert earlier_results[1:] == ["ok", 2, "ok"]
    assert last_read != 2, "the deleted value must not return"


@pytest.mark.parametrize("slow", ["n2", "n3"])
@pytest.mark.parametrize("restart", [RESTART, f"clock n3 30000; {RESTART}; clock n3 0"])
def test_writes_that_race_beside_a_recovering_owner_succeed(slow, restart):
    steps = f"{restart}; hold {slow} n1; set n2 x; set n1 x; wait 250; heal; wait 2100"
    assert seen("skew=0,2", steps) == ["ok", "ok"]


def test_writes_that_race_beside_a_full_owner_succeed_once_it_has_refused_one():
    steps = "refuse n3 FULL; set n1 y; hold n2 n1; set n2 x; set n1 x; free n2 n1; wait 2100"
    assert seen("skew=0,2", steps)[2] == "ok"


def test_a_recovering_owner_counts_for_readers_of_its_other_partitions():
    steps = f"{RESTART}; pull n3 x; set n1 x Q 1; set n1 y; pause n2; get n3 x; wait 200"
    assert seen("timeout_ms=100", steps) == ["ok", "ok", 1]
