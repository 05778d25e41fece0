"""The pages on incidents and on own actors show what their programs print."""

import runpy
from pathlib import Path

import pytest

from tests.kit.walk_through import BLOCK, check_walk_through, output_of, with_real_figures

PAGES = Path(__file__).parents[2] / "docs" / "trace"


@pytest.mark.slow
def test_the_stories_are_those_of_their_runs(tmp_path):
    check_walk_through(PAGES / "incidents.md", tmp_path)


def test_the_example_actors_run_and_leave_their_tree(tmp_path, monkeypatch, capsys):
    """They run in real time, so the figures of the tree differ."""
    page = (PAGES / "own-actors.md").read_text()
    program, session = (block[3] for block in BLOCK.finditer(page))
    monkeypatch.chdir(tmp_path)
    Path("shop.py").write_text(program)
    runpy.run_path("shop.py")
    assert f"prints `{capsys.readouterr().out.strip()}`" in page
    command, _, shown = session.removeprefix("$ ").partition("\n")
    assert with_real_figures(shown, output_of(command)) is not None
