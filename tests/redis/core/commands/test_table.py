"""A command is its row and its function, and neither lacks the other."""

import pytest

from cluster.redis.core.commands.table import (
    COMMANDS,
    SCRIPT,
    CommandFunctions,
    Trait,
    kind_of,
    reads_value,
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


def test_the_writes_that_only_set_delete_or_expire():
    """A new write must be added here, or get a trait that says how it uses the stored value."""
    on_keys = [each for each in COMMANDS.values() if each.function is not None]
    assert {each.name for each in on_keys if not reads_value(each, [each.word])} == {
        *("set", "setex", "psetex", "mset", "setrange", "setbit", "lset", "hset", "hmset"),
        *("sadd", "zadd", "pfadd", "del", "unlink", "hdel", "srem", "zrem", "lrem", "ltrim"),
        *("zremrangebyrank", "zremrangebyscore", "zremrangebylex"),
        *("expire", "pexpire", "expireat", "pexpireat", "persist"),
    }


@pytest.mark.parametrize(
    ("line", "reads"),
    [
        ("set nx get", False),
        ("set k v EX 9", False),
        ("set k v KEEPTTL", False),
        ("set k v EX 9 nx", True),
        ("set k v XX", True),
        ("set k v GET", True),
        ("zadd k 1 nx", False),
        ("zadd k CH 1 incr", False),
        ("zadd k ch gt 1 a", True),
        ("zadd k INCR 1 a", True),
    ],
)
def test_options_that_read_the_stored_value(line, reads):
    assert reads_value(COMMANDS[line.split()[0]], line.encode().split()) == reads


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
