"""A command is its row and its function, and neither lacks the other."""

import pytest

from cluster.redis.core.commands.table import (
    COMMANDS,
    SCRIPT,
    CommandFunctions,
    Trait,
    is_plain_write,
    kind_of,
)
from cluster.redis.core.ordered.commands.database import runs
from cluster.redis.core.ordered.commands.keys import ON_ROWS
from cluster.redis.port.handlers import HANDLERS
from cluster.redis.port.ordered import FLUSH_OTHERS


def is_executed_by_its_connection(command):
    return (
        command.group == "transactions"
        or Trait.SUBSCRIBES in command.traits
        or kind_of(command.word) is SCRIPT
    )


def test_each_row_has_a_function():
    for name, command in COMMANDS.items():
        if command.needs_order:
            assert runs(command), name
        elif command.function is None:
            assert name in HANDLERS or is_executed_by_its_connection(command), name


def test_each_function_has_a_row():
    assert {*ON_ROWS, *HANDLERS} - COMMANDS.keys() == {FLUSH_OTHERS}


def test_the_plain_writes():
    shortest = {name: [each.word] * abs(each.arity) for name, each in COMMANDS.items()}
    assert {name for name, words in shortest.items() if is_plain_write(COMMANDS[name], words)} == {
        *("set", "setex", "psetex", "mset", "del", "unlink"),
        *("expire", "pexpire", "expireat", "pexpireat", "persist"),
    }


@pytest.mark.parametrize(
    ("line", "is_plain"),
    [
        ("set nx get", True),
        ("set k v EX 9", True),
        ("set k v pxat 9", True),
        ("set k v KEEPTTL", False),
        ("set k v EX 9 nx", False),
        ("set k v XX", False),
        ("set k v GET", False),
        ("set k v IFEQ old", False),
        ("expire k 9 NX", False),
        ("pexpireat k 9 gt", False),
    ],
)
def test_a_write_with_a_condition_is_not_plain(line, is_plain):
    assert is_plain_write(COMMANDS[line.split()[0]], line.encode().split()) == is_plain


def test_a_second_function_for_a_command_is_refused():
    functions = CommandFunctions()
    assert functions.executes("echo")(str) is str
    with pytest.raises(AssertionError, match="two functions"):
        functions.executes("echo")(repr)


def test_a_pop_is_undone_by_a_write_to_the_same_type():
    pops = [each for each in COMMANDS.values() if each.undone_by]
    assert pops
    for pop in pops:
        push = COMMANDS[pop.undone_by.decode()]
        assert push.is_write
        assert push.group == pop.group
