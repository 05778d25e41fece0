"""The manual's near cache tables are generated from the stored results."""

import pytest

from tests.bench.side_by_side.web_results import CELLS, PAGE, updated_page


@pytest.mark.parametrize("part", CELLS)
def test_the_manual_shows_the_stored_results(part):
    assert updated_page(part) == PAGE.read_text("utf-8")
