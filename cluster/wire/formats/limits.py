"""The limits of a frame, and the available compression; see `frame_compression`."""

import sys
from functools import cache
from importlib.util import find_spec
from typing import Final

import attrs

HAS_ZSTD: Final = sys.version_info >= (3, 14)
"""Whether this version of Python includes zstandard."""


@cache
def offered() -> str:
    """The compression that this process supports: `zstd`, or empty if there is none."""
    return "zstd" if HAS_ZSTD or find_spec("zstandard") is not None else ""


@attrs.frozen(kw_only=True)
class FrameLimits:
    """Limits of one frame.

    Attributes:
        frame_bytes_max: most bytes of the encoded frame.
        messages_max: most messages in a frame.
        keys_max: most items of any list inside a message.
        items_max: most lists and maps in a frame together with their items. Each may take a byte of
            the frame, and 60 bytes of memory.
    """

    frame_bytes_max: int = 4 * 1024 * 1024
    messages_max: int = 10_000
    keys_max: int = 100_000
    items_max: int = 300_000
