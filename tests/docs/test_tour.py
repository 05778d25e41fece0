"""The commands of the tour in CONTRIBUTING.md print what its stops describe."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

PAGE = (Path(__file__).parents[2] / "CONTRIBUTING.md").read_text()
TOUR = PAGE.split("\n## ")[1]


@pytest.mark.slow
def test_the_tour_names_the_nodes_and_the_trace_of_its_run(tmp_path):
    scenario, commands = re.findall(r"```\w+\n(.*?)```", TOUR, re.DOTALL)
    (tmp_path / "crash.py").write_text(scenario)
    lines = [shlex.split(line, comments=True)[1:] for line in commands.splitlines()]
    _, key, chain, story = (
        subprocess.check_output([sys.executable, *line], cwd=tmp_path, text=True) for line in lines
    )
    assert re.search(r"--chain (\w+)", commands)[1] in key
    coordinator = re.search(r"(n\d) +replicator +ClientBatch", chain)[1]
    replica = re.search(r"(n\d) +replicator +PeerBatch", chain)[1]
    assert f"The replicator on {coordinator} coordinates" in TOUR
    assert f"{replica} completes the quorum" in TOUR
    assert re.search(r"(?s)hint_queue +Missed.*Deliver", chain)
    assert re.search(r"(?s)adopts ring.*dead n3.*pulls records.*replays hints.*equal", story)
