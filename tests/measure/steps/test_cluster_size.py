"""A client's cost grows at most linearly with the cluster."""

from functools import partial

import pytest

from actors.testing import run_virtual
from tests.measure.steps.cluster_size import PAUSED, START, measure
from tests.measure.steps.figures import why_incomparable


@pytest.mark.nightly
def test_client_cost_with_sixteen_times_the_nodes():
    if reason := why_incomparable():
        pytest.skip(reason)
    small, large = (run_virtual(partial(measure, size, [START, PAUSED])) for size in (3, 48))
    assert 0 < large[START].client.total() <= 16 * small[START].client.total()
    assert 0 < large[PAUSED].client.total() <= 2 * small[PAUSED].client.total()
