"""The rows of ordered databases share the memory limit with the records."""

import pytest

from cluster.core.messages.operations import Origin
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.memory.container import ContainerLimit
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.sizing import MIB, Spare
from cluster.core.storage.table import RecordTable

LIMIT = 100_000
RECORD = b"\0" * (STAMP_BYTES - 1) + b"\1" + bytes([rec.BYTES]) + b"." * 10_000
PAGE_KEY = PREFIX + b"16:page:1"


@pytest.mark.parametrize(
    ("held_bytes", "can_make_room", "is_undersized", "has_room"),
    [
        (LIMIT, False, False, True),
        (LIMIT + 1, False, False, False),
        (LIMIT + 1, True, False, True),
        (2 * LIMIT, True, False, False),
        (2 * LIMIT, False, True, True),
    ],
)
def test_rows_fit_while_the_node_can_make_room_for_them(
    held_bytes, can_make_room, is_undersized, has_room
):
    table = RecordTable()
    limit = MemoryLimit(table, LIMIT, evicts=True)
    limit.set_undersized(is_undersized)
    limit.can_make_room = can_make_room
    table.apply_many([b"cached"], [RECORD + bytes(held_bytes - LIMIT // 2)])
    table.count_rows(held_bytes - table.held_bytes)
    assert limit.has_room_for_rows() == has_room
    assert limit.has_room_for([PAGE_KEY], [RECORD], Origin.CLIENT) != is_undersized
    assert limit.refuses_rows() == is_undersized


@pytest.mark.parametrize(
    ("evicts", "row_bytes", "has_room"),
    [(True, 85_000, True), (True, 85_001, False), (False, LIMIT, True)],
)
def test_rows_leave_room_for_a_cache(evicts, row_bytes, has_room):
    table = RecordTable()
    table.count_rows(row_bytes)
    assert MemoryLimit(table, LIMIT, evicts=evicts).has_room_for_rows() == has_room


@pytest.mark.parametrize(("evicts", "thousands"), [(True, 70), (False, 59)])
def test_the_room_for_rows_includes_old_pages_and_what_can_be_evicted(evicts, thousands):
    table = RecordTable()
    table.apply_many([b"cached", PAGE_KEY], [RECORD, RECORD])
    table.count_rows(30_000)
    assert MemoryLimit(table, LIMIT, evicts=evicts).room_for_rows // 1000 == thousands
    table.remove(PAGE_KEY)
    assert table.page_bytes == 0


def test_rows_stop_growing_when_the_container_is_down_to_its_reserve():
    table = RecordTable()
    limit = ContainerLimit(table, Spare("a container", 1024 * MIB, 70 * MIB, 64 * MIB))
    table.count_rows(3 * MIB)
    assert limit.has_room_for_rows()
    table.count_rows(5 * MIB)
    assert not limit.has_room_for_rows()
    assert not limit.has_room_for_imported_rows()
