"""The page on actors shows what its program prints."""

import runpy
from pathlib import Path

from tests.kit.walk_through import BLOCK, output_of, with_real_figures

PAGE = Path(__file__).parents[2] / "docs" / "internals" / "actors.md"


def test_the_example_actors_run_and_leave_their_tree(tmp_path, monkeypatch, capsys):
    """They run in real time, so the figures of the tree differ."""
    section = PAGE.read_text().partition("\n## Your own actors\n")[2].partition("\n## ")[0]
    program, session = (block[3] for block in BLOCK.finditer(section))
    monkeypatch.chdir(tmp_path)
    Path("shop.py").write_text(program)
    runpy.run_path("shop.py")
    assert f"prints `{capsys.readouterr().out.strip()}`" in section
    command, _, shown = session.removeprefix("$ ").partition("\n")
    assert with_real_figures(shown, output_of(command)) is not None
