"""The walk-throughs about traces show what the commands print."""

from pathlib import Path

import pytest

from tests.kit.walk_through import check_walk_through, with_real_figures


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    ["README.md", "docs/traces.md", "docs/chaos/reports.md", "docs/operating/deploy.md"],
)
def test_a_walk_through_shows_real_output(name, tmp_path):
    root = Path(__file__).parents[2]
    (tmp_path / "docs").symlink_to(root / "docs")
    check_walk_through(root / name, tmp_path)


def test_other_figures_are_renewed_and_other_words_are_refused():
    shown = "...\n 9.5 ms ok ...\n"
    assert with_real_figures(shown, "a\nb\n 9.5 ms ok at n1\n") == shown
    assert with_real_figures(shown, "a\n  12.0 ms ok at n1\n") == "...\n  12.0 ms ok ...\n"
    assert with_real_figures(shown, "a\n 9.5 ms timeout at n1\n") is None
    assert with_real_figures(shown, " 9.5 ms ok at n1\nmore\n") is None
