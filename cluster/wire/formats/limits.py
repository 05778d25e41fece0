"""Frame limits, and detection of compression support; see `frame_compression`."""

from functools import cache
from importlib.util import find_spec

import attrs


@cache
def offered() -> str:
    """Return the compression format that this process supports: "zstd", or "" for none."""
    return "zstd" if find_spec("_zstd") else ""  # Python can be built without it


@attrs.frozen(kw_only=True)
class FrameLimits:
    """The limits of one frame.

    Attributes:
        frame_bytes_max: the maximum size of the encoded frame.
        messages_max: the maximum number of messages in a frame.
        keys_max: the maximum length of any list inside a message.
        items_max: the maximum total number of lists, maps and their items in a frame. Each can take
            just one byte on the wire, but 60 bytes in memory.
    """

    frame_bytes_max: int = 4 * 1024 * 1024
    messages_max: int = 10_000
    keys_max: int = 100_000
    items_max: int = 300_000
