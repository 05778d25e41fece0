"""Reads text files as people and editors save them, in any Unicode encoding, with any line ends."""

import json
import re
from pathlib import Path
from typing import Final

from cluster.errors import ConfigError
from cluster.parsing.values import shown_path

_BYTE: Final = re.compile("[\udc80-\udcff]")
"""Matches bytes that are not UTF-8, as Python represents them. In a comment, they are read as
Windows-1252. In Latin-1, the byte of its ellipsis would end the line, and the rest of the comment
would be read as options."""
_CODE: Final = re.compile(r"""(?:[^"'#]++|"(?:[^"\\]|\\.)*+"|'[^']*+')*+(?=#|$)""")
"""Matches the part of a line before its comment."""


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
    return text_of(data, path)


def text_of(data: bytes, path: str) -> str:
    """Decode the bytes of a text file; see `read_text`."""
    # JSON has the same task: to recognise the Unicode encoding of a text that begins with ASCII.
    encoding = json.detect_encoding(data)
    try:
        text = _joined(data.decode(encoding))
    except UnicodeDecodeError as error:
        text = ""
        bad_line = data.count(b"\n", 0, error.start) + 1
        if encoding.startswith("utf-8"):
            text = _joined(data.decode(errors="surrogateescape"))
            lines = enumerate(text.split("\n"), start=1)
            bad_line = next((number for number, line in lines if _has_foreign_bytes(line)), 0)
        if bad_line:
            raise ConfigError(
                f"{path}: line {bad_line} is not in {encoding.upper()}; save the file as UTF-8"
            ) from None
        text = _BYTE.sub(_as_windows_1252, text)
    return text


def _as_windows_1252(byte: re.Match[str]) -> str:
    return byte[0].encode(errors="surrogateescape").decode("cp1252", "replace")


def _joined(text: str) -> str:
    """Remove a byte order mark, and turn all line ends into line feeds."""
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def _has_foreign_bytes(line: str) -> bool:
    """Whether a line has bytes of another encoding outside of its comment."""
    code = _CODE.match(line)
    return _BYTE.search(code[0] if code else line) is not None
