"""A small part of `python -m tests.fuzz node`."""

import pytest

from tests.fuzz.doors import visit

pytestmark = pytest.mark.process


async def test_a_node_that_hears_nonsense_goes_on_and_does_not_grow(tmp_path):
    """`visit` checks the node and its memory. The counts show that the input is of all kinds."""
    outcomes, _, _ = await visit(tmp_path, 300, seed=0)
    assert outcomes["frame: taken"] > 10
    assert outcomes["frame: refused"] > 50
    assert outcomes["request: 200"] > 2
