"""The command `swarm`. `--only 1/1/-` plays step 1 and load 1 of a plan, and no buggify site."""

import json

import pytest

from chaos.__main__ import main

pytestmark = pytest.mark.swarm


def swarm(*arguments):
    return main(["swarm", *arguments])


@pytest.mark.nightly
def test_a_batch_of_two_seeds_holds_and_says_so_as_json(capsys):
    arguments = ("--from", "0", "--seeds", "2", "--only", "1/1/-", "--jobs", "2", "--twice", "1")
    assert swarm(*arguments, "--json") == 0
    body = json.loads(capsys.readouterr().out)
    assert body["seeds"] == [0, 1]
    assert body["failed"] == body["lost"] == body["races"] == []
    assert body["played_twice"] == 1
    assert body["counters"]["rounds"] > 100


@pytest.mark.nightly
def test_without_a_terminal_it_prints_plain_lines_and_can_write_a_report(capsys, tmp_path):
    report = tmp_path / "run.html"
    arguments = ("--from", "4", "--seeds", "1", "--only", "1/1/-", "--report", str(report))
    assert swarm(*arguments) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "seeds 4 to 4, 1 process"
    assert lines[1] == (
        "1 seed from 4 to 4: 1 held, 0 failed, 0 too quiet to count, 0 without a result"
    )
    assert "<html" in report.read_text()


def test_fresh_seeds_are_printed_and_differ(capsys):
    heads = set()
    for _ in range(2):
        assert swarm("--seeds", "1", "--plan") == 0
        heads.add(capsys.readouterr().out.splitlines()[0])
    assert len(heads) == 2
    assert all(head.startswith("the plan of seed ") for head in heads)


def test_plans_can_be_read_without_playing_them(capsys):
    assert swarm("--from", "3", "--seeds", "2", "--plan", "--only", "1", "--faults", "drop") == 0
    text = capsys.readouterr().out
    assert "the plan of seed 3 (drop):" in text
    assert "the plan of seed 4 (drop):" in text
    steps = text[text.index("steps: ") : text.index("  loads: ")]
    assert [line.split()[0] for line in steps.splitlines()[1:] if line.strip()] == ["1"]


def test_the_number_of_nodes_can_be_chosen(capsys):
    assert swarm("--from", "6", "--seeds", "2", "--plan", "--nodes", "9") == 0
    assert capsys.readouterr().out.count("  9 nodes: ") == 2


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--faults", "rain"], "unknown fault kind 'rain'; choose from drop, delay"),
        (["--from", "3", "--only", "999"], "this plan has no step '999'; it has 1, 2"),
        (["--only", "1/2/3/4"], "STEPS/LOADS/SITES"),
        (["--nodes", "2"], "--nodes must be 3 to 24, not 2"),
        (["--nodes", "25"], "--nodes must be 3 to 24, not 25"),
        (["--twice", "-1"], "--twice must be a number of seeds"),
        (["--seeds", "2", "--report", "x.html"], "add --seeds 1"),
    ],
)
def test_bad_arguments_are_one_line_and_exit_with_2(arguments, words, capsys):
    assert swarm(*arguments) == 2
    error = capsys.readouterr().err
    assert error.startswith("python -m chaos swarm: ")
    assert words in error
    assert error.count("\n") == 1


@pytest.mark.parametrize("arguments", [["--seeds", "0"], ["--seeds", "many"], ["--jobs", "-2"]])
def test_numbers_that_are_none_are_refused_by_the_parser(arguments, capsys):
    with pytest.raises(SystemExit) as ended:
        swarm(*arguments)
    assert ended.value.code == 2
    assert "usage:" in capsys.readouterr().err
