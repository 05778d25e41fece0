"""How large a node's disk is, and how much of it is free."""

import attrs


@attrs.frozen
class DiskSpace:
    """A measurement of the file system that has the data directory.

    Attributes:
        size_bytes: its capacity, which other programs may share.
        free_bytes: what this process can still write to it.
    """

    size_bytes: int
    free_bytes: int
