"""The command `explore`. It exits with 1 for a broken promise, and with 2 for wrong usage."""

import argparse
import shlex

import pytest

from chaos._selftest.explore import command
from chaos._selftest.explore.replay import make_world
from chaos._selftest.explore.search import THEMES, search
from tests.chaos.explore.mutation import mutated


def explore(*arguments):
    parser = argparse.ArgumentParser()
    command.add_parser(parser.add_subparsers())
    options = parser.parse_args(["explore", *arguments])
    return options.act(options)


def test_the_help_describes_the_steps(capsys):
    with pytest.raises(SystemExit):
        explore("--help")
    text = " ".join(capsys.readouterr().out.split())
    assert " hold SENDER RECEIVER [AFTER]: " in text
    assert " heal: " in text
    assert "Needs parts=ordered." in text.partition(" transact NAME [KIND]: ")[2]


@pytest.mark.slow
def test_a_failure_comes_with_the_command_that_replays_it(capsys):
    with mutated("unasked-owner-is-ruled-out"):
        assert explore("--schedules", "60", "--themes", "guesses") == 1
        told = capsys.readouterr().out
        replay_options = shlex.split(told.splitlines()[1])[4:]
        assert explore(*replay_options) == 1
    assert "never reached: WRITE_IN_NEW_RING" in told
    assert "ReplicaWriteReply" in capsys.readouterr().out
    assert explore(*replay_options) == 0, "without the mutant, the same schedule holds"


@pytest.mark.swarm
def test_the_command_takes_every_step_that_a_search_draws():
    """`_check_arguments` raises for none of the steps, among which are some that void a member."""
    decisions = set()
    for schedule, _ in search(0, 3 * len(THEMES)):
        world = make_world(schedule.setup)
        for step in schedule.steps:
            command._check_arguments(world, step)
        decisions.update(step[2] for step in schedule.steps if step[0] == "ring")
    assert any(each.startswith("void") for each in decisions)


@pytest.mark.parametrize(
    "text",
    [
        "jump n1",
        "hold n1",
        "nodes=x: heal",
        "parts=none: heal",
        "wait soon",
        "set n1 q",
        "ring=17:",
    ],
)
def test_a_malformed_schedule_is_a_usage_error(text, capsys):
    assert explore("--replay", text) == 2
    assert "cannot be run" in capsys.readouterr().err


@pytest.mark.swarm
def test_jobs_share_the_seeds(monkeypatch, capfd):
    monkeypatch.setattr(command, "SCHEDULES_PER_SEED", 10)
    assert explore("--schedules", "15", "--from", "4", "--jobs", "2") == 0
    told = capfd.readouterr().out
    assert "seed 4: 10 schedules" in told
    assert "seed 5: 5 schedules" in told


@pytest.mark.parametrize(
    "text", ["ring n3 return", "parts=keepers: deploy 2 disks; meet 12; meet 12; propose k1 123"]
)
def test_steps_about_rings_can_be_replayed(text):
    assert explore("--replay", text) == 0
