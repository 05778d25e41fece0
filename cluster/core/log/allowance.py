"""How much disk space the files of a log may take, and when they are compacted.

The **data** of a log is the memory of its rows and of the entries that are not yet applied and
saved. While it shrinks, its highest value since the oldest segment was begun counts.

**Invariant.** The files stay within `allowed_bytes`, unless a compaction fails or does not fit.

Example: the rows take 80 MB. An entry that would take the segment beyond 140 MB starts a
compaction. Until that ends, entries may take one byte for every four of the new image, and each is
written to both segments. So the old one reaches at most 150 MB, and the new one 90 MB.
"""

from typing import Final

import attrs

DATA_MULTIPLE: Final = 3
IMAGE_PER_ENTRY: Final = 4
"""Bytes of a new image that are written before each byte of entries, in either segment."""
GROWTH: Final = DATA_MULTIPLE - 1 - 1 / IMAGE_PER_ENTRY
"""A segment is compacted before it exceeds this multiple of its image, plus the spare bytes."""
GROWTH_MIN: Final = 1.125
"""The same if the image would soon no longer fit. It limits how often the rows are rewritten."""
SPARE_BYTES_MAX: Final = 4 << 20
SPARE_SHARE: Final = 128
"""The spare bytes of a log are at most the disk's size divided by this, since 16 logs share it."""
HEADS_BYTES: Final = 1024
"""Covers the head, end mark and seal of a segment."""


def spare_bytes(disk_bytes: int) -> int:
    """Return how many bytes of old entries a log may keep, however little data it has."""
    return min(SPARE_BYTES_MAX, disk_bytes // SPARE_SHARE)


def allowed_bytes(data_bytes: int, disk_bytes: int) -> int:
    """Return the most that the files of a log take on a disk of this size."""
    return DATA_MULTIPLE * (data_bytes + HEADS_BYTES) + spare_bytes(disk_bytes) * 5 // 4


@attrs.frozen
class LogRoom:
    """A measurement of the disk, which the log's own writes do not outdate.

    Attributes:
        size_bytes: the free space, and what the log's files take.
        spare_bytes: see the function. An eighth more is for entries that go ahead of a new image,
            and a sixteenth for the zeros at the end of each segment.
    """

    size_bytes: int = 0
    spare_bytes: int = 0

    @classmethod
    def of(cls, size_bytes: int, disk_bytes: int, spare_max: int) -> LogRoom:
        """Return the room on a disk. The spare bytes also shrink if other files have filled it."""
        return cls(size_bytes, min(spare_max, spare_bytes(disk_bytes), size_bytes // 16))

    def fits(self, files_bytes: int, image_bytes: int) -> bool:
        """Whether an image fits beside the files."""
        return files_bytes + image_bytes <= self.size_bytes

    def is_outgrown(self, files_bytes: int, image_bytes: int) -> bool:
        """Whether files of this size are too large for their image, or leave it too little room."""
        usual = GROWTH * image_bytes + self.spare_bytes
        latest = self._beside(image_bytes) - self.spare_bytes
        return files_bytes > max(GROWTH_MIN * image_bytes, min(usual, latest))

    def head_start(self, files_bytes: int, image_bytes: int, peak_bytes: int, copies: int) -> float:
        """Return how many bytes of entries may precede a new image; negative if that must lead.

        Args:
            files_bytes: the size of the old segments.
            image_bytes: the size of the new image.
            peak_bytes: the largest image that they have held.
            copies: 2 if the entries are written to the old segment too, otherwise 1.
        """
        # Without this debt, each interrupted compaction would leave the old segment larger.
        excess = max(0, files_bytes - GROWTH * max(peak_bytes, image_bytes) - self.spare_bytes)
        debt = copies * excess if copies > 1 else min(excess, image_bytes / IMAGE_PER_ENTRY / 2)
        return min(self.spare_bytes / 8 - debt, self._beside(image_bytes) - files_bytes)

    def allocated_bytes(self, files_bytes: int) -> int:
        """Return by how much a segment may grow ahead of its frames."""
        return max(1, min(self.spare_bytes, self.size_bytes - files_bytes) // 16)

    def _beside(self, image_bytes: int) -> float:
        """Return the room that a compaction leaves for the old segments."""
        return self.size_bytes - image_bytes - image_bytes / IMAGE_PER_ENTRY
