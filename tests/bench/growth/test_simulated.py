"""`--growth simulated` counts frames and bytes for each size of a cluster."""

import json

import pytest

from cluster.bench.growth.curves import FRAMES
from cluster.bench.growth.page import marks_of
from cluster.bench.growth.simulated import IDLE, JOIN, TITLE
from cluster.bench.main import main


@pytest.mark.nightly
@pytest.mark.process
def test_frames_of_calls_are_counted_without_those_of_idle_nodes(tmp_path, capsys):
    page = tmp_path / "page.md"
    page.write_text("\n".join(marks_of(TITLE)))
    code = main(["--growth", "simulated", "--nodes", "3,5", "--json", "--page", str(page)])
    body = json.loads(capsys.readouterr().out)
    assert code == any(each["met"] is False for each in body["figures"])  # 1: a bound is missed
    curves = {(each["table"], each["name"]): each["values"] for each in body["curves"]}
    assert curves[FRAMES, "sequential set, direct"] == {"3": 3, "5": 3}
    assert curves[FRAMES, "sequential set, through a coordinator"] == {"3": 5, "5": 5}
    bounds = {each["name"]: each["bound"] for each in body["figures"]}
    assert bounds["set_many of 1,000, direct: frames with 5 nodes"] == 5
    assert bounds["get_many of 100, through a coordinator: frames with 5 nodes"] == 10
    assert curves[IDLE, "frames that it receives in a second"]["5"] >= 2, "a ping and an ack"
    assert curves[JOIN, "kB that a node receives"]["3"] > 300, "a third of one copy of all records"
    assert "| sequential set, direct | 3 | 3 |" in page.read_text()
