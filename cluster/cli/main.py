"""Entry point of the `hypercache` command: parses it, runs it, and returns its exit code.

Only the modules of the requested command are loaded, so that a `get` from a shell is quick.
"""

import argparse
import gc
import importlib
import os
import runpy
import signal
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from cluster.cli.exits import DONE, INTERRUPTED, exit_code
from cluster.cli.foreign_commands import command_for
from cluster.cli.parsing import Commands, refuse_foreign_option, split_line
from cluster.cli.shell import ClientOptions, Shell, client_options
from cluster.cli.summaries import GROUPS
from cluster.cli.terminal.output import write
from cluster.errors import ClusterError, ConfigError
from cluster.parsing.option_table import (
    LineParser,
    add_options,
    options_of,
    release,
    unknown_variables,
)

PROGRAMS: Final[Mapping[str, str]] = {
    "node": "cluster.node",
    "chaos": "chaos",
    "trace": "actors",
    "bench": "cluster.bench",
}
"""Modules with their own command line: they parse all arguments after the name."""

MODULES: Final[Mapping[str, Sequence[str]]] = {
    "dev": ("dev",),
    "data": (
        *("get", "set", "add", "replace", "incr", "decr", "del", "mget", "mset"),
        *("touch", "expire", "ttl", "watch", "clear"),
    ),
    "survey": ("status", "ring", "keys", "replicas"),
    "doctor": ("doctor", "acknowledge-loss"),
    "top": ("top",),
    "story": ("story",),
    "actors": ("actors",),
    "activity": ("clients", "hot-keys", "large-keys", "slow-requests"),
    "sync": ("sync",),
    "fault": ("fault",),
    "drain": ("drain",),
    "plan": ("plan", "cancel"),
    "token": ("token",),
    "backup": ("export", "import", "restore"),
}
"""The modules of this package that declare commands, with their commands."""

HELP_COLUMNS: Final = 100

OBJECTS_PER_COLLECTION: Final = 100_000
"""New objects of a client command before garbage is collected; most commands create fewer."""

_INTRODUCTION: Final = """\
HyperCache: a replicated in-memory key-value store.

usage: hypercache [OPTION ...] COMMAND ...

Begin with hypercache dev. hypercache COMMAND --help shows more about a command.
"""

_EPILOG: Final = """\
Exit codes: 0 done, 1 not found or condition not met, 2 usage, 3 unavailable or timeout,
4 not allowed.
Client options can also come from HYPERCACHE_URL, HYPERCACHE_TARGET (comma-separated),
HYPERCACHE_TIMEOUT, HYPERCACHE_CONSISTENCY, HYPERCACHE_TOKEN and HYPERCACHE_JSON in the environment.
"""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    given = list(sys.argv[1:] if arguments is None else arguments)
    if arguments is not None or (given and given[0] in PROGRAMS):
        return _main(given)
    # A short-lived process of its own: collecting garbage would take a fifth of its time.
    gc.set_threshold(OBJECTS_PER_COLLECTION)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        # An exception could interrupt the client anywhere.
        signal.signal(signal.SIGINT, lambda *_: os._exit(INTERRUPTED))
    code = _main(given)
    gc.freeze()
    return code


def _main(given: list[str]) -> int:
    if given[:1] == ["help"]:
        given = [*(each for each in given if each != "help"), "--help"]
    try:
        if given and given[0] in PROGRAMS:
            return _run_program(given[0], given[1:])
        _refuse_unknown_variables()
        parsed = parse_line(given)
        for secret in (*vars(parsed).get("url", ()), *vars(parsed).get("token", ())):
            from cluster.cli.secret_arguments import hide_argument  # noqa: PLC0415 - few write one there

            hide_argument(secret)
        # A command that connects to no cluster may be the one that creates the token file.
        options = client_options(vars(parsed), os.environ if parsed.run else {})
        from cluster.cli.running import run  # noqa: PLC0415 - loads the client

        return run(run_command, parsed, options)
    except ClusterError as error:
        sys.stderr.write(f"hypercache: {error}\n")
        return exit_code(error)
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        return DONE  # the reader of the output has closed it and needs no more
    finally:
        _let_go_of_output()


