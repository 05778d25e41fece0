"""The checker of `Cache.watch`."""

import pytest

from chaos.checkers.watched_keys import check


@pytest.mark.parametrize(
    ("shown", "violations"),
    [
        pytest.param(["-", "a", "-", "b"], 0, id="correct"),
        pytest.param([], 1, id="shows nothing"),
        pytest.param(["b", "a"], 1, id="ends with another state"),
        pytest.param(["a", "a", "b"], 1, id="repeats a state"),
    ],
)
def test_a_watch_repeats_no_state_and_ends_with_the_last(shown, violations):
    assert len(check("k", shown, last="b", at_s=1.0)) == violations
