"""The checker of `Cache.watch`."""

import pytest

from chaos.checkers.watched_keys import check


@pytest.mark.parametrize(("shown", "count"), [("-a-b", 0), ("", 1), ("ba", 1), ("aab", 1)])
def test_a_watch_repeats_no_state_and_ends_with_the_last(shown, count):
    assert len(check("k", [*shown], "b", 1.0)) == count
