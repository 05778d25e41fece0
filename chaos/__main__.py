"""`python -m chaos`: run scenarios, the failure matrix or random faults, or explore schedules.

Exit codes: 0 every property held; 1 a property was violated; 2 usage error, or a file could not be
written; 3 liveness failure; 5 the scenario failed or the product crashed; 130 interrupted; 141 the
output pipe was closed.
"""

import argparse
import io
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from importlib import import_module
from typing import Final, NoReturn

from cluster.errors import ConfigError
from cluster.unix import IS_UNIX

EXIT_USAGE: Final = 2

EXIT_INTERRUPTED: Final = 130
"""The exit code that shells give for SIGINT: 128 plus its number."""

EXIT_PIPE: Final = 141
"""The exit code that shells give for SIGPIPE."""

SELFTEST_COMMANDS: Final = ("failure_matrix", "swarm", "explore")
"""The packages with the other commands, which `list` and `run` do not load."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit code."""
    try:
        return _run_command(arguments)
    except BrokenPipeError:
        # The reader (such as `head`) has exited. Redirect stdout, or Python would report the broken
        # pipe again when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_PIPE
    except (OSError, ConfigError) as error:
        # An output file could not be written, or this system does not support the command.
        sys.stderr.write(f"chaos: {error}\n")
        return EXIT_USAGE
    except KeyboardInterrupt:
        return _interrupted()
    except BaseExceptionGroup as group:
        if group.subgroup(KeyboardInterrupt) is None:
            raise
        return _interrupted()


def _interrupted() -> int:
    sys.stderr.write("chaos: interrupted\n")
    return EXIT_INTERRUPTED


def _run_command(arguments: Sequence[str] | None) -> int:
    # These imports take half a second. Doing them here lets `main` handle Ctrl-C during that time.
    from loguru import logger  # noqa: PLC0415 - see above

    from chaos.runner.catalogue import add_list_parser  # noqa: PLC0415 - see above
    from chaos.runner.program import program  # noqa: PLC0415 - see above
    from chaos.search.command import add_run_parser  # noqa: PLC0415 - see above

    parser = argparse.ArgumentParser(
        prog=program(), description="Inject faults into a cluster and check its guarantees."
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    add_list_parser(commands)
    add_run_parser(commands)
    words = sys.argv[1:] if arguments is None else arguments
    if not words or words[0] not in commands.choices:
        for name in SELFTEST_COMMANDS:
            import_module(f"chaos._selftest.{name}.command").add_parser(commands)
    options = parser.parse_args(arguments)
    logger.remove()  # node logs go to the run's files, not to the terminal
    code: int = options.act(options)
    sys.stdout.flush()
    return code


def _restart() -> NoReturn:
    """Run this command again in a new interpreter, and exit with its exit code."""
    command = [sys.executable, *sys.orig_argv[1:]]
    if IS_UNIX:
        os.execv(sys.executable, command)  # noqa: S606 - this program
    # On Windows, `execv` would return to the shell at once, with exit code 0.
    signal.signal(signal.SIGINT, lambda *_: None)  # the child gets Ctrl-C too, and reports it
    sys.exit(subprocess.call(command))  # noqa: S603 - this program


if __name__ == "__main__":
    if sys.argv[1:2] == ["run"] and not os.environ.get("PYTHONHASHSEED", "").isdecimal():
        # Fix the hash seed, so that application code that iterates over a set is reproducible.
        os.environ["PYTHONHASHSEED"] = "0"
        _restart()
    # On Windows, the encoding of a pipe may lack characters that appear in keys.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    sys.exit(main())
