"""Decodes all text input: UTF-8 or UTF-16, with or without a byte order mark, and any line ends."""

import io
import json
from pathlib import Path
from typing import Final

from cluster.errors import ConfigError
from cluster.parsing.values import shown_path

UNDECODABLE: Final = "cannot be decoded as text; save it as UTF-8"


def text_stream(
    file: io.RawIOBase | io.BytesIO, *, errors: str = "strict", newline: str | None = None
) -> io.TextIOWrapper:
    """Open a binary file as text. `errors` and `newline` are those of `open`."""
    buffered = io.BufferedReader(file)
    return io.TextIOWrapper(buffered, json.detect_encoding(buffered.peek(4)), errors, newline)


def text_of(data: bytes, name: str) -> str:
    r"""Decode a whole file; its lines end with `\n`.

    Raises:
        ConfigError: the file cannot be decoded. The message starts with `name`.
    """
    try:
        return text_stream(io.BytesIO(data)).read()
    except UnicodeError:
        raise ConfigError(f"{name} {UNDECODABLE}") from None


def read_text(option: str, path: str, bytes_max: int) -> str:
    r"""Read a text file; its lines end with `\n`.

    Args:
        option: the option that named the file, for messages.
        path: of the file.
        bytes_max: largest size of the file.

    Raises:
        ConfigError: the file cannot be read, is too large, or is no text.
    """
    try:
        with Path(path).open("rb") as file:
            data = file.read(bytes_max + 1)
    except OSError as error:
        raise ConfigError(f"{option}: cannot read {shown_path(path)}: {error.strerror}") from None
    if len(data) > bytes_max:
        raise ConfigError(f"{option}: {path}: larger than {bytes_max} bytes; is it the right file?")
    return text_of(data, f"{option}: {path}")
