"""The checkers of a queue under finite resources."""

import math

import pytest

from chaos._selftest.availability import allowances, catching_up, full_disk
from chaos._selftest.availability.allowances import FILES_FIXED_BYTES, NodeUsage
from chaos._selftest.availability.full_disk import CallKind, QueueCall
from chaos.history.violation import ALLOWANCES, CATCHING_UP, FULL_DISK

MB = 1_000_000
NO_DISK = "OOM the disk is full"
NO_MEMORY = "OOM used memory > 'maxmemory'"


@pytest.mark.parametrize(
    ("kind", "error", "has_room", "has_memory", "holds"),
    [
        (CallKind.ADD, "", True, True, True),
        (CallKind.ADD, NO_DISK, False, True, True),
        (CallKind.ADD, NO_MEMORY, False, False, True),
        (CallKind.ADD, NO_MEMORY, False, True, False),
        (CallKind.ADD, NO_DISK, True, True, False),
        (CallKind.ADD, "ERR the disk gave no answer", False, True, False),
        (CallKind.FREE, NO_DISK, False, True, False),
        (CallKind.READ, NO_DISK, False, True, False),
    ],
)
def test_only_adding_calls_fail_and_only_for_a_true_reason(
    kind, error, has_room, has_memory, holds
):
    calls = [QueueCall(kind, "X", "n1", 0.0, 1.0), QueueCall(kind, "X", "n2", 2.0, 3.0, error)]
    found = full_disk.check(calls, "now", has_room=has_room, has_memory=has_memory)
    expected = [] if holds else [(FULL_DISK, 2.0, ("n2",))]
    assert [(each.property, each.at_s, each.nodes) for each in found] == expected


def excesses(*samples):
    usage = [NodeUsage(at_s=at_s, node="n1", **fields) for at_s, fields in enumerate(samples)]
    found = allowances.check(usage, memory_max_bytes=10 * MB)
    assert {each.property for each in found} <= {ALLOWANCES}
    return [each.at_s for each in found]


@pytest.mark.parametrize(
    ("field", "allowed_bytes"),
    [
        ("file_bytes", 24 * MB + FILES_FIXED_BYTES),
        ("data_bytes", 11 * MB),
        ("held_bytes", 15 * MB),
    ],
)
def test_the_worst_excess_of_each_allowance_is_reported(field, allowed_bytes):
    def using(more_bytes):
        return {"data_bytes": 8 * MB, field: allowed_bytes + more_bytes}

    assert excesses(using(0)) == []
    assert excesses(using(1), using(3), using(2), using(0)) == [1]


def test_files_may_lag_behind_shrinking_data_but_not_run_ahead_of_growing_data():
    large = {"data_bytes": 8 * MB, "file_bytes": 20 * MB}
    small = {"data_bytes": MB, "file_bytes": 20 * MB}
    assert excesses(large, small) == []
    assert excesses(small, large) == [0]


def test_files_that_filled_a_small_disk_get_one_compaction_on_a_larger_one():
    def files(megabytes, disk_megabytes=100):
        sizes = {"file_bytes": megabytes * MB, "disk_bytes": disk_megabytes * MB}
        return {"data_bytes": 8 * MB, **sizes}

    assert excesses(files(20, 20), files(30)) == []
    assert excesses(files(20, 20), files(31)) == [1]
    assert excesses(files(20), files(30)) == [1]
    assert excesses(files(20, 20), files(30), files(10), files(30)) == [3]


@pytest.mark.parametrize(
    ("behind", "took_s", "spare_bytes_s", "holds"),
    [
        ([], 1000, MB, True),
        (["n3"], 36, MB, True),
        (["n3"], 37, MB, False),
        (["n3"], 21, math.inf, False),
        (["n3"], 1000, 0, True),
    ],
)
def test_the_time_to_catch_up_follows_from_the_spare_rate(behind, took_s, spare_bytes_s, holds):
    found = catching_up.check(behind, 100.0, 100.0 + took_s, 8 * MB, spare_bytes_s)
    expected = [] if holds else [(CATCHING_UP, ("n3",))]
    assert [(each.property, each.nodes) for each in found] == expected
