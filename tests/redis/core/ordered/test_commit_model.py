"""The commit rules hold in every state of their model, and none of them can be left out."""

import pytest

from tests.redis.core.ordered.commit_model import MISTAKES, explore


@pytest.mark.slow
def test_nothing_that_arrives_late_changes_what_was_committed():
    states, way_to_broken_state = explore()
    assert way_to_broken_state is None
    assert states > 10_000


@pytest.mark.slow
@pytest.mark.parametrize("mistake", MISTAKES)
def test_each_rule_is_needed(mistake):
    _, way_to_broken_state = explore(mistake)
    assert way_to_broken_state is not None