def parse_line(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line; `command` is the name of the command, `run` its function.

    Raises:
        ConfigError: one line that names the mistake.
    """
    before, rest = split_line(arguments)
    for word in before:
        refuse_foreign_option(word, [each.flag for each in options_of(ClientOptions)])
    shared = _shared_parser().parse_args(before)
    if shared.help:
        write(sys.stdout, _help())
        raise SystemExit(DONE)
    if shared.version:
        write(sys.stdout, f"hypercache {release()}\n")
        raise SystemExit(DONE)
    if not rest:
        raise ConfigError("a COMMAND is missing, such as dev, get, set or status; see --help")
    name = rest[0]
    if name in PROGRAMS:
        raise ConfigError(
            f"{name}: write its options after the name, as in hypercache {name} --help"
        )
    command = declared_commands([_module_of(name)])[name]
    parsed = vars(shared) | vars(command.parse(rest[1:]))
    command.refuse_idle(parsed)
    return argparse.Namespace(**parsed, command=name, run=command.run)


async def run_command(shell: Shell, arguments: argparse.Namespace) -> int:
    """Run one client command; an error is printed and becomes the exit code."""
    try:
        code: int = await arguments.run(shell, arguments)
    except ClusterError as error:
        shell.output.error(error)
        return exit_code(error)
    return code


def _shared_parser() -> LineParser:
    """Return the parser for options before the command."""
    made = LineParser(prog="hypercache", usage=argparse.SUPPRESS, add_help=False)
    made.add_argument("-h", "--help", action="store_true", help="show this help and exit")
    made.add_argument("--version", action="store_true", help="show the version and exit")
    group = made.add_argument_group("options for commands that connect to a cluster")
    add_options(group, options_of(ClientOptions))
    return made


def _help() -> str:
    parts = [_INTRODUCTION]
    for title, group in GROUPS.items():
        rows = "".join(_help_row(name, text) for name, text in group.items())
        parts.append(f"{title}:\n{rows}")
    return "\n".join([*parts, _shared_parser().format_help(), _EPILOG])


def _help_row(name: str, text: str) -> str:
    import textwrap  # noqa: PLC0415 - only the help needs it

    if name in PROGRAMS:
        text += f" (python -m {PROGRAMS[name]})"
    start = f"    {name:<16} "
    indent = " " * len(start)
    return textwrap.fill(text, HELP_COLUMNS, initial_indent=start, subsequent_indent=indent) + "\n"


def declared_commands(modules: Iterable[str]) -> Commands:
    """Return the commands that these modules of `MODULES` declare."""
    commands = Commands()
    for each in modules:
        importlib.import_module(f"cluster.cli.commands.{each}").add_commands(commands)
    return commands


def _module_of(command: str) -> str:
    for module, names in MODULES.items():
        if command in names:
            return module
    import difflib  # noqa: PLC0415 - for those who mistype

    known = [*PROGRAMS, *(name for names in MODULES.values() for name in names)]
    near = difflib.get_close_matches(command.lower(), known, n=1)
    guess = f"did you mean {near[0]}?" if near else ""
    advice = command_for(command) or guess or "hypercache --help lists all commands"
    raise ConfigError(f"there is no command {command!r:.80}; {advice}")


def _refuse_unknown_variables() -> None:
    """Refuse a variable that no program here knows: it is most likely misspelt."""
    if unknown_variables(options_of(ClientOptions), os.environ):
        importlib.import_module("cluster.config").refuse_unknown_variables(os.environ)


def _let_go_of_output() -> None:
    """Discard output that could not be written: Python would report an error about it at exit."""
    if sys.stdout is not None:
        try:
            sys.stdout.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _run_program(name: str, arguments: Sequence[str]) -> int:
    """Run a module as `python -m` would; it exits with its own exit code.

    The program finds its name for help and errors in `sys.argv[0]`.
    """
    module = PROGRAMS[name]
    sys.argv = [f"hypercache {name}", *arguments]
    if name == "chaos":
        sys.path.append("")  # scenarios import the user's code from the working directory
    runpy.run_module(module, run_name="__main__")  # `alter_sys` would overwrite that name
    return DONE
