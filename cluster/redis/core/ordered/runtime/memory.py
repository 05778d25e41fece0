"""How the ordered databases share the memory limit of their node (`storage.memory.limit`)."""

from collections.abc import Callable
from typing import Final

import attrs

UNLIMITED_BYTES: Final = 1 << 62


@attrs.frozen
class RowMemory:
    """The memory available to the rows of all databases. By default, there is no limit.

    Attributes:
        note_use: called with the size of all rows and log entries that this node holds.
        is_full: returns whether leaders must refuse commands that add data.
        is_overrun: returns whether this node must refuse entries and copies that add data. Only an
            undersized node does. It never reports that it is full, so the other owners continue.
        room_bytes: returns how many more bytes of rows fit, once cached values have been evicted
            and the pages of release 0.10.0 removed.
    """

    note_use: Callable[[int], None] = lambda _: None
    is_full: Callable[[], bool] = lambda: False
    is_overrun: Callable[[], bool] = lambda: False
    room_bytes: Callable[[], int] = lambda: UNLIMITED_BYTES
