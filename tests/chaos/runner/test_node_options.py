"""Scenarios take options by the names and in the units of the manual, in both kinds of world."""

import pytest

from chaos.runner.node_options import by_field
from chaos.runner.on_processes import OURS, flags_of
from chaos.simulated.world import checked_options
from cluster.config import Config, load
from cluster.errors import ConfigError
from cluster.parsing.option_table import options_of
from tests.chaos.kit.playing import play


@pytest.mark.parametrize(
    ("options", "field", "value"),
    [
        ({"memory_max": "64MiB"}, "memory_max_bytes", 64 << 20),
        ({"memory-max": "64MiB"}, "memory_max_bytes", 64 << 20),
        ({"memory_max_bytes": "64MiB"}, "memory_max_bytes", 64 << 20),
        ({"memory_max_bytes": 1 << 30, "memory_max": "64MiB"}, "memory_max_bytes", 64 << 20),
        ({"clock_offset_max": "0.25s"}, "clock_offset_max_ms", 250),
        ({"clock_offset_max_ms": 250}, "clock_offset_max_ms", 250),
        ({"allowed_host": ["a.test", "b.test"]}, "allowed_hosts", ("a.test", "b.test")),
        ({"no-hints": True}, "no_hints", True),
        ({"no_hints": "false"}, "no_hints", False),
    ],
)
def test_simulated_and_real_nodes_get_the_same_value(options, field, value):
    assert checked_options(3, by_field(options)) == {field: value}
    assert getattr(load(["--node-id", "n1", *flags_of(options)], {}), field) == value


def test_every_default_of_the_manual_can_be_given_by_its_name():
    options = [each for each in options_of(Config) if each.default and each.field not in OURS]
    values = checked_options(3, by_field({each.key: each.default for each in options}))
    assert values == {each.field: each.value([each.default], "") for each in options}


def test_a_bad_value_is_refused_by_the_name_that_was_given():
    with pytest.raises(ConfigError, match=r"^memory_max: "):
        by_field({"memory_max": "much"})


def test_a_run_has_the_option_and_its_command_repeats_it():
    async def scenario(world):
        assert (await world.ask("n1", "status"))["memory_max"] == 64 << 20

    run = play(scenario, nodes=1, options={"memory_max": "64MiB"})
    assert run.command.endswith("--option memory_max=64MiB")
