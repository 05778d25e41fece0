"""Planted bugs that keep every answer right, and make the cluster less useful."""

from unittest.mock import patch

from cluster.client.machine.operation import BatchOperation
from cluster.client.methods import lock_line
from cluster.core.replicator.eviction.registers import RegisterEvictions
from cluster.core.ring_automation.absence import AbsenceWatch
from cluster.core.storage import protection
from cluster.core.storage import record as rec
from cluster.core.storage import table as record_table
from cluster.core.storage.clock import is_ballot
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.types import Level


def expiry_markers_become_watermarks_at_once():
    """A node replaces the markers that it receives however much room it has, as 0.4.0 did."""
    apply_many = EvictingTable.apply_many

    def apply_and_replace(table, keys, records):
        lost = apply_many(table, keys, records)
        for key in keys:
            held = table.get(key)
            if held and held[rec.FLAGS_AT] == rec.EXPIRES and not is_ballot(held):
                table.watermarks.raise_for(key, held)
                table.remove(key)
        return lost

    return patch.object(EvictingTable, "apply_many", apply_and_replace)


def eviction_begins_far_below_the_limit():
    """The records count for the limit eight times."""
    held_bytes = property(lambda limit: 8 * limit._table.held_bytes)
    return patch.object(MemoryLimit, "held_bytes", held_bytes)


def reads_make_no_key_popular():
    """The oldest records are evicted first."""
    return patch.object(Popularity, "of", lambda *_: 0)


def cache_databases_are_not_evicted():
    """`--resp-evict` has no effect."""
    must_keep = protection.must_keep
    return patch.object(record_table, "must_keep", lambda _, *stored: must_keep((), *stored))


def popular_values_make_room_for_blocked_registers():
    """While markers have no room, whatever else can go is evicted for a flood, as in 0.5.0."""
    return patch.object(RegisterEvictions, "are_blocked", False)


def small_registers_are_never_evicted():
    """Markers of registers never have room."""
    return patch.object(RegisterEvictions, "_has_room", False)


def stale_reads_ask_all_owners():
    """A read at ONE believes a miss only from all owners, as in 0.4.0."""
    level_of = BatchOperation._level_of

    def all_for_a_majority(operation, indices):
        level = level_of(operation, indices)
        return level if level is operation.level else Level.ALL

    return patch.object(BatchOperation, "_level_of", all_for_a_majority)


def the_first_waiter_sleeps_long():
    """The lock stays reserved for a waiter whose pauses grow quickly, as in 0.4.0."""
    return patch.object(lock_line, "PAUSE_SHARE_IN_LINE", 2)


def purges_wait_for_an_absent_owner():
    """No member becomes void, as in 0.4.0."""
    return patch.object(AbsenceWatch, "_presses", lambda *_: False)


def void_members_stay_void():
    """A member that has returned gets no replicas back."""
    return patch.object(AbsenceWatch, "_may_return", lambda *_: False)
