"""The example in the package's docstring works as described."""

import inspect
import re
import subprocess
import sys

import pytest

import actors
from actors.__main__ import main


@pytest.mark.slow
def test_the_first_example_runs_and_leaves_a_trace(tmp_path, capsys):
    source = re.search(r"::\n((?:    .*\n|\n)+)", inspect.getdoc(actors))[1]
    script = tmp_path / "shop.py"
    script.write_text(inspect.cleandoc(source))
    done = subprocess.run(
        [sys.executable, script],
        check=True, cwd=tmp_path, capture_output=True, text=True, timeout=60,
    )  # fmt: skip
    assert (done.stdout, done.stderr) == ("tea: 2 left\n", "")
    assert main([str(tmp_path / "shop.trace"), "--chain", "1", "--tree"]) == 0
    till, stock = capsys.readouterr().out.splitlines()[1:]
    assert "/shop/till str" in till
    assert "/shop/stock Take" in stock
