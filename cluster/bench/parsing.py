"""Parses the options of the benchmark, with limits and one-line error messages."""

import argparse
import math
from pathlib import Path
from typing import Final, NoReturn

from cluster.parsing.values import with_home

EXIT_USAGE: Final = 2
PORT_MAX: Final = 65_535
SECONDS_MAX: Final = 3_600.0


class Parser(argparse.ArgumentParser):
    """A parser whose errors are one line, without the usage text."""

    def error(self, message: str) -> NoReturn:
        """Print the message and exit with the code of a bad command line."""
        self.exit(EXIT_USAGE, f"{self.prog}: {message}\n")


def whole(minimum: int, maximum: int, text: str) -> int:
    """Parse a whole number within these limits."""
    is_number = text.isascii() and text.isdigit()
    if not (is_number and minimum <= int(text) <= maximum):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a whole number from {minimum} to {maximum:,}"
        )
    return int(text)


def seconds(text: str) -> float:
    """Parse a number of seconds."""
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if not 0 < number <= SECONDS_MAX:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a duration above 0 and up to {SECONDS_MAX:g} seconds"
        )
    return number


def directory(text: str) -> Path:
    """Parse the path of a directory."""
    return Path(with_home(text))


def address(text: str) -> str:
    """Parse a host and a port."""
    host, colon, port = text.rpartition(":")
    if not (host and colon and port.isascii() and port.isdigit() and 0 < int(port) <= PORT_MAX):
        raise argparse.ArgumentTypeError(f"{text!r} is not an address like 127.0.0.1:7946")
    return text
