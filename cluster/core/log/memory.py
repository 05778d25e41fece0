"""How the ordered databases share the memory limit of their node (`storage.memory.limit`)."""

from collections.abc import Callable
from typing import NamedTuple

import attrs

from cluster.core.owners.memory_sizes import UNLIMITED_BYTES
from cluster.core.types import NodeId


class DiskRoom(NamedTuple):
    """The room for a database on a disk that is filling up; see `core.disk_budget`."""

    rows_max: int
    """The memory of its rows above which the disk is full."""
    worker_bytes: int
    """How much the workers of a queue may add beyond that."""
    needed_bytes: int
    usable_bytes: int


@attrs.frozen
class RowMemory:
    """The memory available to the rows of all databases. By default, there is no limit.

    Attributes:
        note_use: called with the size of all rows and log entries that this node holds.
        is_full: returns whether leaders must refuse commands that add data.
        has_import_room: returns whether they may still accept imported keys then.
        is_overrun: returns whether this node must refuse entries and copies that add data. Only an
            undersized node does. It never reports that it is full, so the other owners continue.
        room_bytes: returns how many more bytes of rows fit, once cached values have been evicted
            and the pages of release 0.10.0 removed.
        growth_bytes: returns how many more bytes of rows make the node full; negative if it is.
        size_of: returns a node's `--memory-max`, or else the highest that fits its machine; None
            if that is unknown.
        free_bytes: returns how much more the process may allocate without using its reserve.
        disk_room: returns the room for a database on the disk; None while there is plenty.
        disk_trouble: returns why the journal cannot save registers now; empty if it can.
    """

    note_use: Callable[[int], None] = lambda _: None
    is_full: Callable[[], bool] = lambda: False
    has_import_room: Callable[[], bool] = lambda: False
    is_overrun: Callable[[], bool] = lambda: False
    room_bytes: Callable[[], int] = lambda: UNLIMITED_BYTES
    growth_bytes: Callable[[], int] = lambda: UNLIMITED_BYTES
    size_of: Callable[[NodeId], int | None] = lambda _: None
    free_bytes: Callable[[], int] = lambda: UNLIMITED_BYTES
    disk_room: Callable[[int], DiskRoom | None] = lambda _: None
    disk_trouble: Callable[[], str] = lambda: ""
