"""What `HELP` shows of each command agrees with the table of commands."""

from cluster.redis.core.commands.syntax import described, help_of
from cluster.redis.core.commands.table import COMMANDS


def test_each_command_takes_as_many_words_as_its_arguments_say():
    """The arity counts the command's name, too. A negative one means at least so many words."""
    for name, found in COMMANDS.items():
        arguments = found.syntax
        least = 1 + sum(not each.startswith("[") for each in arguments)
        takes_more = any(each.startswith("[") for each in arguments)
        assert abs(found.arity) == least, name
        assert found.arity < 0 or not takes_more, name


def test_an_optional_argument_is_flagged_as_optional():
    assert described("spop") == [
        {b"name": b"key", b"type": b"string"},
        {b"name": b"count", b"type": b"string", b"flags": ["optional"]},
    ]


def test_subcommands_have_a_line_each():
    assert help_of("script", [b"help"]) == [
        b"SCRIPT LOAD script",
        b"SCRIPT EXISTS sha1 [sha1 ...]",
        b"SCRIPT FLUSH",
    ]
    assert help_of("script", [b"flush"]) is help_of("echo", [b"help"]) is None
