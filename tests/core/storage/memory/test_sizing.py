"""The parts of a node's memory add up to no more than the rule of the manual."""

import pytest

from cluster.core.messages.operations import Origin
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.memory import sizing
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.sizing import MIB
from cluster.core.storage.table import RecordTable

LIMITS = [16 * MIB, 64 * MIB, 1024 * MIB, 65536 * MIB]


def test_the_highest_limit_for_a_container_follows_the_rule():
    """The planned memory is one and a half times the limit, and 200 MiB."""
    assert sizing.planned_bytes(64 * MIB) == 296 * MIB
    assert [sizing.memory_max_within(mib * MIB) // MIB for mib in (100, 296, 1800)] == [0, 64, 1066]


@pytest.mark.parametrize("limit", LIMITS)
def test_records_hints_and_clients_fit_the_planned_memory(limit):
    planned = sizing.planned_bytes(limit)
    for held in (0, limit // 2, limit):
        clients = sizing.left_for_clients(planned, held)
        assert clients >= 56 * MIB
        assert 80 * MIB + held + sizing.left_for_hints(held) + clients < planned


@pytest.mark.parametrize("limit", LIMITS[1:])
def test_large_values_fit_beside_the_blocks_of_small_ones_that_are_gone(limit):
    """Small records have left their blocks resident. Large values come until the node is full."""
    planned, records = sizing.planned_bytes(limit), limit // 450
    blocks = 70 * MIB + limit * 11 // 10
    assert sizing.wasted_bytes(limit, blocks, records) == 0
    large = 0
    while large < limit - sizing.wasted_bytes(limit, blocks + large, records):
        large += limit // 1000
    assert large >= limit // 3
    assert blocks + large <= planned
    # A record leaves a gap of 512 bytes at most.
    assert sizing.wasted_bytes(limit, 2 * planned, 100) == 100 * 512, "few records leave few gaps"


def test_waste_counts_for_writes_of_clients_and_not_for_repairs():
    limit = MemoryLimit(RecordTable(256), 10_000, evicts=False)
    write = [b"key"], [rec.make(stamp(1, 1), b"\x01" + bytes(5000))]
    limit.wasted = 6000
    assert (limit.taken_bytes, [*limit.admit(*write)]) == (6000, [])
    assert not limit.has_room_for(*write, Origin.CLIENT)
    assert limit.has_room_for(*write, Origin.REPAIR)
