"""The guide's SQLAlchemy test finds its bug, and passes after the fix."""

import re
from pathlib import Path

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

GUIDE = (Path(__file__).parents[2] / "docs" / "chaos" / "scenarios.md").read_text()


def test_the_example_fails_and_the_fix_holds(tmp_path):
    code = re.search(r"# test_likes.py\n(.*?)```", GUIDE, re.DOTALL)[1]
    (tmp_path / "test_likes.py").write_text(code)
    (tmp_path / "test_fixed.py").write_text(code.replace("likes = :n", "likes = likes + 1"))
    out = run_pytest(tmp_path, "--hypercache-seeds=3")
    assert "1 failed, 1 passed" in out, out
    assert "FAILED test_likes.py" in out
    assert "assert 1 == 2" in out
