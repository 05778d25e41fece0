"""A file that is read in pieces, so that a node can load a journal of any size.

It offers what `core.journal.frames` needs of a file in memory. A disk that fails raises `OSError`,
where a mapped file would end the process.
"""

import os
from pathlib import Path
from typing import Final

PIECE_BYTES: Final = 4 << 20
"""Bytes that are read and kept at a time, unless a single frame is larger."""


class PagedFile:
    """The content of a file, as it was when this was made. All methods may raise `OSError`."""

    def __init__(self, path: Path | int, piece_bytes: int = PIECE_BYTES) -> None:
        """Look up the size of the file, which may be an open descriptor, and read nothing yet."""
        self._path: Final = path
        self._piece_bytes: Final = piece_bytes
        self._size: Final = os.stat(path).st_size  # noqa: PTH116 - or a descriptor
        self._at = 0
        self._piece = b""

    def __len__(self) -> int:
        """Size of the file."""
        return self._size

    def __getitem__(self, part: slice) -> bytes:
        """Return a part of the file."""
        start, end, _ = part.indices(self._size)
        if end <= start:
            return b""
        if start < self._at or end > self._at + len(self._piece):
            self._read(start, end)
        return self._piece[start - self._at : end - self._at]

    def find(self, text: bytes, start: int = 0) -> int:
        """Return the first offset from `start` on at which the file has this text; else -1."""
        while start + len(text) <= self._size:
            if not self._at <= start <= self._at + len(self._piece) - len(text):
                self._read(start, start + len(text))
            found = self._piece.find(text, start - self._at)
            if found >= 0:
                return self._at + found
            start = self._at + len(self._piece) - len(text) + 1
        return -1

    def _read(self, start: int, end: int) -> None:
        """Read a piece that has at least this part.

        Raises:
            OSError: the disk fails, or the file has become shorter.
        """
        left = min(max(end, start + self._piece_bytes), self._size) - start
        self._at, self._piece = start, b""
        pieces = []
        is_path = isinstance(self._path, Path)
        with open(self._path, "rb", buffering=0, closefd=is_path) as file:
            file.seek(start)
            while left > 0:
                data = os.read(file.fileno(), left)
                if not data:
                    name = self._path if is_path else "it"
                    raise OSError(0, f"{name} was truncated while being read")
                pieces.append(data)
                left -= len(data)
        self._piece = b"".join(pieces)
