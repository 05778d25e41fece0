"""`python -m chaos`: play scenarios, illnesses or a swarm of random faults, or explore schedules.

Exit codes: 0 every property held; 1 a property was violated; 2 usage, or a file could not be
written; 3 not live; 5 the scenario failed or the product crashed; 130 interrupted; 141 the reader
of the output has exited.
"""

import argparse
import os
import sys
from collections.abc import Sequence
from typing import Final

EXIT_USAGE: Final = 2

EXIT_INTERRUPTED: Final = 130
"""The exit code that shells give for SIGINT: 128 plus its number."""

EXIT_PIPE: Final = 141
"""The exit code that shells give for SIGPIPE."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit code."""
    try:
        return _act(arguments)
    except BrokenPipeError:
        # The reader of the output (head, less) has exited. Without this, Python reports it again at
        # exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return EXIT_PIPE
    except OSError as error:
        # A file of the run could not be written, most likely because the disk is full.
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


def _act(arguments: Sequence[str] | None) -> int:
    # These imports take half a second. In here, an interrupt during them is handled like any other.
    from loguru import logger  # noqa: PLC0415 - see above

    from chaos.explore.command import add_explore_parser  # noqa: PLC0415 - see above
    from chaos.runner.catalogue import add_list_parser  # noqa: PLC0415 - see above
    from chaos.runner.command import add_run_parser  # noqa: PLC0415 - see above
    from chaos.runner.program import program  # noqa: PLC0415 - see above
    from chaos.swarm.command import add_parser  # noqa: PLC0415 - see above
    from chaos.table.command import add_table_parser  # noqa: PLC0415 - see above

    parser = argparse.ArgumentParser(
        prog=program(), description="Break a cluster and look whether its promises hold."
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    add_list_parser(commands)
    add_run_parser(commands)
    add_table_parser(commands)
    add_parser(commands)
    add_explore_parser(commands)
    options = parser.parse_args(arguments)
    logger.remove()  # the logs of nodes are kept with their run
    code: int = options.act(options)
    sys.stdout.flush()
    return code


if __name__ == "__main__":
    if sys.argv[1:2] == ["run"] and not os.environ.get("PYTHONHASHSEED"):
        # Application code that iterates over a set has to replay, too.
        os.environ["PYTHONHASHSEED"] = "0"
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - this program
    sys.exit(main())
