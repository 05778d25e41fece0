"""The commands of the roadmap succeed, and print the words that the page shows.

Numbers may differ: the scenarios judge them, and print their verdicts as words.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.bench.main import EXIT_MISSED
from tests.kit.walk_through import BLOCK, STEP, with_real_figures

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "roadmap.md").read_text()
PATIENCE_S = 1200


def cases():
    for number, (_, _, body) in enumerate(BLOCK.findall(PAGE), 1):
        steps = STEP.findall(body)
        name = re.sub(r"\S*/|\.py|#.*| --.*", "", steps[0][0]).split()[-1]
        mark = pytest.mark.nightly if "# slow" in body else pytest.mark.process
        yield pytest.param(steps, id=f"{number}-{name}", marks=mark)


def test_no_block_of_the_page_is_left_out():
    assert 2 * len(list(cases())) == PAGE.count("```") > 0


@pytest.mark.parametrize("steps", list(cases()))
def test_a_command_prints_what_the_page_shows(steps, tmp_path):
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    for command, shown in steps:
        done = subprocess.run(
            ["bash", "-c", command.replace(" build/", f" {tmp_path}/")],
            cwd=ROOT,
            env={**os.environ, "PATH": path, "COLUMNS": "120"},
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        sys.stdout.write(f"$ {command}\n{done.stdout}{done.stderr}")
        # Times mean little on the machine of a test, but a miss has to be shown as one.
        has_missed = re.search(r"  missed *$", done.stdout, re.MULTILINE)
        assert done.returncode == (EXIT_MISSED if has_missed else 0)
        assert with_real_figures(shown, done.stdout) is not None
