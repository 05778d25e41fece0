"""Help on the arguments of commands, and the errors for wrong subcommands and options."""

from collections.abc import Collection, Sequence
from typing import Final

from cluster.redis.core.commands import cell
from cluster.redis.core.commands.answers import Answer, ErrorCause, Problem
from cluster.redis.core.commands.table import COMMANDS, Trait, names_with

_CHECKED_EARLY: Final = names_with(Trait.CHECKED_EARLY)


def _subcommands(name: str) -> list[str]:
    """Each subcommand with its arguments."""
    return COMMANDS[name].syntax[0][1:-1].split(" | ")


def help_of(name: str, arguments: Sequence[bytes]) -> list[Answer] | None:
    """Answer HELP, if that is the subcommand."""
    if name not in COMMANDS or Trait.SUBCOMMANDS not in COMMANDS[name].traits:
        return None
    if [word.upper() for word in arguments] != [b"HELP"]:
        return None
    return [f"{name.upper()} {each}".encode() for each in _subcommands(name)]


def wrong_subcommand(name: str, word: bytes, known: Collection[str]) -> Problem:
    """The answer to a subcommand that is unknown, or is known and has other arguments."""
    text = word[:128].decode(errors="replace")
    if text.lower() in known:
        return Problem(f"ERR wrong number of arguments for '{name}|{text.lower()}' command")
    return Problem(
        f"ERR unknown subcommand '{text}'. Try {name.upper()} HELP.",
        cause=ErrorCause.UNKNOWN_SUBCOMMAND,
    )


def misuse_of(name: str, words: Sequence[bytes], at: int = 0) -> Problem | None:
    """The error if a command is `CHECKED_EARLY`, and its subcommand at a position does not fit."""
    if name not in _CHECKED_EARLY:
        return None
    arguments = words[at:]
    if help_of(name, arguments):
        return None
    usages = {each.split()[0].lower(): each for each in _subcommands(name)}
    chosen = arguments[0].lower().decode("latin-1")
    needed, _, options = usages.get(chosen, "").partition("[")
    extra_words = len(arguments) - len(needed.split())
    fits = extra_words >= 0 if options else not extra_words
    return None if fits else wrong_subcommand(name, arguments[0], (*usages, "help"))


def wrong_options(name: str, word: bytes) -> cell.CommandError:
    """The error of a known subcommand whose options are wrong."""
    text = f"unknown subcommand or wrong number of arguments for '{word.decode()}'"
    return cell.CommandError(f"ERR {text}. Try {name.upper()} HELP.")


def measured_key(arguments: Sequence[bytes]) -> bytes:
    """The key of MEMORY USAGE; raises `CommandError` for other arguments of MEMORY."""
    word, *rest = arguments
    if word.lower() != b"usage" or not rest:
        raise cell.CommandError(wrong_subcommand("memory", word, ("usage",)))
    options = [each.upper() for each in rest[1:]]
    if options and (options[:-1] != [b"SAMPLES"] or cell.integer(options[1]) < 0):
        raise cell.CommandError(cell.SYNTAX)
    return rest[0]


def check_flush(arguments: Sequence[bytes]) -> None:
    """Check the arguments of FLUSHDB or FLUSHALL; raises `CommandError` if they are wrong."""
    if arguments and (len(arguments) > 1 or arguments[0].upper() not in (b"SYNC", b"ASYNC")):
        raise cell.CommandError(cell.SYNTAX)


def described(name: str) -> list[Answer]:
    """The arguments of a command as COMMAND DOCS shows them."""
    return [
        {b"name": each[1:-1].encode(), b"type": b"string", b"flags": ["optional"]}
        if each.startswith("[")
        else {b"name": each.encode(), b"type": b"string"}
        for each in COMMANDS[name].syntax
    ]
