"""The benchmark has a row for every command."""

from cluster.redis.core.commands.table import COMMANDS
from tests.measure.interfaces.commands import commands_in, rows_for
from tests.measure.interfaces.timing import Size


def timed(size, *, is_ordered):
    rows = rows_for(Size(size, 100, 10, 100), is_ordered=is_ordered)
    return {name for row in rows for name in commands_in(row)}


def test_every_command_has_a_row_on_the_ordered_port():
    assert timed("small", is_ordered=True) == set(COMMANDS)


def test_every_command_of_the_cache_port_has_a_row_there():
    supported = {name for name, command in COMMANDS.items() if not command.needs_order}
    assert timed("small", is_ordered=False) == supported


def test_every_command_with_keys_has_a_large_input():
    with_keys = {name for name, command in COMMANDS.items() if command.first or command.find_keys}
    without_input = {"incr", "decr", "incrby", "decrby", "incrbyfloat"}
    assert with_keys - timed("large", is_ordered=True) == without_input
