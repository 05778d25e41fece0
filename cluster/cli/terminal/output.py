"""How commands print: tables for people, tab-separated lines in a pipe, JSON on request.

Standard output gets only data, so that a pipe receives exactly that; remarks and errors go to
standard error. Keys and values can be any bytes. A single value is written unchanged to a pipe or
file. All other data stays on its line and cannot control a terminal, see `quoting`. In JSON, bytes
that are not UTF-8 are `{"b64": ...}`.
"""

import base64
import math
import re
import sys
from collections.abc import Sequence
from typing import IO, Any, AnyStr, BinaryIO, Final, TextIO

import attrs

from cluster.cli.terminal.quoting import harmless, quoted, quoted_key
from cluster.errors import BatchError, ClusterError, ConfigError, Unavailable

_NOT_IN_JSON: Final = re.compile("[\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Characters that JSON allows unescaped, although they control terminals or end lines for some
readers."""
_TEXT_BETWEEN_TABS_AND_NEWLINES: Final = re.compile(r"[^\n\t]+")
_RECURSION: Final = 4_000
"""Enough for the deepest value that msgpack reads: 1,024 levels with two calls each."""


def write[AnyStr: (bytes, str)](stream: IO[AnyStr], data: AnyStr) -> None:
    """Write all data immediately.

    Raises:
        BrokenPipeError: the reader has closed the pipe.
        Unavailable: the data cannot be written, for instance because the disk is full.
    """
    try:
        stream.write(data)
        stream.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        raise Unavailable(f"the output cannot be written: {error.strerror}") from error


def json_ready(value: Any) -> Any:
    """Convert a value of any depth to JSON's types; types that JSON lacks become objects.

    Bytes are text if they are UTF-8, else `{"b64": ...}`. NaN and infinities are `{"float": ...}`.
    """
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            return {"b64": base64.b64encode(value).decode()}
    if isinstance(value, float) and not math.isfinite(value):
        return {"float": str(value)}
    if isinstance(value, dict | frozendict):
        return {_json_key(key): json_ready(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [json_ready(item) for item in value]
    return value


def readable(value: Any) -> str:
    """Return one table cell on one line: text and bytes, quoted where necessary, else JSON."""
    if isinstance(value, str):
        return harmless(value)
    if isinstance(value, bytes):
        return quoted(value)
    return "-" if value is None else json_text(value)


def json_text(value: Any) -> str:
    """Return a value as JSON on one line, which cannot control a terminal."""
    import json  # noqa: PLC0415 - most commands print texts

    sys.setrecursionlimit(max(sys.getrecursionlimit(), _RECURSION))
    # A number by itself is plain text for people and shells, even if it is NaN.
    ready = value if isinstance(value, float) else json_ready(value)
    text = json.dumps(ready, ensure_ascii=False, default=_other_type)
    return _NOT_IN_JSON.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def _other_type(value: Any) -> Any:
    """Return a set as a list, a timestamp of msgpack as seconds, and other values as text."""
    from cluster.client.typed_values import text_of  # noqa: PLC0415 - few values have such types

    if isinstance(value, set | frozenset):
        return json_ready(sorted(value, key=repr))
    return value.to_unix() if hasattr(value, "to_unix") else text_of(value)


def _json_key(key: Any) -> str:
    """Return a key as a JSON name: text unchanged, other bytes quoted as commands read them."""
    if not isinstance(key, bytes):
        return str(key)
    text = key.decode(errors="replace")
    return text if text.encode() == key and not text.startswith("$'") else quoted_key(key)


@attrs.frozen
class Printer:
    """Where a command prints, and in which form."""

    data: BinaryIO
    remarks: TextIO
    as_json: bool
    for_people: bool
    """Whether standard output is a terminal."""
    is_mixed: bool = False
    """Whether data and remarks go to the same terminal, pipe or file."""

    def json(self, value: Any) -> None:
        """Print one JSON document on a line of its own."""
        self.line(json_text(value))

    def line(self, text: str) -> None:
        """Print a line of data."""
        write(self.data, text.encode() + b"\n")

    def raw(self, value: Any) -> None:
        """Print a value: bytes unchanged, text with a newline, anything else as JSON.

        On a terminal, characters that could control it are escaped.
        """
        if not isinstance(value, bytes | str):
            self.json(value)
        elif self.for_people:
            data = value if isinstance(value, bytes) else value.encode()
            text = data.decode(errors="surrogateescape")
            self.line(_TEXT_BETWEEN_TABS_AND_NEWLINES.sub(lambda match: harmless(match[0]), text))
        else:
            write(self.data, value if isinstance(value, bytes) else value.encode() + b"\n")

    def table(self, columns: Sequence[str], rows: Sequence[Sequence[Any]], title: str = "") -> None:
        """Print rows: as a table for people, else as tab-separated lines below the column names."""
        cells = [[readable(cell) for cell in row] for row in rows]
        if not self.for_people:
            for row in (columns, *cells):
                self.line("\t".join(row))
            return
        from cluster.cli.terminal.tables import drawn  # noqa: PLC0415 - loads rich, for tables only

        self.line(drawn(columns, cells, harmless(title)))

    def remark(self, text: str) -> None:
        """Print a remark for people, which is not data."""
        self.remarks.write(f"hypercache: {harmless(text)}\n")

    def error(self, error: ClusterError) -> None:
        """Print an error: one line, as JSON if that was requested."""
        if self.as_json:
            shown: dict[str, Any] = {"error": type(error).__name__, "message": str(error)}
            if isinstance(error, BatchError):
                shown["keys"] = {
                    key: f"{type(each).__name__}: {each}" for key, each in error.errors.items()
                }
            self.remarks.write(json_text(shown) + "\n")
        else:
            # Mistakes in the command line need no error name.
            kind = "" if isinstance(error, ConfigError) else f"{type(error).__name__}: "
            self.remark(f"{kind}{error}")
