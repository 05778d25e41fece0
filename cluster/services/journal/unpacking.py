"""Unpacks an export that was compressed with gzip.

The content goes to a temporary file without a name, since readers of frames look ahead and back.
"""

import mmap
import tempfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from cluster.core.journal.frames import Stored
from cluster.services.journal.exports import START, check_start

GZIP_START: Final = b"\x1f\x8b"
PIECE_BYTES: Final = 16 << 10
"""Compressed bytes that are unpacked at a time. They give at most 17 MB."""
_GZIP: Final = 16 + zlib.MAX_WBITS


@contextmanager
def unpacked(data: Stored, warn: Callable[[str], object]) -> Iterator[Stored]:
    """Give the content of a compressed export; any other file is given as it is.

    Args:
        data: the whole file.
        warn: called with a line if it is damaged. The content before the damage is given.

    Raises:
        CoreError: the content is no export that this release reads.
        OSError: the temporary file cannot be written.
    """
    if data[: len(GZIP_START)] != GZIP_START:
        yield data
        return
    with tempfile.TemporaryFile(buffering=0) as file:
        start = b""
        for piece in _pieces(data, warn):
            if len(start) < len(START) <= len(start := start + piece[: len(START)]):
                check_start(start)  # before a wrong file fills the disk
            rest = memoryview(piece)
            try:
                while rest:
                    rest = rest[file.write(rest) :]
            except OSError as error:
                where = f"cannot be unpacked in {tempfile.gettempdir()} (set TMPDIR)"
                raise OSError(error.errno, f"{where}: {error.strerror}") from error
        check_start(start)
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
            yield content


def _pieces(data: Stored, warn: Callable[[str], object]) -> Iterator[bytes]:
    """Yield the content of all gzip members in a file, up to its end or the first damage."""
    member = zlib.decompressobj(_GZIP)
    for at in range(0, len(data), PIECE_BYTES):
        rest = data[at : at + PIECE_BYTES]
        while rest:
            if member.eof:
                member = zlib.decompressobj(_GZIP)
            before = member.copy()
            try:
                yield member.decompress(rest)
            except zlib.error as error:
                yield from _before_damage(before.decompress, rest)
                warn(f"the compressed data is damaged: {error}")
                return
            rest = member.unused_data
    if not member.eof:
        warn("the end of the compressed data is missing")


def _before_damage(decompress: Callable[[bytes], bytes], piece: bytes) -> Iterator[bytes]:
    """Yield the content of a damaged piece as far as it is readable; the caller reports that."""
    for at in range(len(piece)):
        try:
            yield decompress(piece[at : at + 1])
        except zlib.error:
            return
