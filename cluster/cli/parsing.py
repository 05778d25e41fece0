"""The command line of `hypercache`: how commands are declared, and how one is parsed.

A client command has the shared options (`--target` and so on) and a coroutine function that runs
with a `Shell`. Commands are declared as data, and argparse gets only the requested one. Options may
be anywhere: before the command, and before, between and after its operands. Words after `--` are
never options.
"""

import argparse
import re
import sys
from collections.abc import Awaitable, Callable, Container, Sequence
from typing import Any, Final, TypeAlias

import attrs

from cluster.cli.foreign_commands import option_for
from cluster.cli.shell import ClientOptions, Shell
from cluster.cli.summaries import SUMMARIES
from cluster.cli.terminal.output import write
from cluster.errors import ConfigError
from cluster.parsing.option_table import LineParser, add_options, options_of, similar

Run: TypeAlias = Callable[[Shell, argparse.Namespace], Awaitable[int]]

LEVEL: Final = "consistency"
"""The field of `ClientOptions` for the consistency level. Some commands do not have this option."""

HELP: Final = ("-h", "--help")

_LOOKS_LIKE_AN_OPTION: Final = re.compile(r"-(?!$|\d+$|\d*\.\d+$)[^ ]*")
"""Words that begin with a minus, except a single minus, negative numbers and texts with blanks."""


def checked(parse: Callable[[str], Any]) -> Callable[[str], Any]:
    """Return an argument type for argparse whose error message is that of `parse`."""

    def parsed(text: str) -> Any:
        try:
            return parse(text)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return parsed


def refuse_foreign_option(word: str, flags: Container[str]) -> None:
    """Refuse an option of another tool, if one of these flags does the same here.

    Raises:
        ConfigError: one line that names that flag.
    """
    name = word.partition("=")[0]  # the option's value may be a secret
    if name not in flags and (meant := option_for(name, flags)):
        raise ConfigError(f"there is no option {name}; use {meant}")


@attrs.define
class Command:
    """One subcommand, and the arguments that it declares."""

    name: str
    text: str
    run: Run | None = None
    """Runs the command; None: it is not a client command, and takes no options for a cluster."""
    without_level: str = ""
    """Why the command takes no `--consistency`; empty: it does."""
    instead: str = ""
    """Advice for people who add too many operands; empty: no special advice."""
    after_dashes: str = "a string that begins with a minus"
    """What may stand after `--`."""
    arguments: list[tuple[tuple[str, ...], dict[str, Any]]] = attrs.field(factory=list)

    def add_argument(self, *names: str, **details: Any) -> None:
        """Declare an argument, with the parameters of argparse."""
        self.arguments.append((names, details))

    def parse(self, arguments: Sequence[str]) -> argparse.Namespace:
        """Parse the words after the name of the command.

        Raises:
            ConfigError: one line that names the mistake.
        """
        dashes_at = arguments.index("--") if "--" in arguments else len(arguments)
        options, operands = self._parser(add_help=False), self._parser(add_help=False)
        flags = []
        operand_details = []
        for names, details in self.arguments:
            if names[0].startswith("-"):
                options.add_argument(*names, **details)
                flags.append(names[0])
            else:
                operands.add_argument(*names, **details)
                operand_details.append(details)
        options.add_argument(*HELP, action="store_true", help="show this help and exit")
        self._add_shared(options)
        if any(
            each in HELP for each in arguments[:dashes_at]
        ):  # before missing options are reported
            whole = self._parser(parents=[options, operands], add_help=False)
            write(sys.stdout, whole.format_help())
            raise SystemExit(0)
        parsed, words = options.parse_known_args(arguments[:dashes_at])
        unknown = next(filter(_LOOKS_LIKE_AN_OPTION.fullmatch, words), "")
        if unknown:
            if self.run is not None:
                flags += [each.flag for each in options_of(ClientOptions)]
            refuse_foreign_option(unknown, flags)
            name = unknown.partition("=")[0]  # the option's value may be a secret
            near = similar(name, flags)
            hint = f"; write {self.after_dashes} after --, as in: -- {name}"
            hint = hint if operand_details else f"; see hypercache {self.name} --help"
            raise ConfigError(f"{self.name}: there is no option {name}{near or hint}")
        words += arguments[dashes_at + 1 :]
        takes_any_number = any(each.get("nargs") in ("+", "*") for each in operand_details)
        if len(words) > len(operand_details) and not takes_any_number:
            word = f"{words[len(operand_details)]!r:.80}"
            why = (
                f"{word} is an unexpected argument"
                if operand_details
                else f"takes options only, not {word}"
            )
            advice = (
                f"; {self.instead}" if self.instead else f" (try hypercache {self.name} --help)"
            )
            raise ConfigError(f"{self.name}: {why}{advice}")
        return operands.parse_args(["--", *words] if words else [], parsed)

    def refuse_idle(self, given: Container[str]) -> None:
        """Refuse a client option that was given but that this command would ignore.

        Raises:
            ConfigError: one line that names the option, and why the command does not use it.
        """
        idle = [each.flag for each in options_of(ClientOptions) if each.field in given]
        if idle and self.run is None:
            text = f"takes no {idle[0]}, which is for commands that connect to a cluster"
            raise ConfigError(f"{self.name}: {text}")
        if self.without_level and LEVEL in given:
            raise ConfigError(f"{self.name}: takes no --consistency: {self.without_level}")

    def _parser(self, **details: Any) -> LineParser:
        return LineParser(prog=f"hypercache {self.name}", description=self.text, **details)

    def _add_shared(self, parser: LineParser) -> None:
        if self.run is None:
            return
        shared = options_of(ClientOptions)
        if self.without_level:
            shared = tuple(each for each in shared if each.field != LEVEL)
            # Parsed nevertheless, so that `refuse_idle` can explain why it is refused.
            parser.add_argument(
                "--consistency", dest=LEVEL, default=argparse.SUPPRESS, help=argparse.SUPPRESS
            )
        add_options(parser, shared)


class Commands(dict[str, Command]):
    """The subcommands by name, in the order in which they were declared."""

    def add(self, name: str, run: Run | None, *, without_level: str = "") -> Command:
        """Add a command, see `Command`. Add its own arguments to the returned object."""
        self[name] = Command(name, SUMMARIES[name], run, without_level)
        return self[name]


def split_line(arguments: Sequence[str]) -> tuple[Sequence[str], Sequence[str]]:
    """Split the arguments into options before the command, and the command with the rest."""
    with_value = {each.flag for each in options_of(ClientOptions) if not each.switch}
    at = 0
    while at < len(arguments) and arguments[at].startswith("-"):
        at += 2 if arguments[at] in with_value else 1
    return arguments[:at], arguments[at:]
