"""The command line of a node: its flags, and the help, which begins with an example."""

import argparse
from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from cluster.config.guessed_flags import mistakes_in
from cluster.parsing.option_table import LineParser, add_options, groups_of, options_of, release

AS_COMMAND: Final = "hypercache node"
AS_MODULE: Final = "python -m cluster.node"
"""The two names by which users start a node."""

_DESCRIPTION: Final = """\
Three nodes on this machine, with three replicas per key. Run each in its own terminal:

  {program} --node-id n1 --bootstrap-expect 3
  {program} --node-id n2 --bootstrap-expect 3 --seed 7946 --bind 7947 --http 8947
  {program} --node-id n3 --bootstrap-expect 3 --seed 7946 --bind 7948 --http 8948

They print "ready" once all three are connected; then try hypercache status.
A bare port means 127.0.0.1. On multiple machines, give --bind and --seed as HOST:PORT.
A later node needs --seed and --join: with --seed alone it holds no keys.

usage: {program} [OPTION ...]

Run one HyperCache node in the foreground. SIGTERM or SIGINT shut it down cleanly."""

_EPILOG: Final = """\
Every option can also come from HYPERCACHE_<OPTION> in the environment (lists
comma-separated) or from the --config TOML file; flags come first, then the environment.
Durations: 250ms, 2s, 5m, 3h. Sizes: 512B, 64KiB, 1MiB; 1MB is 1,000,000 bytes."""


def parse_flags(kind: type, arguments: Sequence[str], program: str) -> dict[str, Any]:
    """Return the texts of the flags by field name, and the file of `--config` as `config`.

    `--help` and `--version` print and raise `SystemExit(0)`.

    Args:
        kind: the class that declares the options.
        arguments: the command line, without the name of the program.
        program: how the user has started the node, for the help and for errors.

    Raises:
        ConfigError: one line that names the mistake.
    """
    parser = _parser(kind, program)
    words = [_with_dashes(each) for each in arguments]
    if "--help" not in words and (mistakes := mistakes_in(words, options_of(kind))):
        parser.error(" | ".join(mistakes))
    return vars(parser.parse_args(words))


@cache  # a test suite may start a node for each test
def _parser(kind: type, program: str) -> LineParser:
    parser = LineParser(
        prog=program,
        usage=argparse.SUPPRESS,  # the description has it, below the example
        description=_DESCRIPTION.format(program=program),
        epilog=_EPILOG,
    )
    parser.add_argument("--version", action="version", version=f"hypercache {release()}")
    parser.add_argument(
        "--config", default=None, metavar="FILE", help="TOML file with options (default: none)"
    )
    for title, group in groups_of(kind).items():
        add_options(parser.add_argument_group(title), options_of(group))
    return parser


def _with_dashes(argument: str) -> str:
    """Return a flag with dashes if it is written like the TOML key: `--node_id` for `--node-id`."""
    flag, equals, value = argument.partition("=")
    return (flag.replace("_", "-") if flag.startswith("--") else flag) + equals + value
