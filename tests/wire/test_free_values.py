"""Checking tables in bulk finds the same flaws as checking each value."""

from math import inf, nan

import pytest

from cluster.wire.formats.values import JSON_DEPTH_MAX, flaw_of


@pytest.mark.parametrize("cell", [nan, -inf, (), {1: 2}, [inf], {"a": nan}])
def test_a_bad_cell_is_found_in_a_table(cell):
    assert flaw_of([["n1", 1.0], [], ["n2", cell]]) == flaw_of(cell) != ""


@pytest.mark.parametrize("value", [[], 1.0, "n1", None, 10**400], ids=type)
def test_the_depth_limit_is_exact(value):
    for _ in range(JSON_DEPTH_MAX):
        value = [value]
    assert not flaw_of(value)
    assert flaw_of([value])
