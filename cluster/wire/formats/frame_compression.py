"""Compresses frames with zstandard, if both sides have announced that they support it.

A compressed frame is a single zstandard frame that records its original size. Its magic number
distinguishes it from all other frames. A frame stays uncompressed if compression saves too little,
or if it is too small to be worth the time.

Python 3.14 and later include the library. Older versions need the `zstandard` package, which the
`zstd` extra installs.
"""

import importlib
import threading
from collections.abc import Callable
from functools import lru_cache
from typing import Final

import attrs

from cluster.errors import ProtocolError
from cluster.wire.formats.limits import HAS_ZSTD, offered

COMPRESS_BYTES_MIN: Final = 1024
"""Smaller frames are not compressed."""

LEVEL: Final = 1
COMPRESSED_SHARE_MAX: Final = 0.9
"""A frame is sent compressed only if it shrinks below this fraction of its original size."""

OBSERVED_BYTES_MAX: Final = 256 * 1024 * 1024
"""The largest frame that is decompressed for observers. `--frame-max` cannot exceed it."""

_MAGIC: Final = b"\x28\xb5\x2f\xfd"


class FrameCompressor:
    """Compresses and decompresses the frames of one connection, or of several in one thread.

    Args:
        frame_bytes_max: largest frame that is decompressed.
    """

    def __init__(self, frame_bytes_max: int) -> None:
        self._frame_bytes_max: Final = frame_bytes_max
        self._library: Final = _built_in() if HAS_ZSTD else _package()

    def compress(self, frame: bytes) -> bytes:
        """Compress a frame if that is worthwhile; else return it unchanged."""
        if len(frame) < COMPRESS_BYTES_MIN:
            return frame
        packed = self._library.compress(frame)
        return packed if len(packed) < len(frame) * COMPRESSED_SHARE_MAX else frame

    def decompress(self, data: bytes) -> bytes:
        """Decompress a frame. An uncompressed frame is returned unchanged.

        Raises:
            ProtocolError: the frame is damaged or too large. The size is checked before allocating.
        """
        if not data.startswith(_MAGIC):
            return data
        library, limit = self._library, self._frame_bytes_max
        try:
            size = library.size_of(data)
            frame = library.decompress(data, size) if 0 < size <= limit else b""
        except (library.error, ValueError) as error:
            raise ProtocolError(f"a compressed frame is damaged: {error!s:.200}") from None
        if not frame:
            raise ProtocolError(f"a compressed frame of {size} bytes, at most {limit}")
        return frame


def decompressed(frame: bytes) -> bytes:
    """Decompress a frame for an observer; return it unchanged if that is impossible."""
    if not (frame.startswith(_MAGIC) and offered()):
        return frame
    try:
        return _observer(threading.get_ident()).decompress(frame)
    except ProtocolError:
        return frame


@lru_cache
def _observer(_thread: int) -> FrameCompressor:
    return FrameCompressor(OBSERVED_BYTES_MAX)


@attrs.frozen
class _Library:
    """The functions of a zstandard library.

    Attributes:
        compress: creates one zstandard frame that records the original size.
        decompress: restores the data of one whole frame, given its original size.
        size_of: returns the original size recorded in a frame, or at most 0 if there is none.
        error: the exception that these functions raise, in addition to `ValueError`.
    """

    compress: Callable[[bytes], bytes]
    decompress: Callable[[bytes, int], bytes]
    size_of: Callable[[bytes], int]
    error: type[Exception]


def _package() -> _Library:
    library = importlib.import_module("zstandard")
    decompress = library.ZstdDecompressor().decompress
    return _Library(
        library.ZstdCompressor(level=LEVEL).compress,
        lambda data, size: decompress(data, max_output_size=size, allow_extra_data=False),
        library.frame_content_size,
        library.ZstdError,
    )


def _built_in() -> _Library:
    library = importlib.import_module("compression.zstd")

    def decompress(data: bytes, size: int) -> bytes:
        one = library.ZstdDecompressor()
        frame: bytes = one.decompress(data, max_length=size + 1)
        if not one.eof or one.unused_data or len(frame) != size:
            raise ValueError("it is not one whole frame")
        return frame

    return _Library(
        lambda frame: library.compress(frame, level=LEVEL),
        decompress,
        lambda data: library.get_frame_info(data).decompressed_size or 0,
        library.ZstdError,
    )
