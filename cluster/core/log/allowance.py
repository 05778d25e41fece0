"""How much disk space the files of a log may take.

The **data** of a log is the memory of its rows and of the entries that are not yet applied and
saved. While it shrinks, its highest value since the oldest segment was begun counts.
"""

from typing import Final

DATA_MULTIPLE: Final = 3
SPARE_BYTES_MAX: Final = 4 << 20
SPARE_SHARE: Final = 128
"""The spare bytes of a log are at most the disk's size divided by this, since 16 logs share it."""
HEADS_BYTES: Final = 1024
"""Covers the heads, end marks and seals of two segments."""


def spare_bytes(disk_bytes: int) -> int:
    """Return how many bytes of old entries a log may keep, however little data it has."""
    return min(SPARE_BYTES_MAX, disk_bytes // SPARE_SHARE)


def allowed_bytes(data_bytes: int, disk_bytes: int) -> int:
    """Return the most that the files of a log take on a disk of this size."""
    return DATA_MULTIPLE * data_bytes + spare_bytes(disk_bytes) * 5 // 4 + HEADS_BYTES
