"""Follows several growing trace files, like `tail -f`.

Files are polled in rounds. Each round shows the new entries of all files, sorted by time. A node
takes up to 100 ms to write a record, so entries of different rounds may be out of order by that
much. A file need not exist yet. When a node restarts or its file is full, it begins a new file,
which is then read from the start.
"""

import os
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, Final

from actors._errors import TraceFormatError
from actors._fields import AT, BYTES, CLOCK, OUTCOME, TYPE
from actors._trace import Record
from actors._trace_files.clocks import check_of
from actors._trace_files.entries import Entry, Filter
from actors._trace_files.reader import READ_BYTES, Decoder

ROUND_S: Final = 0.2
LAST: Final = 20  # existing entries to show at the start, across all files
CHUNKS_MAX: Final = 16  # per file and round, so that no file delays the others
HEAD_BYTES: Final = 256  # bytes compared to detect that a file was overwritten


class FollowedFile:
    """A trace file that is read while it grows; it may be missing, or replaced by a new one.

    Attributes:
        behind: Whether the last round left data unread.
    """

    def __init__(self, name: str, wanted: Filter, warn: Callable[[str], None]) -> None:
        self.name = name
        self.behind = False
        self._wanted = wanted
        self._warn = warn
        self._file: IO[bytes] | None = None
        self._head = b""
        self._decoder = Decoder(name)
        self._broken = False
        self._missing = False

    def close(self) -> None:
        """Close the file, if it is open."""
        if self._file is not None:
            self._file.close()
            self._file = None

    def read(self) -> list[Entry]:
        """Return the matching entries written since the last call."""
        self.behind = False
        try:
            if self._file is not None and self._was_replaced():
                rest = self._read_more() if self._is_renamed() else []
                if rest or self.behind:  # finish a rotated file before its successor is opened
                    self.behind = True
                    return rest
                self.close()
            if self._file is None:
                self._open()
            self._missing = False
            return [] if self._broken else self._read_more()
        except FileNotFoundError:
            if not self._missing:
                self._warn(f"{self.name}: does not exist yet; waiting for it")
            self._missing = True
        except OSError as error:
            if not self._broken:
                self._warn(f"{self.name}: {error.strerror}")
            self._broken = True
        return []

    def _open(self) -> None:
        self._file = Path(self.name).open("rb")  # noqa: SIM115  # `close` closes it
        self._head = b""
        self._decoder = Decoder(self.name)
        self._broken = False

    def _was_replaced(self) -> bool:
        """Whether the file was replaced or overwritten.

        Comparing the first bytes is enough, because the header contains the node's boot id and the
        file's part number.
        """
        assert self._file is not None
        try:
            with Path(self.name).open("rb") as now:
                return not now.read(HEAD_BYTES).startswith(self._head)
        except FileNotFoundError:
            return False  # the path is gone, but the open file may still grow

    def _is_renamed(self) -> bool:
        """Whether the open file was renamed, not overwritten, and can still be read to its end."""
        assert self._file is not None
        is_same = os.path.samestat(os.fstat(self._file.fileno()), Path(self.name).stat())
        return not (is_same or self._broken)

    def _read_more(self) -> list[Entry]:
        assert self._file is not None
        entries: list[Entry] = []
        try:
            for _ in range(CHUNKS_MAX):
                chunk = self._file.read(READ_BYTES)
                if not chunk:
                    return entries
                self._head += chunk[: HEAD_BYTES - len(self._head)]
                self._decoder.feed(chunk)
                entries += self._decoded()
        except TraceFormatError as error:
            self._warn(str(error))
            self._broken = True
            return entries
        self.behind = True
        return entries

    def _decoded(self) -> Iterator[Entry]:
        decoder = self._decoder
        if decoder.header is not None:
            for record in self._wanted.of_file(decoder.header.node, self._records()):
                yield decoder.header.anchor_s + record[AT], decoder.header.node, record

    def _records(self) -> Iterator[Record]:
        """Yield the decoded records, and correct the header's clock at each `Clock` note."""
        for record in self._decoder.records():
            if record[TYPE] == CLOCK and (header := self._decoder.header):
                check = check_of((record[OUTCOME], record[BYTES]), header.clock)
                self._decoder.header = header.corrected(check)
            yield record


def follow(
    names: list[str],
    wanted: Filter,
    wait: Callable[[float], None],
    warn: Callable[[str], None],
) -> Iterator[list[Entry]]:
    """Yield the new entries of all files, one list per round, forever.

    Args:
        names: The files.
        wanted: Selects the entries to show.
        wait: Called between rounds, with the seconds to wait.
        warn: Called once for each file that is missing or bad.
    """
    files = [FollowedFile(name, wanted, warn) for name in names]
    try:
        yield _catch_up(files)
        while True:
            entries = [entry for file in files for entry in file.read()]
            entries.sort()
            yield entries
            if not any(file.behind for file in files):
                wait(ROUND_S)
    finally:
        for file in files:
            file.close()


def _catch_up(files: list[FollowedFile]) -> list[Entry]:
    """Read the existing content of all files, and return the last `LAST` entries."""
    last: deque[Entry] = deque(maxlen=LAST)
    for file in files:
        while True:
            last = deque(sorted([*last, *file.read()]), maxlen=LAST)
            if not file.behind:
                break
    return list(last)
