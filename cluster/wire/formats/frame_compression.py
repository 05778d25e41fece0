"""Compresses frames with zstandard, if both sides have announced that they support it.

A compressed frame is a single zstandard frame that records its original size. Its magic number
distinguishes it from all other frames. A frame stays uncompressed if compression saves too little,
or if it is too small to be worth the time.
"""

from typing import Final
lazy from compression import zstd

from cluster.errors import ProtocolError
from cluster.wire.formats.limits import offered

COMPRESS_BYTES_MIN: Final = 1024
"""Smaller frames are not compressed."""

LEVEL: Final = 1
COMPRESSED_SHARE_MAX: Final = 0.9
"""A frame is sent compressed only if it shrinks below this fraction of its original size."""

OBSERVED_BYTES_MAX: Final = 256 * 1024 * 1024
"""The largest frame that is decompressed for observers. `--frame-max` cannot exceed it."""

_MAGIC: Final = b"\x28\xb5\x2f\xfd"


class FrameCompressor:
    """Compresses and decompresses frames.

    Args:
        frame_bytes_max: largest frame that is decompressed.
    """

    def __init__(self, frame_bytes_max: int) -> None:
        self._frame_bytes_max: Final = frame_bytes_max

    def compress(self, frame: bytes) -> bytes:
        """Compress a frame if that is worthwhile; else return it unchanged."""
        if len(frame) < COMPRESS_BYTES_MIN:
            return frame
        packed = zstd.compress(frame, level=LEVEL)
        return packed if len(packed) < len(frame) * COMPRESSED_SHARE_MAX else frame

    def decompress(self, data: bytes) -> bytes:
        """Decompress a frame. An uncompressed frame is returned unchanged.

        Raises:
            ProtocolError: the frame is damaged or too large. The size is checked before allocating.
        """
        if not data.startswith(_MAGIC):
            return data
        limit, decompressor = self._frame_bytes_max, zstd.ZstdDecompressor()
        try:
            size = zstd.get_frame_info(data).decompressed_size or 0
            if not 0 < size <= limit:
                raise ProtocolError(f"a compressed frame of {size} bytes, at most {limit}")
            frame = decompressor.decompress(data, max_length=size + 1)
        except zstd.ZstdError as error:
            raise ProtocolError(f"a compressed frame is damaged: {error!s:.200}") from None
        if not decompressor.eof or decompressor.unused_data or len(frame) != size:
            raise ProtocolError("a compressed frame is damaged: it is not one whole frame")
        return frame


def decompressed(frame: bytes) -> bytes:
    """Decompress a frame for an observer; return it unchanged if that is impossible."""
    if not (frame.startswith(_MAGIC) and offered()):
        return frame
    try:
        return FrameCompressor(OBSERVED_BYTES_MAX).decompress(frame)
    except ProtocolError:
        return frame
