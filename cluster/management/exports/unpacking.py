"""Unpacks an export that was compressed with gzip.

The content goes to a temporary file without a name, since readers of frames look ahead and back.
"""

import tempfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import chain
from typing import Final

from cluster.core.journal.frames import Stored
from cluster.management.exports.export_file import check_start
from cluster.services.journal.paged_file import PagedFile

GZIP_START: Final = b"\x1f\x8b"
PIECE_BYTES: Final = 16 << 10
"""Compressed bytes that are unpacked at a time. They give at most 17 MB."""
START_BYTES: Final = 4096
"""Bytes by which the format of a file is recognised."""
GZIP: Final = 16 + zlib.MAX_WBITS


@contextmanager
def unpacked(
    data: Stored, warn: Callable[[str], object], check: Callable[[bytes], object] = check_start
) -> Iterator[Stored]:
    """Give the content of a compressed export; any other file is given as it is.

    Args:
        data: the whole file.
        warn: called with a line if it is damaged. The content before the damage is given.
        check: called with the beginning of the content, before a wrong file fills the disk.

    Raises:
        CoreError: the content is no export that this release reads.
        OSError: the temporary file cannot be written.
    """
    if data[: len(GZIP_START)] != GZIP_START:
        yield data
        return
    pieces = _pieces(data, warn)
    start = b""
    for piece in pieces:
        start += piece
        if len(start) >= START_BYTES:
            break
    check(start[:START_BYTES])
    with spooled(chain((start,), pieces)) as content:
        yield content


@contextmanager
def spooled(pieces: Iterable[bytes]) -> Iterator[Stored]:
    """Give some bytes as a temporary file.

    Raises:
        OSError: it cannot be written.
    """
    with tempfile.TemporaryFile(buffering=0) as file:
        for piece in pieces:
            rest = memoryview(piece)
            try:
                while rest:
                    rest = rest[file.write(rest) :]
            except OSError as error:
                where = f"cannot be unpacked in {tempfile.gettempdir()} (set TMPDIR)"
                raise OSError(error.errno, f"{where}: {error.strerror}") from error
        yield PagedFile(file.fileno())


def _pieces(data: Stored, warn: Callable[[str], object]) -> Iterator[bytes]:
    """Yield the content of all gzip members in a file, up to its end or the first damage."""
    member = zlib.decompressobj(GZIP)
    for at in range(0, len(data), PIECE_BYTES):
        rest = data[at : at + PIECE_BYTES]
        while rest:
            if member.eof:
                member = zlib.decompressobj(GZIP)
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
