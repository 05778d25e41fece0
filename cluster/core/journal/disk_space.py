"""How much of its disk a node can use, and when it holds its reserve.

The **reserve** is a small file that only takes space. If the disk fills up anyway, the node deletes
it and refuses new data, so that deletes, pops and a restart have room.

Invariant: a node accepts new data only while it holds the reserve, and takes that back only once
a compaction would fit.

Example: a node has 6 MiB of files when another program fills its disk. After `FLUSHDB`, the log is
compacted in the space of the reserve. That frees 6 MiB, and the node accepts data again.
"""

from collections import deque
from typing import Final

import attrs

from cluster.core.owners.memory_sizes import UNLIMITED_BYTES

RESERVE_SHARE: Final = 32
RESERVE_BYTES_MAX: Final = 4 << 20
"""The reserve is the size of the disk divided by the share, up to this."""
LOW_SHARE: Final = 4
"""The reserve is released when less than its size divided by this is free."""
REMEMBERED: Final = 5
"""File systems free the space of a deleted file late, but within this many measurements."""


@attrs.frozen
class DiskSpace:
    """A measurement of the file system that has the data directory.

    Attributes:
        size_bytes: its capacity, which other programs may share.
        free_bytes: what this process can still write to it.
        own_bytes: of the journal and the logs, without quarantined files.
        reserve_bytes: of the reserve; 0 if the node does not hold it.
    """

    size_bytes: int
    free_bytes: int
    own_bytes: int = 0
    reserve_bytes: int = 0

    def wanted_reserve(self, *, has_run_out: bool) -> int:
        """Return the size that the reserve should have, given whether writes fail for space."""
        size_bytes = min(self.size_bytes // RESERVE_SHARE, RESERVE_BYTES_MAX)
        # Files with more than twice their data are compacted, so half of them is enough.
        needed_bytes = 2 * size_bytes + self.own_bytes // 2
        if self.reserve_bytes:
            needed_bytes = size_bytes // LOW_SHARE
        return 0 if has_run_out or self.free_bytes < needed_bytes else size_bytes


class UsableSpace:
    """Derives from successive measurements how large a node's files may become."""

    def __init__(self) -> None:
        self._recent: Final = deque[DiskSpace](maxlen=REMEMBERED)

    def after(self, space: DiskSpace) -> int:
        """Return the free space plus the node's own files, or 0 without the reserve."""
        if not space.reserve_bytes:
            return 0
        self._recent.append(space)
        return min(
            space.free_bytes + max(each.own_bytes for each in self._recent),
            max(each.free_bytes + each.own_bytes for each in self._recent),
            space.size_bytes - space.reserve_bytes,
        )


@attrs.frozen
class DiskUse:
    """What the journal knows about its disk. The default stands for one that is not measured yet.

    Attributes:
        size_bytes: see `DiskSpace`, also for `free_bytes`.
        usable_bytes: see `UsableSpace`.
    """

    size_bytes: int = UNLIMITED_BYTES
    free_bytes: int = UNLIMITED_BYTES
    usable_bytes: int = UNLIMITED_BYTES
