"""The help of a node, and the advice for flags of other stores."""

import re

import pytest

from cluster.config import Config, guessed_flags, load
from cluster.parsing.option_table import groups_of, options_of
from tests.config.test_config import refusal

TO_JOIN = "--join: takes no address; write --seed HOST:PORT --join"


def help_text(capsys, **more):
    with pytest.raises(SystemExit):
        load(["--port", "1", "--help"], {}, **more)
    return capsys.readouterr().out


def test_the_help_begins_with_three_nodes_by_the_name_that_was_used(capsys):
    lines = help_text(capsys, program="python -m cluster.node").splitlines()
    assert lines[0].startswith("Three nodes")
    assert all(line.startswith("  python -m cluster.node --node-id n") for line in lines[2:5])


def test_each_option_is_in_the_group_that_declares_it(capsys):
    sections = {part.partition(":\n")[0]: part for part in help_text(capsys).split("\n\n")}
    shown = []
    for title, group in groups_of(Config).items():
        flags = re.findall(r"^  (--[a-z-]+)", sections[title], re.MULTILINE)
        assert flags == [each.flag for each in options_of(group)]
        shown += flags
    assert shown == [each.flag for each in options_of(Config)]
    assert shown[0] == "--node-id"


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("--port 7001", "there is no option --port; use --bind HOST:PORT"),
        ("-p 11211", "there is no option -p; use --bind"),
        ("--id=n1", "there is no option --id; use --node-id NAME"),
        ("--peers a,b", "use --seed HOST:PORT with --join, or with --bootstrap-expect N"),
        ("-retry-join a", "use --seed"),
        ("-http-port 8500", "use --http HOST:PORT"),
        ("--num_tokens 16", "use --virtual-nodes N"),
        ("--maxmemory 1gb", "use --memory-max SIZE"),
        ("--daemonize yes", "runs in the foreground"),
        ("--journal-history 1h", "leave it out: snapshots need no history"),
        ("--join 10.0.0.1", TO_JOIN),
        ("--join=a:7946", TO_JOIN),
        ("-join 7946 --node-id n2", TO_JOIN),
        ("--join=true", "--join: takes no value"),
        ("node.toml", "use --config FILE"),
        ("--id n1 --port 1", "use --node-id NAME | there is no option --port; use --bind"),
    ],
)
def test_a_guessed_flag_gets_the_right_one(line, advice):
    assert advice in refusal(line.split())


def test_the_advice_repeats_no_password():
    assert "hunter2" not in refusal(["--requirepass", "hunter2", "-encrypt=hunter2"])


def test_guessed_variables_and_keys_get_the_right_ones(tmp_path):
    assert "is it HYPERCACHE_SEED?" in refusal([], {"HYPERCACHE_PEERS": "a"})
    (tmp_path / "node.toml").write_text("port = 7001")
    assert "unknown key 'port'; is it bind?" in refusal(["--config", str(tmp_path / "node.toml")])


def test_each_guess_has_one_meaning_and_hides_no_option():
    names = {each.name for each in options_of(Config)}
    tables = (guessed_flags._GUESSES, guessed_flags._OTHER_GUESSES)
    guesses = [guess for table in tables for text in table.values() for guess in text.split()]
    assert len(guesses) == len(set(guesses))
    assert names.isdisjoint(guesses)
    assert {"config", "version", "help", "h"}.isdisjoint(guesses)
    assert names >= guessed_flags._GUESSES.keys()
