"""The formats in which keys are exported: the binary one or JSON Lines, plain or with gzip."""

import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from cluster.cli.backups.json_lines import END_MARK, START_MARK, line_of, line_of_piece, with_mark
from cluster.core.journal.frames import PREFIX as JOURNAL_PREFIX
from cluster.management.exports.export_file import START_ORDERED, ExportPart, frame_of
from cluster.management.exports.unpacking import GZIP

BINARY: Final = "hc"
LINES: Final = "jsonl"
FORMATS: Final = (BINARY, f"{BINARY}.gz", LINES, f"{LINES}.gz")
_THROUGH_REDIS: Final = "start a Redis server on a copy of it, and import its redis:// URL"
_RESTORE: Final = (
    "run hypercache restore DIR, which reads .old and .damaged files, or with --snapshots the "
    "current journal"
)
_FROM_CSV: Final = (
    'for CSV, convert each row to a line like {"key": "user:1", "value": "Ada"}, and import those'
)


def format_of(name: str) -> str:
    """Return the format that the name of a file stands for."""
    plain = name.lower().removesuffix(".gz")
    kind = LINES if plain.endswith((".jsonl", ".ndjson", ".json")) else BINARY
    return kind if plain == name.lower() else f"{kind}.gz"


def advice_for_file(name: str, start: bytes) -> str:
    """Say how to import the data of a file that has none of these formats."""
    plain = name.lower().removesuffix(".gz")
    if start.startswith(b"REDIS") or plain.endswith((".rdb", ".aof", ".aof.manifest")):
        return f"for a dump or append-only file of Redis, {_THROUGH_REDIS}"
    if start.startswith(JOURNAL_PREFIX) or Path(plain).name.startswith("journal-"):
        return f"for a node's journal, {_RESTORE}"
    if plain.endswith((".csv", ".tsv")):
        return _FROM_CSV
    return f"if it is compressed other than by gzip, unpack it first; {_FROM_CSV}"


def advice_for_folder(folder: Path) -> str:
    """Say how to import the data in a folder."""
    if any(folder.glob("*.manifest")):
        options = "--appendonly yes --dir PARENT --appenddirname NAME"
        return f"it is an append-only directory of Redis; {_THROUGH_REDIS} (redis-server {options})"
    if any(folder.glob("journal-*")):
        return f"it is a node's data directory; {_RESTORE}"
    return f"it is a folder; name an export file in it, or for data of Redis, {_THROUGH_REDIS}"


class ExportWriter:
    """Writes the parts of an export in one of `FORMATS`.

    Args:
        write: appends to the file.
        kind: the format.
        end: bytes that the file has already; only the plain binary format can be continued.
    """

    def __init__(self, write: Callable[[bytes], None], kind: str, end: int = 0) -> None:
        self._write: Final = write
        self._is_lines: Final = kind.startswith(LINES)
        self._gzip: Final = zlib.compressobj(wbits=GZIP) if kind.endswith(".gz") else None
        self._end = end
        self._held = list[bytes]()
        """The latest line, which waits because it may be the last."""

    def put_part(self, part: ExportPart) -> int:
        """Write the contents of a part; returns how many keys that completes."""
        names = "keys", "records", "database", "pieces", "incomplete"
        self.put(**{name: value for name in names if (value := getattr(part, name))})
        return part.key_count

    def put(self, **fields: Any) -> None:
        """Write some fields of `ExportPart`; `total` ends the file."""
        if self._is_lines:
            data = self._lines(fields)
        else:
            data = START_ORDERED if self._end == 0 else b""
            data += frame_of(self._end + len(data), **fields)
        self._end += len(data)
        if self._gzip is not None:
            data = self._gzip.compress(data)
            if "total" in fields:
                data += self._gzip.flush()
        self._write(data)

    def _lines(self, fields: dict[str, Any]) -> bytes:
        """Return the JSON lines that can be written now."""
        if "total" in fields:
            return with_mark(self._held[0], END_MARK) if self._end else b"".join(self._held)
        lines = [*self._held, *map(line_of, fields.get("keys", ()), fields.get("records", ()))]
        lines += [line_of_piece(fields["database"], each) for each in fields.get("pieces", ())]
        lines, self._held = lines[:-1], lines[-1:]
        if lines and not self._end:
            lines[0] = with_mark(lines[0], START_MARK)
        return b"".join(lines)
