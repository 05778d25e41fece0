"""Cells of the table of illnesses. `.ci/nightly table` plays all of them."""

import pytest

from chaos.history.result import Verdict
from chaos.table.cells import cells_named
from chaos.table.play import run_cell


@pytest.mark.swarm
@pytest.mark.parametrize(("name", "seed"), [("dead:none", 0)])
def test_a_cell_holds(name, seed):
    (cell,) = cells_named(name, seed)
    run = run_cell(cell)
    assert run.verdict is Verdict.HELD, run.error or [each.text for each in run.violations]
